//! Wakes the cleaner thread (`cleaner.rs`).

use std::collections::HashSet;
use std::sync::mpsc;

use parking_lot::{Condvar, Mutex};
use tidelog_types::LocalPartition;

/// Triggers the cleaner's rounds, and stops the thread.
pub(crate) struct CleanerSignal {
    /// A cleaner round is due after this many bytes have been written. This limits how much must be
    /// replayed at startup.
    round_bytes: u64,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    written_bytes: u64,
    /// Senders that are dropped when the next round is done.
    requests: Vec<mpsc::SyncSender<()>>,
    /// The logs that are about to be deleted.
    leaving: HashSet<LocalPartition>,
    stopped: bool,
}

impl CleanerSignal {
    pub(crate) fn new(round_bytes: u64) -> Self {
        Self {
            round_bytes,
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    pub(crate) fn written(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.written_bytes += bytes;
        if state.written_bytes >= self.round_bytes {
            self.changed.notify_all();
        }
    }

    /// Requests a round. The returned channel closes when the round is done.
    pub(crate) fn request(&self) -> mpsc::Receiver<()> {
        let (done, finished) = mpsc::sync_channel(1);
        let mut state = self.state.lock();
        if !state.stopped {
            state.requests.push(done);
        }
        self.changed.notify_all();
        finished
    }

    pub(crate) fn set_leaving(&self, partitions: &[LocalPartition]) {
        let before = std::mem::replace(
            &mut self.state.lock().leaving,
            partitions.iter().copied().collect(),
        );
        if before.len() > partitions.len() {
            // A cancelled move leaves files that were passed over.
            drop(self.request());
        }
    }

    pub(crate) fn leaving(&self) -> HashSet<LocalPartition> {
        self.state.lock().leaving.clone()
    }

    /// Stops the cleaner thread.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.stopped = true;
        state.requests.clear();
        self.changed.notify_all();
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state.lock().stopped
    }

    /// Waits for the next round. Returns whether `round_bytes` were written, and the pending
    /// requests. Returns `None` once stopped.
    pub(crate) fn next(&self) -> Option<(bool, Vec<mpsc::SyncSender<()>>)> {
        let mut state = self.state.lock();
        loop {
            if state.stopped {
                return None;
            }
            let is_due = state.written_bytes >= self.round_bytes;
            if is_due {
                state.written_bytes = 0;
            }
            if is_due || !state.requests.is_empty() {
                return Some((is_due, std::mem::take(&mut state.requests)));
            }
            self.changed.wait(&mut state);
        }
    }
}
