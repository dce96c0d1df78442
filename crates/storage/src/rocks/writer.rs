//! The writer thread, the only thread that changes the content of logs.
//!
//! 1. The thread takes as many commands from the queue as fit into one write.
//! 2. Appends, trims and checkpoints are staged into one write. Any other command first commits the
//!    staged write, and then runs alone.
//! 3. After a write returns, its data becomes readable. The write is then handed to the sync
//!    thread, and finally the listener is notified.

use std::ops::Range;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use tidelog_log::{Append, BatchToAppend, Progress, Repair, Replace, ResetLog, StoreError, Truncate};
use tidelog_types::crash::point;
use tidelog_types::{ClusterId, LocalPartition, Offset, TopicIdPartition};

use super::aborts;
use super::changes::Changes;
use super::codec;
use super::db::{Db, Family};
use super::erasures;
use super::keys::{self, MetaKind, StateKind};
use super::migration;
use super::queue::{Command, Group};
use super::reader;
use super::repair;
use super::shared::SharedState;
use super::spans;
use super::tails::Tail;
use super::times::{self, TimeCursor};

/// The writer's own view of a log, including all staged changes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogTail {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    pub(crate) times: TimeCursor,
    /// This process has already deleted everything below this offset.
    reclaimed: Offset,
}

impl LogTail {
    pub(crate) fn new(start: Offset, end: Offset, times: TimeCursor) -> Self {
        Self {
            start,
            end,
            times,
            reclaimed: Offset::ZERO,
        }
    }

    /// Deletes all batches and their index entries. The next batch begins at `next`.
    fn clear(&mut self, changes: &mut Changes, local: LocalPartition, next: Offset) {
        for family in [Family::Records, Family::Times] {
            let (from, until) = (keys::partition_start(local), keys::partition_end(local));
            changes.delete_range(family, &from, &until);
        }
        self.times = TimeCursor::EMPTY;
        self.reclaimed = next;
    }

    /// Returns the offset range that must still be deleted so that nothing is left below `below`.
    /// The range starts where the previous deletion ended, so that range deletions never overlap.
    /// RocksDB keeps every range tombstone until a compaction, and the cost of a read grows
    /// quadratically with overlapping tombstones.
    fn reclaim(&mut self, below: Offset) -> Option<Range<Offset>> {
        let range = self.reclaimed..below.max(self.reclaimed);
        self.reclaimed = range.end;
        (!range.is_empty()).then_some(range)
    }
}

/// The state of the write thread.
pub(crate) struct Writer {
    shared: Arc<SharedState>,
    logs: FxHashMap<LocalPartition, LogTail>,
    next_local: u32,
}

/// A write under construction.
#[derive(Default)]
struct Stage {
    changes: Changes,
    effects: Vec<Effect>,
    progress: Vec<Progress>,
}

/// An in-memory update that makes a staged write visible to readers. Applied once the write has
/// completed.
enum Effect {
    /// Caches a batch, with the time of its append.
    Cache(LocalPartition, BatchToAppend, i64),
    Log(LocalPartition, LogEffect),
}

