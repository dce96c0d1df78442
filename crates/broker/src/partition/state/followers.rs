//! Notifies the follower streams of a partition's progress.

use std::sync::Weak;

use tidelog_replica::subscriptions::Subscriptions;
use tidelog_types::TopicIdPartition;

/// A follower's stream, notified by the partitions that it fetches from. The methods run under a
/// partition's lock, so they only record the event.
pub trait FollowerWaker: Send + Sync + 'static {
    /// A fetch that is waiting on this partition can now be answered.
    fn ready(&self, partition: TopicIdPartition);
    /// The partition's high watermark moved.
    fn progressed(&self, partition: TopicIdPartition);
}

pub(crate) struct Followers {
    partition: TopicIdPartition,
    subscriptions: Subscriptions<Stream>,
}

struct Stream(Weak<dyn FollowerWaker>);

impl PartialEq for Stream {
    fn eq(&self, other: &Self) -> bool {
        Weak::ptr_eq(&self.0, &other.0)
    }
}

impl Followers {
    pub(crate) fn new(partition: TopicIdPartition) -> Self {
        Self {
            partition,
            subscriptions: Subscriptions::default(),
        }
    }

    /// Subscribes a stream that has fetched. `is_waiting` is true if its fetch is waiting for data.
    pub(crate) fn subscribe(&mut self, stream: &Weak<dyn FollowerWaker>, is_waiting: bool) {
        let stream = Stream(Weak::clone(stream));
        let lasts = |stream: &Stream| stream.0.strong_count() > 0;
        self.subscriptions.fetched(stream, is_waiting, lasts);
    }

    /// Wakes each stream with a waiting fetch, once.
    pub(crate) fn wake_waiting(&mut self) {
        let waiting = self.subscriptions.take_waiting();
        for stream in waiting.filter_map(|stream| stream.0.upgrade()) {
            stream.ready(self.partition);
        }
    }

    /// Notifies every follower that the high watermark moved.
    pub(crate) fn notify_progress(&self) {
        let streams = self.subscriptions.streams();
        for stream in streams.filter_map(|stream| stream.0.upgrade()) {
            stream.progressed(self.partition);
        }
    }
}
