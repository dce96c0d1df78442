//! Encoding of image changes as records. The metadata database and its snapshots consist of these
//! records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_cluster::broker::BrokerImage;
use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::{Change, Deletion, FeatureLevel, TopicConfigs};
use tidelog_proto::storage::v1 as pb;
use tidelog_proto::storage::v1::cluster_record::Record;
use tidelog_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, PartitionIndex, PartitionRegistration, ProducerId,
    TopicIdPartition,
};

use super::command::{bytes, disk_from, disk_to, level_from, listeners_from, listeners_to};
use super::sickness::{sickness_from, sickness_to};
use super::topic::{creator_from, former_queues_from, source_to};
use super::{
    DecodeError, broker_id, broker_ids, broker_numbers, mirror, moves, optional_broker, queue, security, uuid,
};
use super::{archives, bucket, lineage, routing, schemas};

/// A decoded stored record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StoredRecord {
    /// One of the changes that build the image.
    Change(Change),
    /// The last log index that changed the image.
    ImageIndex(MetadataIndex),
}

pub(crate) fn index_to(index: MetadataIndex) -> pb::ClusterRecord {
    pb::ClusterRecord {
        record: Some(Record::ImageIndex(index.0)),
    }
}

pub(crate) fn to_message(change: &Change) -> pb::ClusterRecord {
    let record = match change {
        Change::ClusterNamed(id) => Record::ClusterId(bytes(id.as_bytes())),
        Change::FeatureLevel(level) => Record::FeatureLevel(level.0),
        Change::Broker(broker) => Record::Broker(broker_to(broker)),
        Change::Topic {
            topic_id,
            name,
            configs,
            deletion,
            creator,
        } => Record::Topic(pb::TopicRecord {
            topic_id: bytes(topic_id.as_bytes()),
            name: name.as_str().to_owned(),
            configs: configs.overrides().clone(),
            retention_chosen: configs.is_retention_chosen(),
            was_held: configs.was_held(),
            had_queue: configs.former_queues().has_read,
            former_sources: configs.former_queues().sources.iter().map(source_to).collect(),
            renamed_ms: configs.renamed_ms(),
            first_epoch: configs.first_epoch().0,
            mirror: configs.mirror_mark().map(mirror::mark_to),
            creator: creator.as_ref().map(ToString::to_string),
            deletion: deletion.map(|deletion| pb::TopicDeletion {
                deleted_ms: deletion.deleted_ms,
                purge_ms: deletion.purge_ms,
            }),
        }),
        Change::TopicPurged { topic_id, at, erases } => Record::PurgedTopic(pb::PurgedTopicRecord {
            topic_id: bytes(topic_id.as_bytes()),
            at: at.0,
            skips_erasure: !erases,
        }),
        // These changes only delete records, so they have no record of their own.
        Change::TopicGone(_)
        | Change::PurgedForgotten { .. }
        | Change::SecurityRemoved(_)
        | Change::RoutingRemoved(_)
        | Change::Archive { archive: None, .. }
        | Change::QueueDeleted(_) => {
            return pb::ClusterRecord { record: None };
        }
        // The `unclean` flag describes the election, not the partition's state, so it is not
        // stored.
        Change::Partition {
            partition,
            registration,
            unclean: _,
        } => Record::Partition(partition_to(*partition, registration)),
        Change::NextProducerId(id) => Record::NextProducerId(id.0),
        Change::FirstEpoch(epoch) => Record::FirstEpoch(epoch.0),
        Change::SecuritySet(entry) => Record::Security(security::entry_to(entry)),
        Change::Mirrors(mirrors) => Record::Mirrors(mirror::record_to(mirrors)),
        &Change::MoveRate(bytes_per_second) => Record::MoveRate(pb::MoveRate { bytes_per_second }),
        Change::BrokerRemoved { broker, directory } => Record::RemovedBroker(pb::RemovedBrokerRecord {
            broker_id: broker.get(),
            directory_id: bytes(directory.as_bytes()),
        }),
        Change::Bucket(state) => Record::Bucket(bucket::encode_record(state)),
        Change::Archive {
            partition,
            archive: Some(archive),
        } => Record::Archive(archives::encode_record(*partition, archive)),
        Change::Lineage(all) => Record::Lineage(lineage::record_to(all)),
        Change::Voters(voters) => Record::Voters(moves::voters_to(voters)),
        Change::Schemas(change) => {
            let record = schemas::change_to(change).map(Record::Registry);
            return pb::ClusterRecord { record };
        }
        Change::RoutingSet(entry, stamp) => Record::Routing(routing::record_to(entry, stamp)),
        Change::Queue(image) => Record::Queue(queue::image_to(image)),
    };
    pb::ClusterRecord { record: Some(record) }
}

