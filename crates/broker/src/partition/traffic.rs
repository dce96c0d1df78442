//! Counts each topic's traffic on this broker. A topic's partitions share their counters, so these
//! do not fall when one partition moves away.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tidelog_types::TopicId;

/// A topic's traffic since this broker got its first replica of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    pub produced_bytes: u64,
    pub produced_records: u64,
    pub fetched_bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    produced_bytes: AtomicU64,
    produced_records: AtomicU64,
    fetched_bytes: AtomicU64,
}

impl TrafficCounters {
    pub(super) fn produced(&self, bytes: usize, records: u64) {
        self.produced_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.produced_records.fetch_add(records, Ordering::Relaxed);
    }

    pub(super) fn fetched(&self, bytes: usize) {
        self.fetched_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn read(&self) -> Traffic {
        Traffic {
            produced_bytes: self.produced_bytes.load(Ordering::Relaxed),
            produced_records: self.produced_records.load(Ordering::Relaxed),
            fetched_bytes: self.fetched_bytes.load(Ordering::Relaxed),
        }
    }
}

/// The counters of the topics that have a replica here.
#[derive(Debug, Default)]
pub(crate) struct TopicTraffic(Mutex<HashMap<TopicId, Weak<TrafficCounters>>>);

impl TopicTraffic {
    pub(super) fn of(&self, topic: TopicId) -> Arc<TrafficCounters> {
        let mut all = self.0.lock();
        if let Some(counters) = all.get(&topic).and_then(Weak::upgrade) {
            return counters;
        }
        if all.len() == all.capacity() {
            all.retain(|_, counters| counters.strong_count() > 0);
        }
        let counters = Arc::default();
        all.insert(topic, Arc::downgrade(&counters));
        counters
    }
}
