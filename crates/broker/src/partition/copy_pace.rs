//! Shares the broker's [`Copier`] between its partitions and its timer.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tidelog_replica::copying::{Copier, Limits};
use tidelog_types::TopicIdPartition;
use tokio::sync::Notify;

pub(crate) struct CopyPace {
    /// Partitions take this lock while they hold their own.
    copier: Mutex<Copier>,
    /// Spares followers the lock while nothing moves.
    has_copies: AtomicBool,
    changed: Notify,
    total_bytes: AtomicU64,
}

impl CopyPace {
    pub(super) fn new() -> Self {
        Self {
            copier: Copier::new(Limits::DEFAULT).into(),
            has_copies: false.into(),
            changed: Notify::new(),
            total_bytes: 0.into(),
        }
    }

    pub(super) fn set(&self, copies: &[TopicIdPartition], bytes_per_second: u64, now: Duration) {
        self.copier.lock().set(copies, bytes_per_second, now);
        self.has_copies.store(!copies.is_empty(), Ordering::Release);
        self.changed.notify_one();
    }

    pub(super) fn may_fetch(&self, partition: TopicIdPartition, now: Duration) -> bool {
        let may_fetch =
            !self.has_copies.load(Ordering::Acquire) || self.copier.lock().may_fetch(partition, now);
        if !may_fetch {
            self.changed.notify_one();
        }
        may_fetch
    }

    pub(super) fn fetched(&self, partition: TopicIdPartition, bytes: u64, lag: u64, now: Duration) {
        if self.has_copies.load(Ordering::Acquire) && self.copier.lock().fetched(partition, bytes, lag, now) {
            self.total_bytes.fetch_add(bytes, Ordering::Relaxed);
            self.changed.notify_one();
        }
    }

    pub(super) fn is_queued(&self, partition: TopicIdPartition) -> bool {
        self.copier.lock().is_queued(partition)
    }

    pub(super) fn advance(&self, now: Duration) -> Option<TopicIdPartition> {
        self.copier.lock().advance(now)
    }

    /// Waits until [`Self::advance`] may have a result. The copier's time counts from `started`.
    pub(super) async fn due(&self, started: Instant) {
        let wake = self.copier.lock().next_wake();
        match wake {
            Some(at) => drop(tokio::time::timeout_at((started + at).into(), self.changed.notified()).await),
            None => self.changed.notified().await,
        }
    }

    pub(super) fn total_bytes(&self) -> u64 {
        self.total_bytes.load(Ordering::Relaxed)
    }
}
