//! The driver of [compaction](tidelog_replica::compaction), which removes records that have a newer
//! record with the same key.
//!
//! 1. Every [`CHECK_INTERVAL`], [`ReplicaManager::compact`] checks whether each replica of a
//!    compacted topic has enough new data. The topic's policy is read from the latest metadata
//!    image each time.
//! 2. The logs that are due are compacted one at a time. Such a *pass* reads the log twice. It
//!    first reads the new records to collect their keys, and then reads from the log start up to
//!    the last of those records to filter them.
//! 3. Compacted batches replace the originals, one [`Step`] at a time.
//! 4. A pass reads and writes at most [`BYTES_PER_S`], and stops if produce requests are being
//!    refused for lack of disk space.
//! 5. Each check also updates the replica's *clean end*: the offset below which the log has held no
//!    superseded record for `delete.retention.ms`. A tombstone is removed once it is below the
//!    clean end of all replicas.

mod step;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_fair::Party;
use tidelog_log::{Replace, Replacement, StoreError};
use tidelog_record::{Batch, DEFAULT_OPENED_BYTES};
use tidelog_replica::AbortedBatches;
use tidelog_replica::compaction::{
    CleanableRange, CleanerState, OffsetMap, Policy, RetainedStats, SparedTail, has_current_keys,
};
use tidelog_replica::retention::Moment;
use tidelog_types::TopicIdPartition;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::step::{RetainFilter, Step, removed_bytes};
use super::context::DiskUse;
use super::key_hasher::KeyHasher;
use super::manager::ReplicaManager;
use super::partition::Partition;
use super::throttle::Throttle;
use crate::ticks;

/// Interval for checking whether logs are due for compaction.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before a failed pass is retried.
const RETRY: Duration = Duration::from_mins(10);
/// Minimum and maximum delay after a pass that found too little to compact. Within these bounds,
/// the delay is a tenth of `min.compaction.lag.ms`.
const PAUSE: (Duration, Duration) = (Duration::from_mins(1), Duration::from_hours(1));
/// Combined read and write rate limit of compaction, in bytes per second.
const BYTES_PER_S: u64 = 32 * 1024 * 1024;
/// Amount of a log processed in one step, in bytes.
const STEP_BYTES: usize = 1024 * 1024;
/// Maximum number of keys collected in one pass. A map with this many keys takes up to 26 MiB.
const MAX_KEYS: usize = 900_000;

/// In-memory compaction state of all compacted logs since the broker started.
#[derive(Default)]
struct Logs {
    by_id: HashMap<TopicIdPartition, Log>,
    /// Time of the first compaction check after the broker started. Batches without a known append
    /// time are treated as appended at this time.
    since_ms: Option<i64>,
}

/// Compaction state of one log.
#[derive(Default)]
struct Log {
    /// A move can replace a replica with an empty one between two checks (P40).
    replica: Weak<Partition>,
    cleaned: CleanerState,
    /// Set if the last pass did not complete. Holds the topic's policy at that time and the
    /// earliest time for the next pass. If the policy changes, the next pass does not wait.
    backoff: Option<(Policy, Instant)>,
    /// True if a pass found corruption and no pass has completed since.
    is_damaged: bool,
}

/// Reason why a pass stopped before the end of its log.
#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error(transparent)]
    Unreadable(#[from] StoreError),
    #[error("not enough free disk space for the compacted copy of the log")]
    NoRoom,
}

impl PassError {
    const fn is_damage(&self) -> bool {
        matches!(self, Self::Unreadable(StoreError::Corrupt { .. }))
    }
}

impl ReplicaManager {
    /// Compacts logs until `stop` is cancelled.
    pub async fn compact(self: Arc<Self>, stop: CancellationToken) {
        let mut ticks = ticks::every(CHECK_INTERVAL);
        let mut logs = Logs::default();
        let round = async {
            loop {
                ticks.tick().await;
                self.compaction_round(&mut logs).await;
            }
        };
        stop.run_until_cancelled(round).await;
    }

