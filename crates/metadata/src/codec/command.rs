//! Encoding of metadata commands.

use std::collections::BTreeSet;

use prost::Message;
use tidelog_cluster::command::{
    AddPartitions, AlterPartition, AlterTopicConfigs, DeleteTopic, InitCluster, MarkBroker, MarkSick,
    PurgeTopics, RegisterBroker, ReportWrites, RestoreTopic, RetireBroker,
};
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::ids::Listener;
use tidelog_cluster::{Command, DiskPace, FeatureLevel, MetadataIndex};
use tidelog_proto::storage::v1 as pb;
use tidelog_proto::storage::v1::cluster_command::Command as Kind;
use tidelog_types::{BrokerEpoch, LeaderEpoch, PartitionEpoch, PartitionIndex, TopicIdPartition};

use super::schemas;
use super::sickness::{sickness_from, sickness_to};
use super::{DecodeError, archives, broker_id, bucket, mirror, moves, queue, routing, security, topic, uuid};

/// Encodes a command as the payload of a log entry.
pub(crate) fn to_bytes(command: &Command) -> Vec<u8> {
    to_message(command).encode_to_vec()
}

/// Decodes the payload of a log entry.
pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Command, DecodeError> {
    from_message(pb::ClusterCommand::decode(bytes)?)
}