/// An update to the bounds of one log.
enum LogEffect {
    /// The log now ends at this offset.
    Extended(Offset),
    /// The log now starts at this offset.
    Trimmed(Offset),
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<SharedState>,
        logs: impl IntoIterator<Item = (LocalPartition, LogTail)>,
        next_local: u32,
    ) -> Self {
        Self {
            shared,
            logs: logs.into_iter().collect(),
            next_local,
        }
    }

    /// Runs until the queue is closed and empty, or a write fails.
    pub(crate) fn run(mut self) {
        while let Some(group) = self.shared.queue.next_group() {
            if let Err(error) = self.perform(group) {
                self.shared.health.poison(error);
                self.shared.queue.abandon();
                break;
            }
        }
        self.shared.tickets.close();
    }

    fn perform(&mut self, group: Group) -> Result<(), StoreError> {
        // The sync thread may have failed while this thread was waiting for commands. Nothing may
        // be written after a failure.
        self.shared.health.check()?;
        let mut stage = Stage::default();
        for command in group.commands {
            match command {
                Command::Append(append) => self.stage_append(&mut stage, append)?,
                Command::Checkpoint(local, offset) => self.stage_checkpoint(&mut stage, local, offset),
                Command::Trim(local, offset) => self.stage_trim(&mut stage, local, offset),
                alone => {
                    self.commit(std::mem::take(&mut stage), false)?;
                    self.perform_alone(alone)?;
                }
            }
        }
        self.commit(stage, false)?;
        self.shared.queue.written(group.bytes);
        self.shared.cleaning.written(group.bytes as u64);
        let engine = &self.shared.engine;
        let Some(journal) = engine.journal().filter(|journal| journal.is_due()) else {
            return Ok(());
        };
        self.shared.indexing.wake();
        journal.keep_up(&engine.db)
    }

    fn perform_alone(&mut self, command: Command) -> Result<(), StoreError> {
        match command {
            Command::Truncate(truncate) => self.truncate(truncate),
            Command::ResetLog(request) => self.reset_log(&request),
            Command::Replace(replace) => self.replace(&replace),
            Command::Repair(repair) => self.repair(&repair),
            Command::Create(partitions, reply) => respond(&reply, self.create(&partitions)),
            Command::Delete(local, reply) => respond(&reply, self.delete(local, true)),
            Command::Discard(local, reply) => respond(&reply, self.delete(local, false)),
            Command::Reclaim(trimmed, reply) => respond(&reply, self.reclaim(&trimmed)),
            Command::Barrier(reply) => respond(&reply, Ok(())),
            Command::AdoptCluster(cluster, reply) => respond(&reply, self.adopt_cluster(cluster)),
            Command::UseLogFiles(reply) => respond(&reply, migration::to_log_files(&self.shared)),
            Command::Roll(reply) => respond(&reply, self.roll()),
            Command::Erased(numbers, reply) => {
                let stage = Stage {
                    changes: erasures::fulfilled(&numbers),
                    ..Stage::default()
                };
                respond(&reply, self.commit(stage, false))
            }
            Command::Append(_) | Command::Checkpoint(..) | Command::Trim(..) => {
                unreachable!("these operations are always staged in a write batch")
            }
        }
    }

    fn stage_append(&mut self, stage: &mut Stage, append: Append) -> Result<(), StoreError> {
        let local = append.partition;
        let Some(log) = self.logs.get_mut(&local) else {
            tracing::debug!("ignored an append to a partition whose topic was just deleted");
            return Ok(());
        };
        for batch in &append.batches {
            if !batch.info.continues(log.start, log.end) {
                return Err(StoreError::Bug {
                    partition: Some(local),
                    what: format!(
                        "an append begins at offset {}, but the log ends at offset {}",
                        batch.info.base_offset, log.end
                    ),
                });
            }
            if batch.info.base_offset < log.start {
                // The first batch of an empty log begins below the log start. Delete any trimmed
                // batches that are still stored, because they may have the same offsets.
                log.clear(&mut stage.changes, local, batch.info.base_offset);
            }
            log.end = batch.info.end_offset();
            stage.changes.append(local, batch);
            log.times
                .advance(&mut stage.changes, local, batch, append.append_ms);
        }
        for entry in &append.epochs {
            let value = codec::encode_epoch_start(entry.start_offset);
            stage
                .changes
                .put(Family::State, &keys::epoch_key(local, entry.epoch), &value);
        }
        for producer in &append.producers {
            let value = codec::encode_producer(producer);
            stage
                .changes
                .put(Family::State, &keys::producer_key(local, producer.id), &value);
        }
        for note in &append.aborts {
            let key = keys::abort_key(local, note.marker);
            stage.changes.put(Family::State, &key, &codec::encode_abort(note));
        }
        let batches = append.batches.into_iter();
        stage
            .effects
            .extend(batches.map(|batch| Effect::Cache(local, batch, append.append_ms)));
        stage
            .effects
            .push(Effect::Log(local, LogEffect::Extended(log.end)));
        stage.progress.push(progress(local, log));
        Ok(())
    }

    fn stage_checkpoint(&mut self, stage: &mut Stage, local: LocalPartition, offset: Offset) {
        if self.logs.contains_key(&local) {
            let key = keys::state_key(local, StateKind::HighWatermark);
            stage
                .changes
                .put(Family::State, &key, &codec::encode_offset(offset));
        }
    }

    fn stage_trim(&mut self, stage: &mut Stage, local: LocalPartition, log_start: Offset) {
        let Some(log) = self.logs.get_mut(&local) else {
            return;
        };
        let log_start = log_start.min(log.end);
        if log_start > log.start {
            log.start = log_start;
            let key = keys::state_key(local, StateKind::LogStart);
            stage
                .changes
                .put(Family::State, &key, &codec::encode_offset(log_start));
            stage
                .effects
                .push(Effect::Log(local, LogEffect::Trimmed(log_start)));
        }
        stage.progress.push(progress(local, log));
    }

    /// Writes a stage, makes it readable and reports it.
    fn commit(&mut self, stage: Stage, sync: bool) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        if !stage.changes.is_empty() {
            point("crash:storage/write/begun");
            shared.engine.write_batches(stage.changes, sync, &shared.tails)?;
            point(if sync {
                "crash:storage/write/synced-alone"
            } else {
                "crash:storage/write/written"
            });
        } else if stage.progress.is_empty() {
            return Ok(());
        }
        for effect in stage.effects {
            self.apply(&shared, effect)?;
        }
        shared.tickets.publish(&stage.progress, shared.engine.sequence());
        point("crash:storage/ticket/published");
        shared.health.written(&stage.progress);
        shared.tickets.announce();
        Ok(())
    }

    fn apply(&mut self, shared: &SharedState, effect: Effect) -> Result<(), StoreError> {
        let (local, effect) = match effect {
            Effect::Cache(local, batch, append_ms) => {
                shared.cache.insert(local, batch, append_ms);
                return Ok(());
            }
            Effect::Log(local, effect) => (local, effect),
        };
        // Only this thread deletes partitions, and a deletion is never staged with other changes.
        let (Some(log), Ok(tail)) = (self.logs.get_mut(&local), shared.tails.get(local)) else {
            return Ok(());
        };
        match effect {
            LogEffect::Extended(end) => tail.extend(end),
            LogEffect::Trimmed(below) => {
                tail.raise_start(below);
                let size_bytes = log.times.end().size_bytes;
                // Update the size now and not when the trim is staged, because the trimmed index
                // entries may be part of this same write.
                shared.engine.catch_up_on(Family::Times, local)?;
                log.times.trim(&shared.engine.db, local, below, log.end)?;
                let gone_bytes = size_bytes.saturating_sub(log.times.end().size_bytes);
                shared.to_reclaim.trimmed(local, below, gone_bytes);
            }
        }
        tail.set_index(log.times.end());
        Ok(())
    }

    fn truncate(&mut self, truncate: Truncate) -> Result<(), StoreError> {
        let local = truncate.partition;
        let Some(mut log) = self.logs.get(&local).copied() else {
            return Ok(());
        };
        let shared = Arc::clone(&self.shared);
        let db = &shared.engine.db;
        shared.engine.catch_up(|_| true)?;
        let end = truncated_end(db, local, log, truncate.to)?;
        let mut changes = Changes::default();
        for producer in &truncate.producers {
            let value = codec::encode_producer(producer);
            changes.put(Family::State, &keys::producer_key(local, producer.id), &value);
        }
        for &producer in &truncate.forgotten {
            changes.delete(Family::State, &keys::producer_key(local, producer));
        }
        let is_cut = end < log.end;
        if is_cut {
            shared.tails.get(local)?.cut(end);
            shared.cache.truncate(local, end);
            stage_cut(db, &mut changes, local, &mut log, end)?;
        }
        let progress = vec![Progress {
            partition: local,
            log_start: log.start,
            end,
        }];
        self.commit(
            Stage {
                changes,
                effects: Vec::new(),
                progress,
            },
            true,
        )?;
        if is_cut {
            log.times.recover_end(db, local, log.start, end)?;
            self.logs.insert(local, log);
            shared.tails.get(local)?.set_index(log.times.end());
        }
        Ok(())
    }

    fn reset_log(&mut self, request: &ResetLog) -> Result<(), StoreError> {
        let (local, start) = (request.partition, request.start);
        let shared = Arc::clone(&self.shared);
        let (Some(log), Ok(tail)) = (self.logs.get_mut(&local), shared.tails.get(local)) else {
            return Ok(());
        };
        let size_bytes = log.times.end().size_bytes;
        tail.reset(start);
        shared.cache.remove(local);
        let mut changes = Changes::default();
        (log.start, log.end) = (start, start);
        log.clear(&mut changes, local, start);
        tail.set_index(log.times.end());
        for kind in [StateKind::Epoch, StateKind::Producer, StateKind::Abort] {
            let (from, until) = (keys::state_key(local, kind), keys::state_kind_end(local, kind));
            changes.delete_range(Family::State, &from, &until);
        }
        for producer in &request.producers {
            let value = codec::encode_producer(producer);
            changes.put(Family::State, &keys::producer_key(local, producer.id), &value);
        }
        for kind in [StateKind::LogStart, StateKind::HighWatermark] {
            let key = keys::state_key(local, kind);
            changes.put(Family::State, &key, &codec::encode_offset(start));
        }
        let progress = vec![progress(local, log)];
        let stage = Stage {
            changes,
            effects: Vec::new(),
            progress,
        };
        self.commit(stage, true)?;
        shared.to_reclaim.deleted(local, size_bytes);
        Ok(())
    }

    fn replace(&mut self, replace: &Replace) -> Result<(), StoreError> {
        let local = replace.partition;
        let shared = Arc::clone(&self.shared);
        let (Some(log), Ok(tail)) = (self.logs.get_mut(&local), shared.tails.get(local)) else {
            return Ok(());
        };
        let replaced = check_replacements(replace, log)?;
        let db = &shared.engine.db;
        let mut changes = Changes::default();
        if shared.engine.journal().is_some() {
            let (from, until) = (
                keys::partition_start(local),
                keys::record_key(local, replaced.end),
            );
            let counts = [MetaKind::Replaced as u8, MetaKind::Replaced as u8 + 1];
            shared.engine.catch_up(|pending| {
                pending.touches(Family::Records, &from, &until)
                    || pending.touches(Family::Meta, &counts[..1], &counts[1..])
            })?;
            shared.engine.catch_up_on(Family::Times, local)?;
            let infos = replace.batches.iter().map(|new| new.batch.info);
            let ranges = infos.map(|info| info.base_offset..info.end_offset());
            spans::count_replaced(db, &mut changes, local, ranges)?;
        }
        shared
            .engine
            .catch_up(|pending| aborts::are_touched(pending, local))?;
        for new in &replace.batches {
            let info = new.batch.info;
            aborts::remove(db, &mut changes, local, info.base_offset..info.end_offset())?;
            for gone in &new.replaced[1..] {
                changes.delete(Family::Records, &keys::record_key(local, gone.base_offset));
            }
            // Store the batch directly in RocksDB. Data that survives log compaction tends to live
            // long, so it would have to be moved out of a log file later anyway.
            changes.put_batch(local, new.batch.info.base_offset, new.batch.bytes.clone());
        }
        let size_bytes = log.times.end().size_bytes;
        log.times.replace(db, &mut changes, local, &replace.batches)?;
        let index = log.times.end();
        if replace.erases {
            shared.erasures.request(&mut changes, local, erasures::URGENT);
        }
        let stage = Stage {
            changes,
            ..Stage::default()
        };
        self.commit(stage, false)?;
        // The size falls only once no read returns the old batches.
        shared.cache.forget_below(local, replaced.end);
        tail.set_index(index);
        let gone_bytes = size_bytes.saturating_sub(index.size_bytes);
        shared.to_reclaim.replaced(local, replaced, gone_bytes);
        Ok(())
    }

    fn repair(&mut self, repair: &Repair) -> Result<(), StoreError> {
        let Some(log) = self.logs.get(&repair.partition) else {
            return Ok(());
        };
        let stage = Stage {
            changes: repair::changes(&self.shared, repair, log.end)?,
            ..Stage::default()
        };
        self.commit(stage, false)?;
        self.shared
            .cache
            .forget_below(repair.partition, repair.offsets().end);
        Ok(())
    }

    fn create(&mut self, partitions: &[TopicIdPartition]) -> Result<Vec<LocalPartition>, StoreError> {
        let next_local = self.next_local + partitions.len() as u32;
        let locals: Vec<_> = (self.next_local..next_local).map(LocalPartition).collect();
        let mut changes = Changes::default();
        for (&partition, &new) in partitions.iter().zip(&locals) {
            if let Some(local) = self.shared.tails.find(partition) {
                return Err(StoreError::AlreadyExists { partition, local });
            }
            let key = keys::state_key(new, StateKind::Partition);
            changes.put(Family::State, &key, &codec::encode_partition(partition));
        }
        let next = codec::encode_next_local(next_local);
        changes.put(Family::Meta, &keys::meta_key(MetaKind::NextLocalPartition), &next);
        self.commit(
            Stage {
                changes,
                ..Stage::default()
            },
            true,
        )?;
        self.next_local = next_local;
        for (&partition, &local) in partitions.iter().zip(&locals) {
            let log = LogTail::new(Offset::ZERO, Offset::ZERO, TimeCursor::EMPTY);
            self.logs.insert(local, log);
            let tail = Tail::new(partition, Offset::ZERO, Offset::ZERO, log.times.end());
            self.shared.tails.insert(local, tail);
        }
        Ok(locals)
    }

    fn delete(&mut self, local: LocalPartition, erases: bool) -> Result<(), StoreError> {
        let log = self
            .logs
            .remove(&local)
            .ok_or(StoreError::UnknownPartition(local))?;
        let size_bytes = log.times.end().size_bytes;
        self.shared.tails.remove(local);
        self.shared.cache.remove(local);
        let mut changes = Changes::default();
        for family in [Family::Records, Family::Times, Family::State] {
            changes.delete_range(family, &keys::partition_start(local), &keys::partition_end(local));
        }
        if erases {
            self.shared.erasures.request(&mut changes, local, size_bytes);
        }
        self.commit(
            Stage {
                changes,
                ..Stage::default()
            },
            true,
        )?;
        self.shared.to_reclaim.deleted(local, size_bytes);
        Ok(())
    }

    /// Deletes the data below the log starts in one write, after the new starts are durable.
    fn reclaim(&mut self, trimmed: &[(LocalPartition, Offset)]) -> Result<(), StoreError> {
        self.shared.engine.settle()?;
        let db = &self.shared.engine.db;
        let mut changes = Changes::default();
        for &(local, log_start) in trimmed {
            let Some(log) = self.logs.get_mut(&local) else {
                continue;
            };
            if log_start > log.start {
                // The log has been reset since this trim, so none of the trimmed data is left.
                continue;
            }
            // A batch that spans the log start is kept whole.
            let below = match reader::last_batch(db, local, log_start)? {
                Some(batch) if batch.end > log_start => batch.start,
                _ => log_start,
            };
            if let Some(Range { start, end }) = log.reclaim(below) {
                let (from, until) = (keys::record_key(local, start), keys::record_key(local, end));
                changes.delete_range(Family::Records, &from, &until);
                times::trim(db, &mut changes, local, below);
                aborts::remove(db, &mut changes, local, start..end)?;
            }
        }
        self.commit(
            Stage {
                changes,
                ..Stage::default()
            },
            false,
        )
    }

    /// Starts a new log file, and writes an empty frame so that the index's last applied position
    /// lies in the new file.
    fn roll(&mut self) -> Result<(), StoreError> {
        let engine = &self.shared.engine;
        engine.journal().map_or(Ok(()), |journal| {
            journal.roll()?;
            engine.write(Changes::default(), true)
        })
    }

    fn adopt_cluster(&mut self, cluster: ClusterId) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        let mut identity = shared.identity.lock();
        let adopted = codec::DirectoryIdentity {
            cluster: Some(cluster),
            ..*identity
        };
        let mut changes = Changes::default();
        let key = keys::meta_key(MetaKind::Directory);
        changes.put(Family::Meta, &key, &codec::encode_directory(&adopted));
        self.commit(
            Stage {
                changes,
                ..Stage::default()
            },
            true,
        )?;
        *identity = adopted;
        Ok(())
    }
}

