//! A queue's entry in the cluster metadata. Its records' states are in its coordinator.

use std::time::Duration;

use tidelog_types::{GroupId, QueueId, TopicId, TopicName};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueImage {
    pub id: QueueId,
    /// A queue is Kafka's share group, so its name is a group id.
    pub name: GroupId,
    pub topics: Vec<QueueTopic>,
    pub settings: QueueSettings,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueTopic {
    pub id: TopicId,
    /// Number of partitions when the queue got the topic. Later ones begin at their log start.
    pub first_partitions: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueSettings {
    /// Time for which a worker holds a record, unless it asks for another.
    pub lock: Duration,
    /// Number of deliveries after which a record is dead. `None` means no limit.
    pub delivery_limit: Option<u32>,
    /// Maximum number of acquired records of one partition.
    pub max_locks: u32,
    pub start: QueueStart,
    /// Pause after a record's first release. It doubles with each delivery, up to `max_backoff`.
    pub backoff: Duration,
    pub max_backoff: Duration,
    /// Time from a record's timestamp until its first delivery.
    pub delay: Duration,
    /// Time from a record's timestamp until it is dead, unless it is acquired.
    pub time_to_live: Option<Duration>,
    /// Without one, dead records stay in the queue.
    pub dead_letter_topic: Option<TopicName>,
    /// True if the topics' `retention.ms` waits for unfinished records.
    pub holds_retention: bool,
}

/// Where a new queue begins in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueStart {
    Latest,
    Earliest,
    /// At the first record whose timestamp is at most this old.
    Ago(Duration),
}

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            lock: Duration::from_secs(30),
            delivery_limit: Some(5),
            max_locks: 2000,
            start: QueueStart::Latest,
            backoff: Duration::ZERO,
            max_backoff: Duration::from_mins(15),
            delay: Duration::ZERO,
            time_to_live: None,
            dead_letter_topic: None,
            holds_retention: false,
        }
    }
}
