//! The contract of a broker's storage.

use std::collections::BTreeMap;

use bytes::Bytes;
use tidelog_types::{
    BatchInfo, EpochEntry, LocalPartition, LogIntervals, Offset, PartitionLog, ProducerId, ProducerState,
    TopicIdPartition,
};

/// All partition replicas of one data directory.
///
/// ```text
///   log start            high watermark       durable end        log end
///       │ readable to consumers │                  │                │
///       ├───────────────────────┼──────────────────┼────────────────┤
///       │        survives a crash of this machine  │ may be lost    │
/// ```
///
/// **Ordering.** Operations on one partition take effect in the order of the calls. `append`,
/// `truncate`, `trim`, `begin_anew`, `replace` and `checkpoint` only enqueue: they never wait for
/// the disk, so they may be called under a lock, and bounding what is enqueued is the caller's part
/// ([`LogStore::queued_bytes`]).
///
/// **Durability.** Every step is *written* first and *durable* later; both are reported to the
/// [`StoreListener`] where the log's end is concerned. What was reported durable survives a crash
/// at any moment. What was only written survives in part: always a prefix of the sequence of writes
/// over all partitions, and never part of one [`Append`].
///
/// **Failure.** The first failed write or sync poisons the store: it is reported once through
/// [`StoreListener::failed`], nothing is reported durable afterwards, and every later call fails.
/// The process is expected to end.
pub trait LogStore: Send + Sync + 'static {
    /// Every partition in the directory.
    fn partitions(&self) -> Result<Vec<StoredPartition>, StoreError>;

    /// Makes an empty partition, durably; blocks for a sync. The number returned was never used in
    /// this directory before. A partition that is here already is [`StoreError::AlreadyExists`].
    fn create(&self, partition: TopicIdPartition) -> Result<LocalPartition, StoreError>;

    /// Removes a partition and everything in it, durably; blocks for a sync.
    fn delete(&self, partition: LocalPartition) -> Result<(), StoreError>;

    /// What a partition's log remembers, as after everything that was enqueued before; blocks.
    fn load(&self, partition: LocalPartition) -> Result<PartitionLog, StoreError>;

    /// Enqueues batches at the end of the log: all of them, with their epoch and producer changes,
    /// in one atomic write.
    ///
    /// Each batch must [continue](tidelog_types::BatchInfo::continues) the log: else the store is
    /// poisoned before anything of it is written. To a partition that was deleted it does nothing,
    /// as do the other calls that only enqueue.
    fn append(&self, append: Append);

    /// Enqueues the removal of everything from an offset on. It is synced before it is reported, as
    /// written or as durable, and before anything is written behind it.
    fn truncate(&self, truncate: Truncate);

    /// Enqueues an advance of the log start offset, at most to the log end: what lies below is
    /// unreadable at once, its space is freed later. It is reported, with the log's end as it is
    /// then: who truncates waits for that report, too, or would take that end for a later one.
    fn trim(&self, partition: LocalPartition, log_start: Offset);

    /// Enqueues the removal of everything in a log, which then begins and ends elsewhere: how a
    /// follower goes on whose log has nothing in common with its leader's. A crash leaves the log
    /// as it was, or empty. It is synced and reported as a truncation is.
    fn begin_anew(&self, anew: BeginAnew);

    /// Enqueues what compaction leaves of some batches, in one atomic write. The log's bounds, its
    /// epochs and its producers stay as they are, so nothing is reported; who reads meanwhile gets
    /// the old batches or the new ones.
    ///
    /// Each batch that is replaced ends behind the log start, and at the log end or before it:
    /// else the store is poisoned before anything of it is written. And it is what is stored there:
    /// who has read it makes sure that nothing was truncated, trimmed or begun anew since. The
    /// space is freed later.
    fn replace(&self, replace: Replace);

    /// Makes everything durable that was enqueued before, reported or not; blocks for a sync.
    fn sync(&self) -> Result<(), StoreError>;

    /// Enqueues a note of the high watermark, at most the log end. Not synced by itself. A log that
    /// ends below its note has lost committed records: a store refuses to open on it.
    fn checkpoint(&self, partition: LocalPartition, high_watermark: Offset);

    /// Whole batches from the one that holds `from` (or the first after it) up to the first that
    /// begins at `until`, at most `max_bytes` but always at least one if there is one. Served from
    /// memory alone, or `None` if the disk must be asked.
    fn read_cached(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Option<ReadBatches>;

    /// The same from memory or disk; blocks, so never on a thread that others wait for. From the
    /// disk it may end as soon as another batch of the last one's size would not fit. Sees what was
    /// reported written. Each batch's checksum is verified when it comes from the disk: a damaged
    /// one is [`StoreError::Corrupt`], never bytes.
    fn read(
        &self,
        partition: LocalPartition,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Result<ReadBatches, StoreError>;

    /// A batch-start offset from which on to look for the first record with a timestamp of at least
    /// `timestamp_ms` (no earlier batch holds one); `None` if the whole log is older. From the
    /// sparse index; blocks.
    fn offset_for_timestamp(
        &self,
        partition: LocalPartition,
        timestamp_ms: i64,
    ) -> Result<Option<Offset>, StoreError>;

    /// The size of a partition's log, bytes: its written batches as they were appended, from the
    /// one that holds the log start on. After a trim, up to 256 KiB of trimmed batches may be
    /// counted too. From memory: never waits for the disk.
    ///
    /// Batches that were stored by versions without this count may be counted too low: by less than
    /// half if none of them is larger than 256 KiB.
    fn size_bytes(&self, partition: LocalPartition) -> Result<u64, StoreError>;

    /// How old and how large the oldest `most` intervals of a log are, as after everything that was
    /// enqueued before; blocks.
    ///
    /// An interval ends with a batch once it has 256 KiB, or once that batch was appended ten
    /// minutes after the interval before it: so logs to which little is written grow old by parts,
    /// too. Its time of append is never too early. It is [`UNKNOWN_APPEND_MS`] of what belonged to
    /// no interval when the store was opened, and of what was stored by versions without these
    /// times.
    ///
    /// [`UNKNOWN_APPEND_MS`]: tidelog_types::UNKNOWN_APPEND_MS
    fn intervals(&self, partition: LocalPartition, most: usize) -> Result<LogIntervals, StoreError>;

    /// Bytes that were enqueued and are not written yet.
    fn queued_bytes(&self) -> usize;
}

/// Is told how far what was enqueued is, on the store's own threads: it must be quick and never
/// call back into anything of the store that blocks.
pub trait StoreListener: Send + Sync + 'static {
    /// Steps are written: readable, not yet durable. In order for each partition.
    fn written(&self, progress: &[Progress]);
    /// Steps are durable. In order for each partition; several written steps may be reported as
    /// one.
    fn durable(&self, progress: &[Progress]);
    /// The store failed and is poisoned. Called once.
    fn failed(&self, error: &StoreError);
}

