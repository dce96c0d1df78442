//! Round-trip tests of commands, outcomes and records, and decoding of the committed version 1
//! fixtures.

mod bucket;

use std::assert_matches;

use tidelog_cluster::command::{
    AddPartitions, AlterPartition, AlterQueue, AlterTopicConfigs, CreateQueue, CreateTopic, DeleteTopic,
    InitCluster, MarkBroker, PurgeTopics, RegisterBroker, RestoreTopic,
};
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::ids::Listener;
use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::{Command, CommandOutput, DiskPace, FeatureLevel, Outcome};
use tidelog_types::sickness::{Sickness, Stage, Symptom};
use tidelog_types::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, ErrorCode, LeaderEpoch, PartitionEpoch, PartitionIndex,
    PartitionRegistration, ProducerId, QueueId, Reassignment, Refusal, RemovedReplica, TopicId,
    TopicIdPartition,
};

use super::*;

fn broker(id: u32) -> BrokerId {
    BrokerId::new(id).unwrap()
}

fn incarnation(id: u32) -> BrokerIncarnation {
    BrokerIncarnation {
        broker: broker(id),
        epoch: BrokerEpoch(u64::from(id) * 10),
    }
}

fn topic_id() -> TopicId {
    TopicId::from_slice(&[2; 16]).unwrap()
}

fn commands() -> Vec<Command> {
    vec![
        Command::InitCluster(InitCluster {
            cluster_id: ClusterId::from_slice(&[1; 16]).unwrap(),
            feature_level: FeatureLevel::FIRST,
        }),
        Command::RegisterBroker(RegisterBroker {
            broker: broker(3),
            directory: DirectoryId::from_slice(&[3; 16]).unwrap(),
            peer_address: "broker-3:7172".to_owned(),
            listeners: vec![Listener {
                name: "client".to_owned(),
                address: "broker-3:7171".to_owned(),
            }],
            supported_level: FeatureLevel::FIRST,
            rack: None,
        }),
        Command::FenceBroker(incarnation(1)),
        Command::UnfenceBroker(incarnation(2)),
        Command::DrainBroker(incarnation(3)),
        Command::CreateTopic(CreateTopic {
            name: "flights".parse().unwrap(),
            topic_id: topic_id(),
            partitions: Some(6),
            replication_factor: None,
            configs: [("min.insync.replicas".to_owned(), "2".to_owned())].into(),
            placement_start: 99,
            replicas: Vec::new(),
            internal: false,
            creator: None,
        }),
        Command::DeleteTopic(DeleteTopic {
            topic_id: topic_id(),
            now_ms: 0,
            at_once: true,
        }),
        Command::AlterPartition(AlterPartition {
            partition: TopicIdPartition {
                topic_id: topic_id(),
                partition: PartitionIndex(4),
            },
            leader: incarnation(1),
            leader_epoch: LeaderEpoch(5),
            partition_epoch: PartitionEpoch(6),
            isr: vec![incarnation(1), incarnation(2)],
        }),
        Command::AllocateProducerIds(incarnation(1)),
        Command::ElectPreferredLeaders,
        Command::AlterTopicConfigs(AlterTopicConfigs {
            topic_id: topic_id(),
            set: [("min.insync.replicas".to_owned(), "1".to_owned())].into(),
            remove: vec!["max.message.bytes".to_owned()],
        }),
    ]
}

