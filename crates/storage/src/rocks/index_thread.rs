//! The index thread. It applies durable frames to RocksDB, so that no write waits for that.

use parking_lot::{Condvar, Mutex};

use super::engine::Engine;
use super::health::Health;

#[derive(Default)]
pub(crate) struct IndexSignal {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    is_due: bool,
    is_stopped: bool,
}

impl IndexSignal {
    pub(crate) fn wake(&self) {
        self.state.lock().is_due = true;
        self.changed.notify_one();
    }

    pub(crate) fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.changed.notify_one();
    }

    /// Returns false if the thread must stop.
    fn wait(&self) -> bool {
        let mut state = self.state.lock();
        self.changed
            .wait_while(&mut state, |state| !state.is_due && !state.is_stopped);
        state.is_due = false;
        !state.is_stopped
    }
}

/// Runs until stopped, or until the store fails.
pub(crate) fn run(signal: &IndexSignal, engine: &Engine, health: &Health) {
    while signal.wait() && health.check().is_ok() {
        if let Some(Err(error)) = engine.journal().map(|journal| journal.apply_durable(&engine.db)) {
            health.poison(error);
        }
    }
}
