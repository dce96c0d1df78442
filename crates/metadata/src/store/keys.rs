//! Keys of the metadata database, format version 1. There are two column families. `raft` holds the
//! owner, the vote, the committed and purged log ids, and the log. `state` holds the cluster image
//! and the applied position. Numbers are big-endian, so that keys sort numerically.

use std::net::IpAddr;

use tidelog_cluster::schemas::SchemaChange;
use tidelog_cluster::security::{Key, Rule};
use tidelog_cluster::{BrokerIncarnation, Change, MetadataIndex, routing};
use tidelog_types::{QueueId, TopicId, TopicIdPartition, UserName};
use tidelog_types::{SchemaId, SchemaVersion, Subject};

use crate::codec::routing::binding_bytes;

pub(super) const RAFT: &str = "raft";
pub(super) const STATE: &str = "state";

/// A key in the `raft` family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RaftKey {
    Vote,
    Committed,
    Purged,
    Node,
    Log(u64),
}

impl RaftKey {
    const LOG: u8 = 0x10;

    pub(super) fn bytes(self) -> Vec<u8> {
        match self {
            Self::Vote => vec![0x01],
            Self::Committed => vec![0x02],
            Self::Purged => vec![0x03],
            Self::Node => vec![0x04],
            Self::Log(index) => [&[Self::LOG][..], &index.to_be_bytes()].concat(),
        }
    }

    /// Returns the index of the log entry with this key.
    pub(super) fn log_index(key: &[u8]) -> Option<u64> {
        let (kind, index) = key.split_first()?;
        let index = index.try_into().ok().map(u64::from_be_bytes);
        index.filter(|_| *kind == Self::LOG)
    }

    /// The key after every log entry.
    pub(super) fn after_log() -> Vec<u8> {
        vec![Self::LOG + 1]
    }
}

/// A key in the `state` family. Topics sort before partitions, and a topic's partitions sort by
/// number, so reading the family in order yields changes that can be replayed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StateKey {
    Applied,
    ClusterId,
    ImageIndex,
    NextProducerId,
    FirstEpoch,
    FeatureLevel,
    MoveRate,
    Mirrors,
    Voters,
    Lineage,
    RemovedBroker(u32),
    Broker(u32),
    Topic(TopicId),
    Partition(TopicIdPartition),
    /// An entry of the purged list. The key starts with the log index of the purge, so that the
    /// oldest entries form one key range.
    Purged(MetadataIndex, TopicId),
    Security(Key),
    Queue(QueueId),
    Registry,
    Schema(SchemaId),
    Subject(Subject),
    Version(Subject, SchemaVersion),
    Routing(routing::Key),
    Bucket,
    Archive(TopicIdPartition),
}

impl StateKey {
    const PARTITION: u8 = 0x30;
    const PURGED: u8 = 0x40;
    const ARCHIVE: u8 = 0x91;

    pub(super) fn bytes(self) -> Vec<u8> {
        match self {
            Self::Applied => vec![0x01],
            Self::ClusterId => vec![0x02],
            Self::ImageIndex => vec![0x03],
            Self::NextProducerId => vec![0x04],
            Self::FeatureLevel => vec![0x05],
            Self::MoveRate => vec![0x06],
            Self::Voters => vec![0x07],
            Self::Lineage => vec![0x0c],
            Self::FirstEpoch => vec![0x0d],
            Self::RemovedBroker(id) => [&[0x08][..], &id.to_be_bytes()].concat(),
            Self::Broker(id) => [&[0x10][..], &id.to_be_bytes()].concat(),
            Self::Topic(id) => [&[0x20][..], id.as_bytes()].concat(),
            Self::Partition(id) => partition_bytes(Self::PARTITION, id.topic_id, id.partition.0),
            Self::Mirrors => vec![0xa0],
            Self::Bucket => vec![0x90],
            Self::Archive(id) => partition_bytes(Self::ARCHIVE, id.topic_id, id.partition.0),
            Self::Purged(at, topic) => [&[Self::PURGED][..], &at.0.to_be_bytes(), topic.as_bytes()].concat(),
            Self::Security(Key::User(name)) => [&[0x50][..], name.as_str().as_bytes()].concat(),
            Self::Security(Key::Token(digest)) => [&[0x51][..], &digest.0].concat(),
            Self::Security(Key::Rule(rule)) => [&[0x52][..], &rule_bytes(&rule)].concat(),
            Self::Security(Key::Quota(user)) => [&[0x53][..], user_bytes(user.as_ref())].concat(),
            Self::Security(Key::Revocation(digest)) => [&[0x54][..], &digest.0].concat(),
            Self::Security(Key::AccessKey(id)) => [&[0x55][..], &id.0.to_be_bytes()].concat(),
            Self::Security(Key::FormerUser(name)) => [&[0x56][..], name.as_str().as_bytes()].concat(),
            Self::Queue(id) => [&[0x60][..], id.as_bytes()].concat(),
            Self::Registry => vec![0x70],
            Self::Schema(id) => [&[0x71][..], &id.0.to_be_bytes()].concat(),
            Self::Subject(name) => [&[0x72][..], name.as_str().as_bytes()].concat(),
            Self::Routing(key) => routing_bytes(&key),
            // No subject has a zero byte.
            Self::Version(name, version) => [
                &[0x73][..],
                name.as_str().as_bytes(),
                &[0],
                &version.0.to_be_bytes(),
            ]
            .concat(),
        }
    }

