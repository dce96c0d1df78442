//! Collects the work of the reclaim thread (`reclaim.rs`), and wakes it.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tidelog_types::{LocalPartition, Offset};

/// Delay before the space of deleted partitions or of a large trim is freed. An operator who
/// deletes a topic may need the space now. The delay is long enough to handle all partitions of a
/// topic together.
const URGENT_INTERVAL: Duration = Duration::from_secs(2);

/// Pending work for the reclaim thread.
#[derive(Default)]
pub(crate) struct ReclaimQueue {
    state: Mutex<State>,
    changed: Condvar,
}

/// A sender that is dropped when the round is done.
pub(crate) type Waiter = mpsc::SyncSender<()>;

#[derive(Default)]
struct State {
    work: Work,
    /// A round runs early once this many bytes of batches have been removed.
    threshold_bytes: u64,
    /// Callers of [`ReclaimQueue::reclaim_now`].
    waiting: Vec<Waiter>,
    stopped: bool,
}

/// Partitions whose keys must be deleted, or have been deleted.
#[derive(Default)]
pub(crate) struct Work {
    /// New log starts. The data below them must be deleted.
    pub(crate) trimmed: HashMap<LocalPartition, Offset>,
    /// Offset ranges whose batches were replaced.
    pub(crate) replaced: HashMap<LocalPartition, Range<Offset>>,
    /// Number of bytes removed from the trimmed and compacted logs, computed from the change in
    /// their sizes.
    pub(crate) gone_bytes: u64,
    pub(crate) deleted: Vec<LocalPartition>,
    /// Size of the logs of `deleted`, in bytes.
    pub(crate) deleted_bytes: u64,
}

impl State {
    /// Returns the time to wait after the last round.
    fn interval(&self, usual: Duration) -> Duration {
        if self.work.deleted.is_empty() && self.work.gone_bytes < self.threshold_bytes {
            usual
        } else {
            usual.min(URGENT_INTERVAL)
        }
    }
}

impl ReclaimQueue {
    /// Records that a partition's log start advanced to `log_start`, so that the data below it gets
    /// deleted. `gone_bytes` is the size of the trimmed batches.
    pub(crate) fn trimmed(&self, local: LocalPartition, log_start: Offset, gone_bytes: u64) {
        let mut state = self.state.lock();
        state.work.trimmed.insert(local, log_start);
        self.gone(&mut state, gone_bytes);
    }

    fn gone(&self, state: &mut State, bytes: u64) {
        state.work.gone_bytes += bytes;
        if state.work.gone_bytes >= state.threshold_bytes {
            self.changed.notify_all();
        }
    }

    /// Records that smaller batches replaced the batches in `offsets`, so that their space gets
    /// freed.
    pub(crate) fn replaced(&self, local: LocalPartition, offsets: Range<Offset>, gone_bytes: u64) {
        let mut state = self.state.lock();
        let known = state
            .work
            .replaced
            .entry(local)
            .or_insert_with(|| offsets.clone());
        *known = offsets.start.min(known.start)..offsets.end.max(known.end);
        self.gone(&mut state, gone_bytes);
    }

    /// Records that a partition's keys were deleted, so that its space gets freed.
    pub(crate) fn deleted(&self, local: LocalPartition, size_bytes: u64) {
        let mut state = self.state.lock();
        state.work.trimmed.remove(&local);
        state.work.deleted.push(local);
        state.work.deleted_bytes += size_bytes;
        self.changed.notify_all();
    }

    /// Requests an immediate round. The returned channel closes when the round is done.
    pub(crate) fn reclaim_now(&self) -> mpsc::Receiver<()> {
        let (done, finished) = mpsc::sync_channel(1);
        let mut state = self.state.lock();
        if !state.stopped {
            state.waiting.push(done);
        }
        self.changed.notify_all();
        finished
    }

    /// Stops the reclaim thread.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.stopped = true;
        state.waiting.clear();
        self.changed.notify_all();
    }

    /// Waits until the next round is due: `usual` after `last`, or sooner once `threshold_bytes`
    /// were removed. Returns the work and its waiters, or `None` once stopped.
    pub(crate) fn next(
        &self,
        last: Instant,
        usual: Duration,
        threshold_bytes: u64,
    ) -> Option<(Work, Vec<Waiter>)> {
        let mut state = self.state.lock();
        state.threshold_bytes = threshold_bytes;
        loop {
            if state.stopped {
                return None;
            }
            let rest = state.interval(usual).saturating_sub(last.elapsed());
            if !state.waiting.is_empty() || rest.is_zero() {
                let waiting = std::mem::take(&mut state.waiting);
                return Some((std::mem::take(&mut state.work), waiting));
            }
            self.changed.wait_for(&mut state, rest);
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state.lock().stopped
    }
}
