//! Keeps a coordinator's log short, so that the next coordinator loads quickly.
//!
//! The state is a replay of the log, and the log grows with every change. Once the log is several
//! times as large as the state, a snapshot is taken:
//!
//! ```text
//! 1. The newest record of every key is copied to the end of the log.
//!    This happens in parts, so other commands' records lie between the copies.
//! 2. When all copies are replicated, the log start moves to the first copy.
//! ```
//!
//! No state is lost. Every live key has been either copied or changed since the first copy, so its
//! newest record is at or after that offset. A key removed before the first copy has no record
//! there, so its tombstone need not be kept.
//!
//! The copies are taken from the state that includes all appended records, even unreplicated ones.
//! Copying an older, replicated value would undo a later record.

use std::time::Duration;

use tidelog_types::Offset;
use tidelog_types::mutant::{self, Mutant};

/// The log is trimmed once it is this many times as large as the state.
const LOG_PER_STATE: usize = 4;
/// A snapshot is appended in parts, between other commands. The size of a part is the minimum log
/// size divided by this number. Each part waits until the previous part is replicated.
const PARTS: usize = 16;
/// Pause before a refused snapshot append is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Decides when to take a snapshot and trim the log, and tracks the snapshot's progress.
#[derive(Debug)]
pub(crate) struct Snapshots<Key> {
    min_log_bytes: usize,
    log_bytes: usize,
    state_bytes: usize,
    in_progress: Option<Snapshot<Key>>,
    not_before: Duration,
}

#[derive(Debug)]
struct Snapshot<Key> {
    /// Offset of the snapshot's first record. It becomes the new log start.
    begins: Offset,
    /// Size of the log before the snapshot's first record, in bytes.
    cut_off_bytes: usize,
    copied_bytes: usize,
    next: Next<Key>,
    /// End offset of the last appended part. The next part, or the final trim, waits until this
    /// offset is replicated.
    replicated: Offset,
}

/// Position from which copying continues.
#[derive(Debug)]
enum Next<Key> {
    After(Option<Key>),
    Nothing,
}

impl<Key> Snapshots<Key> {
    /// Creates the tracker for a log and a state of the given sizes in bytes. A log smaller than
    /// `min_log_bytes` is never trimmed.
    pub(crate) const fn new(min_log_bytes: usize, log_bytes: usize, state_bytes: usize) -> Self {
        Self {
            min_log_bytes,
            log_bytes,
            state_bytes,
            in_progress: None,
            not_before: Duration::ZERO,
        }
    }

    /// Returns the size of one part, in bytes.
    pub(crate) const fn part_bytes(&self) -> usize {
        self.min_log_bytes / PARTS
    }

    /// Adds `bytes` of appended records to the log size.
    pub(crate) const fn appended(&mut self, bytes: usize) {
        self.log_bytes += bytes;
    }

    /// If the next part of a snapshot is due, returns the key after which that part begins (an
    /// inner `None` for the first part). If no snapshot is in progress and the log is long enough,
    /// starts a new snapshot at `log_end`.
    pub(crate) fn next_part(
        &mut self,
        log_end: Offset,
        replicated: Offset,
        now: Duration,
    ) -> Option<&Option<Key>> {
        if now < self.not_before {
            return None;
        }
        if self.in_progress.is_none() && self.is_log_long() {
            self.in_progress = Some(Snapshot {
                begins: log_end,
                cut_off_bytes: self.log_bytes,
                copied_bytes: 0,
                next: Next::After(None),
                replicated: Offset::ZERO,
            });
        }
        let snapshot = self.in_progress.as_ref()?;
        match &snapshot.next {
            Next::After(key) if replicated >= snapshot.replicated => Some(key),
            _ => None,
        }
    }

    /// Records that a part has been appended up to `end`. `last` is its last key, or `None` if no
    /// key is left.
    pub(crate) fn copied(&mut self, bytes: usize, last: Option<Key>, end: Offset) {
        if let Some(snapshot) = &mut self.in_progress {
            snapshot.copied_bytes += bytes;
            snapshot.next = last.map_or(Next::Nothing, |key| Next::After(Some(key)));
            snapshot.replicated = end;
        }
    }

