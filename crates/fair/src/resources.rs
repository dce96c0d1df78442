//! All that the callers of one broker share.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::cpu::Cpu;
use crate::limit::{Limit, Reading};
use crate::pool::Pool;

const LONG_CALLS: Limit = Limit {
    name: "long_calls",
    unit: "running calls",
    capacity: 96,
};

type Meter = Box<dyn Fn() -> Option<Reading> + Send>;

/// The source of a broker's pools, so that each of them has its metrics. Cheap to clone.
#[derive(Clone)]
pub struct Resources {
    pub cpu: Cpu,
    /// The calls on those threads, beyond the first of their kind on each connection.
    pub long_calls: Pool,
    meters: Arc<Mutex<Vec<Meter>>>,
}

impl Default for Resources {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let long_calls = Pool::new(LONG_CALLS);
        let resources = Self {
            // With two threads, a party's short call need not wait for its one long step.
            cpu: Cpu::new(cores.clamp(2, 64)),
            long_calls: long_calls.clone(),
            meters: Arc::default(),
        };
        resources.report(move || Some(long_calls.reading()));
        resources
    }
}

impl Resources {
    /// Creates the pool of a limit. Call it once for each limit.
    pub fn pool(&self, limit: Limit) -> Pool {
        let pool = Pool::new(limit);
        let read = pool.clone();
        self.report(move || Some(read.reading()));
        pool
    }

    /// Adds a limit that is not a pool to the readings. `read` returns `None` once it is gone.
    pub fn report(&self, read: impl Fn() -> Option<Reading> + Send + 'static) {
        self.meters.lock().push(Box::new(read));
    }

    pub fn readings(&self) -> Vec<Reading> {
        self.meters.lock().iter().filter_map(|read| read()).collect()
    }
}

impl fmt::Debug for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resources").finish_non_exhaustive()
    }
}