/// Returns commands that were added after the version 1 fixture.
fn later_commands() -> Vec<Command> {
    let mark = |disk| {
        Command::MarkBroker(MarkBroker {
            broker: incarnation(2),
            disk,
        })
    };
    let marks = [
        DiskPace::Healthy,
        DiskPace::Slow,
        DiskPace::SlowAndOut,
        DiskPace::Damaged,
    ]
    .map(mark);
    let restore = |name: Option<&str>| {
        Command::RestoreTopic(RestoreTopic {
            topic_id: topic_id(),
            name: name.map(|name| name.parse().unwrap()),
        })
    };
    let topics = [
        Command::InitCluster(InitCluster {
            cluster_id: ClusterId::from_slice(&[1; 16]).unwrap(),
            feature_level: FeatureLevel::NEWEST,
        }),
        Command::RaiseFeatureLevel(FeatureLevel(2)),
        Command::RetireBroker(tidelog_cluster::command::RetireBroker {
            broker: broker(2),
            retiring: true,
        }),
        Command::RemoveBroker(broker(2)),
        Command::MarkSick(tidelog_cluster::command::MarkSick {
            broker: incarnation(2),
            sickness: Some(Sickness {
                symptom: Symptom::Process,
                stage: Stage::Severe,
                since_ms: 7,
            }),
        }),
        Command::ReportWrites(tidelog_cluster::command::ReportWrites {
            broker: incarnation(2),
            synced: 9,
        }),
        Command::SetVoters([broker(1), broker(3), broker(4)].into()),
        Command::SetRack {
            broker: incarnation(1),
            rack: "eu-1a".to_owned(),
        },
        Command::DeleteTopic(DeleteTopic {
            topic_id: topic_id(),
            now_ms: 9,
            at_once: false,
        }),
        restore(None),
        restore(Some("flights-2")),
        Command::PurgeTopics(PurgeTopics {
            topics: vec![topic_id(), topic_id()],
            now_ms: 9,
        }),
        Command::ForgetPurged {
            through: MetadataIndex(8),
        },
        Command::AddPartitions(AddPartitions {
            replicas: vec![vec![broker(2), broker(1)]; 3],
            topic_id: topic_id(),
            expected: 3,
            total: 6,
            now_ms: 9,
        }),
        Command::ElectLeadersOf(
            [(1, 0), (1, 7), (2, 3)]
                .map(|(topic, index)| TopicIdPartition {
                    topic_id: TopicId::from_slice(&[topic; 16]).unwrap(),
                    partition: PartitionIndex(index),
                })
                .into(),
        ),
    ];
    let queue_id = QueueId::from_slice(&[7; 16]).unwrap();
    let configs = || [("share.delay.ms".to_owned(), "5".to_owned())].into();
    let queues = [
        Command::CreateQueue(CreateQueue {
            queue_id,
            name: "payment".parse().unwrap(),
            topics: vec![topic_id()],
            configs: configs(),
            follows_members: true,
            extras: tidelog_cluster::command::NewExtras::default(),
        }),
        Command::AlterQueue(AlterQueue {
            set: configs(),
            remove: vec!["share.retention.hold".to_owned()],
            add_topics: vec![topic_id()],
            checked_topics: vec![topic_id(); 3],
            remove_topics: vec![topic_id(), topic_id()],
            ..AlterQueue::of(queue_id)
        }),
        Command::DeleteQueue(queue_id),
    ];
    let targets = [None, Some(Vec::new()), Some(vec![broker(4), broker(1)])];
    let moves = [
        Command::MovePartitions((0..).map(partition).zip(targets).collect()),
        Command::SetMoveRate(None),
        Command::SetMoveRate(Some(1 << 40)),
        Command::ForgetRemoved {
            broker: broker(2),
            through: MetadataIndex(8),
        },
    ];
    marks
        .into_iter()
        .chain(topics)
        .chain(queues)
        .chain(moves)
        .collect()
}

fn partition(index: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: topic_id(),
        partition: PartitionIndex(index),
    }
}

#[test]
fn commands_round_trip() {
    for command in commands().into_iter().chain(later_commands()) {
        assert_eq!(
            command::from_bytes(&command::to_bytes(&command)).unwrap(),
            command
        );
    }
}

