//! The two switches by which restore points act on the rest of a broker.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidelog_cluster::image::ClusterImage;
use tidelog_types::mutant::{self, Mutant};

/// Delays the markers and the permits (R20) of a broker's transaction coordinators during a cut.
///
/// So each marker in a point has its decision there, and each open transaction is known to its
/// coordinator. The producer's next commit would otherwise take in the unknown batches.
#[derive(Debug, Default)]
pub struct Hold {
    until: Option<Duration>,
}

impl Hold {
    pub const fn begin(&mut self, until: Duration) {
        self.until = Some(until);
    }

    /// Returns the longest time that a marker or a permit must still wait, or `None` if it passes.
    pub fn delay(&mut self, now: Duration) -> Option<Duration> {
        if mutant::is_on(Mutant::CutWithoutHold) {
            return None;
        }
        self.until.take_if(|until| *until <= now);
        self.until.map(|until| until.saturating_sub(now))
    }

    /// Ends the hold. Returns true if nothing has passed it, however long it took.
    pub const fn release(&mut self) -> bool {
        self.until.take().is_some()
    }
}

/// Is open while this broker finds the cluster's newest point in its own bucket (R38).
#[derive(Debug, Default)]
pub struct Gate {
    is_open: AtomicBool,
    is_replaced: AtomicBool,
}

impl Gate {
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    pub fn set(&self, is_open: bool) {
        self.is_open.store(is_open, Ordering::Relaxed);
    }

    /// True if another cluster has taken this one's place. Writes here would then get lost.
    pub fn is_replaced(&self) -> bool {
        self.is_replaced.load(Ordering::Relaxed)
    }

    pub(super) fn set_replaced(&self, is_replaced: bool) {
        self.is_replaced.store(is_replaced, Ordering::Relaxed);
    }

    /// True if this broker may write segments and evict.
    pub fn allows(&self, image: &ClusterImage) -> bool {
        self.is_open() && image.bucket.may_write()
    }
}
