//! The contract of a broker's storage.

use std::ops::Range;

use bytes::Bytes;
use tidelog_types::advice::{Explanation, HasAdvice};
use tidelog_types::{
    Abort, BatchInfo, EpochEntry, LocalPartition, LogIntervals, Offset, PartitionLog, ProducerId,
    ProducerState, TopicIdPartition,
};

use crate::status::{Damage, PendingErasure, Verification};

/// Stores all partition replicas of one data directory.
///
/// ```text
///   log start            high watermark       durable end        log end
///       │ readable to consumers │                  │                │
///       ├───────────────────────┼──────────────────┼────────────────┤
///       │        survives a crash of this machine  │ may be lost    │
/// ```
///
/// **Ordering.** Operations on one partition take effect in call order. `append`, `truncate`,
/// `trim`, `reset_log`, `replace` and `checkpoint` only enqueue. They never wait for the disk, so
/// they may be called under a lock. The caller must bound the queue ([`LogStore::queued_bytes`]).
///
/// **Durability.** Every operation is *written* first and becomes *durable* later. Both stages are
/// reported to the [`StoreListener`] if they concern the log end. Data reported as durable survives
/// a crash at any moment. Of the data that is only written, a prefix of the write sequence across
/// all partitions survives. An [`Append`] never survives in part.
///
/// **Failure.** The first failed write or sync poisons the store. The failure is reported once
/// through [`StoreListener::failed`], nothing is reported as durable afterwards, and every later
/// call fails. The process is expected to exit.
pub trait LogStore: Send + Sync + 'static {
    /// Every partition in the directory.
    fn partitions(&self) -> Result<Vec<StoredPartition>, StoreError>;

    /// Durably creates an empty partition, blocking for a sync. The returned id has never been used
    /// in this directory. Returns [`StoreError::AlreadyExists`] if the partition exists.
    fn create(&self, partition: TopicIdPartition) -> Result<LocalPartition, StoreError>;

    /// Like [`Self::create`] for several distinct partitions, which may share one sync. Returns
    /// their ids in order. After an error, some of them may exist.
    fn create_all(&self, partitions: &[TopicIdPartition]) -> Result<Vec<LocalPartition>, StoreError> {
        partitions
            .iter()
            .map(|partition| self.create(*partition))
            .collect()
    }

    /// Durably deletes a partition and all its data, blocking for a sync. The data is then
    /// *erased* in the background: it leaves every file, even if the store is reopened meanwhile.
    fn delete(&self, partition: LocalPartition) -> Result<(), StoreError>;

    /// Like [`Self::delete`], but the data may stay in the files until its space is needed.
    fn discard(&self, partition: LocalPartition) -> Result<(), StoreError>;

    /// Returns the state of a partition's log after all previously enqueued operations. Blocks.
    fn load(&self, partition: LocalPartition) -> Result<PartitionLog, StoreError>;

    /// Enqueues batches at the log end. All batches and their epoch and producer changes form one
    /// atomic write.
    ///
    /// Each batch must [continue](tidelog_types::BatchInfo::continues) the log. Otherwise the store
    /// is poisoned and nothing is written. Like all calls that only enqueue, this has no effect on
    /// a deleted partition.
    fn append(&self, append: Append);

    /// Enqueues the removal of everything from an offset on. The truncation is synced before it is
    /// reported as written or durable, and before any later write.
    fn truncate(&self, truncate: Truncate);

    /// Enqueues an advance of the log start offset, at most to the log end. Records below the new
    /// start become unreadable immediately, and their space is freed later.
    ///
    /// The progress report for the trim carries the log end at the time of the trim. A caller that
    /// then truncates must wait for the trim's report too. Otherwise it could mistake the log end
    /// in that report for the log end after the truncation.
    fn trim(&self, partition: LocalPartition, log_start: Offset);

    /// Enqueues a reset that empties the log and moves its start and end to a new offset. A
    /// follower uses this when its log has nothing in common with the leader's. A crash leaves the
    /// log either unchanged or empty. The reset is synced and reported like a truncation.
    fn reset_log(&self, reset: ResetLog);

    /// Enqueues the replacement of some batches by their compacted form, as one atomic write. The
    /// log's bounds, epochs and producers do not change, so nothing is reported. A concurrent
    /// reader gets either the old batches or the new ones. The space is freed later.
    ///
    /// Each replaced batch must end after the log start and at or before the log end. Otherwise the
    /// store is poisoned and nothing is written. Each replaced batch must also still match what is
    /// stored, so the caller must ensure that the log was not truncated, trimmed or reset since the
    /// batch was read.
    fn replace(&self, replace: Replace);

    /// Makes all previously enqueued operations durable, including replacements and checkpoints,
    /// which produce no progress report. Blocks for a sync.
    fn sync(&self) -> Result<(), StoreError>;

    /// Enqueues a checkpoint of the high watermark, which must not exceed the log end. It does not
    /// trigger a sync. A log that ends below its checkpoint has lost committed records, and the
    /// store refuses to open it.
    fn checkpoint(&self, partition: LocalPartition, high_watermark: Offset);

    /// Reads the whole batches that overlap the offset range `from..until`. Returns at most
    /// `max_bytes`, but always at least one batch if the range has any. Reads from memory only, and
    /// returns `None` if the disk would be needed.
    fn read_cached(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Option<ReadBatches>;

    /// Returns the size of the batch at `offset`, if possible without reading it. It blocks.
    fn batch_bytes(&self, partition: LocalPartition, offset: Offset) -> Option<usize>;

    /// Like `read_cached`, but falls back to the disk. This method blocks, so never call it on a
    /// thread that other tasks depend on. It sees everything reported as written.
    ///
    /// A disk read may stop early, once the rest of `max_bytes` is smaller than the last batch that
    /// was read. It verifies each batch's checksum, and returns [`StoreError::Corrupt`] instead of
    /// a damaged or unreadable batch.
    fn read(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Result<ReadBatches, StoreError>;

    /// Returns the notes of the aborted transactions that overlap `from..until`, in the order of
    /// their markers. It sees everything reported as written, and blocks. A note is removed with
    /// its marker, by a truncation, a trim, a reset or a replacement.
    fn aborts(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
    ) -> Result<Vec<Abort>, StoreError>;

    /// Returns the base offset of the batch at which to start searching for the first record with a
    /// timestamp of at least `timestamp_ms`. No earlier batch holds such a record. Returns `None`
    /// if the whole log is older. Uses the sparse index, and blocks.
    fn offset_for_timestamp(
        &self,
        partition: LocalPartition,
        timestamp_ms: i64,
    ) -> Result<Option<Offset>, StoreError>;

    /// Returns the size of a partition's log in bytes. This is the sum of the written batches'
    /// sizes as appended, starting with the batch that contains the log start. After a trim, up to
    /// 256 KiB of trimmed batches may be included. Never waits for the disk.
    ///
    /// Batches stored by Tidelog versions that did not track the size may be undercounted. If none
    /// of those batches exceeds 256 KiB, the error is less than half of their size.
    fn size_bytes(&self, partition: LocalPartition) -> Result<u64, StoreError>;

    /// Returns the append time and size of the oldest `max` intervals of a log, after all
    /// previously enqueued operations. Blocks.
    ///
    /// An interval is a run of consecutive batches. A batch closes the current interval if the
    /// interval has reached 256 KiB, or if the batch was appended at least ten minutes after the
    /// previous interval closed. The time limit lets low-traffic logs expire piece by piece too.
    ///
    /// An interval's reported append time is never earlier than the real time. It is
    /// [`UNKNOWN_APPEND_MS`] for batches that were not yet in a closed interval when the store was
    /// opened, and for batches stored by Tidelog versions that did not record append times.
    ///
    /// [`UNKNOWN_APPEND_MS`]: tidelog_types::UNKNOWN_APPEND_MS
    fn intervals(&self, partition: LocalPartition, max: usize) -> Result<LogIntervals, StoreError>;

    /// Returns the size of a log from the start of the interval in which a batch at `from` lies.
    /// Appends in progress may be left out, or partly counted twice. Blocks.
    fn bytes_from(&self, partition: LocalPartition, from: Offset) -> Result<u64, StoreError> {
        let log = self.intervals(partition, usize::MAX)?;
        let earlier = log
            .intervals
            .iter()
            .take_while(|interval| interval.last_batch < from);
        Ok(log
            .size_bytes
            .saturating_sub(earlier.map(|interval| interval.size_bytes).sum()))
    }

    /// Returns the number of bytes that are enqueued but not yet written.
    fn queued_bytes(&self) -> usize;

    /// Returns the damage that reads have found since the store was opened, sorted by log and
    /// offset. Damage is forgotten once it has been trimmed or deleted, or once `verify` finds its
    /// batch whole. Never waits for the disk.
    fn damage(&self) -> Vec<Damage> {
        Vec::new()
    }

    /// Reads about `max_bytes` of a log from the disk, never from the cache, and stops after the
    /// first damaged batch. Blocks. The default suits a store that cannot be damaged.
    fn verify(
        &self,
        _partition: LocalPartition,
        _from: Offset,
        _max_bytes: usize,
    ) -> Result<Verification, StoreError> {
        Ok(Verification::at(Offset::MAX))
    }

    /// Enqueues the replacement of damaged batches, as one atomic write. Like `replace`, it reports
    /// nothing, and the log must not have been truncated or reset since the hole was found. It has
    /// no effect if compaction has filled the hole meanwhile.
    fn repair(&self, _repair: Repair) {}

    /// Names the logs that moves are about to take away, in place of those named before. A store
    /// may put off work that their deletion would make pointless. Never waits for the disk.
    fn expect_deletions(&self, _partitions: &[LocalPartition]) {}

    /// Returns how much of the removed records is still to be erased. Never waits for the disk.
    fn pending_erasure(&self) -> PendingErasure {
        PendingErasure::default()
    }
}

/// Receives progress reports for enqueued operations. It is called on the store's own threads, so
/// it must be fast and must never call a blocking method of the store.
pub trait StoreListener: Send + Sync + 'static {
    /// Reports operations that are written: readable, but not yet durable. Reports are in order per
    /// partition.
    fn written(&self, progress: &[Progress]);
    /// Reports operations that are durable. Reports are in order per partition, and several written
    /// operations may be merged into one.
    fn durable(&self, progress: &[Progress]);
    /// The store failed and is poisoned. Called once.
    fn failed(&self, error: &StoreError);
}