#[test]
fn outcomes_round_trip() {
    let registration = PartitionRegistration {
        replicas: vec![broker(1), broker(2), broker(3)],
        isr: vec![broker(1)],
        elr: vec![broker(2)],
        leader: None,
        last_known_leader: Some(broker(1)),
        leader_epoch: LeaderEpoch(3),
        partition_epoch: PartitionEpoch(9),
        min_insync_replicas: 2,
        created_ms: 5,
        reassignment: Some(Box::new(Reassignment {
            from: vec![broker(2), broker(1)],
            to: vec![broker(1), broker(2), broker(3)],
            min_insync_replicas: 3,
        })),
        removed: vec![RemovedReplica {
            broker: broker(4),
            held_until: 70,
        }],
    };
    let refusal =
        Refusal::new(ErrorCode::FencedLeaderEpoch, "old").with_leader(Some((broker(2), LeaderEpoch(4))));
    let results = [
        Ok(CommandOutput::PartitionsMoved {
            refused: [(partition(3), refusal.clone())].into(),
        }),
        Ok(CommandOutput::MoveRateSet),
        Ok(CommandOutput::RemovedForgotten),
        Err(refusal),
        Ok(CommandOutput::Cluster {
            cluster_id: ClusterId::from_slice(&[1; 16]).unwrap(),
        }),
        Ok(CommandOutput::BrokerRegistered {
            epoch: BrokerEpoch(12),
        }),
        Ok(CommandOutput::BrokerFenced),
        Ok(CommandOutput::BrokerUnfenced),
        Ok(CommandOutput::BrokerDrained { still_leading: 2 }),
        Ok(CommandOutput::BrokerMarked),
        Ok(CommandOutput::TopicCreated {
            topic_id: topic_id(),
            partitions: 3,
            replication_factor: 2,
        }),
        Ok(CommandOutput::TopicDeleted {
            restorable_until_ms: Some(9),
        }),
        Ok(CommandOutput::TopicDeleted {
            restorable_until_ms: None,
        }),
        Ok(CommandOutput::TopicRestored {
            name: "flights".parse().unwrap(),
        }),
        Ok(CommandOutput::TopicsPurged { count: 2 }),
        Ok(CommandOutput::PurgedForgotten),
        Ok(CommandOutput::PartitionsAdded { partitions: 6 }),
        Ok(CommandOutput::TopicConfigsAltered),
        Ok(CommandOutput::PartitionsAltered(vec![
            Ok(registration.clone()),
            Err(Refusal::new(ErrorCode::FencedLeaderEpoch, "deposed")),
        ])),
        Ok(CommandOutput::PartitionAltered { registration }),
        Ok(CommandOutput::ProducerIdsAllocated {
            first: ProducerId(2000),
            count: 1000,
        }),
        Ok(CommandOutput::PreferredLeadersElected { moved: 4 }),
        Ok(CommandOutput::SecurityAltered),
        Ok(CommandOutput::QueueChanged),
    ];
    for result in results {
        let outcome = Outcome {
            index: MetadataIndex(77),
            result,
        };
        assert_eq!(
            outcome::from_bytes(&outcome::to_bytes(outcome.clone())).unwrap(),
            outcome
        );
    }
}

/// The commands of `commands()` as version 1 encoded them, in hexadecimal, one per line. Never
/// regenerate this file: a change that breaks it breaks existing clusters.
const FIXTURE_V1: &str = include_str!("../../fixtures/commands-v1.hex");

pub(super) fn from_hex(line: &str) -> Vec<u8> {
    hex::decode(line).unwrap()
}

#[test]
fn commands_of_version_1_are_read() {
    let read: Vec<_> = FIXTURE_V1
        .lines()
        .map(|line| command::from_bytes(&from_hex(line)).unwrap())
        .collect();
    assert_eq!(read, commands());
}

#[test]
fn several_isr_changes_are_stored_as_single_ones_are() {
    let mut pairs = commands().into_iter().zip(FIXTURE_V1.lines());
    let Some((Command::AlterPartition(one), line)) = pairs.find(|(_, line)| line.starts_with("422a")) else {
        panic!("the fixture has no ISR change");
    };
    let stored = from_hex(&format!("9204580a{0}0a{0}", &line[2..]));
    let both = Command::AlterPartitions(vec![one; 2]);
    assert_eq!(command::to_bytes(&both), stored);
    assert_eq!(command::from_bytes(&stored).unwrap(), both);
}

#[test]
fn damaged_values_and_later_versions_are_refused() {
    let corrupt = from_hex(include_str!("../../fixtures/value-corrupt.hex").trim());
    assert_matches!(decode(&corrupt), Err(DecodeError::Damaged(_)));
    let later = from_hex(include_str!("../../fixtures/value-version-127.hex").trim());
    assert_eq!(decode(&later).unwrap_err(), DecodeError::Version(127));
    assert_eq!(decode(&[]).unwrap_err(), DecodeError::Version(0));
    let v1 = from_hex(include_str!("../../fixtures/value-v1.hex").trim());
    assert_eq!(
        decode(&v1).unwrap(),
        Value::Vote(pb::RaftVote {
            term: 3,
            node_id: 7,
            committed: true
        })
    );
    assert_eq!(encode(decode(&v1).unwrap()), v1);
    let node = from_hex(include_str!("../../fixtures/node-v1.hex").trim());
    assert_eq!(
        decode(&node).unwrap(),
        Value::Node(pb::NodeIdentity {
            broker_id: 1,
            directory_id: vec![7; 16].into(),
        })
    );
    assert_eq!(encode(decode(&node).unwrap()), node);
}

#[test]
fn level_record_has_version_that_only_its_programs_read() {
    let version = |level| {
        let record = record::to_message(&tidelog_cluster::Change::FeatureLevel(FeatureLevel(level)));
        let bytes = encode(Value::Record(record));
        decode(&bytes).unwrap();
        pb::Versioned::decode(&bytes[..]).unwrap().version
    };
    assert_eq!([2, 3, 4, 5, 6].map(version), [2, 2, 3, 4, 5]);
}