/// Checks that `changes` can be replayed onto an empty image. Data from a disk or a peer may be
/// inconsistent, and replay requires consistent changes.
pub(crate) fn check(changes: &[Change]) -> Result<(), DecodeError> {
    let (mut partitions, mut names, mut purged) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
    for change in changes {
        match change {
            Change::Topic {
                topic_id,
                name,
                deletion,
                ..
            } => {
                let is_taken = deletion.is_none() && !names.insert(name);
                if partitions.insert(*topic_id, 0).is_some() || purged.contains(topic_id) || is_taken {
                    return Err(DecodeError::Field(
                        "topic list (two topics have the same id or name)",
                    ));
                }
            }
            Change::Partition { partition, .. } => {
                let next = partitions
                    .get_mut(&partition.topic_id)
                    .ok_or(DecodeError::Field("topic of a partition"))?;
                if partition.partition.0 != *next {
                    return Err(DecodeError::Field("order of partitions"));
                }
                *next += 1;
            }
            Change::TopicPurged { topic_id, .. } => {
                if partitions.contains_key(topic_id) || !purged.insert(*topic_id) {
                    return Err(DecodeError::Field(
                        "topic list (a permanently deleted topic is listed twice)",
                    ));
                }
            }
            Change::TopicGone(_)
            | Change::PurgedForgotten { .. }
            | Change::SecurityRemoved(_)
            | Change::RoutingRemoved(_)
            | Change::Archive { archive: None, .. }
            | Change::QueueDeleted(_) => {
                return Err(DecodeError::Field(
                    "stored metadata (it has a deletion marker where a value should be)",
                ));
            }
            Change::ClusterNamed(_)
            | Change::FeatureLevel(_)
            | Change::Broker(_)
            | Change::NextProducerId(_)
            | Change::FirstEpoch(_)
            | Change::SecuritySet(_)
            | Change::MoveRate(_)
            | Change::Mirrors(_)
            | Change::Bucket(_)
            | Change::Archive { .. }
            | Change::BrokerRemoved { .. }
            | Change::Lineage(_)
            | Change::Voters(_)
            | Change::Schemas(_)
            | Change::RoutingSet(..)
            | Change::Queue(_) => {}
        }
    }
    Ok(())
}

pub(crate) fn from_message(message: pb::ClusterRecord) -> Result<StoredRecord, DecodeError> {
    Ok(StoredRecord::Change(
        match message.record.ok_or(DecodeError::Field("record"))? {
            Record::ClusterId(id) => Change::ClusterNamed(uuid!(ClusterId, id, "cluster id")?),
            Record::FeatureLevel(level) => Change::FeatureLevel(level_from(level)),
            Record::Broker(broker) => Change::Broker(Arc::new(broker_from(broker)?)),
            Record::Topic(topic) => Change::Topic {
                topic_id: uuid!(TopicId, topic.topic_id, "topic id")?,
                name: topic.name.parse().map_err(|_| DecodeError::Field("topic name"))?,
                configs: TopicConfigs::trusted(topic.configs)
                    .with_chosen_retention(topic.retention_chosen)
                    .with_former_hold(topic.was_held)
                    .with_former_queues(former_queues_from(topic.had_queue, topic.former_sources)?)
                    .with_renamed_ms(topic.renamed_ms)
                    .with_first_epoch(LeaderEpoch(topic.first_epoch))
                    .with_mirror(topic.mirror.map(mirror::mark_from).transpose()?),
                deletion: topic.deletion.map(|deletion| Deletion {
                    deleted_ms: deletion.deleted_ms,
                    purge_ms: deletion.purge_ms,
                }),
                creator: creator_from(topic.creator)?,
            },
            Record::PurgedTopic(purged) => Change::TopicPurged {
                topic_id: uuid!(TopicId, purged.topic_id, "topic id")?,
                at: MetadataIndex(purged.at),
                erases: !purged.skips_erasure,
            },
            Record::Partition(partition) => {
                let (partition, registration) = partition_from(partition)?;
                Change::Partition {
                    partition,
                    registration,
                    unclean: false,
                }
            }
            Record::NextProducerId(id) => Change::NextProducerId(ProducerId(id)),
            Record::FirstEpoch(epoch) => Change::FirstEpoch(LeaderEpoch(epoch)),
            Record::Security(record) => Change::SecuritySet(security::entry_from(record)?),
            Record::Queue(record) => Change::Queue(Arc::new(queue::image_from(record)?)),
            Record::Bucket(record) => Change::Bucket(Arc::new(bucket::decode_record(record)?)),
            Record::Archive(record) => {
                let (partition, archive) = archives::decode_record(&record)?;
                Change::Archive {
                    partition,
                    archive: Some(archive),
                }
            }
            Record::Mirrors(mirrors) => Change::Mirrors(mirror::record_from(mirrors)?),
            Record::MoveRate(rate) => Change::MoveRate(rate.bytes_per_second),
            Record::RemovedBroker(removed) => Change::BrokerRemoved {
                broker: broker_id(removed.broker_id)?,
                directory: uuid!(DirectoryId, removed.directory_id, "directory id")?,
            },
            Record::Lineage(record) => Change::Lineage(lineage::record_from(record)?),
            Record::Voters(voters) => Change::Voters(moves::voters_from(voters)?),
            Record::Registry(record) => Change::Schemas(schemas::change_from(record)?),
            Record::Routing(record) => routing::record_from(record)?,
            Record::ImageIndex(index) => return Ok(StoredRecord::ImageIndex(MetadataIndex(index))),
        },
    ))
}

