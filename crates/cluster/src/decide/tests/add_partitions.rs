//! Tests of adding partitions to a topic.

use std::sync::Arc;

use super::*;
use crate::command::AddPartitions;
use crate::placement::place;

fn add(expected: u32, total: u32) -> Command {
    Command::AddPartitions(AddPartitions {
        replicas: Vec::new(),
        topic_id: topic_id(1),
        expected,
        total,
        now_ms: 7,
    })
}

fn made(partitions: u32) -> Log {
    let mut log = Log::with_brokers(4);
    let create = CreateTopic {
        placement_start: 2,
        ..topic("t", partitions, 3, &[])
    };
    log.apply(Command::CreateTopic(create)).unwrap();
    log
}

#[test]
fn added_partitions_are_placed_as_at_creation() {
    let mut log = made(3);
    let before = Arc::clone(log.image.topic(topic_id(1)).unwrap());
    let added = CommandOutput::PartitionsAdded { partitions: 10 };
    assert_eq!(log.apply(add(3, 10)).unwrap(), added);
    assert_eq!(log.apply(add(3, 10)).unwrap(), added, "sent again");
    let after = log.image.topic(topic_id(1)).unwrap();
    assert_eq!(after.partitions[..3], before.partitions);
    let placed = place(&[1, 2, 3, 4].map(|broker| id(broker).into()), 10, 3, 2);
    let replicas = after.partitions.iter().map(|partition| &partition.replicas);
    assert!(replicas.eq(&placed));
    let created: Vec<_> = after.partitions.iter().map(|one| one.created_ms).collect();
    assert_eq!(created, [0, 0, 0, 7, 7, 7, 7, 7, 7, 7]);
    assert_eq!(log.image.partition_count(), 10);
}

#[test]
fn adding_partitions_needs_higher_total_and_expected_count() {
    let mut log = made(3);
    for (expected, total) in [(3, 2), (3, 3), (2, 6), (3, 10_001)] {
        let refused = log.apply(add(expected, total)).unwrap_err();
        assert_eq!(refused.code, ErrorCode::InvalidPartitions, "{expected} {total}");
        assert!(refused.message.contains('3'), "{refused}");
    }
    let fewer = log.apply(add(3, 2)).unwrap_err().message;
    assert!(
        fewer.contains("has 3") && fewer.contains("changed to 2"),
        "{fewer}"
    );
    log.fence(1);
    log.fence(2);
    assert_eq!(log.code(add(3, 4)), ErrorCode::LeaderNotAvailable);
    log.apply(delete(1)).unwrap();
    assert_eq!(log.code(add(3, 4)), ErrorCode::UnknownTopicId);
}
