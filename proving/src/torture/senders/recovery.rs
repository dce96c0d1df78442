//! Measures how long partitions take to acknowledge again after a fault is healed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::torture::PARTITIONS;

/// The partitions that have not recovered yet, and the longest recovery time.
#[derive(Debug, Default)]
pub struct Recovery {
    waiting: Mutex<BTreeMap<u32, Instant>>,
    slowest: Mutex<Duration>,
}

impl Recovery {
    /// Starts the clock for every partition, because a fault was healed.
    pub fn start(&self) {
        let now = Instant::now();
        let mut waiting = self.waiting.lock();
        for partition in 0..PARTITIONS {
            waiting.entry(partition).or_insert(now);
        }
    }

    /// Stops waiting for unrecovered partitions, because the next fault begins.
    pub fn cancel(&self) {
        self.waiting.lock().clear();
    }

    /// Returns the longest recovery time so far.
    pub fn slowest(&self) -> Duration {
        *self.slowest.lock()
    }

    /// Returns true if every partition has acknowledged since the last healing.
    pub fn is_complete(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    pub(super) fn acknowledged(&self, partition: u32, sent_at: Instant) {
        let mut waiting = self.waiting.lock();
        if waiting.get(&partition).is_some_and(|since| sent_at >= *since)
            && let Some(since) = waiting.remove(&partition)
        {
            let mut slowest = self.slowest.lock();
            *slowest = slowest.max(since.elapsed());
        }
    }
}
