//! Commands that are decided differently from feature level 4 on, and as before below it.

use super::*;
use crate::command::{AlterSecurity, AlterTopicConfigs, RestoreTopic};
use crate::configs::RETENTION_MS;
use crate::level::FOURTH;
use crate::security::{Edit, Operation, Resource, Rule};

fn at_level_3() -> Log {
    let mut log = Log::with_brokers(3);
    log.image.feature_level = FeatureLevel(3);
    log
}

#[test]
fn window_of_message_ids_needs_level_4() {
    let mut log = at_level_3();
    let create = Command::CreateTopic(topic("t", 1, 3, &[("message.id.window.ms", "1000")]));
    let refusal = log.apply(create.clone()).unwrap_err();
    assert!(refusal.message.contains("needs feature level 4"), "{refusal}");
    log.apply(Command::RaiseFeatureLevel(FOURTH)).unwrap();
    log.apply(create).unwrap();
}

#[test]
fn share_group_state_is_reserved_only_from_level_4() {
    const NAME: &str = "__share_group_state";
    let mut log = at_level_3();
    let create = |number| {
        Command::CreateTopic(CreateTopic {
            name: NAME.parse().unwrap(),
            topic_id: topic_id(number),
            ..topic("t", 1, 3, &[])
        })
    };
    log.apply(create(1)).unwrap();
    let raise = Command::RaiseFeatureLevel(FOURTH);
    let supported = (1..=3).map(|broker| (id(broker), FOURTH)).collect();
    let early = level::check_proposal(&log.image, &supported, &raise).unwrap_err();
    assert!(early.message.contains(NAME), "{early}");
    assert_eq!(log.apply(raise.clone()), Err(early));

    let delete = DeleteTopic {
        topic_id: topic_id(1),
        now_ms: 1,
        at_once: false,
    };
    log.apply(Command::DeleteTopic(delete)).unwrap();
    log.apply(raise).unwrap();
    let restore = |name: Option<&str>| {
        Command::RestoreTopic(RestoreTopic {
            topic_id: topic_id(1),
            name: name.map(|name| name.parse().unwrap()),
        })
    };
    for command in [create(2), restore(None), restore(Some(NAME))] {
        assert_eq!(log.code(command), ErrorCode::InvalidTopicException);
    }
    log.apply(restore(Some("mine"))).unwrap();
}

#[test]
fn network_in_a_rule_needs_level_4() {
    let add = |host: &str| {
        let rule = Rule {
            host: host.parse().ok(),
            ..Rule::allow(&"ada".parse().unwrap(), Operation::Read, Resource::Topic("t"))
        };
        let edits = vec![Edit::AddRule(rule)];
        Command::AlterSecurity(AlterSecurity {
            edits,
            now_ms: 0,
            own_ms: 0,
        })
    };
    let mut log = at_level_3();
    log.apply(add("10.0.0.7")).unwrap();
    assert_eq!(log.code(add("10.0.0.7/32")), ErrorCode::UnsupportedVersion);
    log.apply(Command::RaiseFeatureLevel(FOURTH)).unwrap();
    log.apply(add("10.0.0.7/32")).unwrap();
    assert_eq!(log.image.security.rules(None).count(), 2);
}

#[test]
fn election_of_one_partition_moves_no_other() {
    let mut log = at_level_3();
    log.apply(Command::CreateTopic(topic("t", 6, 3, &[]))).unwrap();
    let all: Vec<_> = log
        .image
        .topic(topic_id(1))
        .unwrap()
        .iter()
        .map(|(id, _)| id)
        .collect();
    let leader = |log: &Log, partition| log.image.partition(partition).unwrap().leader.unwrap();
    let own: Vec<_> = all
        .into_iter()
        .filter(|one| leader(&log, *one) == id(1))
        .collect();
    log.fence(1);
    log.start(1, 1);
    for partition in &own {
        let old = log.image.partition(*partition).unwrap();
        let rejoin = AlterPartition {
            partition: *partition,
            leader_epoch: old.leader_epoch,
            partition_epoch: old.partition_epoch,
            ..log.alter(leader(&log, *partition).get(), &[1, 2, 3])
        };
        log.apply(Command::AlterPartition(rejoin)).unwrap();
    }
    let elect = Command::ElectLeadersOf([own[0]].into());
    assert_eq!(log.code(elect.clone()), ErrorCode::UnsupportedVersion);
    log.apply(Command::RaiseFeatureLevel(FOURTH)).unwrap();
    assert_eq!(
        log.apply(elect),
        Ok(CommandOutput::PreferredLeadersElected { moved: 1 })
    );
    assert_eq!(leader(&log, own[0]), id(1));
    assert_ne!(leader(&log, own[1]), id(1));
}

