//! The state that restore points keep beside the replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_archive::points::{Gate, Hold};
use tidelog_cluster::{ClusterImage, MetadataIndex};
use tidelog_types::TopicIdPartition;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

pub(crate) struct CutState {
    pub(crate) gate: Gate,
    hold: Mutex<Hold>,
    released: Notify,
    started: Instant,
    rewrites: Mutex<BTreeMap<TopicIdPartition, Rewrites>>,
}

/// The changes of one log by compaction.
#[derive(Default)]
struct Rewrites {
    count: u64,
    erasure: Option<Erasure>,
}

#[derive(Clone, Copy)]
enum Erasure {
    /// The current generation may still have erased records.
    Open,
    /// A point that begins after this index has none.
    Since(MetadataIndex),
}

impl Default for CutState {
    fn default() -> Self {
        Self {
            gate: Gate::default(),
            hold: Mutex::default(),
            released: Notify::new(),
            started: Instant::now(),
            rewrites: Mutex::default(),
        }
    }
}

impl CutState {
    pub(crate) fn hold(&self, time: Duration) {
        self.hold.lock().begin(self.started.elapsed() + time);
    }

    /// See [`Hold::release`].
    pub(crate) fn release(&self) -> bool {
        let has_held = self.hold.lock().release();
        self.released.notify_waiters();
        has_held
    }

    /// See [`Hold::delay`].
    pub(crate) fn delay(&self) -> Option<Duration> {
        self.hold.lock().delay(self.started.elapsed())
    }

    /// Waits until a transaction's marker or permit may leave its coordinator.
    pub(crate) async fn pass(&self) {
        loop {
            let released = self.released.notified();
            let Some(delay) = self.delay() else { return };
            let _ = timeout(delay, released).await;
        }
    }

    pub(super) fn note_rewrite(&self, id: TopicIdPartition, erases: bool) {
        let mut all = self.rewrites.lock();
        let log = all.entry(id).or_default();
        log.count += 1;
        if erases {
            log.erasure = Some(Erasure::Open);
        }
    }

    pub(crate) fn rewrites(&self, id: TopicIdPartition) -> u64 {
        self.rewrites.lock().get(&id).map_or(0, |log| log.count)
    }

    /// Follows the metadata. Returns the number of logs whose erasure has not reached the bucket.
    pub(super) fn settle(
        &self,
        image: &ClusterImage,
        owes_generation: impl Fn(TopicIdPartition) -> bool,
    ) -> u64 {
        let mut all = self.rewrites.lock();
        all.retain(|id, _| image.kept_partition(*id).is_some());
        for (id, log) in all.iter_mut() {
            log.erasure = match log.erasure {
                _ if !image.bucket.is_active() => None,
                Some(_) if owes_generation(*id) => Some(Erasure::Open),
                Some(Erasure::Open) => Some(Erasure::Since(image.index)),
                Some(Erasure::Since(index)) if index < image.bucket.sweep.erased_before => None,
                same => same,
            };
        }
        all.values().filter(|log| log.erasure.is_some()).count() as u64
    }
}