pub(crate) fn to_message(command: &Command) -> pb::ClusterCommand {
    let kind = match command {
        Command::InitCluster(init) if init.feature_level == FeatureLevel::FIRST => {
            Kind::InitCluster(bytes(init.cluster_id.as_bytes()))
        }
        Command::InitCluster(init) => Kind::FormCluster(pb::FormClusterCommand {
            cluster_id: bytes(init.cluster_id.as_bytes()),
            feature_level: init.feature_level.0,
        }),
        Command::RaiseFeatureLevel(to) => Kind::RaiseFeatureLevel(to.0),
        Command::RegisterBroker(register) => Kind::RegisterBroker(pb::RegisterBrokerCommand {
            broker_id: register.broker.get(),
            directory_id: bytes(register.directory.as_bytes()),
            peer_address: register.peer_address.clone(),
            listeners: listeners_to(&register.listeners),
            feature_level: FeatureLevel::FIRST.0,
            speaks: register.supported_level.0,
            rack: register.rack.clone(),
        }),
        Command::FenceBroker(broker) => Kind::FenceBroker(incarnation_to(*broker)),
        Command::UnfenceBroker(broker) => Kind::UnfenceBroker(incarnation_to(*broker)),
        Command::DrainBroker(broker) => Kind::DrainBroker(incarnation_to(*broker)),
        Command::MarkBroker(mark) => Kind::MarkBroker(pb::MarkBrokerCommand {
            broker: Some(incarnation_to(mark.broker)),
            disk: disk_to(mark.disk).into(),
        }),
        Command::MarkSick(mark) => Kind::MarkSick(pb::MarkSickCommand {
            broker: Some(incarnation_to(mark.broker)),
            sickness: mark.sickness.map(sickness_to),
        }),
        Command::ReportWrites(report) => Kind::ReportWrites(pb::ReportWritesCommand {
            broker: Some(incarnation_to(report.broker)),
            synced: report.synced,
        }),
        Command::CreateTopic(create) => Kind::CreateTopic(topic::create_to(create)),
        Command::DeleteTopic(delete) if delete.at_once => {
            Kind::DeleteTopic(bytes(delete.topic_id.as_bytes()))
        }
        Command::DeleteTopic(delete) => Kind::RemoveTopic(pb::RemoveTopicCommand {
            topic_id: bytes(delete.topic_id.as_bytes()),
            now_ms: delete.now_ms,
        }),
        Command::RestoreTopic(restore) => Kind::RestoreTopic(pb::RestoreTopicCommand {
            topic_id: bytes(restore.topic_id.as_bytes()),
            name: restore.name.as_ref().map_or_default(ToString::to_string),
        }),
        Command::PurgeTopics(purge) => Kind::PurgeTopics(pb::PurgeTopicsCommand {
            topic_ids: purge.topics.iter().map(|id| bytes(id.as_bytes())).collect(),
            now_ms: purge.now_ms,
        }),
        Command::ForgetPurged { through } => Kind::ForgetPurged(through.0),
        Command::AddPartitions(add) => Kind::AddPartitions(pb::AddPartitionsCommand {
            replicas: topic::placed_to(&add.replicas),
            topic_id: bytes(add.topic_id.as_bytes()),
            expected: add.expected,
            total: add.total,
            now_ms: add.now_ms,
        }),
        Command::AlterTopicConfigs(alter) => Kind::AlterTopicConfigs(pb::AlterTopicConfigsCommand {
            topic_id: bytes(alter.topic_id.as_bytes()),
            set: alter.set.clone(),
            remove: alter.remove.clone(),
        }),
        Command::AlterPartition(alter) => Kind::AlterPartition(alter_to(alter)),
        Command::AlterPartitions(all) => Kind::AlterPartitions(pb::AlterPartitionsCommand {
            partitions: all.iter().map(alter_to).collect(),
        }),
        Command::AllocateProducerIds(broker) => Kind::AllocateProducerIds(incarnation_to(*broker)),
        Command::ElectPreferredLeaders => Kind::ElectPreferredLeaders(pb::ElectPreferredLeadersCommand {}),
        Command::ElectLeadersOf(partitions) => Kind::ElectLeadersOf(elected_to(partitions)),
        Command::AlterSecurity(alter) => Kind::AlterSecurity(security::command_to(alter)),
        Command::CreateQueue(create) => Kind::CreateQueue(queue::create_to(create)),
        Command::AlterQueue(alter) => Kind::AlterQueue(queue::alter_to(alter)),
        Command::DeleteQueue(id) => Kind::DeleteQueue(bytes(id.as_bytes())),
        Command::EndQueues(steps) => Kind::EndQueues(queue::steps_to(steps)),
        Command::MovePartitions(targets) => Kind::MovePartitions(moves::command_to(targets)),
        Command::AlterMirror(alter) => Kind::AlterMirror(mirror::command_to(alter)),
        &Command::SetMoveRate(bytes_per_second) => Kind::SetMoveRate(pb::MoveRate { bytes_per_second }),
        Command::ForgetRemoved { broker, through } => Kind::ForgetRemoved(pb::ForgetRemovedCommand {
            broker_id: broker.get(),
            through: through.0,
        }),
        Command::RetireBroker(retire) => Kind::RetireBroker(pb::RetireBrokerCommand {
            broker_id: retire.broker.get(),
            retiring: retire.retiring,
        }),
        Command::RemoveBroker(broker) => Kind::RemoveBroker(broker.get()),
        Command::AlterSchemas(edit) => Kind::AlterSchemas(schemas::command_to(edit)),
        Command::AlterRouting(alter) => Kind::AlterRouting(routing::command_to(alter)),
        Command::ExpireQueues(marks) => Kind::ExpireQueues(routing::expiry_to(marks)),
        Command::AlterArchives(alter) => Kind::AlterArchives(archives::encode_command(alter)),
        Command::Bucket(step) => Kind::Bucket(bucket::encode_command(step)),
        Command::ReportLogs(report) => Kind::ReportLogs(super::lineage::report_to(report)),
        Command::SetVoters(voters) => Kind::SetVoters(moves::voters_to(voters)),
        Command::SetRack { broker, rack } => Kind::SetRack(pb::SetRackCommand {
            broker: Some(incarnation_to(*broker)),
            rack: rack.clone(),
        }),
    };
    pb::ClusterCommand { command: Some(kind) }
}