    /// Returns the key under which a change is stored, or `None` if the change only deletes keys.
    pub(super) fn of(change: &Change) -> Option<Self> {
        Some(match change {
            Change::ClusterNamed(_) => Self::ClusterId,
            Change::FeatureLevel(_) => Self::FeatureLevel,
            Change::MoveRate(_) => Self::MoveRate,
            Change::Mirrors(_) => Self::Mirrors,
            Change::Bucket(_) => Self::Bucket,
            Change::Archive { partition, archive } => archive.map(|_| Self::Archive(*partition))?,
            Change::Lineage(_) => Self::Lineage,
            Change::Voters(_) => Self::Voters,
            Change::BrokerRemoved { broker, .. } => Self::RemovedBroker(broker.get()),
            Change::Broker(broker) => Self::Broker(broker.id.get()),
            Change::Topic { topic_id, .. } => Self::Topic(*topic_id),
            Change::TopicPurged { topic_id, at, .. } => Self::Purged(*at, *topic_id),
            Change::TopicGone(_)
            | Change::PurgedForgotten { .. }
            | Change::SecurityRemoved(_)
            | Change::RoutingRemoved(_)
            | Change::QueueDeleted(_) => {
                return None;
            }
            Change::Partition { partition, .. } => Self::Partition(*partition),
            Change::NextProducerId(_) => Self::NextProducerId,
            Change::FirstEpoch(_) => Self::FirstEpoch,
            Change::SecuritySet(entry) => Self::Security(entry.key()),
            Change::RoutingSet(entry, _) => Self::Routing(entry.key()),
            Change::Queue(queue) => Self::Queue(queue.id),
            Change::Schemas(change) if change.is_removal() => return None,
            Change::Schemas(change) => Self::in_registry(change),
        })
    }

    /// Returns the key that a change of the schema registry writes or deletes.
    pub(super) fn in_registry(change: &SchemaChange) -> Self {
        match change {
            SchemaChange::State(_) => Self::Registry,
            SchemaChange::Schema(id, ..) => Self::Schema(*id),
            SchemaChange::Subject(name, ..) => Self::Subject(name.clone()),
            SchemaChange::Version(name, version, _) => Self::Version(name.clone(), *version),
        }
    }

    /// Returns the half-open key range of the topics purged up to `index`.
    pub(super) fn purged_through(index: MetadataIndex) -> (Vec<u8>, Vec<u8>) {
        let end = [&[Self::PURGED][..], &index.0.saturating_add(1).to_be_bytes()].concat();
        (vec![Self::PURGED], end)
    }

    /// Returns the half-open key range of a topic's partitions.
    pub(super) fn partitions_of(topic: TopicId) -> (Vec<u8>, Vec<u8>) {
        topic_range(Self::PARTITION, topic)
    }

    /// Returns the half-open key range of a topic's archives.
    pub(super) fn archives_of(topic: TopicId) -> (Vec<u8>, Vec<u8>) {
        topic_range(Self::ARCHIVE, topic)
    }
}

fn partition_bytes(kind: u8, topic: TopicId, index: u32) -> Vec<u8> {
    [&[kind][..], topic.as_bytes(), &index.to_be_bytes()].concat()
}

/// No partition number comes near the largest u32.
fn topic_range(kind: u8, topic: TopicId) -> (Vec<u8>, Vec<u8>) {
    (
        partition_bytes(kind, topic, 0),
        partition_bytes(kind, topic, u32::MAX),
    )
}