/// Returns a log's bounds as a progress report.
fn progress(partition: LocalPartition, log: &LogTail) -> Progress {
    Progress {
        partition,
        log_start: log.start,
        end: log.end,
    }
}

/// Checks that the replacements are valid and lie within the log. Returns the offset range that
/// they cover.
fn check_replacements(replace: &Replace, log: &LogTail) -> Result<Range<Offset>, StoreError> {
    // The first batch may contain the log start.
    let first = replace.batches.first().and_then(|new| new.replaced.first());
    let first = first.filter(|old| old.end_offset() > log.start);
    let mut from = first.map_or(log.start, |old| old.base_offset.min(log.start));
    for new in &replace.batches {
        let info = new.batch.info;
        let fits = if info.base_offset < from || info.end_offset() > log.end {
            Err(format!(
                "the compacted batch (offsets {} to {}) lies outside the offsets that can be compacted \
                 ({from} to {})",
                info.base_offset, info.last_offset, log.end
            ))
        } else {
            new.check()
        };
        fits.map_err(|what| StoreError::Bug {
            partition: Some(replace.partition),
            what,
        })?;
        from = info.end_offset();
    }
    let first = replace.batches.first();
    Ok(first.map_or(from, |new| new.batch.info.base_offset)..from)
}

/// Sends a result to the caller. Returns an error, which stops the writer, only if the store itself
/// failed.
fn respond<T>(reply: &super::queue::Reply<T>, result: Result<T, StoreError>) -> Result<(), StoreError> {
    let failed = match &result {
        Ok(_) | Err(StoreError::UnknownPartition(_) | StoreError::AlreadyExists { .. }) => Ok(()),
        Err(error) => Err(error.clone()),
    };
    // The caller may have dropped its receiver.
    let _ = reply.send(result);
    failed
}