/// The start and end of a partition's log after an operation. `P` identifies the partition, by
/// default with the store's local id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress<P = LocalPartition> {
    pub partition: P,
    /// The log start offset.
    pub log_start: Offset,
    /// The log end in a `written` report, or the durable end in a `durable` report. After a
    /// truncation it is lower than in the previous report.
    pub end: Offset,
}

impl<P: Copy + Ord> Progress<P> {
    /// Merges several reports, which must be given in order. For each partition, consecutive
    /// reports with rising log ends collapse into the last report. A report with a lower log end,
    /// caused by a truncation, is kept separate. The result is sorted by partition.
    pub fn merged(steps: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut merged = Vec::from_iter(steps);
        merged.sort_by_key(|step| step.partition);
        merged.dedup_by(|step, last| {
            let replaces = last.partition == step.partition && last.end <= step.end;
            if replaces {
                std::mem::swap(last, step);
            }
            replaces
        });
        merged
    }
}

/// A partition in a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredPartition {
    /// The partition's id within this directory.
    pub local: LocalPartition,
    /// The partition that this log replicates.
    pub partition: TopicIdPartition,
}

/// Batches to add to one partition.
#[derive(Debug, Clone)]
pub struct Append {
    pub partition: LocalPartition,
    /// At least one batch.
    pub batches: Vec<BatchToAppend>,
    /// Leader epochs that begin with these batches.
    pub epochs: Vec<EpochEntry>,
    /// State of the changed producers after these batches.
    pub producers: Vec<ProducerState>,
    /// The notes of these batches' abort markers.
    pub aborts: Vec<Abort>,
    /// Wall-clock time, in milliseconds since 1970. Retention of the batches counts from this time.
    pub append_ms: i64,
}

