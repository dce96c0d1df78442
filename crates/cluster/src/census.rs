//! Compares the survivors' logs before a recovered cluster serves (R19).
//!
//! Backups are from different moments, and lie on different hosts. So the founder's metadata cannot
//! show which copy of a log is the longest, or how far its readers have come.
//!
//! 1. The founder's metadata names the survivors ([`begin`]). No broker registers while one of them
//!    is awaited.
//! 2. Each survivor reports its copies, and the positions in its coordinators' logs ([`reports`]).
//! 3. The last report makes each partition's longest copy its only eligible leader.
//! 4. Before that broker registers, it extends the copy to the furthest position ([`extensions`]).
//!    The other survivors discard their shorter copies of compacted logs ([`outdated`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::{
    BrokerId, DirectoryId, EpochEntry, LeaderEpoch, Offset, PartitionIndex, PartitionLog,
    PartitionRegistration, RemovedReplica, TopicIdPartition,
};

use crate::broker::BrokerImage;
use crate::change::Change;
use crate::copies;
use crate::image::{ClusterImage, TopicImage};
use crate::level::{self, FIFTH, FOURTH};
use crate::lineage::{Generation, LogCopy, LogRemains, LogReport, MAX_GENERATIONS};
use crate::recovery::{self, EPOCH_JUMP, Survivors};

/// Maximum number of partitions in one report, which keeps it below the size limit of commands.
pub const MAX_REPORTED_LOGS: usize = 3000;

/// Makes a recovered image wait for its survivors. That raises it to feature level 5. A cluster
/// below level 4 stays as it is if it has one survivor, or if it cannot be raised.
pub fn begin(image: &mut ClusterImage, survivors: &Survivors, now_ms: u64) {
    let is_needed = image.feature_level >= FOURTH || !survivors.others.is_empty();
    let is_possible = level::check_reserved_names(image, FIFTH).is_ok();
    let Some(cluster) = image.cluster_id.filter(|_| is_needed && is_possible) else {
        return;
    };
    let mut lineage = image.lineage.clone();
    // An unfinished recovery has written no record.
    lineage.0.retain(|earlier| earlier.awaited.is_empty());
    lineage
        .0
        .drain(..lineage.0.len().saturating_sub(MAX_GENERATIONS - 1));
    let earliest_ms = lineage.0.last().map_or(0, |last| last.founded_ms) + 1;
    lineage.0.push(Arc::new(Generation {
        cluster,
        founded_ms: now_ms.max(earliest_ms),
        founded_at: image.index,
        awaited: survivors.iter().collect(),
        logs: BTreeMap::new(),
    }));
    let level = Change::FeatureLevel(image.feature_level.max(FIFTH));
    image.replay(image.index, &[level, Change::Lineage(lineage)]);
}

/// Describes a survivor's log for its report.
pub fn remains(
    image: &ClusterImage,
    broker: BrokerId,
    id: TopicIdPartition,
    log: &PartitionLog,
) -> LogRemains {
    let epochs = &log.epochs;
    let begun_below = |end: Offset| epochs.partition_point(|entry| entry.start_offset < end);
    let epoch_before = |end: Offset| epochs[..begun_below(end)].last().map(|entry| entry.epoch);
    // A deposed leader's last epochs may have only records that its successor replaced.
    let may_diverge = image.kept_partition(id).is_some_and(|known| {
        let last_epoch = LeaderEpoch(known.leader_epoch.0.saturating_sub(EPOCH_JUMP));
        !recovery::is_complete(known, broker) && epoch_before(log.log_end) < Some(last_epoch)
    });
    let uncommitted = epochs
        .get(begun_below(log.high_watermark))
        .filter(|_| may_diverge);
    let end = uncommitted.map_or(log.log_end, |entry| entry.start_offset.min(log.log_end));
    LogRemains {
        longest: (log.log_end > Offset::ZERO).then(|| LogCopy {
            broker,
            epoch: epoch_before(end),
            end,
        }),
        next: log.log_end,
    }
}

/// Like [`remains`], for a log whose index was rebuilt with a loss. Every intact copy that has the
/// committed records is ahead of it.
pub fn remains_with_holes(broker: BrokerId, log: &PartitionLog) -> LogRemains {
    LogRemains {
        longest: (log.log_end > Offset::ZERO).then_some(LogCopy {
            broker,
            epoch: None,
            end: log.high_watermark.min(log.log_end),
        }),
        next: log.log_end,
    }
}

