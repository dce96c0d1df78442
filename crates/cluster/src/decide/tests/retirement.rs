//! Retiring and removing brokers, choosing voters, and racks.

use super::*;
use crate::command::{RestoreTopic, RetireBroker};
use crate::retirement::{Obstacle, obstacle};

fn retire(broker: u32, retiring: bool) -> Command {
    let broker = id(broker);
    Command::RetireBroker(RetireBroker { broker, retiring })
}

fn set_voters(brokers: &[u32]) -> Command {
    Command::SetVoters(ids(brokers).into_iter().collect())
}

impl Log {
    fn obstacle(&self, broker: u32, voters: &[u32]) -> Option<Obstacle> {
        obstacle(&self.image, self.image.broker(id(broker)).unwrap(), &ids(voters))
    }

    /// Broker 1 is removed afterwards, and broker 2 is retiring.
    fn delete_topic_and_retire_two(&mut self) {
        self.apply(delete(1)).unwrap();
        for broker in [1, 2] {
            self.apply(retire(broker, true)).unwrap();
        }
        self.apply(Command::RemoveBroker(id(1))).unwrap();
    }
}

#[test]
fn r16_broker_is_removed_only_when_nothing_needs_it() {
    let mut log = Log::with_topic(3, &[]);
    assert_eq!(log.code(Command::RemoveBroker(id(5))), ErrorCode::InvalidRequest);
    log.apply(retire(1, true)).unwrap();
    assert_eq!(log.partition().leader, Some(id(2)));
    log.start(1, 1);
    assert_eq!(log.obstacle(1, &[1, 2, 3]), Some(Obstacle::Replicas(1)));
    assert_eq!(log.code(Command::RemoveBroker(id(1))), ErrorCode::InvalidRequest);
    log.move_to(&[4, 2, 3]);
    assert_eq!(log.obstacle(1, &[1, 2, 3]), Some(Obstacle::Vote));
    log.apply(set_voters(&[2, 3, 4])).unwrap();
    assert_eq!(log.obstacle(1, &[1, 2, 3]), Some(Obstacle::Moves(1)));
    log.set_isr(&[2, 3, 4]);
    assert_eq!(log.obstacle(1, &[1, 2, 3]), Some(Obstacle::Deletions));
    log.fence(1);
    assert_eq!(log.obstacle(1, &[1, 2, 3]), Some(Obstacle::VoterChange));
    assert_eq!(log.obstacle(1, &[2, 3, 4]), None);

    let before = log.image.clone();
    log.apply(Command::RemoveBroker(id(1))).unwrap();
    assert!(log.image.broker(id(1)).is_none() && log.partition().removed.is_empty());
    assert_eq!(log.image.delta_since(&before).brokers, [id(1)]);
    let old = Command::RegisterBroker(registration(1, 1));
    assert_eq!(log.code(old.clone()), ErrorCode::BrokerIdNotRegistered);
    log.start(1, 2);
    assert!(log.image.should_lead(id(1)), "an empty directory is a new broker");
    assert_eq!(log.code(old), ErrorCode::BrokerIdNotRegistered);
    let mut restored = ClusterImage::default();
    restored.replay(log.image.index, &log.image.to_changes());
    assert_eq!(restored, log.image);
}

#[test]
fn r16_retiring_broker_gets_no_replica_until_that_is_undone() {
    let mut log = Log::with_brokers(3);
    log.apply(retire(3, true)).unwrap();
    let create = Command::CreateTopic(topic("t", 1, 3, &[]));
    assert_eq!(log.code(create), ErrorCode::InvalidReplicationFactor);
    log.apply(Command::CreateTopic(topic("t", 1, 2, &[]))).unwrap();
    assert!(log.move_to(&[1, 3]).unwrap().message.contains("3 is retiring"));
    log.apply(retire(2, true)).unwrap();
    assert_eq!(log.code(retire(1, true)), ErrorCode::InvalidRequest);
    log.apply(retire(3, false)).unwrap();
    assert_eq!(log.move_to(&[1, 3]), None);
}

#[test]
fn r16_deleted_topic_stays_restorable() {
    let mut log = Log::with_topic(2, &[]);
    log.delete_topic_and_retire_two();
    assert_eq!(
        log.obstacle(2, &[]),
        Some(Obstacle::LastCopy("t".parse().unwrap()))
    );
    let (topic_id, name) = (topic_id(1), None);
    log.apply(Command::RestoreTopic(RestoreTopic { topic_id, name }))
        .unwrap();
    assert_eq!(
        (&log.partition().replicas, log.partition().leader),
        (&ids(&[2]), Some(id(2)))
    );
}

#[test]
fn r16_deleted_topic_keeps_the_replicas_of_its_minimum() {
    let mut log = Log::with_topic(3, &[("min.insync.replicas", "2")]);
    log.delete_topic_and_retire_two();
    assert_eq!(
        log.obstacle(2, &[]),
        Some(Obstacle::MinimumCopy("t".parse().unwrap()))
    );
    assert_eq!(log.code(Command::RemoveBroker(id(2))), ErrorCode::InvalidRequest);
}

#[test]
fn r16_deleted_topic_gives_up_no_replica_for_a_removed_broker() {
    let mut log = Log::with_topic(2, &[]);
    assert_eq!(log.move_to(&[1, 4]), None);
    log.apply(delete(1)).unwrap();
    log.apply(retire(4, true)).unwrap();
    log.apply(Command::RemoveBroker(id(4))).unwrap();
    let (topic_id, name) = (topic_id(1), None);
    log.apply(Command::RestoreTopic(RestoreTopic { topic_id, name }))
        .unwrap();
    let restored = log.partition();
    assert_eq!(
        (&restored.replicas, &restored.reassignment),
        (&ids(&[1, 2]), &None)
    );
}

#[test]
fn r17_voters_are_odd_known_and_mostly_alive() {
    let mut log = Log::with_brokers(5);
    log.apply(retire(5, true)).unwrap();
    log.fence(3);
    log.fence(4);
    for voters in [&[][..], &[1, 2], &[1, 2, 5], &[1, 3, 4]] {
        assert_eq!(
            log.code(set_voters(voters)),
            ErrorCode::InvalidRequest,
            "{voters:?}"
        );
    }
    assert_eq!(log.code(set_voters(&[1, 2, 6])), ErrorCode::BrokerIdNotRegistered);
    log.apply(set_voters(&[1, 2, 3])).unwrap();
}

#[test]
fn rack_counts_only_from_level_4() {
    let mut log = old_cluster();
    let rack = |log: &Log| log.image.broker(id(1)).unwrap().rack.clone();
    let register = |name: &str| {
        Command::RegisterBroker(RegisterBroker {
            rack: Some(name.to_owned()),
            ..registration(1, 1)
        })
    };
    log.apply(register("a")).unwrap();
    assert_eq!(rack(&log), None);
    log.apply(Command::RaiseFeatureLevel(FeatureLevel::NEWEST))
        .unwrap();
    let broker = log.incarnation(1);
    log.apply(Command::SetRack {
        broker,
        rack: "a".to_owned(),
    })
    .unwrap();
    assert_eq!(rack(&log).as_deref(), Some("a"));
    assert_eq!(log.code(register("b\n")), ErrorCode::InvalidRequest);
    log.apply(register("b")).unwrap();
    assert_eq!(rack(&log).as_deref(), Some("b"));
}