/// A batch in its final form. Base offset and leader epoch are filled in, and `info` was read from
/// exactly these bytes.
#[derive(Debug, Clone)]
pub struct BatchToAppend {
    /// The parsed header of `bytes`.
    pub info: BatchInfo,
    /// A Kafka RecordBatch v2, stored unchanged.
    pub bytes: Bytes,
}

/// The removal of a log's tail.
#[derive(Debug, Clone)]
pub struct Truncate {
    pub partition: LocalPartition,
    /// The new log end. Batches that start at or after this offset are removed. A batch that spans
    /// it is removed too, so the actual end may be lower.
    pub to: Offset,
    /// State of the changed producers after the truncation.
    pub producers: Vec<ProducerState>,
    /// Producers whose state is removed entirely.
    pub forgotten: Vec<ProducerId>,
}

/// A reset of a log to empty.
#[derive(Debug, Clone)]
pub struct ResetLog {
    pub partition: LocalPartition,
    /// The new log start and log end, regardless of the previous log start.
    pub start: Offset,
    /// The complete new producer state.
    pub producers: Vec<ProducerState>,
}

/// A set of batch replacements in one partition.
#[derive(Debug, Clone)]
pub struct Replace {
    pub partition: LocalPartition,
    /// At least one replacement, in offset order. Batches between them are unchanged.
    pub batches: Vec<Replacement>,
    /// True if the removed records must be erased, as after [`LogStore::delete`]. Otherwise their
    /// bytes may stay until their space is needed.
    pub erases: bool,
}