fn routing_bytes(key: &routing::Key) -> Vec<u8> {
    let owned = |kind: u8, owner: BrokerIncarnation, rest: &[u8]| {
        [
            &[kind][..],
            &owner.broker.get().to_be_bytes(),
            &owner.epoch.0.to_be_bytes(),
            rest,
        ]
        .concat()
    };
    match key {
        routing::Key::Exchange(name) => [&[0x80][..], name.as_str().as_bytes()].concat(),
        routing::Key::Binding(binding) => [&[0x81][..], &binding_bytes(binding)].concat(),
        routing::Key::Consumer(id) => owned(0x82, id.owner, &id.number.to_be_bytes()),
        routing::Key::Claim(id) => owned(0x83, id.owner, &id.token.to_be_bytes()),
        routing::Key::LastUse(queue) => [&[0x84][..], queue.as_bytes()].concat(),
        routing::Key::Sequence(broker) => [&[0x85][..], &broker.get().to_be_bytes()].concat(),
        // No prefix has a byte below 2.
        routing::Key::Policy(id) => [
            &[0x86][..],
            id.prefix.as_bytes(),
            &[id.is_operator.into()],
            id.name.as_bytes(),
        ]
        .concat(),
    }
}

/// No name is empty, so the empty name stands for every user.
fn user_bytes(user: Option<&UserName>) -> &[u8] {
    user.map_or("", UserName::as_str).as_bytes()
}

/// Encodes every field of a rule. The resource name comes last, because it may contain any byte.
fn rule_bytes(rule: &Rule) -> Vec<u8> {
    let codes = [
        rule.resource_type.code(),
        rule.pattern_type.code(),
        rule.operation.code(),
        rule.permission.code(),
    ];
    // A network's kind is one above that of its address, and its prefix length follows the address.
    let host = rule.host.map_or(vec![0], |host| {
        let (kind, octets) = match host.address() {
            IpAddr::V4(address) => (4, address.octets().to_vec()),
            IpAddr::V6(address) => (6, address.octets().to_vec()),
        };
        let length = host.prefix_length();
        [
            &[kind + u8::from(length.is_some())],
            &octets[..],
            length.as_slice(),
        ]
        .concat()
    });
    let (user, codes) = (user_bytes(rule.user.as_ref()), codes.map(i8::cast_unsigned));
    [user, &[0], &codes, &host, rule.name.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use tidelog_types::PartitionIndex;

    use super::*;

    #[test]
    fn rules_that_differ_only_in_prefix_length_have_different_keys() {
        use tidelog_cluster::security::{Operation, Resource};
        let key = |host: &str| {
            rule_bytes(&Rule {
                host: host.parse().ok(),
                ..Rule::allow(&"a".parse().unwrap(), Operation::Read, Resource::Topic("t"))
            })
        };
        assert_eq!(key("10.0.0.0"), b"a\0\x02\x03\x03\x03\x04\x0a\0\0\0t");
        assert_eq!(key("10.0.0.0/8"), b"a\0\x02\x03\x03\x03\x05\x0a\0\0\0\x08t");
    }

    #[test]
    fn keys_have_fixed_sizes_and_replay_order() {
        let topic = TopicId::from_slice(&[9; 16]).unwrap();
        let partition = |index| {
            StateKey::Partition(TopicIdPartition {
                topic_id: topic,
                partition: PartitionIndex(index),
            })
            .bytes()
        };
        assert_eq!(RaftKey::Log(7).bytes().len(), 9);
        assert_eq!(RaftKey::log_index(&RaftKey::Log(7).bytes()), Some(7));
        assert_eq!(RaftKey::log_index(&RaftKey::Vote.bytes()), None);
        assert_eq!(partition(0).len(), 21);
        let keys = [
            StateKey::Applied.bytes(),
            StateKey::Broker(3).bytes(),
            StateKey::Topic(topic).bytes(),
            partition(1),
            partition(2),
            partition(256),
            StateKey::Purged(MetadataIndex(7), topic).bytes(),
        ];
        assert!(keys.is_sorted());
        let (first, end) = StateKey::partitions_of(topic);
        assert!(first <= partition(0) && partition(256) < end);
        let (first, end) = StateKey::purged_through(MetadataIndex(7));
        let purged = |index| StateKey::Purged(MetadataIndex(index), topic).bytes();
        assert!(first <= purged(0) && purged(7) < end && end <= purged(8));
        assert!(RaftKey::Log(u64::MAX).bytes() < RaftKey::after_log());
    }
}
