//! Texts and accessors of the queues' messages.

use std::fmt;
use std::sync::LazyLock;

use tidelog_types::QueueId;

use crate::v1;

impl v1::DescribeQueueResponse {
    /// Returns the figures over all partitions. Every response without an error has them.
    pub fn summary(&self) -> &v1::QueueSummary {
        static EMPTY: LazyLock<v1::QueueSummary> = LazyLock::new(Default::default);
        self.queue.as_ref().unwrap_or(&EMPTY)
    }
}

impl v1::QueueSummary {
    /// Returns the queue's id, unless it is malformed.
    pub fn id(&self) -> Option<QueueId> {
        QueueId::from_slice(&self.queue_id)
    }
}

impl fmt::Display for v1::Hindrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Writes `TOPIC:PARTITION:OFFSET`, or `PARTITION:OFFSET` without a topic.
impl fmt::Display for v1::RecordPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.topic.is_empty() {
            write!(f, "{}:", self.topic)?;
        }
        write!(f, "{}:{}", self.partition, self.offset)
    }
}