pub(crate) fn from_message(message: pb::ClusterCommand) -> Result<Command, DecodeError> {
    Ok(match message.command.ok_or(DecodeError::Field("command"))? {
        Kind::InitCluster(id) => Command::InitCluster(InitCluster {
            cluster_id: uuid!(ClusterId, id, "cluster id")?,
            feature_level: FeatureLevel::FIRST,
        }),
        Kind::FormCluster(form) => Command::InitCluster(InitCluster {
            cluster_id: uuid!(ClusterId, form.cluster_id, "cluster id")?,
            feature_level: level_from(form.feature_level),
        }),
        Kind::RaiseFeatureLevel(to) => Command::RaiseFeatureLevel(level_from(to)),
        Kind::RegisterBroker(register) => Command::RegisterBroker(RegisterBroker {
            broker: broker_id(register.broker_id)?,
            directory: uuid!(DirectoryId, register.directory_id, "directory id")?,
            peer_address: register.peer_address,
            listeners: listeners_from(register.listeners),
            supported_level: level_from(register.speaks),
            rack: register.rack,
        }),
        Kind::FenceBroker(broker) => Command::FenceBroker(incarnation_from(broker)?),
        Kind::UnfenceBroker(broker) => Command::UnfenceBroker(incarnation_from(broker)?),
        Kind::DrainBroker(broker) => Command::DrainBroker(incarnation_from(broker)?),
        Kind::MarkBroker(mark) => Command::MarkBroker(MarkBroker {
            broker: incarnation_from(mark.broker.ok_or(DecodeError::Field("broker"))?)?,
            disk: disk_from(mark.disk)?,
        }),
        Kind::MarkSick(mark) => Command::MarkSick(MarkSick {
            broker: incarnation_from(mark.broker.ok_or(DecodeError::Field("broker"))?)?,
            sickness: mark.sickness.map(sickness_from),
        }),
        Kind::ReportWrites(report) => Command::ReportWrites(ReportWrites {
            broker: incarnation_from(report.broker.ok_or(DecodeError::Field("broker"))?)?,
            synced: report.synced,
        }),
        Kind::CreateTopic(create) => Command::CreateTopic(topic::create_from(create)?),
        Kind::DeleteTopic(id) => Command::DeleteTopic(DeleteTopic {
            topic_id: uuid!(TopicId, id, "topic id")?,
            now_ms: 0,
            at_once: true,
        }),
        Kind::RemoveTopic(remove) => Command::DeleteTopic(DeleteTopic {
            topic_id: uuid!(TopicId, remove.topic_id, "topic id")?,
            now_ms: remove.now_ms,
            at_once: false,
        }),
        Kind::RestoreTopic(restore) => Command::RestoreTopic(restore_from(&restore)?),
        Kind::PurgeTopics(purge) => Command::PurgeTopics(PurgeTopics {
            topics: purge
                .topic_ids
                .iter()
                .map(|id| uuid!(TopicId, id, "topic id"))
                .collect::<Result<_, _>>()?,
            now_ms: purge.now_ms,
        }),
        Kind::ForgetPurged(through) => Command::ForgetPurged {
            through: MetadataIndex(through),
        },
        Kind::AddPartitions(add) => Command::AddPartitions(AddPartitions {
            replicas: topic::placed_from(add.replicas)?,
            topic_id: uuid!(TopicId, add.topic_id, "topic id")?,
            expected: add.expected,
            total: add.total,
            now_ms: add.now_ms,
        }),
        Kind::AlterTopicConfigs(alter) => Command::AlterTopicConfigs(AlterTopicConfigs {
            topic_id: uuid!(TopicId, alter.topic_id, "topic id")?,
            set: alter.set,
            remove: alter.remove,
        }),
        Kind::AlterPartition(alter) => Command::AlterPartition(alter_from(alter)?),
        Kind::AlterPartitions(all) => Command::AlterPartitions(
            all.partitions
                .into_iter()
                .map(alter_from)
                .collect::<Result<_, _>>()?,
        ),
        Kind::AllocateProducerIds(broker) => Command::AllocateProducerIds(incarnation_from(broker)?),
        Kind::ElectPreferredLeaders(_) => Command::ElectPreferredLeaders,
        Kind::ElectLeadersOf(elect) => Command::ElectLeadersOf(elected_from(elect)?),
        Kind::AlterSecurity(alter) => Command::AlterSecurity(security::command_from(alter)?),
        Kind::CreateQueue(create) => Command::CreateQueue(queue::create_from(create)?),
        Kind::AlterQueue(alter) => Command::AlterQueue(queue::alter_from(alter)?),
        Kind::EndQueues(steps) => Command::EndQueues(queue::steps_from(&steps)?),
        Kind::DeleteQueue(id) => Command::DeleteQueue(uuid!(QueueId, id, "queue id")?),
        Kind::MovePartitions(command) => Command::MovePartitions(moves::command_from(command)?),
        Kind::AlterMirror(alter) => Command::AlterMirror(mirror::command_from(alter)?),
        Kind::SetMoveRate(rate) => Command::SetMoveRate(rate.bytes_per_second),
        Kind::ForgetRemoved(forget) => Command::ForgetRemoved {
            broker: broker_id(forget.broker_id)?,
            through: MetadataIndex(forget.through),
        },
        Kind::RetireBroker(retire) => Command::RetireBroker(RetireBroker {
            broker: broker_id(retire.broker_id)?,
            retiring: retire.retiring,
        }),
        Kind::RemoveBroker(broker) => Command::RemoveBroker(broker_id(broker)?),
        Kind::AlterSchemas(edit) => Command::AlterSchemas(schemas::command_from(edit)?),
        Kind::AlterRouting(alter) => Command::AlterRouting(routing::command_from(alter)?),
        Kind::ExpireQueues(marks) => Command::ExpireQueues(routing::expiry_from(marks)?),
        Kind::AlterArchives(alter) => Command::AlterArchives(archives::decode_command(alter)?),
        Kind::Bucket(step) => Command::Bucket(bucket::decode_command(step)?),
        Kind::ReportLogs(report) => Command::ReportLogs(super::lineage::report_from(report)?),
        Kind::SetVoters(voters) => Command::SetVoters(moves::voters_from(voters)?),
        Kind::SetRack(set) => Command::SetRack {
            broker: incarnation_from(set.broker.ok_or(DecodeError::Field("broker"))?)?,
            rack: set.rack,
        },
    })
}

