//! The eraser thread, which gets removed records off the disk however little space that frees. It
//! edits no file: it saves what is live, and deletes the file. One round serves all requests
//! (`erasures.rs`):
//!
//! 1. Every log file with records of those partitions (`contents.rs`) is emptied into RocksDB and
//!    deleted (`emptying.rs`).
//! 2. A flush ends RocksDB's WAL, and a compaction of the partitions' keys rewrites their SST
//!    files.
//! 3. Blob files are rewritten until none is left that had garbage after that compaction. RocksDB
//!    collects only the oldest files, so this includes all older ones.
//! 4. The round waits until RocksDB has deleted the old files, and their spare links are freed
//!    (`freeing.rs`). Then the requests are deleted.
//!
//! A round that fails or is interrupted is repeated. A file with an unreadable live batch stays.

use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use tidelog_log::StoreError;
use tidelog_types::advice::HasAdvice;
use tidelog_types::crash::point;
use tidelog_types::{LocalPartition, Offset};

use super::background::BackgroundWatch;
use super::database_files::{self, BlobFile};
use super::db::failed;
use super::entries::Entries;
use super::erasures::Round;
use super::journal::{self, Journal, io_failed};
use super::queue::Command;
use super::shared::SharedState;
use super::{blobs, compaction, contents, deleted_ranges, emptying, freeing, keys, log_files, spans};

/// The eraser works for one part in this many of the time, and rests otherwise.
const PARTS_OF_TIME: u32 = 10;
/// The number of parts while the store is written faster than `MIN_BYTES_PER_S`.
const BUSY_PARTS_OF_TIME: u32 = 50;
/// Resting never makes the eraser slower than this, in bytes per second.
const MIN_BYTES_PER_S: f64 = 8.0 * 1024.0 * 1024.0;
/// Maximum number of key ranges that a round compacts one by one.
const MAX_RUNS: usize = 4;
/// Size of the blob files that one compaction rewrites, as a multiple of the memtable size.
const MEMTABLES_PER_PASS: u64 = 2;
/// Interval between checks of whether deleted files are gone.
const POLL: Duration = Duration::from_millis(200);
/// Longest wait for that. The round then fails, so that it is logged and later requests are served.
const MAX_FREEING: Duration = Duration::from_mins(10);

/// Runs until stopped. Rounds begin at least `interval` apart.
pub(crate) fn run(shared: &SharedState, interval: Duration) {
    while let Some(round) = shared.erasures.next(interval) {
        let mut eraser = Eraser {
            shared,
            round: &round,
            pace: Pace::default(),
            began: (Instant::now(), shared.queue.written_bytes()),
            resumed: Instant::now(),
            unflushed_bytes: 0,
        };
        match eraser.erase() {
            Ok(()) => shared.erasures.finish(eraser.pace.bytes),
            Err(_) if shared.upkeep.wait(Duration::ZERO) || shared.health.check().is_err() => return,
            Err(error) => tracing::warn!(
                error = error.fact(),
                "cannot erase deleted records from the disk yet; retrying automatically. If this repeats, \
                 check the disk and its free space"
            ),
        }
    }
}

/// The state of one round.
struct Eraser<'a> {
    shared: &'a SharedState,
    round: &'a Round,
    pace: Pace,
    /// The time at which the round began, and the size of the store's writes until then.
    began: (Instant, u64),
    /// The end of the last rest.
    resumed: Instant,
    /// Size of the batches that were moved since the last flush.
    unflushed_bytes: u64,
}

