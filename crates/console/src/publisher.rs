//! The producer of one login.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_client::admin::TopicDescription;
use tidelog_client::{Client, Producer, Result};
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tokio::time::Instant;

/// Time for which a topic is taken to exist.
const KNOWN_FOR: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Publisher {
    producer: tokio::sync::Mutex<Option<Producer>>,
    /// The topics that were seen since that time.
    known: Mutex<Option<(Instant, HashMap<String, KnownTopic>)>>,
}

#[derive(Clone, Copy)]
struct KnownTopic {
    partitions: usize,
    /// True if it was found to have no window for message ids.
    lacks_window: bool,
}

impl Publisher {
    /// Returns the partition count of a topic that was seen recently.
    pub(crate) fn partition_count(&self, topic: &str) -> Option<usize> {
        self.with_known(topic, |known| known.partitions)
    }

    /// True if the topic leaves out duplicates. A topic without a window is not looked up for each
    /// request.
    pub(crate) async fn has_window(&self, producer: &Producer, topic: &str) -> Result<bool> {
        if self.with_known(topic, |known| known.lacks_window) == Some(true) {
            return Ok(false);
        }
        let lacks_window = producer.message_id_window(topic).await?.is_zero();
        self.with_known(topic, |known| known.lacks_window = lacks_window);
        Ok(!lacks_window)
    }

    fn with_known<T>(&self, topic: &str, work: impl FnOnce(&mut KnownTopic) -> T) -> Option<T> {
        let mut known = self.known.lock();
        known.take_if(|(since, _)| since.elapsed() > KNOWN_FOR);
        known.as_mut()?.1.get_mut(topic).map(work)
    }

    pub(crate) fn remember(&self, topic: TopicDescription) {
        let mut known = self.known.lock();
        let (_, topics) = known.get_or_insert_with(|| (Instant::now(), HashMap::new()));
        let seen = KnownTopic {
            partitions: topic.partitions.len(),
            lacks_window: false,
        };
        topics.insert(topic.name, seen);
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
