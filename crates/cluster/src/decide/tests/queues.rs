//! Creating, altering and deleting queues.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::QueueId;

use super::*;
use crate::command::{AlterQueue, CreateQueue, ExtrasChange, NewExtras};
use crate::queue::configs::{DEAD_LETTER_TOPIC, LOCK_MS, RETENTION_HOLD};
use crate::queue::{MAX_MOVE_TASKS, MAX_NOTES_BYTES, MoveState, MoveTask, QueueOwner};

fn queue_id(number: u32) -> QueueId {
    QueueId::from_slice(&uuid(number)).unwrap()
}

fn pairs(configs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    configs.iter().map(owned).collect()
}

fn create(number: u32, topic: u32, configs: &[(&str, &str)]) -> Command {
    Command::CreateQueue(CreateQueue {
        queue_id: queue_id(number),
        name: "payment".parse().unwrap(),
        topics: vec![topic_id(topic)],
        configs: pairs(configs),
        follows_members: false,
        extras: NewExtras::default(),
    })
}

fn alter(set: &[(&str, &str)], remove: &[&str]) -> Command {
    Command::AlterQueue(AlterQueue {
        set: pairs(set),
        remove: remove.iter().map(ToString::to_string).collect(),
        ..AlterQueue::of(queue_id(1))
    })
}

fn with_topic() -> Log {
    let mut log = Log::with_brokers(3);
    log.topic(&[]);
    log
}

#[test]
fn creation_can_be_repeated_only_with_its_id() {
    let mut log = with_topic();
    log.apply(create(1, 1, &[])).unwrap();
    log.apply(create(1, 1, &[])).unwrap();
    assert_eq!(log.code(create(2, 1, &[])), ErrorCode::DuplicateResource);
    log.apply(Command::DeleteQueue(queue_id(1))).unwrap();
    assert_eq!(log.code(alter(&[], &[])), ErrorCode::GroupIdNotFound);
    log.apply(create(2, 1, &[])).unwrap();
    let found = log.image.queue_by_name(&"payment".parse().unwrap());
    assert_eq!(found.unwrap().id, queue_id(2));
}

#[test]
fn bad_topics_and_configs_are_refused() {
    let mut log = with_topic();
    assert_eq!(log.code(create(1, 9, &[])), ErrorCode::UnknownTopicId);
    for config in [
        (LOCK_MS, "a year"),
        (DEAD_LETTER_TOPIC, "t"),
        (DEAD_LETTER_TOPIC, "gone"),
    ] {
        assert_eq!(
            log.code(create(1, 1, &[config])),
            ErrorCode::InvalidConfig,
            "{config:?}"
        );
    }
}

#[test]
fn altered_queue_is_in_snapshots() {
    let mut log = with_topic();
    log.apply(create(1, 1, &[])).unwrap();
    log.apply(alter(&[(LOCK_MS, "7")], &[])).unwrap();
    let mut copy = ClusterImage::default();
    copy.replay(log.image.index, &log.image.to_changes());
    assert_eq!(copy, log.image);
    assert_eq!(copy.queues[&queue_id(1)].settings.lock, Duration::from_millis(7));
    log.apply(alter(&[], &[LOCK_MS])).unwrap();
    assert_eq!(
        log.image.queues[&queue_id(1)].settings.lock,
        Duration::from_secs(30)
    );
}

#[test]
fn queues_need_level_4() {
    let mut log = with_topic();
    log.image.feature_level = FeatureLevel(3);
    let refused = log.apply(create(1, 1, &[])).unwrap_err();
    assert!(refused.message.contains("level 4"), "{refused}");
}

#[test]
fn state_topic_name_is_internal_only_from_level_4() {
    let mut log = Log::with_brokers(3);
    log.image.feature_level = FeatureLevel(3);
    let create = CreateTopic {
        internal: false,
        ..topic(TopicName::SHARE_GROUP_STATE, 1, 3, &[])
    };
    log.apply(Command::CreateTopic(create)).unwrap();
    assert!(!log.image.topic(topic_id(1)).unwrap().is_internal);
    // A store may replay the level after the topics.
    let index = log.image.index;
    log.image.replay(index, &[Change::FeatureLevel(FeatureLevel(4))]);
    assert!(log.image.topic(topic_id(1)).unwrap().is_internal);
}

#[test]
fn hold_needs_the_rights_on_every_topic_that_it_covers() {
    let mut log = with_topic();
    log.apply(create(1, 1, &[])).unwrap();
    let change = |set, change: &dyn Fn(&mut AlterQueue)| {
        let Command::AlterQueue(mut command) = alter(set, &[]) else {
            unreachable!()
        };
        change(&mut command);
        Command::AlterQueue(command)
    };
    let hold = &[(RETENTION_HOLD, "true")][..];
    assert_eq!(log.code(alter(hold, &[])), ErrorCode::CoordinatorNotAvailable);
    log.apply(change(hold, &|it| it.checked_topics.push(topic_id(1))))
        .unwrap();
    log.apply(change(&[], &|it| it.remove_topics.push(topic_id(1))))
        .unwrap();
    assert!(log.image.queues[&queue_id(1)].topics.is_empty());
    let unchecked = change(&[], &|it| it.add_topics.push(topic_id(1)));
    assert_eq!(log.code(unchecked), ErrorCode::CoordinatorNotAvailable);
}

