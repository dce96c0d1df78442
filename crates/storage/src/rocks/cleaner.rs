//! The cleaner thread, which flushes the RocksDB index and deletes log files.
//!
//! A round starts when enough has been written, or when the reclaim thread has deleted keys.
//!
//! 1. The cleaner chooses every log file without live batches (`spans.rs`). While the garbage in
//!    all log files is above the limit (`disk_space.rs`), it also chooses the files with the
//!    smallest share of live data. Unless space is short, it leaves files whose live data is
//!    mostly about to be deleted by moves.
//! 2. The cleaner copies the live batches of the chosen files into RocksDB, which sorts them into
//!    blob files.
//! 3. The cleaner flushes the index. Only after that flush does nothing on disk refer to the chosen
//!    files, and recovery no longer needs their frames.
//! 4. The cleaner waits for readers that still hold references into those files, and deletes the
//!    files.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use tidelog_log::StoreError;
use tidelog_types::Offset;

use super::disk_space::GarbageLimit;
use super::emptying::{delete, has_room_to_move, move_some};
use super::entries::Entries;
use super::journal::{self, Journal, io_failed};
use super::queue::Command;
use super::shared::SharedState;
use super::{log_files, spans};

/// After a round, the cleaner sleeps for this factor times the time that it spent choosing log
/// files. With many files and partitions, choosing would otherwise use a whole core.
const REST_PER_CHOICE: u32 = 10;

/// State of the cleaner thread.
pub(crate) struct Cleaner {
    /// Maximum number of bytes that the cleaner moves into RocksDB between two flushes.
    pass_bytes: u64,
    /// Log files in which a live batch is unreadable. Such a file is kept until it has no live
    /// batches, or until all damage is repaired.
    damaged: HashSet<u32>,
}

/// Total and live size of one log file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Usage {
    file: u32,
    size_bytes: u64,
    live_bytes: u64,
}

impl Cleaner {
    pub(crate) fn new(pass_bytes: u64) -> Self {
        Self {
            pass_bytes,
            damaged: HashSet::new(),
        }
    }

    /// Runs until stopped.
    pub(crate) fn run(mut self, shared: &SharedState) {
        while let Some((is_flush_due, requests)) = shared.cleaning.next() {
            let Some(journal) = shared.engine.journal() else {
                continue;
            };
            let done = self.round(shared, journal, is_flush_due);
            drop(requests);
            match done {
                Ok(choosing) => drop(shared.upkeep.wait(choosing * REST_PER_CHOICE)),
                Err(_) if shared.cleaning.is_stopped() => {}
                Err(error) => tracing::warn!(
                    error = error.to_string(),
                    "cannot delete old log files, so they still use disk space; retrying later"
                ),
            }
        }
    }

    /// Runs one round, and returns the time that choosing the files took.
    fn round(
        &mut self,
        shared: &SharedState,
        journal: &Journal,
        is_flush_due: bool,
    ) -> Result<Duration, StoreError> {
        let db = &shared.engine.db;
        shared.engine.settle()?;
        if shared.damage.current(&shared.tails).is_empty() {
            self.damaged.clear();
        }
        let began = Instant::now();
        let chosen = choose(
            self.survey(shared, journal)?,
            journal.syncer.end().file,
            shared.room.garbage_limit(),
        );
        let choosing = began.elapsed();
        let newest = chosen.iter().map(|usage| usage.file).max();
        if newest >= Some(journal::applied_position(db)?.file) {
            shared.call(Command::Roll)?;
        }

        let (mut emptied, mut moved_bytes) = (Vec::new(), 0);
        let mut is_flush_due = is_flush_due;
        for usage in chosen {
            let has_room = || has_room_to_move(shared, usage.live_bytes);
            // Delete the files emptied so far, which frees the space needed for moving more
            // batches.
            if moved_bytes >= self.pass_bytes || (!emptied.is_empty() && !has_room()) {
                delete(shared, journal, &std::mem::take(&mut emptied))?;
                (moved_bytes, is_flush_due) = (0, false);
            }
            if !has_room() {
                tracing::warn!(
                    "cannot reclaim unused space in the log files, because the disk has no room for a \
                     temporary copy; free some disk space"
                );
                break;
            }
            match self.empty(shared, journal, usage.file) {
                Ok(bytes) => {
                    moved_bytes += bytes;
                    emptied.push(usage.file);
                }
                Err(error) if shared.cleaning.is_stopped() => return Err(error),
                Err(error) => {
                    if matches!(error, StoreError::Corrupt { .. }) {
                        shared.damage.note(&shared.tails, &error, Offset::ZERO);
                        self.damaged.insert(usage.file);
                    }
                    let file = log_files::file_name(usage.file);
                    tracing::warn!(
                        file,
                        error = error.to_string(),
                        "cannot read a log file, so its space is not reclaimed; check the disk"
                    );
                }
            }
        }
        if is_flush_due || !emptied.is_empty() {
            delete(shared, journal, &emptied)?;
        }
        Ok(choosing)
    }

