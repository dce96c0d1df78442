//! The budget of work for one record.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::{MAX_DEPTH, Mismatch};

/// Steps that every record may take.
const BASE_STEPS: u64 = 2_000;
/// Further steps for each byte of a record.
const STEPS_PER_BYTE: u64 = 16;
/// Bytes that can be scanned or copied in one step.
const BYTES_PER_STEP: usize = 32;

/// A budget of steps. A step visits one value, and takes some tens of nanoseconds.
#[derive(Debug, Clone)]
pub struct Steps {
    left: u64,
    total: u64,
    stop: Option<Arc<AtomicBool>>,
}

impl Steps {
    /// Returns the budget of a record of this size.
    pub const fn for_record(size_bytes: usize) -> Self {
        Self::new(BASE_STEPS + STEPS_PER_BYTE * size_bytes as u64)
    }

    pub const fn new(total: u64) -> Self {
        Self {
            left: total,
            total,
            stop: None,
        }
    }

    /// Returns the smaller of this budget and `limit`.
    #[must_use]
    pub fn at_most(self, limit: u64) -> Self {
        Self::new(self.left.min(limit)).until(self.stop)
    }

    /// Makes the budget end as soon as `stop` is set.
    #[must_use]
    pub fn until(self, stop: Option<Arc<AtomicBool>>) -> Self {
        Self { stop, ..self }
    }

    pub const fn used(&self) -> u64 {
        self.total - self.left
    }

    pub const fn is_used_up(&self) -> bool {
        self.left == 0
    }

    #[inline]
    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Mismatch> {
        let is_stopped = self
            .stop
            .as_ref()
            .is_some_and(|stop| stop.load(Ordering::Relaxed));
        let left = self.left.checked_sub(steps as u64).filter(|_| !is_stopped);
        self.left = left.unwrap_or(0);
        match left {
            Some(_) => Ok(()),
            None => Err(Mismatch::over_limit("takes too much work for its size")),
        }
    }

    /// Pays for scanning or copying bytes.
    #[inline]
    pub(crate) fn spend_on_bytes(&mut self, size_bytes: usize) -> Result<(), Mismatch> {
        self.spend(size_bytes / BYTES_PER_STEP)
    }

    /// Pays for a value at this depth.
    #[inline]
    pub(crate) fn enter(&mut self, depth: usize) -> Result<(), Mismatch> {
        if depth > MAX_DEPTH {
            return Err(Mismatch::too_deep());
        }
        self.spend(1)
    }
}