#[test]
fn own_and_dead_letter_topics_cannot_become_compacted() {
    let mut log = with_topic();
    log.apply(create_with_topic(2, 1)).unwrap();
    let compact = |log: &Log, topic| {
        let alter = Command::AlterTopicConfigs(crate::command::AlterTopicConfigs {
            topic_id: topic_id(topic),
            set: pairs(&[("cleanup.policy", "compact")]),
            remove: Vec::new(),
        });
        decide(&log.image, log.image.index, &alter).1.result.is_ok()
    };
    assert_eq!((compact(&log, 1), compact(&log, 2)), (true, false));
    let letters = AlterQueue {
        set: pairs(&[(DEAD_LETTER_TOPIC, "t")]),
        checked_topics: [topic_id(2)].into(),
        ..AlterQueue::of(queue_id(2))
    };
    log.apply(Command::AlterQueue(letters)).unwrap();
    assert!(!compact(&log, 1));
    log.image.feature_level = FeatureLevel(5);
    assert!(
        compact(&log, 2),
        "an older metadata log replays as it was written"
    );
}

fn create_with_topic(number: u32, note_bytes: usize) -> Command {
    let topic = CreateTopic {
        name: "payment".parse().unwrap(),
        topic_id: topic_id(number),
        partitions: Some(1),
        replication_factor: None,
        configs: BTreeMap::new(),
        placement_start: 0,
        replicas: Vec::new(),
        internal: false,
        creator: None,
    };
    Command::CreateQueue(CreateQueue {
        queue_id: queue_id(number),
        name: "payment".parse().unwrap(),
        topics: Vec::new(),
        configs: BTreeMap::new(),
        follows_members: false,
        extras: NewExtras {
            owner: None,
            declaration: None,
            topic: Some(Box::new(topic)),
            notes: pairs(&[("", &"x".repeat(note_bytes))]),
        },
    })
}

#[test]
fn queue_and_its_topic_are_created_both_or_neither() {
    let mut log = Log::with_brokers(3);
    assert_eq!(
        log.code(create_with_topic(1, MAX_NOTES_BYTES + 1)),
        ErrorCode::InvalidRequest
    );
    assert!(log.image.topic(topic_id(1)).is_none());
    log.apply(create_with_topic(1, MAX_NOTES_BYTES)).unwrap();
    log.apply(create_with_topic(1, MAX_NOTES_BYTES)).unwrap();
    let queue = &log.image.queues[&queue_id(1)];
    assert_eq!(queue.extras.own_topic, Some(topic_id(1)));
    assert!(queue.has_topic(topic_id(1)) && log.image.topic(topic_id(1)).is_some());
    log.apply(Command::DeleteQueue(queue_id(1))).unwrap();
    assert_eq!(log.code(create_with_topic(1, 0)), ErrorCode::GroupIdNotFound);
    assert_eq!(log.code(create_with_topic(2, 0)), ErrorCode::TopicAlreadyExists);
    assert!(log.image.queues.is_empty());
}

fn report(id: u64, state: MoveState, moved: u64, updated_ms: i64) -> Command {
    let task = MoveTask {
        id,
        state,
        destination: None,
        max_per_second: None,
        moved,
        to_move: 9,
        started_ms: 0,
        updated_ms,
        failure: String::new(),
    };
    Command::AlterQueue(AlterQueue {
        extras: ExtrasChange {
            move_task: Some(Box::new(task)),
            ..ExtrasChange::default()
        },
        ..AlterQueue::of(queue_id(1))
    })
}

#[test]
fn queue_has_one_active_move_task_that_never_goes_back() {
    use MoveState::{Cancelling, Completed, Failed, Running};
    let tasks = |log: &Log| -> Vec<_> {
        let moves = log.image.queues[&queue_id(1)].extras.moves.iter();
        moves.map(|task| (task.state, task.moved)).collect()
    };
    let mut log = with_topic();
    log.apply(create(1, 1, &[])).unwrap();
    for (state, moved) in [(Running, 0), (Cancelling, 0), (Running, 4), (Running, 2)] {
        log.apply(report(1, state, moved, 0)).unwrap();
    }
    assert_eq!(tasks(&log), [(Cancelling, 4)]);
    assert_eq!(log.code(report(2, Running, 0, 60_000)), ErrorCode::InvalidRequest);
    log.apply(report(2, Running, 0, 60_001)).unwrap();
    log.apply(report(1, Completed, 9, 60_002)).unwrap();
    assert_eq!(tasks(&log), [(Failed, 4), (Running, 0)]);
    for id in 3..20 {
        log.apply(report(id, Running, 0, id as i64 * 100_000)).unwrap();
    }
    assert_eq!(tasks(&log).len(), MAX_MOVE_TASKS);
}