/// A new batch that replaces either one batch, or several adjacent batches that compaction has
/// emptied. The new batch inherits the append time of the first replaced batch.
#[derive(Debug, Clone)]
pub struct Replacement {
    /// The new batch. It covers exactly the offsets of the replaced batches, and has their leader
    /// epoch and their largest timestamp.
    pub batch: BatchToAppend,
    /// The stored headers of the replaced batches: at least one, in offset order.
    pub replaced: Vec<BatchInfo>,
}

impl Replacement {
    /// Checks that the new batch covers exactly the replaced batches. The error describes the
    /// mismatch.
    pub fn check(&self) -> Result<(), String> {
        let new = self.batch.info;
        let (Some(first), Some(last)) = (self.replaced.first(), self.replaced.last()) else {
            return Err(format!(
                "the compacted batch at offset {} matches no existing batch",
                new.base_offset
            ));
        };
        let continues = |pair: &[BatchInfo]| pair[0].end_offset() == pair[1].base_offset;
        let is_whole = self.replaced.windows(2).all(continues);
        let is_of_one_epoch = self
            .replaced
            .iter()
            .all(|old| old.leader_epoch == new.leader_epoch);
        let largest_ms = self.replaced.iter().map(|old| old.max_timestamp_ms).max();
        if !is_of_one_epoch || largest_ms != Some(new.max_timestamp_ms) {
            return Err(format!(
                "the compacted batch at offset {} has the wrong leader epoch or maximum timestamp",
                new.base_offset
            ));
        }
        if is_whole && (first.base_offset, last.last_offset) == (new.base_offset, new.last_offset) {
            return Ok(());
        }
        Err(format!(
            "the compacted batch (offsets {} to {}) does not cover the original batches (offsets {} to {})",
            new.base_offset, new.last_offset, first.base_offset, last.last_offset
        ))
    }
}

/// Another replica's batches for the start of a [hole](Verification::hole).
#[derive(Debug, Clone)]
pub struct Repair {
    pub partition: LocalPartition,
    /// Adjacent batches, in offset order.
    pub batches: Vec<BatchToAppend>,
}

impl Repair {
    pub fn offsets(&self) -> Range<Offset> {
        match (self.batches.first(), self.batches.last()) {
            (Some(first), Some(last)) => first.info.base_offset..last.info.end_offset(),
            _ => Offset::ZERO..Offset::ZERO,
        }
    }
}

/// The result of a read.
#[derive(Debug, Clone, Default)]
pub struct ReadBatches {
    /// Whole batches in offset order, each as it was stored.
    pub batches: Vec<Bytes>,
    /// The offset after the last batch, or the start of the read if there are no batches.
    pub next: Offset,
    /// Upper bound on the append time of the last batch, as [`LogStore::intervals`] reports it, in
    /// milliseconds since 1970. `None` if there are no batches.
    pub append_ms: Option<i64>,
    /// An append time that is not after the first batch's, if one is known.
    pub since_ms: Option<i64>,
}

