//! The producer of one login.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_client::{Client, Producer, Result, TopicDescription};
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tokio::time::Instant;

/// Time for which a topic is taken to exist.
const KNOWN_FOR: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Publisher {
    producer: tokio::sync::Mutex<Option<Producer>>,
    /// The partition counts of topics that were seen since that time.
    known: Mutex<Option<(Instant, HashMap<String, usize>)>>,
}

impl Publisher {
    /// Returns the partition count of a topic that was seen recently.
    pub(crate) fn partition_count(&self, topic: &str) -> Option<usize> {
        let mut known = self.known.lock();
        known.take_if(|(since, _)| since.elapsed() > KNOWN_FOR);
        known.as_ref().and_then(|(_, counts)| counts.get(topic).copied())
    }

    pub(crate) fn remember(&self, topic: TopicDescription) {
        let mut known = self.known.lock();
        let (_, counts) = known.get_or_insert_with(|| (Instant::now(), HashMap::new()));
        counts.insert(topic.name, topic.partitions.len());
    }

    pub(crate) fn forget_topics(&self) {
        *self.known.lock() = None;
    }

    /// Returns the producer. If there is none, builds one with the delivery timeout `timeout`.
    pub(crate) async fn producer(&self, client: &Client, timeout: Duration) -> Result<Producer> {
        let mut slot = self.producer.lock().await;
        if let Some(producer) = &*slot {
            return Ok(producer.clone());
        }
        let builder = client
            .producer()
            .delivery_timeout(timeout)
            .request_timeout(timeout / 2)
            .max_request_size(MAX_MAX_MESSAGE_BYTES as usize);
        Ok(slot.insert(builder.build().await?).clone())
    }

    /// Starts afresh after a failure, which may have ended the producer or come from a deletion.
    pub(crate) async fn reset(&self) {
        self.forget_topics();
        *self.producer.lock().await = None;
    }
}