/// Splits a survivor's findings into reports, which must be proposed in this order.
pub fn reports(
    broker: BrokerId,
    directory: DirectoryId,
    logs: BTreeMap<TopicIdPartition, LogRemains>,
) -> Vec<LogReport> {
    let count = logs.len().div_ceil(MAX_REPORTED_LOGS).max(1);
    let mut logs = logs.into_iter();
    let parts = (1..=count).map(|number| LogReport {
        broker,
        directory,
        logs: logs.by_ref().take(MAX_REPORTED_LOGS).collect(),
        is_last: number == count,
    });
    parts.collect()
}

/// Returns the logs that a broker must extend before it registers. Each has the offset at which new
/// records begin, and the epoch for the offsets that are skipped.
pub fn extensions(
    image: &ClusterImage,
    broker: BrokerId,
    directory: DirectoryId,
) -> BTreeMap<TopicIdPartition, EpochEntry> {
    let logs = settled_logs(image, broker, directory);
    logs.filter_map(|(id, log)| Some((*id, extension(image, broker, *id, log.next)?)))
        .collect()
}

/// Returns the compacted logs that another survivor leads first, each with that copy's end. A
/// broker discards its own copy before it registers if that is shorter. The tombstones and markers
/// that it lacks may be gone, so it would keep deleted keys and aborted records. A broker whose
/// logs have holes discards every one that another survivor leads.
pub fn outdated(
    image: &ClusterImage,
    broker: BrokerId,
    directory: DirectoryId,
    has_holes: bool,
) -> BTreeMap<TopicIdPartition, Offset> {
    let end = |id: TopicIdPartition, log: &LogRemains| {
        let topic = image
            .topic(id.topic_id)
            .or_else(|| image.deleted_topic(id.topic_id))?;
        let longest = log.longest.filter(|longest| longest.broker != broker)?;
        let is_follower = !recovery::is_complete(topic.partition(id.partition)?, broker);
        let end = if has_holes { Offset::MAX } else { longest.end };
        (is_follower && (has_holes || topic.is_compacted())).then_some((id, end))
    };
    let logs = settled_logs(image, broker, directory);
    logs.filter_map(|(id, log)| end(*id, log)).collect()
}

/// Returns the result of a finished census, to a survivor that has not registered since.
fn settled_logs(
    image: &ClusterImage,
    broker: BrokerId,
    directory: DirectoryId,
) -> impl Iterator<Item = (&TopicIdPartition, &LogRemains)> {
    let own = image.broker(broker).filter(|own| own.directory == directory);
    let newest = image.lineage.0.last().filter(|newest| newest.awaited.is_empty());
    let due = newest.filter(|_| own.is_some_and(|own| image.lineage.is_inherited(own.epoch)));
    due.into_iter().flat_map(|newest| &newest.logs)
}

/// Returns one entry of [`extensions`], if the broker may become the partition's first leader.
pub fn extension(
    image: &ClusterImage,
    broker: BrokerId,
    id: TopicIdPartition,
    next: Offset,
) -> Option<EpochEntry> {
    let known = image.kept_partition(id)?;
    let is_internal = image.topic(id.topic_id).is_some_and(|topic| topic.is_internal);
    (recovery::is_complete(known, broker) && !is_internal).then(|| EpochEntry {
        epoch: recovery::unused_epoch(known),
        start_offset: next,
    })
}

