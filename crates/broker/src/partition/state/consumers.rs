//! Readers that wait for the high watermark to move.

use std::sync::Arc;

use tokio::sync::Notify;

/// Waiting consumer fetches and coordinators. A reader that waits on several partitions uses one
/// [`Notify`].
#[derive(Default)]
pub(crate) struct Consumers {
    waiting: Vec<Arc<Notify>>,
}

impl Consumers {
    /// Registers a reader. A fetch that names the partition repeatedly is registered once.
    pub(crate) fn enter(&mut self, consumer: &Arc<Notify>) {
        let last = self.waiting.last();
        if last.is_none_or(|last| !Arc::ptr_eq(last, consumer)) {
            self.waiting.push(Arc::clone(consumer));
        }
    }

    pub(crate) fn leave(&mut self, consumer: &Arc<Notify>) {
        self.waiting.retain(|waiting| !Arc::ptr_eq(waiting, consumer));
    }

    /// Wakes all readers. They stay registered until they leave.
    pub(crate) fn wake(&self) {
        for consumer in &self.waiting {
            consumer.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn reader_is_woken_each_time_until_it_leaves() {
        let mut consumers = Consumers::default();
        let (one, other) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        consumers.enter(&one);
        consumers.enter(&one);
        assert_eq!(consumers.waiting.len(), 1);
        consumers.enter(&other);
        consumers.wake();
        assert!(one.notified().now_or_never().is_some());
        assert!(other.notified().now_or_never().is_some());
        consumers.leave(&one);
        consumers.wake();
        assert!(one.notified().now_or_never().is_none());
        assert!(other.notified().now_or_never().is_some());
    }
}