/// Decodes a stored feature level. Tidelog versions that support only level 1 leave the field at 0,
/// which is read as level 1.
pub(crate) fn level_from(level: u32) -> FeatureLevel {
    FeatureLevel(level).max(FeatureLevel::FIRST)
}

fn elected_to(partitions: &BTreeSet<TopicIdPartition>) -> pb::ElectLeadersOfCommand {
    let partitions: Vec<_> = partitions.iter().collect();
    let topics = partitions.chunk_by(|a, b| a.topic_id == b.topic_id);
    let topics = topics.map(|of_topic| pb::elect_leaders_of_command::Topic {
        topic_id: bytes(of_topic[0].topic_id.as_bytes()),
        partitions: of_topic.iter().map(|id| id.partition.0).collect(),
    });
    pb::ElectLeadersOfCommand {
        topics: topics.collect(),
    }
}

fn elected_from(elect: pb::ElectLeadersOfCommand) -> Result<BTreeSet<TopicIdPartition>, DecodeError> {
    let mut partitions = BTreeSet::new();
    for topic in elect.topics {
        let topic_id = uuid!(TopicId, topic.topic_id, "topic id")?;
        let indexes = topic.partitions.into_iter().map(PartitionIndex);
        partitions.extend(indexes.map(|partition| TopicIdPartition { topic_id, partition }));
    }
    Ok(partitions)
}

