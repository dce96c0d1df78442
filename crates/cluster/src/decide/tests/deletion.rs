//! Tests of deleting, restoring and purging topics.

use std::sync::Arc;

use super::*;
use crate::command::{PurgeTopics, RestoreTopic};
use crate::purge::MAX_PURGED;

const HOUR_MS: i64 = 3_600_000;

fn restore(number: u32, name: Option<&str>) -> Command {
    Command::RestoreTopic(RestoreTopic {
        topic_id: topic_id(number),
        name: name.map(|name| name.parse().unwrap()),
    })
}

fn purge(number: u32, now_ms: i64) -> Command {
    Command::PurgeTopics(PurgeTopics {
        topics: vec![topic_id(number)],
        now_ms,
    })
}

fn at_once(number: u32) -> Command {
    Command::DeleteTopic(DeleteTopic {
        topic_id: topic_id(number),
        now_ms: 1000,
        at_once: true,
    })
}

/// Returns the partition of the deleted topic.
fn kept(log: &Log) -> PartitionRegistration {
    log.image.kept_partition(partition()).unwrap().clone()
}

#[test]
fn deleted_topic_is_leaderless_and_restores_fully() {
    let mut log = Log::with_brokers(3);
    log.topic(&[("max.message.bytes", "2000")]);
    let before = Arc::clone(log.image.topic(topic_id(1)).unwrap());
    let until = CommandOutput::TopicDeleted {
        restorable_until_ms: Some(1000 + HOUR_MS),
    };
    assert_eq!(log.apply(delete(1)).unwrap(), until);
    assert!(log.image.topic_by_name(&before.name).is_none());
    let retired = kept(&log);
    assert_eq!((retired.leader, retired.last_known_leader), (None, Some(id(1))));
    assert!(retired.leader_epoch > before.partitions[0].leader_epoch);
    assert_eq!(log.apply(delete(1)).unwrap(), until, "sent again");
    let alter = AlterPartition {
        partition: partition(),
        leader: log.incarnation(1),
        leader_epoch: before.partitions[0].leader_epoch,
        partition_epoch: before.partitions[0].partition_epoch,
        isr: vec![log.incarnation(1)],
    };
    assert_eq!(
        log.code(Command::AlterPartition(alter)),
        ErrorCode::UnknownTopicId
    );

    let name = before.name.clone();
    let restored = CommandOutput::TopicRestored { name };
    assert_eq!(log.apply(restore(1, None)).unwrap(), restored);
    assert_eq!(log.apply(restore(1, None)).unwrap(), restored, "sent again");
    let after = log.image.topic(topic_id(1)).unwrap();
    assert_eq!((&after.name, &after.configs), (&before.name, &before.configs));
    let led = log.partition();
    assert_eq!((led.leader, &led.isr), (Some(id(1)), &before.partitions[0].isr));
    assert!(led.leader_epoch > retired.leader_epoch);
    assert_eq!(log.image.deleted_topics().len(), 0);
}

#[test]
fn restore_under_taken_name_is_refused() {
    let mut log = Log::with_brokers(3);
    log.topic(&[]);
    log.apply(delete(1)).unwrap();
    let successor = CreateTopic {
        topic_id: topic_id(2),
        ..topic("t", 1, 3, &[])
    };
    log.apply(Command::CreateTopic(successor)).unwrap();
    assert_eq!(log.code(restore(1, None)), ErrorCode::TopicAlreadyExists);
    let internal = restore(1, Some(TopicName::CONSUMER_OFFSETS));
    assert_eq!(log.code(internal), ErrorCode::InvalidTopicException);
    log.apply(restore(1, Some("t-old"))).unwrap();
    let found = |name: &str| log.image.topic_by_name(&name.parse().unwrap()).unwrap().id;
    assert_eq!((found("t"), found("t-old")), (topic_id(2), topic_id(1)));
    assert_eq!(log.code(restore(1, Some("other"))), ErrorCode::TopicAlreadyExists);
    assert_eq!(log.code(restore(9, None)), ErrorCode::UnknownTopicId);
}