    /// Runs a pass on every log that is due.
    async fn compaction_round(&self, logs: &mut Logs) {
        let compacted = self.compacted_partitions();
        let ids: HashSet<_> = compacted.iter().map(|(partition, _)| partition.id()).collect();
        logs.by_id.retain(|id, _| ids.contains(id));
        let damage = self.context.store.damage();
        for (partition, policy) in compacted {
            let log = logs.by_id.entry(partition.id()).or_default();
            let replica = Arc::downgrade(&partition);
            if !log.replica.ptr_eq(&replica) {
                *log = Log {
                    replica,
                    ..Log::default()
                };
            }
            let moment = self.clock().expiry_ms().map(|now_ms| Moment {
                now_ms,
                since_ms: *logs.since_ms.get_or_insert(now_ms),
            });
            if let Some(Moment { now_ms, .. }) = moment {
                let cleaned = &mut log.cleaned;
                partition.drive(|replica, _| {
                    let end = cleaned.clean_end(&replica.cleanable_range(), now_ms, policy);
                    replica.cleaned_to(end)
                });
            }
            let (size_bytes, settled) = (partition.size_bytes(), partition.settled());
            let policy = log
                .cleaned
                .effective_policy(policy, &settled, moment.map(|moment| moment.now_ms));
            partition.note_compacted(&log.cleaned, policy);
            let is_due = log.cleaned.is_due(size_bytes, &settled, policy);
            // Clear the flag if the log is no longer due for compaction, because the corrupt part
            // may have been trimmed away.
            log.is_damaged &= is_due;
            if log.is_damaged && !damage.iter().any(|found| found.partition == partition.id()) {
                // The log was repaired.
                (log.is_damaged, log.backoff) = (false, None);
            }
            let backoff = |(requested, until)| requested == policy && until > Instant::now();
            if !is_due || log.backoff.is_some_and(backoff) {
                continue;
            }
            // Passes run one at a time, so the broker's count shows the work of this one.
            let before_bytes = self.compacted_bytes();
            let passed = partition.compact(&mut log.cleaned, policy, moment).await;
            let (erases, has_removed) = (policy.max_lag_ms.is_some(), self.compacted_bytes() > before_bytes);
            partition.drive(|replica, _| replica.compacted(&log.cleaned, erases, has_removed));
            partition.note_compacted(&log.cleaned, policy);
            let pause = match passed {
                Ok(is_done) => {
                    log.is_damaged &= !is_done;
                    (!is_done).then(|| pause(policy.lag_before(size_bytes)))
                }
                Err(error) => {
                    log.is_damaged |= error.is_damage();
                    let partition = partition.name();
                    let advice = if error.is_damage() {
                        "check the disk, because every retry will fail until the data is repaired"
                    } else {
                        "retrying in ten minutes"
                    };
                    tracing::warn!(
                        %partition,
                        error = error.to_string(),
                        "compaction failed on this broker's replica of a partition; {advice}"
                    );
                    Some(RETRY)
                }
            };
            log.backoff = pause.map(|pause| (policy, Instant::now() + pause));
            self.count_uncleanable(logs);
        }
        self.count_uncleanable(logs);
    }

    fn count_uncleanable(&self, logs: &Logs) {
        let damaged = logs.by_id.values().filter(|log| log.is_damaged).count();
        let figure = &self.context.uncleanable_partitions;
        figure.store(damaged as u64, Ordering::Relaxed);
    }

    /// Returns the bytes that compaction has removed since this broker started.
    pub fn compacted_bytes(&self) -> u64 {
        self.context.compacted_bytes.load(Ordering::Relaxed)
    }

    /// Returns the number of local logs that cannot be compacted because they are corrupt.
    pub fn uncleanable_partitions(&self) -> u64 {
        self.context.uncleanable_partitions.load(Ordering::Relaxed)
    }

    /// Returns the number of local logs that may hold records beyond `max.compaction.lag.ms`. Their
    /// erasure has not begun yet. A replica that is out of sync may even lack the newer record.
    pub fn overdue_partitions(&self, image: &ClusterImage) -> u64 {
        let now_ms = self.clock().stamp_ms();
        let is_overdue = |(partition, policy): &(Arc<Partition>, Policy)| {
            let (until, overdue_ms) = *partition.compacted.lock();
            let is_behind = (image.partition(partition.id()))
                .is_some_and(|known| !known.isr.contains(&self.context.local));
            policy.max_lag_ms.is_some()
                && (is_behind || (until < partition.settled().until && overdue_ms <= now_ms))
        };
        self.compacted_in(image)
            .iter()
            .filter(|one| is_overdue(one))
            .count() as u64
    }

    fn compacted_partitions(&self) -> Vec<(Arc<Partition>, Policy)> {
        let image = self.applied.lock().image().cloned();
        image.map_or_default(|image| self.compacted_in(&image))
    }