/// Where a partition's log begins and ends after a step. `P` names the partition: stores number
/// theirs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress<P = LocalPartition> {
    pub partition: P,
    /// Its log start.
    pub log_start: Offset,
    /// Its log end (written) or durable end (durable). After a truncation it is lower than the one
    /// reported before.
    pub end: Offset,
}

impl<P: Copy + Ord> Progress<P> {
    /// Makes one report of several steps, given in order. Of each partition's rising ends only the
    /// last is left, but a fall, which a truncation brings, stays visible. The result is in the
    /// order of partitions.
    pub fn merged(steps: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut merged: BTreeMap<P, Vec<Self>> = BTreeMap::new();
        for step in steps {
            let ends = merged.entry(step.partition).or_default();
            match ends.last_mut() {
                Some(last) if last.end <= step.end => *last = step,
                _ => ends.push(step),
            }
        }
        merged.into_values().flatten().collect()
    }
}

/// A partition in a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredPartition {
    /// Its number here.
    pub local: LocalPartition,
    /// What it is a replica of.
    pub partition: TopicIdPartition,
}

/// Batches to add to one partition.
#[derive(Debug, Clone)]
pub struct Append {
    pub partition: LocalPartition,
    /// At least one.
    pub batches: Vec<BatchToAppend>,
    /// Leader epochs that begin with these batches.
    pub epochs: Vec<EpochEntry>,
    /// Producers as they are after these batches; only the changed ones.
    pub producers: Vec<ProducerState>,
    /// The wall clock, milliseconds since 1970: for how long the batches are kept counts from here.
    pub append_ms: i64,
}