#[test]
fn seven_days_are_a_default_unless_a_user_set_them() {
    const WEEK: &str = "604800000";
    let is_default = |log: &Log| {
        let configs = log
            .image
            .topic(topic_id(1))
            .unwrap()
            .configs
            .effective_for_kafka(3);
        let retention = configs
            .into_iter()
            .find(|config| config.name == RETENTION_MS)
            .unwrap();
        assert_eq!(retention.value, WEEK);
        retention.is_default
    };
    let alter = |log: &mut Log, set: &[(&str, &str)], remove: &[&str]| {
        let alter = AlterTopicConfigs {
            topic_id: topic_id(1),
            set: topic("t", 1, 3, set).configs,
            remove: remove.iter().map(ToString::to_string).collect(),
        };
        log.apply(Command::AlterTopicConfigs(alter)).unwrap();
        is_default(log)
    };
    let (week, other) = ([(RETENTION_MS, WEEK)], [("max.message.bytes", "5000")]);
    for (mut log, configs, expected) in [
        (Log::with_brokers(3), &week, false),
        (Log::with_brokers(3), &other, true),
        (at_level_3(), &week, true),
    ] {
        log.topic(configs);
        assert_eq!(is_default(&log), expected);
        log.apply(Command::RaiseFeatureLevel(FOURTH)).unwrap();
        assert_eq!(alter(&mut log, &other, &[]), expected);
        assert!(!alter(&mut log, &week, &[]) && !alter(&mut log, &other, &[]));
        assert!(alter(&mut log, &[], &[RETENTION_MS]));
    }
}

#[test]
fn damaged_broker_hands_over_unless_no_whole_replica_is_left() {
    use crate::damage::{due_mark, has_successor};
    let mut log = at_level_3();
    log.topic(&[]);
    let (partition, _) = log.image.topics().next().unwrap().iter().next().unwrap();
    let leader = |log: &Log| log.incarnation(log.partition().leader.unwrap().get());
    let mark = |broker, disk| Command::MarkBroker(MarkBroker { broker, disk });
    let first = leader(&log);
    assert_eq!(due_mark(&log.image, first, (true, DiskPace::Healthy)), None);
    assert!(!has_successor(&log.image, partition, first.broker));
    assert_eq!(
        log.code(mark(first, DiskPace::Damaged)),
        ErrorCode::UnsupportedVersion
    );

    log.apply(Command::RaiseFeatureLevel(FOURTH)).unwrap();
    for moves in [true, true, false] {
        let damaged = leader(&log);
        assert_eq!(has_successor(&log.image, partition, damaged.broker), moves);
        let disk = due_mark(&log.image, damaged, (true, DiskPace::Healthy)).unwrap();
        log.apply(mark(damaged, disk)).unwrap();
        log.apply(Command::ElectPreferredLeaders).unwrap();
        assert_eq!((leader(&log) != damaged, log.partition().isr.len()), (moves, 3));
        assert_eq!(due_mark(&log.image, damaged, (true, DiskPace::Healthy)), None);
    }
    log.apply(mark(
        first,
        due_mark(&log.image, first, (false, DiskPace::Healthy)).unwrap(),
    ))
    .unwrap();
    assert_eq!(leader(&log), first);
}

#[test]
fn damage_is_not_final_while_a_whole_replica_is_away() {
    let mut log = at_level_3();
    log.apply(Command::RaiseFeatureLevel(FOURTH)).unwrap();
    log.topic(&[]);
    let (partition, _) = log.image.topics().next().unwrap().iter().next().unwrap();
    let leader = log.partition().leader.unwrap();
    let others: Vec<_> = (1..=3).filter(|other| *other != leader.get()).collect();
    for other in &others {
        log.fence(*other);
    }
    assert_eq!(log.partition().isr, [leader]);
    assert!(crate::damage::has_successor(&log.image, partition, leader));
    for other in others {
        log.register(other, 10 + other);
    }
    assert!(!crate::damage::has_successor(&log.image, partition, leader));
}