    fn compacted_in(&self, image: &ClusterImage) -> Vec<(Arc<Partition>, Policy)> {
        image
            .compacted_topics()
            .flat_map(|topic| topic.iter().map(|(id, _)| (id, policy(topic))))
            .filter_map(|(id, policy)| Some((self.partition(id)?, policy)))
            .collect()
    }
}

impl Partition {
    pub(crate) fn settled(&self) -> CleanableRange {
        self.state.lock().replica().cleanable_range()
    }

    fn note_compacted(&self, cleaned: &CleanerState, policy: Policy) {
        let until = cleaned.from(&self.settled());
        *self.compacted.lock() = (until, cleaned.overdue_ms(policy));
    }

    /// Runs one compaction pass over the log. The log stays valid even if the pass stops partway.
    /// Returns false if there was too little to compact, or if the log was truncated or reset in
    /// the meantime.
    async fn compact(
        &self,
        cleaned: &mut CleanerState,
        policy: Policy,
        moment: Option<Moment>,
    ) -> Result<bool, PassError> {
        let (hasher, settled) = (KeyHasher::default(), self.settled());
        let mut throttle = Throttle::new(BYTES_PER_S);
        let mut newest = OffsetMap::new(&settled, cleaned.from(&settled), MAX_KEYS);
        let mut noted_bytes = cleaned.outdated_bytes(&settled);
        let (mut next, mut step_bytes) = (newest.until(), STEP_BYTES);
        let mut unread_bytes = self.size_bytes().saturating_sub(cleaned.left_bytes(&settled));
        while next < settled.until {
            let read = self
                .read_batches(&Party::Brokers, next, settled.until, step_bytes)
                .await?;
            let read_bytes = read.batches.iter().map(Bytes::len).sum();
            let later_bytes = unread_bytes.saturating_sub(read_bytes as u64);
            if read.batches.is_empty() || !policy.is_old((read.append_ms, later_bytes), moment) {
                if read.batches.len() <= 1 {
                    break;
                }
                // The last batch read is too recent to compact, but earlier ones may be old enough.
                // Retry with a smaller read.
                step_bytes /= 2;
                continue;
            }
            let aborted = self.aborts_in(&Party::Brokers, next, &read).await?;
            (next, unread_bytes) = (read.next, later_bytes);
            newest = self
                .collect_keys(newest, (read.batches, aborted), &hasher)
                .await?;
            noted_bytes += read_bytes as u64;
            throttle.took(read_bytes).await;
            if newest.until() < next {
                break;
            }
        }
        if !policy.is_worth(&newest, noted_bytes, self.size_bytes()) {
            return Ok(false);
        }
        let keeps = Arc::new(RetainFilter {
            log_start: settled.log_start,
            needed: self.state.lock().replica().needed_stamps(settled.until),
            newest,
            hasher,
        });
        // Erasing rewrites the records of other topics too, so it is only for topics that set a
        // deadline for removal.
        let erases = policy.max_lag_ms.is_some();
        let Some(left) = self.rewrite(&settled, &keeps, erases, &mut throttle).await? else {
            return Ok(false);
        };
        // Sync first, so that the progress this replica reports survives a crash.
        let store = Arc::clone(&self.context.store);
        self.context
            .readers
            .run(&Party::Brokers, move || store.sync())
            .await?;
        cleaned.done(&settled, &keeps.newest, left);
        Ok(true)
    }

    async fn collect_keys(
        &self,
        mut newest: OffsetMap,
        (batches, aborted): (Vec<Bytes>, AbortedBatches),
        hasher: &KeyHasher,
    ) -> Result<OffsetMap, StoreError> {
        let hasher = hasher.clone();
        let noted = move || {
            for bytes in batches {
                collect_keys(&mut newest, bytes, &aborted, &hasher);
            }
            Ok(newest)
        };
        self.context.readers.run(&Party::Brokers, noted).await
    }