fn broker_to(broker: &BrokerImage) -> pb::BrokerRecord {
    pb::BrokerRecord {
        broker_id: broker.id.get(),
        epoch: broker.epoch.0,
        directory_id: bytes(broker.directory.as_bytes()),
        fenced: broker.fenced,
        draining: broker.draining,
        disk: disk_to(broker.disk).into(),
        sickness: broker.sickness.map(sickness_to),
        peer_address: broker.peer_address.clone(),
        listeners: listeners_to(&broker.listeners),
        feature_level: FeatureLevel::FIRST.0,
        retiring: broker.retiring,
        emptied_in: broker.emptied_in.map(|epoch| epoch.0),
        synced_writes: broker.synced_writes,
        rack: broker.rack.clone(),
    }
}

fn broker_from(broker: pb::BrokerRecord) -> Result<BrokerImage, DecodeError> {
    Ok(BrokerImage {
        id: broker_id(broker.broker_id)?,
        epoch: BrokerEpoch(broker.epoch),
        directory: uuid!(DirectoryId, broker.directory_id, "directory id")?,
        fenced: broker.fenced,
        draining: broker.draining,
        disk: disk_from(broker.disk)?,
        sickness: broker.sickness.map(sickness_from),
        peer_address: broker.peer_address,
        listeners: listeners_from(broker.listeners),
        retiring: broker.retiring,
        emptied_in: broker.emptied_in.map(BrokerEpoch),
        synced_writes: broker.synced_writes,
        rack: broker.rack,
    })
}

pub(crate) fn partition_to(
    partition: TopicIdPartition,
    registration: &PartitionRegistration,
) -> pb::ClusterPartitionRecord {
    pb::ClusterPartitionRecord {
        topic_id: bytes(partition.topic_id.as_bytes()),
        partition: partition.partition.0,
        replicas: broker_numbers(&registration.replicas),
        isr: broker_numbers(&registration.isr),
        elr: broker_numbers(&registration.elr),
        leader: optional_broker(registration.leader),
        last_known_leader: optional_broker(registration.last_known_leader),
        leader_epoch: registration.leader_epoch.0,
        partition_epoch: registration.partition_epoch.0,
        min_insync_replicas: registration.min_insync_replicas,
        created_ms: registration.created_ms,
        reassignment: registration.reassignment.as_deref().map(moves::reassignment_to),
        removed: moves::removed_to(&registration.removed),
    }
}

pub(crate) fn partition_from(
    record: pb::ClusterPartitionRecord,
) -> Result<(TopicIdPartition, PartitionRegistration), DecodeError> {
    let partition = TopicIdPartition {
        topic_id: uuid!(TopicId, record.topic_id, "topic id")?,
        partition: PartitionIndex(record.partition),
    };
    let registration = PartitionRegistration {
        replicas: broker_ids(record.replicas)?,
        isr: broker_ids(record.isr)?,
        elr: broker_ids(record.elr)?,
        leader: BrokerId::new(record.leader),
        last_known_leader: BrokerId::new(record.last_known_leader),
        leader_epoch: LeaderEpoch(record.leader_epoch),
        partition_epoch: PartitionEpoch(record.partition_epoch),
        min_insync_replicas: record.min_insync_replicas,
        created_ms: record.created_ms,
        reassignment: record.reassignment.map(moves::reassignment_from).transpose()?,
        removed: moves::removed_from(&record.removed)?,
    };
    Ok((partition, registration))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_topic_keeps_its_creator_or_has_none() {
        for (field, user) in [(&b""[..], None), (&b"\x32\x03ada"[..], Some("ada"))] {
            let stored = [&[0x0a_u8, 16][..], &[7; 16], b"\x12\x01t", field].concat();
            let record = Some(Record::Topic(prost::Message::decode(stored.as_slice()).unwrap()));
            let change = Change::Topic {
                topic_id: tidelog_types::TopicId::from_slice(&[7; 16]).unwrap(),
                name: "t".parse().unwrap(),
                configs: TopicConfigs::trusted(BTreeMap::new()).with_chosen_retention(false),
                deletion: None,
                creator: user.map(|user: &str| user.parse().unwrap()),
            };
            let message = to_message(&change);
            assert_eq!(message.record, record);
            assert_eq!(from_message(message).unwrap(), StoredRecord::Change(change));
        }
    }

    #[test]
    fn stored_purge_erases_unless_it_is_marked() {
        for (mark, erases) in [(&[0_u8; 0][..], true), (&[0x18, 1][..], false)] {
            let stored = [&[0x0a_u8, 16][..], &[7; 16], &[0x10, 9], mark].concat();
            let record = Some(Record::PurgedTopic(
                prost::Message::decode(stored.as_slice()).unwrap(),
            ));
            let change = Change::TopicPurged {
                topic_id: tidelog_types::TopicId::from_slice(&[7; 16]).unwrap(),
                at: MetadataIndex(9),
                erases,
            };
            let message = to_message(&change);
            assert_eq!(message.record, record);
            assert_eq!(from_message(message).unwrap(), StoredRecord::Change(change));
        }
    }
}
