//! The queues with `x-expires` that workers of other protocols than AMQP are using.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tidelog_cluster::queue::QueueImage;
use tidelog_types::QueueId;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::QueueService;

#[derive(Default)]
pub(super) struct Uses {
    /// The end of the last wait or lock that began at this broker.
    ends: Mutex<HashMap<QueueId, Instant>>,
    begun: Notify,
}

impl Uses {
    pub(super) fn note(&self, queue: &QueueImage, until: Instant) {
        if queue.expires().is_some() {
            let mut ends = self.ends.lock();
            let end = ends.entry(queue.id).or_insert(until);
            *end = until.max(*end);
            self.begun.notify_one();
        }
    }

    /// Lets a use go on while its worker renews a lock.
    pub(super) fn prolong(&self, queue: QueueId, until: Instant) {
        self.ends
            .lock()
            .entry(queue)
            .and_modify(|end| *end = until.max(*end));
    }
}

impl QueueService {
    /// Waits for a use. Returns the queues that had one since the last call.
    pub(in crate::service) async fn used(&self) -> Vec<Arc<QueueImage>> {
        let uses = &self.shared.uses;
        while uses.ends.lock().is_empty() {
            uses.begun.notified().await;
        }
        let (image, now, mut ends) = (self.image(), Instant::now(), uses.ends.lock());
        let used = ends
            .keys()
            .filter_map(|id| image.queues.get(id).cloned())
            .collect();
        ends.retain(|id, end| *end > now && image.queues.contains_key(id));
        used
    }
}