fn restore_from(restore: &pb::RestoreTopicCommand) -> Result<RestoreTopic, DecodeError> {
    let name = (!restore.name.is_empty()).then(|| restore.name.parse());
    Ok(RestoreTopic {
        topic_id: uuid!(TopicId, restore.topic_id, "topic id")?,
        name: name.transpose().map_err(|_| DecodeError::Field("topic name"))?,
    })
}

fn alter_to(alter: &AlterPartition) -> pb::AlterPartitionCommand {
    pb::AlterPartitionCommand {
        topic_id: bytes(alter.partition.topic_id.as_bytes()),
        partition: alter.partition.partition.0,
        leader: Some(incarnation_to(alter.leader)),
        leader_epoch: alter.leader_epoch.0,
        partition_epoch: alter.partition_epoch.0,
        isr: alter.isr.iter().copied().map(incarnation_to).collect(),
    }
}

fn alter_from(alter: pb::AlterPartitionCommand) -> Result<AlterPartition, DecodeError> {
    Ok(AlterPartition {
        partition: TopicIdPartition {
            topic_id: uuid!(TopicId, alter.topic_id, "topic id")?,
            partition: PartitionIndex(alter.partition),
        },
        leader: incarnation_from(alter.leader.ok_or(DecodeError::Field("leader"))?)?,
        leader_epoch: LeaderEpoch(alter.leader_epoch),
        partition_epoch: PartitionEpoch(alter.partition_epoch),
        isr: alter
            .isr
            .into_iter()
            .map(incarnation_from)
            .collect::<Result<_, _>>()?,
    })
}

fn incarnation_to(incarnation: BrokerIncarnation) -> pb::BrokerIncarnation {
    pb::BrokerIncarnation {
        broker_id: incarnation.broker.get(),
        epoch: incarnation.epoch.0,
    }
}

fn incarnation_from(incarnation: pb::BrokerIncarnation) -> Result<BrokerIncarnation, DecodeError> {
    Ok(BrokerIncarnation {
        broker: broker_id(incarnation.broker_id)?,
        epoch: BrokerEpoch(incarnation.epoch),
    })
}

pub(super) const fn disk_to(disk: DiskPace) -> pb::DiskPace {
    match disk {
        DiskPace::Healthy => pb::DiskPace::Healthy,
        DiskPace::Slow => pb::DiskPace::Slow,
        DiskPace::SlowAndOut => pb::DiskPace::SlowAndOut,
        DiskPace::Damaged => pb::DiskPace::Damaged,
        DiskPace::Full => pb::DiskPace::Full,
        DiskPace::FullAndOut => pb::DiskPace::FullAndOut,
    }
}

pub(super) fn disk_from(disk: i32) -> Result<DiskPace, DecodeError> {
    Ok(match pb::DiskPace::try_from(disk) {
        Ok(pb::DiskPace::Healthy) => DiskPace::Healthy,
        Ok(pb::DiskPace::Slow) => DiskPace::Slow,
        Ok(pb::DiskPace::SlowAndOut) => DiskPace::SlowAndOut,
        Ok(pb::DiskPace::Damaged) => DiskPace::Damaged,
        Ok(pb::DiskPace::Full) => DiskPace::Full,
        Ok(pb::DiskPace::FullAndOut) => DiskPace::FullAndOut,
        Err(_) => return Err(DecodeError::Field("disk")),
    })
}

pub(super) fn listeners_to(listeners: &[Listener]) -> Vec<pb::ListenerRecord> {
    listeners
        .iter()
        .map(|listener| pb::ListenerRecord {
            name: listener.name.clone(),
            address: listener.address.clone(),
        })
        .collect()
}

pub(super) fn listeners_from(listeners: Vec<pb::ListenerRecord>) -> Vec<Listener> {
    listeners
        .into_iter()
        .map(|listener| Listener {
            name: listener.name,
            address: listener.address,
        })
        .collect()
}

pub(super) fn bytes(id: &[u8; 16]) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(id)
}