    /// Removes superseded records from the log and returns statistics of the remaining records.
    /// Returns `None` if the log was truncated or reset in the meantime.
    async fn rewrite(
        &self,
        settled: &CleanableRange,
        keeps: &Arc<RetainFilter>,
        erases: bool,
        throttle: &mut Throttle,
    ) -> Result<Option<RetainedStats>, PassError> {
        let (mut next, mut all, until) = (settled.log_start, RetainedStats::default(), keeps.newest.until());
        while next < until {
            let read = self
                .read_batches(&Party::Brokers, next, until, STEP_BYTES)
                .await?;
            if read.batches.is_empty() {
                break;
            }
            let aborted = self.aborts_in(&Party::Brokers, next, &read).await?;
            next = read.next;
            let keeps = Arc::clone(keeps);
            let compacted = move || Ok(Step::of(read.batches, &keeps, &aborted));
            let step = self.context.readers.run(&Party::Brokers, compacted).await?;
            all.add(&step.left);
            let bytes = step.rewritten_bytes();
            if bytes > 0 {
                let disk = self.context.hooks.disk();
                if !disk.admits(DiskUse::Produce, bytes) {
                    return Err(PassError::NoRoom);
                }
                disk.consume(bytes);
                let is_same = self.replace(settled, step.batches, erases);
                self.wait_written().await?;
                self.note_rewrite(erases);
                if !is_same {
                    return Ok(None);
                }
            }
            throttle.took(step.read_bytes + bytes).await;
        }
        Ok(Some(all))
    }

    /// Replaces batches with their compacted versions, skipping any that are no longer in the log.
    /// Returns false if the log was truncated or reset since `settled` was taken, or if the log
    /// start has moved into one of the batches.
    fn replace(&self, settled: &CleanableRange, mut batches: Vec<Replacement>, erases: bool) -> bool {
        let state = self.state.lock();
        let now = state.replica().cleanable_range();
        let is_in_vain = batches
            .iter()
            .any(|new| now.starts_within(settled, &new.batch.info));
        batches.retain(|new| now.still_has(settled, &new.batch.info));
        if !batches.is_empty() {
            let context = &self.context;
            // A batch that lost records may be compressed to a larger size.
            let gone_bytes = batches.iter().map(removed_bytes).sum::<u64>().max(erases.into());
            context.compacted_bytes.fetch_add(gone_bytes, Ordering::Relaxed);
            // Checkpoint the high watermark first, so that recovery after a crash knows that the
            // replaced part of the log was committed.
            let high_watermark = state.replica().log().high_watermark();
            context.store.checkpoint(self.local, high_watermark);
            context.store.replace(Replace {
                partition: self.local,
                batches,
                erases,
            });
        }
        now.cuts == settled.cuts && !is_in_vain
    }

    /// Waits until the store has written the replacement batches. This limits memory use to one
    /// step's batches. It also prevents the next pass from reading the old batches and writing them
    /// back.
    async fn wait_written(&self) -> Result<(), StoreError> {
        let (store, local) = (Arc::clone(&self.context.store), self.local);
        let requested = self
            .context
            .readers
            .run(&Party::Brokers, move || store.intervals(local, 0));
        requested.await.map(drop)
    }
}

fn collect_keys(newest: &mut OffsetMap, bytes: Bytes, aborted: &AbortedBatches, hasher: &KeyHasher) {
    let Ok(batch) = Batch::framed(bytes) else {
        return;
    };
    if has_current_keys(&batch.info(), aborted)
        && let Ok(records) = batch.open(DEFAULT_OPENED_BYTES)
    {
        let mut records = records.iter().flatten();
        if !records.all(|record| newest.note(hasher.hash(record.key), record.offset)) {
            return;
        }
    }
    newest.passed(batch.info().end_offset());
}

fn pause(lag_ms: i64) -> Duration {
    Duration::from_millis(lag_ms.unsigned_abs() / 10).clamp(PAUSE.0, PAUSE.1)
}

fn policy(topic: &TopicImage) -> Policy {
    Policy {
        dirty_ratio: topic.configs.min_cleanable_dirty_ratio(),
        lag_ms: topic.configs.min_compaction_lag_ms(),
        max_lag_ms: topic.configs.max_compaction_lag_ms(),
        delete_retention_ms: topic.configs.delete_retention_ms(),
        spared: Some(SparedTail::DEFAULT).filter(|spared| topic.configs.spares_newest(spared.lag_ms)),
    }
}

#[cfg(test)]
mod tests {
    use tidelog_log::BatchToAppend;
    use tidelog_record::{BatchBuilder, Compression, NewRecord};
    use tidelog_replica::LogRange;
    use tidelog_types::Isolation;
    use tidelog_types::Offset;

    use super::*;
    use crate::partition::testing::Rig;
    use crate::partition::{Acks, FetchRequest, PartitionFetch};