/// Returns the log end after removing the batches that begin at or after `to`, and any batch that
/// spans `to`.
fn truncated_end(db: &Db, local: LocalPartition, log: LogTail, to: Offset) -> Result<Offset, StoreError> {
    if to >= log.end {
        return Ok(log.end);
    }
    let to = to.max(log.start);
    Ok(match reader::last_batch(db, local, to)? {
        Some(batch) if batch.end > to => batch.start.max(log.start),
        _ => to,
    })
}

/// Stages the removal of all of a log's data from `end` on.
fn stage_cut(
    db: &Db,
    changes: &mut Changes,
    local: LocalPartition,
    log: &mut LogTail,
    end: Offset,
) -> Result<(), StoreError> {
    log.end = end;
    // If the log is truncated to its start, a batch that spans the log start begins below the new
    // end. That batch must be deleted too.
    let first = match reader::last_batch(db, local, end)? {
        Some(batch) if batch.end > end => batch.start,
        _ => end,
    };
    changes.delete_range(
        Family::Records,
        &keys::record_key(local, first),
        &keys::partition_end(local),
    );
    log.times.truncate(db, changes, local, first)?;
    aborts::remove(db, changes, local, end..Offset::MAX)?;
    for entry in reader::epochs(db, local)?
        .iter()
        .filter(|entry| entry.start_offset >= end)
    {
        changes.delete(Family::State, &keys::epoch_key(local, entry.epoch));
    }
    if reader::offset_of(db, local, StateKind::HighWatermark)? > end {
        let key = keys::state_key(local, StateKind::HighWatermark);
        changes.put(Family::State, &key, &codec::encode_offset(end));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_ranges_do_not_overlap() {
        let mut log = LogTail::new(Offset(70), Offset(90), TimeCursor::EMPTY);
        let mut reclaim = |below| {
            log.reclaim(Offset(below))
                .map(|range| (range.start.0, range.end.0))
        };
        assert_eq!(reclaim(10), Some((0, 10)));
        assert_eq!(reclaim(10), None, "there is nothing new");
        assert_eq!(reclaim(70), Some((10, 70)));
        assert_eq!(reclaim(60), None);
    }
}