/// An error from the log store. Its text does not name the partition, because a store knows no
/// topic names. [`StoreError::for_operator`] adds what the operator should do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The disk failed during this or an earlier call. The store is poisoned.
    #[error("{0}")]
    Failed(Explanation),
    /// A write broke the store's contract, which poisons the store, or a task panicked.
    #[error("internal error: {what}; {advice}", advice = self.advice())]
    Bug {
        /// The partition that the write was for.
        partition: Option<LocalPartition>,
        /// Description of the fault.
        what: String,
    },
    /// The store, or the threads that call it, have been shut down.
    #[error("the broker is stopping and has already closed its storage")]
    Closed,
    /// Stored bytes are damaged.
    #[error("damaged data at offset {offset}: {what}")]
    Corrupt {
        partition: LocalPartition,
        /// The batch's base offset.
        offset: Offset,
        /// Description of the damage.
        what: String,
    },
    /// No such partition in this directory.
    #[error("this broker does not store the partition; {advice}", advice = self.advice())]
    UnknownPartition(LocalPartition),
    /// The directory already holds a replica of this partition.
    #[error(
        "internal error: partition {} of the topic with id {} was created twice; {advice}",
        .partition.partition,
        .partition.topic_id,
        advice = self.advice()
    )]
    AlreadyExists {
        /// The partition that was to be created.
        partition: TopicIdPartition,
        /// The local id of the existing replica.
        local: LocalPartition,
    },
}

impl HasAdvice for StoreError {
    fn advice(&self) -> &str {
        match self {
            Self::Failed(error) => error.advice(),
            Self::Bug { .. } | Self::AlreadyExists { .. } => "please report this bug",
            Self::UnknownPartition(_) => "its topic may just have been deleted",
            Self::Closed | Self::Corrupt { .. } => "",
        }
    }
}

impl StoreError {
    /// Returns the partition that the error is about, if it is about a single one.
    pub const fn partition(&self) -> Option<LocalPartition> {
        match self {
            Self::Failed(_) | Self::Closed => None,
            Self::Bug { partition, .. } => *partition,
            Self::Corrupt { partition: local, .. }
            | Self::UnknownPartition(local)
            | Self::AlreadyExists { local, .. } => Some(*local),
        }
    }

    /// Returns the error's text, followed by what the broker's operator should do.
    pub fn for_operator(&self) -> Explanation {
        let own = Explanation::of(self);
        match self {
            Self::Failed(_) => own.or_advice("check the disk and its free space, then restart the broker"),
            Self::Corrupt { .. } => own
                .with_advice("check the disk, and see \"Damaged data\" in docs/operating/troubleshooting.md"),
            Self::Bug { .. } | Self::AlreadyExists { .. } => {
                own.with_advice("restart the broker, and report this bug")
            }
            Self::Closed | Self::UnknownPartition(_) => own,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_has_one_piece_of_advice_and_no_local_id() {
        let partition = LocalPartition(7);
        let what = || "a fault".to_owned();
        let corrupt = StoreError::Corrupt {
            partition,
            offset: Offset(3),
            what: what(),
        };
        let bug = StoreError::Bug {
            partition: Some(partition),
            what: what(),
        };
        for error in [
            StoreError::Failed(what().into()),
            StoreError::Failed(Explanation::new("a file is missing", "restore it")),
            StoreError::UnknownPartition(partition),
            corrupt,
            bug,
        ] {
            let text = error.for_operator().to_string();
            assert_eq!(text.matches("; ").count(), 1, "{text}");
            assert!(!text.contains(&partition.to_string()), "{text}");
        }
    }

    #[test]
    fn merged_progress_keeps_truncation_visible() {
        let step = |local, end| Progress {
            partition: LocalPartition(local),
            log_start: Offset::ZERO,
            end: Offset(end),
        };
        let steps = [
            step(1, 5),
            step(2, 3),
            step(1, 9),
            step(1, 4),
            step(1, 6),
            step(2, 3),
        ];
        assert_eq!(Progress::merged(steps), [step(1, 9), step(1, 6), step(2, 3)]);
    }
}