    /// Delays the next attempt after the log refused a part.
    pub(crate) fn refused(&mut self, now: Duration) {
        self.not_before = now + RETRY_AFTER;
    }

    /// Returns the new log start once all copies are appended and replicated. It is returned only
    /// once per snapshot.
    pub(crate) fn new_log_start(&mut self, replicated: Offset) -> Option<Offset> {
        let is_done = |snapshot: &mut Snapshot<Key>| {
            let is_whole = matches!(snapshot.next, Next::Nothing);
            let has_begun = snapshot.copied_bytes > 0;
            is_whole && replicated >= snapshot.replicated
                || has_begun && mutant::is_on(Mutant::CutBeforeCopied)
        };
        let snapshot = self.in_progress.take_if(is_done)?;
        self.log_bytes -= snapshot.cut_off_bytes;
        self.state_bytes = snapshot.copied_bytes;
        Some(snapshot.begins)
    }

    /// Returns the time by which [`Self::next_part`] must be called again, or `None` while waiting
    /// for replication or for the log to grow.
    pub(crate) fn next_deadline(&self, replicated: Offset) -> Option<Duration> {
        let is_due = match &self.in_progress {
            Some(snapshot) => replicated >= snapshot.replicated,
            None => self.is_log_long(),
        };
        is_due.then_some(self.not_before)
    }

    fn is_log_long(&self) -> bool {
        self.log_bytes >= self.min_log_bytes.max(LOG_PER_STATE * self.state_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(9);

    #[test]
    fn log_is_trimmed_once_all_copies_are_replicated() {
        let mut snapshots = Snapshots::<u32>::new(100, 90, 10);
        assert_eq!(
            snapshots.next_part(Offset(50), Offset(50), NOW),
            None,
            "it is short"
        );
        assert_eq!(snapshots.next_deadline(Offset(50)), None);
        snapshots.appended(10);
        assert!(snapshots.next_deadline(Offset(50)).is_some());
        assert_eq!(snapshots.next_part(Offset(50), Offset(50), NOW), Some(&None));

        snapshots.copied(8, Some(7), Offset(60));
        assert_eq!(
            snapshots.next_part(Offset(70), Offset(59), NOW),
            None,
            "one part at a time"
        );
        assert_eq!(snapshots.next_deadline(Offset(59)), None);
        assert_eq!(snapshots.next_part(Offset(70), Offset(60), NOW), Some(&Some(7)));
        snapshots.copied(22, None, Offset(80));
        assert_eq!(
            snapshots.next_part(Offset(80), Offset(80), NOW),
            None,
            "nothing is left"
        );
        assert_eq!(snapshots.new_log_start(Offset(79)), None);
        assert_eq!(snapshots.new_log_start(Offset(80)), Some(Offset(50)));
        assert_eq!(snapshots.new_log_start(Offset(80)), None, "once");
    }

    #[test]
    fn next_snapshot_waits_for_four_times_state_size() {
        let mut snapshots = Snapshots::<u32>::new(100, 100, 25);
        assert_eq!(snapshots.next_part(Offset(50), Offset(50), NOW), Some(&None));
        snapshots.appended(50);
        snapshots.copied(50, None, Offset(60));
        assert!(snapshots.new_log_start(Offset(60)).is_some());
        // The log now holds 50 bytes of copies.
        snapshots.appended(149);
        assert_eq!(snapshots.next_part(Offset(90), Offset(90), NOW), None);
        snapshots.appended(1);
        assert_eq!(snapshots.next_part(Offset(90), Offset(90), NOW), Some(&None));
    }

    #[test]
    fn refused_copies_are_retried_after_pause() {
        let mut snapshots = Snapshots::<u32>::new(100, 100, 25);
        assert_eq!(snapshots.next_part(Offset(50), Offset(50), NOW), Some(&None));
        snapshots.refused(NOW);
        assert_eq!(snapshots.next_part(Offset(50), Offset(50), NOW), None);
        assert_eq!(snapshots.next_deadline(Offset(50)), Some(NOW + RETRY_AFTER));
        let later = NOW + RETRY_AFTER;
        assert_eq!(snapshots.next_part(Offset(50), Offset(50), later), Some(&None));
    }
}
