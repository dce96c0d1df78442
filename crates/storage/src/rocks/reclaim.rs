//! The reclaim thread, which frees the disk space of trimmed and deleted data. A round runs once
//! per reclaim interval, or sooner after a large trim:
//!
//! 1. The trimmed data of all partitions is deleted in one write.
//! 2. If enough was deleted (`deleted_ranges.rs`), those keys are compacted, so that disk usage
//!    actually falls.
//! 3. Garbage in the blob files is collected (`blobs.rs`).
//!
//! Log files are handled by the cleaner (`cleaner.rs`).
//!
//! A compaction may take minutes, but nothing waits for this thread. A running compaction is
//! aborted when the store closes. RocksDB's own compactions free that space after the next start.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use tidelog_types::{LocalPartition, Offset};

use super::ballast::Ballast;
use super::blobs::BlobGc;
use super::compaction::compact;
use super::deleted_ranges::{self, DeletedRanges};
use super::disk_space::filesystem;
use super::keys;
use super::queue::Command;
use super::reclaim_queue::Work;
use super::shared::SharedState;

/// Size of deleted partitions from which their keys are compacted at once, in bytes. That rewrites
/// their neighbours' keys too, so smaller ones wait like trimmed data.
const URGENT_BYTES: u64 = 1024 * 1024;

/// State of the reclaim thread.
pub(crate) struct Reclaimer {
    pub(crate) interval: Duration,
    /// `None` if no space is reserved for the next start.
    pub(crate) ballast: Option<Ballast>,
    pub(crate) collection: BlobGc,
    pub(crate) deleted_ranges: DeletedRanges,
}

impl Reclaimer {
    /// Runs until stopped.
    pub(crate) fn run(mut self, shared: &SharedState) {
        let db = &shared.engine.db;
        let mut last = Instant::now();
        loop {
            let threshold_bytes = deleted_ranges::threshold_bytes(db);
            let interval = if self.collection.is_under_way() {
                Duration::ZERO
            } else {
                self.interval
            };
            let Some((work, waiting)) = shared.to_reclaim.next(last, interval, threshold_bytes) else {
                return;
            };
            self.round(shared, work, !waiting.is_empty());
            last = Instant::now();
            drop(waiting);
        }
    }

    fn round(&mut self, shared: &SharedState, work: Work, is_requested: bool) {
        let db = &shared.engine.db;
        let is_urgent = is_requested || work.deleted_bytes >= URGENT_BYTES;
        if !work.trimmed.is_empty() {
            delete(shared, work.trimmed, &mut self.deleted_ranges);
        }
        // Bring the RocksDB index up to date first, because compactions and the cleaner read it. An
        // error is ignored here, because the writer thread will detect it.
        let _ = shared.engine.catch_up(|_| true);
        let cleaned = shared.cleaning.request();
        if is_requested {
            // Returns when the cleaner drops the sender.
            let _ = cleaned.recv();
        }
        self.deleted_ranges.gone_bytes += work.gone_bytes + work.deleted_bytes;
        let deleted = work
            .deleted
            .into_iter()
            .map(|local| (local, Offset::ZERO..Offset::MAX));
        for (local, offsets) in work.replaced.into_iter().chain(deleted) {
            self.deleted_ranges.add(local, offsets);
        }
        if is_urgent || shared.room.is_short() || self.deleted_ranges.is_worth_it(db) {
            compact_deleted(shared, &mut self.deleted_ranges);
        }
        // Resume blob garbage collection even without new work. An earlier attempt may have lacked
        // disk space that is available now.
        let mut collected = self.collection.resume(shared);
        while collected.is_ok() && is_requested && self.collection.is_under_way() {
            collected = self.collection.resume(shared);
        }
        if let Err(error) = collected {
            tracing::warn!(
                error = error.to_string(),
                "cannot reclaim the space of deleted records in RocksDB's blob files; retrying later"
            );
        }
        if let Some(kept) = &self.ballast
            && let Ok(disk) = filesystem(&shared.layout.dir)
            && let spare_bytes = shared.room.spare_bytes(disk).saturating_sub(db.memtable_bytes())
            && let Err(error) = kept
                .reserve(spare_bytes)
                .and_then(|()| kept.reserve_files(disk.free_files))
        {
            tracing::warn!(
                error = error.to_string(),
                "cannot create the placeholder files that reserve disk space, so this broker may be \
                 unable to start on a full disk; check the disk and its free space"
            );
            self.ballast = None;
        }
    }
}

/// Deletes the data below the log starts.
fn delete(
    shared: &SharedState,
    trimmed: HashMap<LocalPartition, Offset>,
    deleted_ranges: &mut DeletedRanges,
) {
    let trimmed: Vec<_> = trimmed.into_iter().collect();
    // An error means that the store failed or is closing. The next start then finds the leftover
    // data below the log start and reclaims it.
    if shared
        .call(|reply| Command::Reclaim(trimmed.clone(), reply))
        .is_ok()
    {
        for (local, below) in trimmed {
            deleted_ranges.add(local, Offset::ZERO..below);
        }
    }
}

fn compact_deleted(shared: &SharedState, deleted_ranges: &mut DeletedRanges) {
    if let Some((first, last)) = deleted_ranges.take() {
        compact(shared, &keys::partition_start(first), &keys::partition_end(last));
    }
}
