//! A queue's messages, and the outcomes that a worker reports for them.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use tidelog_api::v1;
use tidelog_record::Headers;
use tidelog_types::TopicName;

use crate::error::Result;
use crate::record::Record;

/// Maximum number of acknowledgements in one request.
pub(crate) const MAX_ACKNOWLEDGEMENTS: usize = 1000;

/// A record of one of a queue's topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueRecord {
    /// The topic of the record.
    pub topic: TopicName,
    /// The partition, from 0, that holds the record.
    pub partition: u32,
    /// The offset in the partition.
    pub offset: u64,
    /// The record's timestamp, in milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The key; `None` is null.
    pub key: Option<Bytes>,
    /// The value; `None` is null.
    pub value: Option<Bytes>,
    /// The headers, in their stored order.
    pub headers: Headers,
}

impl QueueRecord {
    /// Creates the record that a worker would get from `offset`, for a unit test. Partition and
    /// timestamp are 0 unless `record` sets them. Fails if the topic's name is invalid.
    pub fn new(record: Record, offset: u64) -> Result<Self> {
        Ok(Self {
            topic: record.topic.parse()?,
            partition: record.partition.unwrap_or_default(),
            offset,
            timestamp_ms: record.timestamp_ms.unwrap_or_default(),
            headers: record.stored_headers(),
            key: record.key,
            value: record.value,
        })
    }

    /// Returns the value of the last header with this key, unless that is missing or null.
    pub fn header(&self, key: &str) -> Option<&[u8]> {
        self.headers.last(key).flatten()
    }

    /// Returns a record for `topic` with the same key, value and headers. It gets a new timestamp.
    pub fn to_record(&self, topic: impl Into<String>) -> Record {
        Record::copy(topic.into(), self.key.clone(), self.value.clone(), &self.headers)
    }

    /// Returns the record's topic, partition and offset.
    pub fn position(&self) -> RecordPosition {
        RecordPosition {
            topic: Some(self.topic.clone()),
            partition: self.partition,
            offset: self.offset,
        }
    }
}

/// The place of a record. It is displayed as `TOPIC:PARTITION:OFFSET`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordPosition {
    /// The topic. A request may leave it out if the queue has only one.
    pub topic: Option<TopicName>,
    /// The partition, from 0.
    pub partition: u32,
    /// The offset in the partition.
    pub offset: u64,
}

impl fmt::Display for RecordPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(topic) = &self.topic {
            write!(f, "{topic}:")?;
        }
        write!(f, "{}:{}", self.partition, self.offset)
    }
}

/// One delivery of a record, as [`Admin::receive`](crate::Admin::receive) returns it. Its lock is
/// not renewed automatically.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueMessage {
    /// Names this delivery to any broker. It is valid until the record is given back or delivered
    /// again.
    pub receipt: String,
    /// The number of this delivery, from 1.
    pub delivery: u32,
    /// Time until the lock ends, counted from when the broker sent the message.
    pub lock: Duration,
    /// The delivered record.
    pub record: QueueRecord,
}

/// The reason why a queue is held up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hindrance {
    /// `topic_deleted`, `no_leader`, `unreadable`, `lock_limit`, `list_full`, `dead_letters_stuck`,
    /// `open_transaction`, `throttled` or `unavailable`. A summary may also have
    /// `dead_letters_unread` or `no_owner`, which hold up no delivery. Newer brokers may add kinds.
    pub kind: String,
    /// A description of what happened, and of what to do.
    pub message: String,
}

impl fmt::Display for Hindrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// The settings of one poll. By default it asks for one message and does not wait.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReceiveOptions {
    /// Maximum number of messages, up to 1000; 0 means 1.
    pub max_messages: u32,
    /// Time to wait for a first message, at most [`Self::MAX_WAIT`].
    pub wait: Duration,
    /// Duration of the locks, at most 12 hours. `None` means the queue's.
    pub lock: Option<Duration>,
    /// Size of the messages in bytes, at most 3 MiB; 0 means 1 MiB. A first message is returned
    /// even if it is larger.
    pub max_bytes: u32,
    /// The name under which operators see this worker. Empty means the client's id and address.
    pub worker: String,
}

impl ReceiveOptions {
    /// The longest wait of one poll.
    pub const MAX_WAIT: Duration = Duration::from_secs(30);
}

/// The result of one poll.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedMessages {
    /// The messages, each locked for the caller.
    pub messages: Vec<QueueMessage>,
    /// Set if there are no messages although the queue may have some.
    pub hindrance: Option<v1::Hindrance>,
}

/// A worker's report on one delivery. Reasons are cut to 256 bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The record is done.
    Accept,
    /// The record is to be delivered again. After its last delivery it is dead.
    Release {
        /// Time until the next delivery, at most 14 days. `None` means the queue's back-off.
        delay: Option<Duration>,
        /// The reason, for operators; may be empty.
        reason: String,
    },
    /// The record is dead.
    Reject {
        /// The reason, which the dead letter keeps.
        reason: String,
    },
    /// The lock begins again.
    Renew {
        /// The new lock, at most 12 hours. `None` means the queue's.
        lock: Option<Duration>,
    },
    /// The worker never looked at the record, so this delivery does not count.
    Unused,
}

/// An outcome for the delivery that a receipt names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The receipt of a [`QueueMessage`].
    pub receipt: String,
    /// The outcome to store.
    pub outcome: Outcome,
}