    /// Builds a batch with these keys, each with a 1,000-byte value. A key that starts with a minus
    /// gives a tombstone.
    fn batch(keys: &[&str]) -> Batch {
        let mut builder = BatchBuilder::new(Compression::None);
        for key in keys {
            let value = (!key.starts_with('-')).then_some(&[7; 1000][..]);
            let key = key.trim_start_matches('-').as_bytes();
            builder.append(NewRecord::new(1, Some(key), value)).unwrap();
        }
        builder.build(None).unwrap()
    }

    /// Creates a compacted topic with one partition that this broker leads, and with these batches
    /// on disk.
    async fn compacted(batches: &[&[&str]]) -> (Rig, TopicIdPartition) {
        let mut rig = Rig::new();
        let id = rig.topic("t", 1, 1);
        rig.configure(id, "cleanup.policy", "compact");
        rig.configure(id, "segment.ms", "1");
        for keys in batches {
            append(&rig, id, keys).await;
        }
        (rig, id)
    }

    async fn append(rig: &Rig, id: TopicIdPartition, keys: &[&str]) {
        let produce = rig.produce(batch(keys), Acks::None).await;
        let _appended = rig.manager.append(id, produce).unwrap();
        settle(rig);
    }

    fn settle(rig: &Rig) {
        let store = rig.store.upgrade().unwrap();
        while store.step_write() || store.step_sync() {}
    }

    /// Returns the offsets of the remaining records.
    async fn left(rig: &Rig, id: TopicIdPartition) -> Vec<u64> {
        settle(rig);
        let partition = rig.partition(id);
        let end = partition.status().log_end;
        let read = partition
            .read_batches(&Party::Brokers, Offset::ZERO, end, usize::MAX)
            .await;
        let read = read.unwrap();
        assert_eq!(read.next, end);
        let records = read.batches.into_iter().flat_map(|bytes| {
            let batch = Batch::from_log(bytes).unwrap();
            batch.open(DEFAULT_OPENED_BYTES).unwrap()
        });
        records.map(|record| record.unwrap().offset.0).collect()
    }

