//! Founds a new cluster from the data directories that are left of another (R19).
//!
//! The metadata of one survivor, the *founder*, becomes the new cluster's. The lost metadata may
//! have gone further, so every number that it may have handed out jumps ahead. Each partition waits
//! for a survivor that had all its acknowledged records. [`crate::census`] may find a better one.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_types::archive::Archive;
use tidelog_types::{BrokerId, ClusterId, LeaderEpoch, PartitionRegistration, ProducerId, TopicIdPartition};

use crate::broker::{BrokerImage, DiskPace};
use crate::cascade::Draft;
use crate::change::Change;
use crate::ids::RECOVERY_JUMP;
use crate::image::{ClusterImage, MetadataIndex};
use crate::{copies, level, rounds, schemas};

/// Jump of the leader epochs. Kafka's clients have 31 bits for them.
pub(crate) const EPOCH_JUMP: u32 = 1_000_000;

/// The brokers whose data directories are left.
#[derive(Debug, Clone)]
pub struct Survivors {
    pub founder: BrokerId,
    pub others: BTreeSet<BrokerId>,
}

impl Survivors {
    /// Iterates over them, the founder first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = BrokerId> {
        std::iter::once(self.founder).chain(self.others.iter().copied())
    }
}

/// A partition's loss, apart from records that are newer than the survivors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// It goes on from this broker's replica, which was out of sync.
    Behind(BrokerId),
    /// No survivor has it, so it begins empty.
    Everything,
}

#[derive(Debug, Clone)]
pub struct Recovery {
    /// The new cluster's metadata.
    pub image: ClusterImage,
    pub losses: Vec<(TopicIdPartition, Loss)>,
}

impl Recovery {
    /// Uploads again the logs that survived whole. The old cluster went on after this metadata, and
    /// may have deleted their segments.
    pub fn renew_archives(&mut self) {
        let lacking: BTreeSet<_> = self.losses.iter().map(|(id, _)| *id).collect();
        let index = self.image.index;
        let whole = self
            .image
            .archives()
            .filter(|(id, old)| !old.is_evictable && !lacking.contains(id));
        let renewed = whole.map(|(partition, old)| Change::Archive {
            partition,
            archive: Some(Archive {
                generation: index.0,
                start: old.start,
                end: old.start,
                ..Archive::default()
            }),
        });
        let changes: Vec<_> = renewed.collect();
        self.image.replay(index, &changes);
    }
}

/// True if the broker's replica has every acknowledged record (P18).
pub fn is_complete(partition: &PartitionRegistration, broker: BrokerId) -> bool {
    partition.isr.contains(&broker) || partition.elr.contains(&broker)
}

/// Returns an epoch of a recovered partition that no leader has used or will use.
pub fn unused_epoch(recovered: &PartitionRegistration) -> LeaderEpoch {
    recovered.leader_epoch
}

/// True if a recovery lies between two leader epochs of a partition.
pub fn lies_between(earlier: LeaderEpoch, later: LeaderEpoch) -> bool {
    later.0.saturating_sub(earlier.0) >= EPOCH_JUMP / 2
}

/// Returns the new cluster. The old `voters` vote again as soon as all of them have joined it.
pub fn recover(old: &ClusterImage, voters: &[BrokerId], survivors: &Survivors, id: ClusterId) -> Recovery {
    let mut draft = Draft::new(old, MetadataIndex(old.index.0 + RECOVERY_JUMP));
    for broker in old.brokers.keys() {
        draft.evict(*broker);
    }
    let old = &draft.image;
    let voters = old
        .voters
        .clone()
        .unwrap_or_else(|| voters.iter().copied().collect());
    let mut changes = vec![
        Change::ClusterNamed(id),
        Change::Voters(voters),
        Change::NextProducerId(ProducerId(old.next_producer_id.0.0 + RECOVERY_JUMP)),
    ];
    changes.extend(old.brokers.values().map(|broker| {
        Change::Broker(Arc::new(BrokerImage {
            fenced: true,
            draining: false,
            disk: DiskPace::Healthy,
            sickness: None,
            // The survivors' logs are compared instead, and may come from backups.
            synced_writes: 0,
            retiring: broker.retiring && broker.id != survivors.founder,
            ..BrokerImage::clone(broker)
        }))
    }));
    if level::check_schemas(old).is_ok() {
        changes.push(Change::Schemas(schemas::after_recovery(&old.schemas)));
    }
    let mut bucket = old.bucket.after_recovery();
    bucket.retention_rests = old.feature_level >= level::SIXTH;
    if bucket.is_active() && old.lineage.0.is_empty() && old.feature_level >= level::SIXTH {
        bucket.ancestor = old.cluster_id;
    }
    changes.extend(rounds::change(old, bucket));
    let mut losses = Vec::new();
    for (partition, known) in old.kept_partitions() {
        let mut registration = PartitionRegistration {
            isr: Vec::new(),
            elr: known.replicas.clone(),
            leader: None,
            last_known_leader: known.leader.or(known.last_known_leader),
            leader_epoch: LeaderEpoch(known.leader_epoch.0.saturating_add(EPOCH_JUMP)),
            partition_epoch: known.partition_epoch.next(),
            ..known.clone()
        };
        let has_survived = |broker: &BrokerId| survivors.iter().any(|survivor| survivor == *broker);
        registration
            .elr
            .retain(|broker| is_complete(known, *broker) && has_survived(broker));
        if registration.elr.is_empty() && !copies::is_unfilled(partition.topic_id, known) {
            losses.push((partition, make_do(&mut registration, survivors)));
        }
        if old.deleted_topic(partition.topic_id).is_some() {
            // A restored topic gets its leaders from its ISRs.
            registration.isr = std::mem::take(&mut registration.elr);
        }
        changes.push(Change::Partition {
            partition,
            registration,
            unclean: false,
        });
    }
    let mut image = old.clone();
    image.replay(old.index, &changes);
    Recovery { image, losses }
}

/// Chooses the next leader of a partition that has no complete replica left.
fn make_do(partition: &mut PartitionRegistration, survivors: &Survivors) -> Loss {
    if let Some(broker) = survivors
        .iter()
        .find(|broker| partition.replicas.contains(broker))
    {
        partition.elr = vec![broker];
        return Loss::Behind(broker);
    }
    replace_first_replica(partition, survivors.founder);
    partition.elr = vec![survivors.founder];
    Loss::Everything
}

/// Gives a partition to a broker that is none of its replicas, and cancels its move.
pub(crate) fn replace_first_replica(partition: &mut PartitionRegistration, broker: BrokerId) {
    partition.replicas = partition.origin().to_vec();
    partition.reassignment = None;
    partition.replicas[0] = broker;
    partition.removed.retain(|removed| removed.broker != broker);
}