    fn survey(&self, shared: &SharedState, journal: &Journal) -> Result<Vec<Usage>, StoreError> {
        let db = &shared.engine.db;
        let unread = |error| io_failed("listing the log files", &error);
        // Consider only files up to the last applied frame. The index may not have the live-byte
        // statistics (spans) of later frames yet.
        let applied = journal::applied_position(db)?;
        let end = journal.syncer.end();
        let mut firsts = HashMap::new();
        let mut usages = Vec::new();
        let leaving = shared.cleaning.leaving();
        let mut staying = (!leaving.is_empty() && !shared.room.is_short())
            .then(|| leaving.into_iter().map(|local| (local, Offset::MAX)).collect());
        for file in log_files::list(db.files.folder()).map_err(unread)? {
            if file > applied.file {
                break;
            }
            let size_bytes = if file == end.file {
                end.offset.into()
            } else {
                let path = log_files::path(db.files.folder(), file);
                match std::fs::metadata(path) {
                    // The eraser has just deleted the file.
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                    found => found.map_err(unread)?.len(),
                }
            };
            let live_bytes = spans::live_bytes(db, file, &mut firsts)?.min(size_bytes);
            #[cfg(test)]
            let live_bytes = live_bytes * u64::from(!shared.engine.faults.moves_all_batches());
            // A log that begins at `Offset::MAX` has no live bytes.
            if let Some(firsts) = &mut staying
                && 2 * spans::live_bytes(db, file, firsts)? < live_bytes
            {
                continue;
            }
            if live_bytes == 0 || !self.damaged.contains(&file) {
                usages.push(Usage {
                    file,
                    size_bytes,
                    live_bytes,
                });
            }
        }
        Ok(usages)
    }

    /// Copies every batch that the index still references in log file `file` into RocksDB. Returns
    /// the number of bytes moved.
    fn empty(&self, shared: &SharedState, journal: &Journal, file: u32) -> Result<u64, StoreError> {
        let db = &shared.engine.db;
        let (mut moved_bytes, mut unflushed_bytes) = (0, 0);
        for (local, span) in spans::of_file(db, file)? {
            let mut entries = Entries::new(db, local, span.offsets.start, span.offsets.end);
            loop {
                if shared.cleaning.is_stopped() {
                    return Err(StoreError::Closed);
                }
                let bytes = move_some(shared, journal, local, file, &mut entries)?;
                if bytes == 0 {
                    break;
                }
                moved_bytes += bytes;
                unflushed_bytes += bytes;
                // Flush regularly. If the moved batches filled the memtables, RocksDB would also
                // stall the writer thread.
                if unflushed_bytes >= self.pass_bytes {
                    shared.engine.flush()?;
                    unflushed_bytes = 0;
                }
            }
        }
        Ok(moved_bytes)
    }
}

/// Returns the log files to delete, those with the smallest share of live data first. The file that
/// is being written must be rolled before it can be deleted, so it is chosen only if its own
/// garbage is above the limit.
fn choose(mut usages: Vec<Usage>, open_file: u32, limit: GarbageLimit) -> Vec<Usage> {
    let live_part =
        |usage: &Usage| (u128::from(usage.live_bytes) << 32) / u128::from(usage.size_bytes.max(1));
    usages.sort_by_key(|usage| (live_part(usage), usage.live_bytes, usage.file));
    let mut total_bytes: u64 = usages.iter().map(|usage| usage.size_bytes).sum();
    let mut live_bytes: u64 = usages.iter().map(|usage| usage.live_bytes).sum();
    usages.retain(|usage| {
        let is_chosen = if usage.file == open_file {
            limit.is_reached(usage.size_bytes - usage.live_bytes, usage.size_bytes)
                && (usage.live_bytes == 0 || limit.is_reached(total_bytes - live_bytes, total_bytes))
        } else {
            usage.live_bytes == 0 || limit.is_reached(total_bytes - live_bytes, total_bytes)
        };
        if is_chosen {
            total_bytes -= usage.size_bytes;
            live_bytes -= usage.live_bytes;
        }
        is_chosen
    });
    usages
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each file is given as its size and its live size in MiB. The last file is the open file.
    fn chosen(files: &[(u64, u64)]) -> Vec<u32> {
        let usages = files.iter().zip(0..).map(|(&(size, live), file)| Usage {
            file,
            size_bytes: size << 20,
            live_bytes: live << 20,
        });
        let chosen = choose(usages.collect(), files.len() as u32 - 1, GarbageLimit::USUAL);
        chosen.iter().map(|usage| usage.file).collect()
    }

    #[test]
    fn live_files_are_chosen_only_above_garbage_limit() {
        assert_eq!(chosen(&[(100, 0), (100, 30), (100, 100), (50, 50)]), [0]);
        assert_eq!(chosen(&[(100, 30), (100, 10), (100, 100), (1, 1)]), [1]);
        assert_eq!(chosen(&[(100, 30), (100, 10), (100, 50), (1, 1)]), [1, 0, 2]);
        assert_eq!(chosen(&[(4, 1), (1, 1)]), [0; 0], "it is too little");
    }

    #[test]
    fn open_file_is_chosen_only_for_own_garbage() {
        assert_eq!(chosen(&[(100, 10), (4, 0)]), [0]);
        assert_eq!(chosen(&[(100, 100), (20, 0)]), [1]);
        assert_eq!(chosen(&[(100, 100), (20, 1)]), [0; 0]);
        assert_eq!(chosen(&[(20, 1)]), [0]);
    }
}
