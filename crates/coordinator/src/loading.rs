//! Determines how far a partition must be replayed before its coordinator serves (G12).
//!
//! The replay must reach the start offset of the current leader epoch. Nothing beyond that offset
//! exists yet, because only the coordinator appends in this epoch. The replayed records must also
//! be committed, because clients are served from the resulting state and uncommitted records may
//! still be lost.

use tidelog_types::Offset;
use tidelog_types::mutant::{self, Mutant};

/// A replay in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loader {
    end: Offset,
    next: Offset,
}

/// The next step of a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadStep {
    /// Read from this offset, replay the records, and then call [`Loader::read`].
    Read(Offset),
    /// The remaining records are not committed yet. Wait until the high watermark is above this
    /// offset, then continue reading.
    Wait(Offset),
    /// The replay is complete. Continue with [`crate::Executor::new`].
    Ready,
    /// Records are missing. The high watermark has reached the required end, but the readable
    /// records stop at this lower offset.
    Damaged(Offset),
}

impl Loader {
    /// Creates a replay from the start of the partition up to `end`.
    pub const fn new(end: Offset) -> Self {
        Self {
            end,
            next: Offset::ZERO,
        }
    }

    /// Returns the offset up to which the log must be replayed.
    pub const fn end(&self) -> Offset {
        self.end
    }

    /// Returns the first step. An empty partition is ready immediately.
    pub fn first(&self) -> LoadStep {
        if self.next >= self.end {
            LoadStep::Ready
        } else {
            LoadStep::Read(self.next)
        }
    }

    /// Records that everything below `next` has been replayed, and returns the next step.
    /// `high_watermark` is the high watermark at the time of the read.
    pub fn read(&mut self, next: Offset, high_watermark: Offset) -> LoadStep {
        let got_nothing = next <= self.next;
        self.next = self.next.max(next);
        if self.next >= self.end || mutant::is_on(Mutant::ServeBeforeReplayed) {
            LoadStep::Ready
        } else if !got_nothing {
            LoadStep::Read(self.next)
        } else if high_watermark < self.end {
            LoadStep::Wait(high_watermark)
        } else {
            LoadStep::Damaged(self.next)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_partition_is_ready_immediately() {
        assert_eq!(Loader::new(Offset::ZERO).first(), LoadStep::Ready);
    }

    #[test]
    fn g12_reads_to_epoch_start_waiting_for_commit() {
        let mut loading = Loader::new(Offset(30));
        assert_eq!(loading.first(), LoadStep::Read(Offset::ZERO));
        assert_eq!(loading.read(Offset(10), Offset(20)), LoadStep::Read(Offset(10)));
        assert_eq!(loading.read(Offset(20), Offset(20)), LoadStep::Read(Offset(20)));
        assert_eq!(loading.read(Offset(20), Offset(20)), LoadStep::Wait(Offset(20)));
        assert_eq!(loading.read(Offset(30), Offset(30)), LoadStep::Ready);
    }

    #[test]
    fn partition_ending_too_early_is_damaged() {
        let mut loading = Loader::new(Offset(30));
        assert_eq!(
            loading.read(Offset::ZERO, Offset(30)),
            LoadStep::Damaged(Offset::ZERO)
        );
    }
}