/// Decides a report. One from a broker that is not awaited is a late repetition.
pub(crate) fn decide(image: &ClusterImage, report: &LogReport) -> Vec<Change> {
    let mut lineage = image.lineage.clone();
    let Some(newest) = lineage
        .0
        .last_mut()
        .filter(|newest| newest.awaited.contains(&report.broker))
    else {
        return Vec::new();
    };
    let (newest, mut changes) = (Arc::make_mut(newest), Vec::new());
    for (id, found) in &report.logs {
        let is_replica = |copy: &LogCopy| {
            let known = image.kept_partition(*id);
            known.is_some_and(|known| known.replicas.contains(&copy.broker))
        };
        let log = newest.logs.entry(*id).or_insert(LogRemains::NOTHING);
        let better = found.longest.filter(|copy| {
            log.longest
                .is_none_or(|best| copy.is_ahead_of(&best) || (!is_replica(&best) && !best.is_ahead_of(copy)))
        });
        (log.longest, log.next) = (better.or(log.longest), log.next.max(found.next));
    }
    if report.is_last {
        newest.awaited.remove(&report.broker);
        // The broker's disk may have been replaced between the two backups.
        changes.extend(image.broker(report.broker).map(|known| {
            Change::Broker(Arc::new(BrokerImage {
                directory: report.directory,
                ..BrokerImage::clone(known)
            }))
        }));
    }
    if newest.awaited.is_empty() {
        let topics = image.topics().chain(image.deleted_topics());
        changes.extend(topics.flat_map(|topic| settle(image, newest, topic)));
        changes.extend(
            newest
                .logs
                .iter()
                .filter_map(|(id, log)| allow_reset(image, *id, log)),
        );
    }
    changes.push(Change::Lineage(lineage));
    changes
}

/// Lets a copy that ends within its archive begin at the archive's end, before it is extended. A
/// later reset (R35) would undo the extension.
fn allow_reset(image: &ClusterImage, partition: TopicIdPartition, log: &LogRemains) -> Option<Change> {
    let mut archive = *image.archive(partition)?;
    let id = partition.topic_id;
    let keeps_all = archive.was_compacted
        || image
            .topic(id)
            .or_else(|| image.deleted_topic(id))?
            .is_compacted();
    let is_short = log.longest.map_or(Offset::ZERO, |copy| copy.end) < archive.end;
    archive.is_evictable = true;
    (is_short && !keeps_all && archive.live_segment().is_some()).then_some(Change::Archive {
        partition,
        archive: Some(archive),
    })
}

/// Gives each partition to its longest copy. That includes the partitions that were added after the
/// founder's backup, because groups and queues may have positions there.
fn settle(image: &ClusterImage, generation: &Generation, topic: &TopicImage) -> Vec<Change> {
    let id = |index| TopicIdPartition {
        topic_id: topic.id,
        partition: PartitionIndex(index),
    };
    let highest = generation.logs.range(id(0)..id(u32::MAX)).next_back();
    let count = highest.map_or(0, |(id, _)| id.partition.0 + 1);
    let settled = |partition: TopicIdPartition| {
        let mut registration = match topic.partition(partition.partition) {
            Some(known) => known.clone(),
            None => PartitionRegistration {
                created_ms: i64::try_from(generation.founded_ms).unwrap_or(i64::MAX),
                removed: Vec::new(),
                ..topic.partitions[0].clone()
            },
        };
        if let Some(longest) = generation.logs.get(&partition).and_then(|log| log.longest)
            && !copies::is_unfilled(topic.id, &registration)
        {
            hand_to(&mut registration, longest, image.index.0);
            if topic.deletion.is_some() {
                registration.isr = std::mem::take(&mut registration.elr);
            }
        }
        registration.last_known_leader = None;
        registration.partition_epoch = registration.partition_epoch.next();
        Change::Partition {
            partition,
            registration,
            unclean: false,
        }
    };
    (0..count.max(topic.partitions.len() as u32))
        .map(id)
        .map(settled)
        .collect()
}

fn hand_to(partition: &mut PartitionRegistration, longest: LogCopy, held_until: u64) {
    (partition.isr, partition.elr) = (Vec::new(), vec![longest.broker]);
    // The copy may have served after an earlier recovery from the same backups.
    if let Some(used) = longest.epoch.filter(|used| *used >= partition.leader_epoch) {
        partition.leader_epoch = LeaderEpoch(used.0.saturating_add(EPOCH_JUMP));
    }
    if partition.replicas.contains(&longest.broker) {
        return;
    }
    // The partition has moved between two backups.
    let mut left_out = partition.replicas.clone();
    recovery::replace_first_replica(partition, longest.broker);
    left_out.retain(|broker| !partition.replicas.contains(broker));
    let removed = left_out
        .into_iter()
        .map(|broker| RemovedReplica { broker, held_until });
    partition.removed.extend(removed);
}