/// A replica that was in sync when the topic was deleted holds all records, no matter how often its
/// broker restarts.
#[test]
fn deleted_topic_keeps_isr_except_lost_disks() {
    let mut log = Log::with_brokers(3);
    log.topic(&[]);
    log.apply(delete(1)).unwrap();
    for broker in [1, 2, 3] {
        log.fence(broker);
        log.start(broker, 1);
    }
    assert_eq!(kept(&log).isr, ids(&[1, 2, 3]));
    log.start(1, 2);
    assert_eq!(kept(&log).isr, ids(&[2, 3]), "its disk is empty");
    log.fence(2);
    log.apply(restore(1, None)).unwrap();
    let led = log.partition();
    assert_eq!(
        (led.leader, &led.isr, &led.elr),
        (Some(id(3)), &ids(&[3]), &ids(&[2]))
    );
}

#[test]
fn topic_restored_without_brokers_waits_for_replicas() {
    let mut log = Log::with_brokers(3);
    log.topic(&[]);
    log.apply(delete(1)).unwrap();
    for broker in [1, 2, 3] {
        log.fence(broker);
    }
    log.apply(restore(1, None)).unwrap();
    assert_eq!((log.partition().leader, log.partition().isr.len()), (None, 0));
    log.start(2, 1);
    assert_eq!(log.partition().leader, Some(id(2)));
}

#[test]
fn topic_is_purged_only_after_deadline() {
    let mut log = Log::with_brokers(3);
    log.topic(&[]);
    log.apply(delete(1)).unwrap();
    let none = CommandOutput::TopicsPurged { count: 0 };
    assert_eq!(log.apply(purge(1, 999 + HOUR_MS)).unwrap(), none);
    assert!(log.image.deleted_topic(topic_id(1)).is_some());
    let one = CommandOutput::TopicsPurged { count: 1 };
    assert_eq!(log.apply(purge(1, 1000 + HOUR_MS)).unwrap(), one);
    assert_eq!(log.code(restore(1, None)), ErrorCode::UnknownTopicId);
    assert_eq!(log.image.partition_count(), 0);
    let late = log.code(Command::CreateTopic(topic("t", 1, 3, &[])));
    assert_eq!(late, ErrorCode::UnknownTopicId, "its creation, sent again");

    let (at, purged) = *log.image.purged().get_min().unwrap();
    assert_eq!(purged, topic_id(1));
    let early = MetadataIndex(at.0 - 1);
    log.apply(Command::ForgetPurged { through: early }).unwrap();
    assert!(log.image.is_purged(topic_id(1)));
    log.apply(Command::ForgetPurged { through: at }).unwrap();
    assert!(log.image.purged().is_empty());
}

#[test]
fn topic_is_purged_immediately_if_requested_or_configured() {
    let purged = CommandOutput::TopicDeleted {
        restorable_until_ms: None,
    };
    let mut log = Log::with_brokers(3);
    log.topic(&[("delete.delay.ms", "0")]);
    assert_eq!(log.apply(delete(1)).unwrap(), purged);
    assert!(log.image.is_purged(topic_id(1)));
    for deleted_before in [false, true] {
        let mut log = Log::with_brokers(3);
        log.topic(&[]);
        if deleted_before {
            log.apply(delete(1)).unwrap();
        }
        assert_eq!(log.apply(at_once(1)).unwrap(), purged);
        assert!(log.image.is_purged(topic_id(1)));
    }
}

#[test]
fn purged_list_is_bounded() {
    let mut log = Log::with_brokers(3);
    let listed = (0..MAX_PURGED as u32).map(|number| Change::TopicPurged {
        topic_id: topic_id(100 + number),
        at: MetadataIndex(u64::from(number)),
        erases: true,
    });
    let changes: Vec<_> = listed.collect();
    log.image.replay(MetadataIndex(MAX_PURGED as u64), &changes);
    log.topic(&[]);
    log.apply(at_once(1)).unwrap();
    assert_eq!(log.image.purged().len(), MAX_PURGED);
    assert!(log.image.is_purged(topic_id(1)) && !log.image.is_purged(topic_id(100)));
}

#[test]
fn only_a_deletion_at_once_erases_the_history() {
    for (command, erased) in [(purge(1, 1000 + HOUR_MS), 0), (at_once(1), 1)] {
        let mut log = Log::with_brokers(3);
        Arc::make_mut(&mut log.image.bucket).has_begun = true;
        log.topic(&[]);
        log.apply(delete(1)).unwrap();
        log.apply(command).unwrap();
        let bucket = &log.image.bucket;
        assert_eq!(
            (bucket.purged_partitions, bucket.spared_topics.len() as u64),
            (erased, 1 - erased)
        );
        assert!(log.image.is_purged(topic_id(1)) && log.image.must_erase(topic_id(1)));
    }
}