impl Eraser<'_> {
    fn erase(&mut self) -> Result<(), StoreError> {
        let shared = self.shared;
        shared.call(Command::Barrier)?;
        shared.engine.settle()?;
        let journal = shared.engine.journal();
        let emptied = journal.map_or(Ok(()), |journal| self.erase_log_files(journal));
        self.rest(0)?;
        self.erase_tables()?;
        self.erase_blobs()?;
        emptied?;
        // A compaction does not return its error.
        let checked = BackgroundWatch::default().check(&shared.engine.db.inner);
        checked.map_err(StoreError::Failed)?;
        self.wait_until_freed()?;
        point("crash:storage/erase/freed");
        shared.call(|reply| Command::Erased(self.round.numbers.clone(), reply))
    }

    /// Empties and deletes the log files. After a file that cannot be emptied, the others still go.
    fn erase_log_files(&mut self, journal: &Journal) -> Result<(), StoreError> {
        let (shared, db) = (self.shared, &self.shared.engine.db);
        let files = self.choose(journal)?;
        if files.last().map(|(file, _)| *file) >= Some(journal::applied_position(db)?.file) {
            shared.call(Command::Roll)?;
        }
        let mut left_bytes: u64 = files.iter().map(|(_, live_bytes)| live_bytes).sum();
        let (mut emptied, mut result) = (Vec::new(), Ok(()));
        for (file, live_bytes) in files {
            shared.erasures.set_bytes(left_bytes);
            left_bytes -= live_bytes;
            match self.empty(journal, (file, live_bytes), &mut emptied) {
                Ok(()) => emptied.push(file),
                Err(error) => {
                    self.rest(0)?;
                    shared.damage.note(&shared.tails, &error, Offset::ZERO);
                    result = Err(error);
                }
            }
        }
        emptying::delete(shared, journal, &emptied).and(result)
    }

    /// Returns the log files that hold records of the round's partitions, each with its live bytes.
    fn choose(&mut self, journal: &Journal) -> Result<Vec<(u32, u64)>, StoreError> {
        let (db, partitions) = (&self.shared.engine.db, &self.round.partitions);
        let last = journal::applied_position(db)?.file;
        let files = log_files::list(db.files.folder());
        let files = files.map_err(|error| io_failed("listing the log files", &error))?;
        let (mut chosen, mut firsts) = (Vec::new(), HashMap::new());
        for file in files.into_iter().filter(|file| *file <= last) {
            let mut holds = contents::holds_any(db, file, partitions)?;
            if holds.is_none() {
                let directory = self.shared.identity.lock().directory;
                if let Some(list) = contents::read(db, file, directory) {
                    journal.change_index(db, || Ok(list))?;
                    holds = contents::holds_any(db, file, partitions)?;
                }
                self.rest(self.shared.budget.data_file)?;
            }
            if holds != Some(false) {
                chosen.push((file, spans::live_bytes(db, file, &mut firsts)?));
            }
        }
        Ok(chosen)
    }

    /// Moves a file's live batches into RocksDB. Each flush on the way also deletes the files that
    /// are `emptied` already.
    fn empty(
        &mut self,
        journal: &Journal,
        (file, live_bytes): (u32, u64),
        emptied: &mut Vec<u32>,
    ) -> Result<(), StoreError> {
        let (shared, db) = (self.shared, &self.shared.engine.db);
        if !emptying::has_room_to_move(shared, live_bytes) {
            return Err(no_room());
        }
        for (local, span) in spans::of_file(db, file)? {
            let mut from = span.offsets.start;
            while from < span.offsets.end {
                // An iterator keeps all log files from being deleted, so none is held at rest.
                let mut entries = Entries::new(db, local, from, span.offsets.end);
                let bytes = emptying::move_some(shared, journal, local, file, &mut entries)?;
                from = if bytes == 0 {
                    span.offsets.end
                } else {
                    entries.position()
                };
                drop(entries);
                self.unflushed_bytes += bytes;
                if self.unflushed_bytes >= shared.budget.moved_per_flush() {
                    emptying::delete(shared, journal, &std::mem::take(emptied))?;
                    self.unflushed_bytes = 0;
                }
                self.rest(bytes)?;
            }
        }
        Ok(())
    }

    fn erase_tables(&mut self) -> Result<(), StoreError> {
        let shared = self.shared;
        let key_bytes = deleted_ranges::key_bytes(&shared.engine.db);
        // A flush or a compaction that runs out of space would fail the store.
        if !emptying::has_room_to_move(shared, key_bytes.clamp(1, compaction::MAX_COMPACTION_BYTES)) {
            return Err(no_room());
        }
        shared.engine.flush()?;
        for locals in runs(&self.round.partitions) {
            let (from, until) = (
                keys::partition_start(*locals.start()),
                keys::partition_end(*locals.end()),
            );
            compaction::compact(shared, &from, &until);
            self.rest(key_bytes)?;
        }
        Ok(())
    }

    fn erase_blobs(&mut self) -> Result<(), StoreError> {
        let (shared, db) = (self.shared, &self.shared.engine.db);
        let unread = |error| failed("collecting blob files", &error);
        let size = |files: &[BlobFile]| files.iter().map(|file| file.bytes).sum::<u64>();
        let mut files = database_files::blob_files(&db.inner).map_err(unread)?;
        let newest = files
            .iter()
            .rfind(|file| file.has_garbage)
            .map(|file| file.number);
        files.retain(|file| Some(file.number) <= newest);
        while !files.is_empty() {
            shared.erasures.set_bytes(size(&files));
            let pass_bytes = MEMTABLES_PER_PASS * shared.budget.records_memtable as u64;
            if !blobs::collect_oldest(shared, files.len() as u64, pass_bytes).map_err(unread)? {
                return Err(no_room());
            }
            let mut left = database_files::blob_files(&db.inner).map_err(unread)?;
            left.retain(|file| Some(file.number) <= newest);
            if left.len() == files.len() {
                return Err(StoreError::Failed(
                    "RocksDB has not removed its oldest data file yet".into(),
                ));
            }
            self.rest(size(&files) - size(&left) + deleted_ranges::key_bytes(db))?;
            files = left;
        }
        shared.erasures.set_bytes(0);
        Ok(())
    }

    /// Waits for the files that are obsolete by now. Readers and running compactions keep them for
    /// a while.
    fn wait_until_freed(&self) -> Result<(), StoreError> {
        let (db, spares) = (&self.shared.engine.db.inner, self.shared.layout.deleted());
        self.wait_until_gone(|| database_files::obsolete(db))?;
        self.wait_until_gone(|| freeing::unfreed(&spares))
    }

    /// Waits until each name that `list` returns now has been missing from it once.
    fn wait_until_gone(
        &self,
        list: impl Fn() -> std::io::Result<BTreeSet<String>>,
    ) -> Result<(), StoreError> {
        let list = || list().map_err(|error| io_failed("listing deleted files", &error));
        let mut left = list()?;
        let began = Instant::now();
        while let Some(name) = left.first() {
            if began.elapsed() > MAX_FREEING {
                return Err(StoreError::Failed(
                    format!("timed out waiting for the obsolete file {name} to be deleted").into(),
                ));
            }
            self.sleep(POLL)?;
            left = &left & &list()?;
        }
        Ok(())
    }

    /// Rests after work on `bytes`. Fails if the store is closing, which also aborts compactions.
    fn rest(&mut self, bytes: u64) -> Result<(), StoreError> {
        let (began, written_before) = self.began;
        let written_bytes = self.shared.queue.written_bytes() - written_before;
        let is_busy = written_bytes as f64 > MIN_BYTES_PER_S * began.elapsed().as_secs_f64();
        let rest = self.pace.rest_after(bytes, self.resumed.elapsed(), is_busy);
        self.sleep(rest)?;
        self.resumed = Instant::now();
        Ok(())
    }

    fn sleep(&self, time: Duration) -> Result<(), StoreError> {
        if self.shared.upkeep.wait(time) {
            return Err(StoreError::Closed);
        }
        self.shared.health.check()
    }
}