#[test]
fn owner_is_the_user_who_last_set_the_dead_letter_topic() {
    let mut log = with_topic();
    let letters = log.image.topic(topic_id(1)).unwrap().name.to_string();
    let Command::CreateQueue(queue) = create(1, 1, &[]) else {
        unreachable!()
    };
    log.apply(Command::CreateQueue(CreateQueue {
        topics: Vec::new(),
        follows_members: true,
        ..queue
    }))
    .unwrap();
    for (level, user, config, owner) in [
        (4, "ada", (DEAD_LETTER_TOPIC, letters.as_str()), None),
        (5, "ada", (DEAD_LETTER_TOPIC, &letters), Some("ada")),
        (5, "bob", (LOCK_MS, "1"), Some("ada")),
        (5, "bob", (DEAD_LETTER_TOPIC, &letters), Some("bob")),
        (5, "bob", (DEAD_LETTER_TOPIC, ""), None),
    ] {
        log.image.feature_level = FeatureLevel(level);
        let mut alter = AlterQueue {
            set: pairs(&[config]),
            ..AlterQueue::of(queue_id(1))
        };
        alter.extras.owner = Some(Box::new(QueueOwner {
            teams: [].into(),
            user: user.parse().unwrap(),
            address: None,
        }));
        log.apply(Command::AlterQueue(alter)).unwrap();
        let found = log.image.queues[&queue_id(1)].extras.owner.as_ref();
        assert_eq!(found.map(|found| found.user.as_str()), owner, "{user} {config:?}");
    }
}

#[test]
fn queue_reads_a_topic_that_is_created_again_from_its_start() {
    let mut log = with_topic();
    log.apply(create(1, 1, &[])).unwrap();
    for (number, at_once) in [(2, false), (3, true)] {
        log.apply(Command::DeleteTopic(DeleteTopic {
            topic_id: topic_id(number - 1),
            now_ms: 1000,
            at_once,
        }))
        .unwrap();
        let id = topic_id(number);
        log.apply(Command::CreateTopic(CreateTopic {
            topic_id: id,
            ..topic("t", 2, 3, &[])
        }))
        .unwrap();
        let (queue, first_partitions) = (&log.image.queues[&queue_id(1)], 0);
        assert_eq!(queue.topics, [crate::queue::QueueTopic { id, first_partitions }]);
        assert!(queue.extras.lost_topics.is_empty());
    }
}

fn delete_topic(number: u32) -> Command {
    Command::DeleteTopic(DeleteTopic {
        topic_id: topic_id(number),
        now_ms: 1000,
        at_once: false,
    })
}

fn second_topic(name: &str, configs: &[(&str, &str)]) -> Command {
    Command::CreateTopic(CreateTopic {
        topic_id: topic_id(2),
        ..topic(name, 1, 3, configs)
    })
}

#[test]
fn restored_topic_reaches_the_queue_that_waits_for_its_name_or_is_refused() {
    let restore = |number, name: &str| {
        Command::RestoreTopic(crate::command::RestoreTopic {
            topic_id: topic_id(number),
            name: Some(name.parse().unwrap()),
        })
    };
    for (name, restored) in [("t", 1), ("other", 2)] {
        let mut log = with_topic();
        for command in [
            create(1, 1, &[]),
            delete_topic(1),
            second_topic(name, &[]),
            delete_topic(2),
        ] {
            log.apply(command).unwrap();
        }
        if name == "t" {
            assert_eq!(log.code(restore(restored, "t")), ErrorCode::InvalidRequest);
        }
        log.apply(restore(2, "t")).unwrap();
        let topics = &log.image.queues[&queue_id(1)].topics;
        assert_eq!(Vec::from_iter(topics.iter().map(|own| own.id)), [topic_id(2)]);
    }
}

#[test]
fn no_compacted_topic_takes_dead_letters() {
    let (compacted, letters) = ([("cleanup.policy", "compact")], [(DEAD_LETTER_TOPIC, "dead")]);
    let mut log = with_topic();
    log.apply(second_topic("dead", &compacted)).unwrap();
    assert_eq!(log.code(create(1, 1, &letters)), ErrorCode::InvalidConfig);

    let mut log = with_topic();
    for command in [second_topic("dead", &[]), create(1, 1, &letters), delete_topic(2)] {
        log.apply(command).unwrap();
    }
    let again = Command::CreateTopic(CreateTopic {
        topic_id: topic_id(3),
        ..topic("dead", 1, 3, &compacted)
    });
    assert_eq!(log.code(again), ErrorCode::InvalidConfig);
}