/// A batch, final: base offset and leader epoch filled in, `info` read from these very bytes.
#[derive(Debug, Clone)]
pub struct BatchToAppend {
    /// What the header of `bytes` says.
    pub info: BatchInfo,
    /// Kafka's RecordBatch v2, stored as it is.
    pub bytes: Bytes,
}

/// The removal of a log's tail.
#[derive(Debug, Clone)]
pub struct Truncate {
    pub partition: LocalPartition,
    /// The new log end. Batches that begin at or after it go; one that spans it goes too, so the
    /// end may become lower.
    pub to: Offset,
    /// Producers whose state changes by it, as they are afterwards.
    pub producers: Vec<ProducerState>,
    /// Producers of whom nothing is left.
    pub forgotten: Vec<ProducerId>,
}

/// A log that begins anew, empty.
#[derive(Debug, Clone)]
pub struct BeginAnew {
    pub partition: LocalPartition,
    /// Where it begins and ends, wherever it began before.
    pub start: Offset,
    /// All that it remembers of producers.
    pub producers: Vec<ProducerState>,
}

/// Batches that take the place of others.
#[derive(Debug, Clone)]
pub struct Replace {
    pub partition: LocalPartition,
    /// At least one, in offset order. What lies between them stays as it is.
    pub batches: Vec<Replacement>,
}

/// One batch in the place of one, or of several neighbouring ones of which no record is left. It is
/// as old as the first of them.
#[derive(Debug, Clone)]
pub struct Replacement {
    /// It begins where the first of them begins and ends where the last one ends, and has their
    /// leader epoch and the largest of their timestamps.
    pub batch: BatchToAppend,
    /// The headers of the batches that go, as they are stored: at least one, in offset order.
    pub replaced: Vec<BatchInfo>,
}

impl Replacement {
    /// Checks that its batch covers just what it replaces; the error says what does not fit.
    pub fn check(&self) -> Result<(), String> {
        let new = self.batch.info;
        let (Some(first), Some(last)) = (self.replaced.first(), self.replaced.last()) else {
            return Err(format!("the batch at {} replaces nothing", new.base_offset));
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
                "the batch at {} has another leader epoch or largest timestamp than what it replaces",
                new.base_offset
            ));
        }
        if is_whole && (first.base_offset, last.last_offset) == (new.base_offset, new.last_offset) {
            return Ok(());
        }
        Err(format!(
            "a batch from {} to {} does not cover what it replaces, from {} to {}",
            new.base_offset, new.last_offset, first.base_offset, last.last_offset
        ))
    }
}

/// What a read found.
#[derive(Debug, Clone, Default)]
pub struct ReadBatches {
    /// Whole batches in offset order, each as it was stored.
    pub batches: Vec<Bytes>,
    /// The offset after the last of them; where the read began if there is none.
    pub next: Offset,
    /// When the last of them was appended, or later, as [`LogStore::intervals`] tells it;
    /// milliseconds since 1970. `None` if there is none.
    pub append_ms: Option<i64>,
}

/// Why the storage could not do it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The disk failed, now or before: the store is poisoned.
    #[error("storage failed: {0}; the broker must stop, and starts again when the disk is healthy")]
    Failed(String),
    /// Stored bytes are damaged.
    #[error("damaged data in {partition} at offset {offset}: {what}")]
    Corrupt {
        partition: LocalPartition,
        /// The batch's base offset.
        offset: Offset,
        /// What does not fit.
        what: String,
    },
    /// No such partition in this directory.
    #[error("{0} is not in this data directory")]
    UnknownPartition(LocalPartition),
    /// The directory holds a replica of that partition already.
    #[error("{partition} is in this data directory already, as {local}")]
    AlreadyExists {
        /// What was to be created.
        partition: TopicIdPartition,
        /// The number under which the directory has it.
        local: LocalPartition,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_merge_but_a_fall_stays_visible() {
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
