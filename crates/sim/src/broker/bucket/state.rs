//! A process's state for the bucket, and the events that it passes to the tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot::Sender;
use tidelog_archive::points::{Call, CutId, Hold, Reply};
use tidelog_archive::tier::{Change, Status};
use tidelog_cluster::{ClusterImage, Outcome};
use tidelog_replica::Effect;
use tidelog_types::archive::Archive;
use tidelog_types::{Abort, Offset, PartitionIndex, TopicIdPartition};

use crate::broker::Process;
use crate::config::bucket::is_side_topic;
use crate::context::Context;
use crate::disk::Batch;
use crate::message::Address;

#[derive(Default)]
pub(in crate::broker) struct BucketState {
    /// The tasks to start.
    pub(in crate::broker) jobs: Vec<Job>,
    pub(in crate::broker) proposals: BTreeMap<u64, Sender<Option<Outcome>>>,
    pub(in crate::broker) calls: BTreeMap<u64, Sender<Result<Reply, String>>>,
    pub(in crate::broker) hold: Hold,
    /// The markers and permits that wait for the hold, each with its shard.
    pub(in crate::broker) held: Vec<(PartitionIndex, tidelog_transaction::Effect)>,
    /// The numbers of the disk's writes that compacted each log.
    pub(in crate::broker) rewrites: BTreeMap<TopicIdPartition, Vec<u64>>,
    pub(super) changes: BTreeMap<TopicIdPartition, Change>,
    /// The downloaded blocks, by their ends.
    pub(super) blocks: BTreeMap<(TopicIdPartition, Offset), CachedBlock>,
    pub(super) downloads: BTreeSet<(TopicIdPartition, Offset)>,
    pub(super) status: Status,
}

pub(in crate::broker) enum Job {
    Serve(Address, u64, CutId, Call),
    Download(TopicIdPartition, Archive, Offset),
    Claim,
}

pub(super) struct CachedBlock {
    pub(super) start: Offset,
    pub(super) batches: Vec<Batch>,
    pub(super) aborts: Vec<Abort>,
    pub(super) used_at: Duration,
}

/// Time for which an unused block stays.
const CACHE_TIME: Duration = Duration::from_secs(2);

impl Process {
    /// Has the operator end the stop of R38.
    pub(crate) fn claim_bucket(&mut self) {
        self.tiering.jobs.push(Job::Claim);
    }

    pub(crate) const fn tier_status(&self) -> &Status {
        &self.tiering.status
    }

    /// Evicts all that R31 allows, with a probability in thousandths, as a full disk would. The
    /// tasks' own evictions seldom fall between two steps of a reader (R33).
    pub(in crate::broker) fn evict_by_chance(
        &mut self,
        id: TopicIdPartition,
        per_mille: u64,
        context: &mut Context,
    ) {
        if let Some(replica) = self.replicas.get_mut(&id).map(|partition| &mut partition.replica)
            && let Some(archive) = replica.log().archive().filter(|archive| archive.is_evictable)
            && let Some(end) = replica.evictable_end()
            && self.applied.image.bucket.may_write()
            && context.random.per_mille(per_mille)
        {
            let effects = replica.evict(archive.generation, end);
            self.perform(id, effects, context);
        }
    }

    pub(in crate::broker) fn note_change(&mut self, id: TopicIdPartition, change: Change) {
        let known = self.tiering.changes.entry(id).or_insert(change);
        *known = change.max(*known);
    }

    pub(in crate::broker) fn note_effect(
        &mut self,
        id: TopicIdPartition,
        effect: &Effect,
        context: &mut Context,
    ) {
        let Some(replica) = self.replicas.get(&id).map(|partition| &partition.replica) else {
            return;
        };
        let stats = &mut context.history.stats;
        let change = match (effect, replica.log().archive()) {
            (Effect::ArchiveWork, _)
            | (Effect::BecameLeader { .. } | Effect::BecameFollower { .. } | Effect::WentOffline, Some(_)) => {
                Change::State
            }
            (Effect::HighWatermark(_), Some(_)) if replica.is_leader() => Change::Growth,
            (Effect::Trim { log_start }, Some(archive)) => {
                stats.evicted_logs += u64::from(*log_start > archive.start);
                Change::State
            }
            (Effect::ResetLog { start, .. }, Some(archive)) if *start > archive.start => {
                stats.tail_starts += 1;
                stats.reset_leaders += u64::from(replica.follows().is_none());
                return;
            }
            _ => return,
        };
        self.note_change(id, change);
    }

    pub(in crate::broker) fn note_tier_configs(&mut self, image: &ClusterImage) {
        let Some(before) = self
            .manager
            .applied
            .image()
            .filter(|_| image.bucket.is_active())
            .cloned()
        else {
            return;
        };
        let changed = image.topics().filter(|topic| {
            before
                .topic(topic.id)
                .is_some_and(|old| old.configs != topic.configs)
        });
        for (id, _) in changed.flat_map(|topic| topic.iter()) {
            self.note_change(id, Change::State);
        }
    }

    pub(in crate::broker) fn tick_bucket(&mut self, context: &mut Context) {
        self.tiering
            .blocks
            .retain(|_, block| context.now < block.used_at + CACHE_TIME);
        self.send_held(context);
        // In the pauses, a tombstone stays the last record of its key until it is removed.
        if context.is_healed() || context.now.as_secs() % 20 >= 13 {
            return;
        }
        let image = Arc::clone(&self.applied.image);
        for (id, known) in image
            .topics()
            .filter(|topic| is_side_topic(topic))
            .flat_map(|topic| topic.iter())
        {
            if known.leader == Some(self.broker) && context.random.per_mille(300) {
                let records = vec![(); context.random.between(1, 3) as usize];
                // No client waits for these records, so a refusal changes nothing.
                let _ = self.append_records(id, known.leader_epoch, records, context);
            }
        }
    }
}
