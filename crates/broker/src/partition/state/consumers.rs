//! Readers that wait for the high watermark to move.

use std::ptr::addr_eq;
use std::sync::Arc;

use tokio::sync::Notify;

/// A reader that waits for a partition. It is woken under the partition's lock.
pub(crate) trait Reader: Send + Sync + 'static {
    fn wake(&self);
}

impl Reader for Notify {
    fn wake(&self) {
        self.notify_one();
    }
}

/// Waiting consumer fetches and coordinators.
#[derive(Default)]
pub(crate) struct Consumers {
    waiting: Vec<Arc<dyn Reader>>,
}

impl Consumers {
    /// Registers a reader. A fetch that names the partition repeatedly is registered once.
    pub(crate) fn enter(&mut self, consumer: &Arc<impl Reader>) {
        let last = self.waiting.last();
        if last.is_none_or(|last| !addr_eq(Arc::as_ptr(last), Arc::as_ptr(consumer))) {
            self.waiting.push(Arc::clone(consumer) as _);
        }
    }

    pub(crate) fn leave(&mut self, consumer: &Arc<impl Reader>) {
        self.waiting
            .retain(|waiting| !addr_eq(Arc::as_ptr(waiting), Arc::as_ptr(consumer)));
    }

    /// Wakes all readers. They stay registered until they leave.
    pub(crate) fn wake(&self) {
        for consumer in &self.waiting {
            consumer.wake();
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