    #[tokio::test]
    async fn recent_records_are_spared_unless_the_topic_has_its_own_lag() {
        let (mut rig, id) = compacted(&[&["a"], &["a"]]).await;
        rig.configure(id, "segment.ms", "604800000");
        let mut logs = Logs::default();
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&rig, id).await, [0, 1]);
        rig.configure(id, "min.compaction.lag.ms", "0");
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&rig, id).await, [1]);
    }

    #[tokio::test]
    async fn newest_record_of_each_key_keeps_its_offset() {
        let (rig, id) = compacted(&[&["a", "b", "a"], &["b"], &["b", "c"]]).await;
        let mut logs = Logs::default();
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&rig, id).await, [2, 4, 5]);
        let gone = rig.manager.compacted_bytes();
        assert!(gone > 3000, "{gone} bytes of three records");

        append(&rig, id, &["c"]).await;
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&rig, id).await, [2, 4, 5, 6], "too little is new");
        append(&rig, id, &["a", "d", "e"]).await;
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&rig, id).await, [4, 6, 7, 8, 9]);
    }

    #[tokio::test]
    async fn p40_new_replica_is_not_taken_for_compacted_like_the_former() {
        let (former, former_id) = compacted(&[&["a"], &["b"], &["c"]]).await;
        let mut logs = Logs::default();
        former.manager.compaction_round(&mut logs).await;
        let (new, id) = compacted(&[&["a"], &["a"], &["a"]]).await;
        // Each rig makes up its own ids.
        let state = logs.by_id.remove(&former_id).unwrap();
        logs.by_id.insert(id, state);
        new.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&new, id).await, [2]);
    }

    #[tokio::test]
    async fn emptied_batches_merge_and_follower_gets_remainder() {
        let (rig, id) = compacted(&[&["a"], &["a"], &["a"], &["a"]]).await;
        rig.manager.compaction_round(&mut Logs::default()).await;
        settle(&rig);
        let sent = async |from| {
            let until = Offset(4);
            let range = LogRange { from, until };
            let copied = rig.partition(id).read_for_follower(range, usize::MAX).await;
            let batches = copied.unwrap().batches.into_iter();
            let infos = batches.map(|bytes| Batch::from_log(bytes).unwrap().info());
            let bounds = infos.map(|info| (info.base_offset.0, info.last_offset.0));
            bounds.collect::<Vec<_>>()
        };
        assert_eq!(sent(Offset(0)).await, [(0, 2), (3, 3)]);
        assert_eq!(sent(Offset(2)).await, [(2, 2), (3, 3)]);
    }

    #[tokio::test]
    async fn tombstones_are_removed_after_delete_retention() {
        let (mut rig, id) = compacted(&[&["a", "b"], &["-a", "b", "-c"]]).await;
        rig.configure(id, "min.cleanable.dirty.ratio", "0");
        let mut logs = Logs::default();
        for _ in 0..3 {
            rig.manager.compaction_round(&mut logs).await;
            assert_eq!(left(&rig, id).await, [2, 3, 4], "a day is not over");
        }
        rig.configure(id, "delete.retention.ms", "0");
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&rig, id).await, [3, 4], "the last record stays");
        append(&rig, id, &["d"]).await;
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&rig, id).await, [3, 5]);
    }

    #[tokio::test]
    async fn tiny_fetch_skips_emptied_batches() {
        let (rig, id) = compacted(&[&["a"], &["a"], &["b"], &["a"]]).await;
        rig.manager.compaction_round(&mut Logs::default()).await;
        settle(&rig);
        let fetch = PartitionFetch {
            partition: id,
            leader_epoch: None,
            fetched_epoch: None,
            fetch_offset: Offset::ZERO,
            max_bytes: 1,
        };
        let fetched = rig.manager.fetch(
            &Party::Brokers,
            FetchRequest {
                partitions: vec![Ok(fetch)],
                max_wait: Duration::ZERO,
                min_bytes: 1,
                max_bytes: 1,
                isolation: Isolation::Uncommitted,
            },
        );
        let read = fetched.await.partitions.remove(0).unwrap();
        let counts = read
            .batches
            .into_iter()
            .map(|bytes| Batch::from_log(bytes).unwrap());
        let counts: Vec<_> = counts.map(|batch| batch.header().record_count).collect();
        assert_eq!((counts, read.next_offset), (vec![1], Offset(3)));
    }

    #[tokio::test]
    async fn young_records_and_full_disk_prevent_compaction() {
        let (mut rig, id) = compacted(&[&["a", "b"], &["a"]]).await;
        rig.configure(id, "min.compaction.lag.ms", "60000");
        let mut logs = Logs::default();
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&rig, id).await, [0, 1, 2]);
        assert!(
            logs.by_id[&id].backoff.is_some(),
            "it is not looked at all the time"
        );

        rig.disk.refuse(&[DiskUse::Produce]);
        rig.configure(id, "min.compaction.lag.ms", "0");
        rig.manager.compaction_round(&mut Logs::default()).await;
        assert_eq!(left(&rig, id).await, [0, 1, 2]);
        rig.disk.refuse(&[]);
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(
            left(&rig, id).await,
            [1, 2],
            "what the topic asks for now counts at once"
        );
    }

    #[tokio::test]
    async fn max_compaction_lag_forces_pass() {
        let (mut rig, id) = compacted(&[&["a", "b", "c", "d"]]).await;
        let mut logs = Logs::default();
        rig.manager.compaction_round(&mut logs).await;
        append(&rig, id, &["a"]).await;
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&rig, id).await, [0, 1, 2, 3, 4]);
        rig.configure(id, "max.compaction.lag.ms", "1");
        let began = rig.manager.clock().expiry_ms().unwrap();
        while rig.manager.clock().expiry_ms().unwrap() <= began {
            tokio::task::yield_now().await;
        }
        rig.manager.compaction_round(&mut logs).await;
        assert_eq!(left(&rig, id).await, [1, 2, 3, 4]);
    }

    #[tokio::test]
    async fn log_reset_during_pass_is_left_alone() {
        let (rig, id) = compacted(&[&["a"], &["a"]]).await;
        let partition = rig.partition(id);
        let before = partition.state.lock().replica().cleanable_range();
        let replacement = |partition: &Partition| {
            let read = partition
                .context
                .store
                .read(partition.local, Offset::ZERO, Offset(1), 1);
            let old = Batch::from_log(read.unwrap().batches.remove(0)).unwrap().info();
            let left = Batch::header_only(old.into()).unwrap();
            let batch = BatchToAppend {
                info: left.info(),
                bytes: left.into_bytes(),
            };
            vec![Replacement {
                batch,
                replaced: vec![old],
            }]
        };
        let cut = CleanableRange { cuts: 7, ..before };
        assert!(!partition.replace(&cut, replacement(&partition), false));
        assert_eq!(left(&rig, id).await, [0, 1]);
        assert!(partition.replace(&before, replacement(&partition), false));
        assert_eq!(left(&rig, id).await, [1]);
    }
}