/// Divides a round's time into work and rest.
#[derive(Default)]
struct Pace {
    bytes: u64,
    /// The time over which the work so far is to be spread.
    spread: Duration,
    /// The time of the work and rest so far.
    spent: Duration,
}

impl Pace {
    /// Returns the time to rest after a step on `bytes` that `took` this long.
    fn rest_after(&mut self, bytes: u64, took: Duration, is_busy: bool) -> Duration {
        self.bytes += bytes;
        self.spread += took
            * if is_busy {
                BUSY_PARTS_OF_TIME
            } else {
                PARTS_OF_TIME
            };
        self.spent += took;
        let slowest = Duration::from_secs_f64(self.bytes as f64 / MIN_BYTES_PER_S);
        let rest = slowest.min(self.spread).saturating_sub(self.spent);
        self.spent += rest;
        rest
    }
}

/// Groups consecutive partitions. They share SST files, so they are compacted together. Many
/// groups become one, because each of their compactions could rewrite the same files.
fn runs(partitions: &BTreeSet<LocalPartition>) -> Vec<RangeInclusive<LocalPartition>> {
    let sorted: Vec<_> = partitions.iter().copied().collect();
    let runs = sorted.chunk_by(|one, next| one.0 + 1 == next.0);
    let runs: Vec<_> = runs.map(|run| run[0]..=run[run.len() - 1]).collect();
    if runs.len() > MAX_RUNS {
        return vec![sorted[0]..=sorted[sorted.len() - 1]];
    }
    runs
}

fn no_room() -> StoreError {
    StoreError::Failed(
        "not enough free disk space to rewrite the log files without the deleted records".into(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scattered_partitions_share_one_compaction() {
        let count = |end: u32| runs(&(0..end).step_by(2).map(LocalPartition).collect()).len();
        assert_eq!([4, 2000].map(count), [2, 1]);
    }

    #[test]
    fn eraser_rests_more_beside_writes_but_keeps_its_minimum() {
        let rest_ms = |took_ms, is_busy| {
            let rest = Pace::default().rest_after(8 << 20, Duration::from_millis(took_ms), is_busy);
            rest.as_millis()
        };
        assert_eq!([10, 400, 2000].map(|took| rest_ms(took, false)), [90, 600, 0]);
        assert_eq!([10, 400, 2000].map(|took| rest_ms(took, true)), [490, 600, 0]);
    }
}
