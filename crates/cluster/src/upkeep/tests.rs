use std::sync::Arc;

use tidelog_types::QueueId;

use super::*;
use crate::change::Change;
use crate::command::{CreateQueue, DeleteTopic};
use crate::decide;
use crate::ids::FeatureLevel;
use crate::image::MetadataIndex;
use crate::testing::{image, incarnation};

const INTERVAL: Duration = Duration::from_mins(1);
const VOTERS: u32 = 3;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn id() -> TopicId {
    TopicId::from_slice(&[9; 16]).unwrap()
}

fn upkeep() -> Upkeep {
    Upkeep::begin(internal_topics(), INTERVAL, at(0))
}

/// Returns an image in which `brokers` are unfenced.
fn serving(brokers: &[u32]) -> ClusterImage {
    let known: Vec<_> = brokers
        .iter()
        .map(|broker| (incarnation(*broker, 1), false))
        .collect();
    image(1, &known)
}

/// Returns inputs in which no broker has reported anything.
/// Only their number matters here.
const VOTER_IDS: [BrokerId; 9] = [BrokerId::new(1).unwrap(); 9];

fn input(image: &ClusterImage, voters: u32, now: Duration) -> UpkeepInput<'_> {
    const NOTHING: &PurgeProgress = &PurgeProgress::new();
    const SILENCE: &SupportedLevels = &SupportedLevels::new();
    UpkeepInput {
        image,
        voters: &VOTER_IDS[..voters as usize],
        purge_progress: NOTHING,
        supported: SILENCE,
        now,
        wall_ms: Some(now.as_millis() as i64),
    }
}

fn apply(image: &mut ClusterImage, command: &Command) {
    let index = MetadataIndex(image.index.0 + 1);
    let (changes, outcome) = decide(image, index, command);
    assert!(outcome.result.is_ok(), "{:?}", outcome.result);
    image.replay(index, &changes);
}

/// Returns the replication factor of the offsets topic, if its creation is due.
fn replicas(upkeep: &mut Upkeep, image: &ClusterImage, voters: u32) -> Option<u32> {
    match upkeep.advance(&input(image, voters, at(0)), id)? {
        Command::CreateTopic(create) => create.replication_factor,
        other => panic!("{other:?}"),
    }
}

#[test]
fn internal_topics_are_created_by_valid_commands() {
    let (mut image, mut upkeep) = (serving(&[1, 2, 3]), upkeep());
    image.feature_level = FeatureLevel::NEWEST;
    for (topic, number) in internal_topics().into_iter().zip(1..) {
        let id = || TopicId::from_slice(&[number; 16]).unwrap();
        if topic.is_for_queues {
            assert_eq!(upkeep.advance(&input(&image, VOTERS, at(0)), id), None);
            let create = CreateQueue {
                queue_id: QueueId::from_slice(&[7; 16]).unwrap(),
                name: "payment".parse().unwrap(),
                topics: Vec::new(),
                configs: BTreeMap::new(),
                follows_members: true,
                extras: crate::command::NewExtras::default(),
            };
            apply(&mut image, &Command::CreateQueue(create));
        }
        let command = upkeep.advance(&input(&image, VOTERS, at(0)), id).unwrap();
        apply(&mut image, &command);
        upkeep.ended(true, at(0));
        let made = image.topic_by_name(&topic.name).unwrap();
        assert_eq!(made.partitions.len() as u32, topic.partitions);
        assert_eq!(made.id, id());
        assert!(made.is_internal);
    }
    assert_eq!(upkeep.advance(&input(&image, VOTERS, at(0)), id), None);
}

#[test]
fn internal_topic_waits_for_enough_brokers() {
    assert_eq!(replicas(&mut upkeep(), &serving(&[1, 2]), 3), None);
    assert_eq!(replicas(&mut upkeep(), &serving(&[1, 2]), 2), Some(2));
    assert_eq!(replicas(&mut upkeep(), &serving(&[1, 2, 3, 4]), 5), Some(3));
    assert_eq!(replicas(&mut upkeep(), &serving(&[1]), 0), Some(1));
}

#[test]
fn one_command_in_flight_and_retry_after_pause() {
    let (image, mut upkeep) = (serving(&[1, 2, 3]), upkeep());
    let first = upkeep.advance(&input(&image, VOTERS, at(1)), id);
    assert!(first.is_some());
    assert_eq!(upkeep.advance(&input(&image, VOTERS, at(100)), id), None);
    assert_eq!(upkeep.next_wake(at(100)), None);
    upkeep.ended(false, at(100));
    assert_eq!(upkeep.advance(&input(&image, VOTERS, at(100)), id), None);
    assert_eq!(upkeep.next_wake(at(100)), Some(at(100) + RETRY));
    assert_eq!(upkeep.advance(&input(&image, VOTERS, at(100) + RETRY), id), first);
}

#[test]
fn unbalanced_leaderships_move_back_after_interval() {
    let (mut image, mut upkeep) = (serving(&[1, 2, 3]), upkeep());
    let create = upkeep.advance(&input(&image, VOTERS, at(0)), id).unwrap();
    apply(&mut image, &create);
    upkeep.ended(true, at(0));
    assert_eq!(
        upkeep.advance(&input(&image, VOTERS, INTERVAL), id),
        None,
        "all is in balance"
    );
    assert_eq!(upkeep.next_wake(INTERVAL), Some(2 * INTERVAL));

    let topic = Arc::clone(image.topic(id()).unwrap());
    let (partition, registration) = topic.iter().next().unwrap();
    let mut moved = registration.clone();
    moved.leader = Some(moved.replicas[1]);
    let change = Change::Partition {
        partition,
        registration: moved,
        unclean: false,
    };
    image.replay(image.index, &[change]);
    let early = INTERVAL + at(59);
    assert_eq!(upkeep.advance(&input(&image, VOTERS, early), id), None);
    let due = upkeep.advance(&input(&image, VOTERS, 2 * INTERVAL), id);
    assert_eq!(due, Some(Command::ElectPreferredLeaders));
}

/// Returns a three-broker cluster with the offsets topic and a user topic `t`.
fn with_topic(delay_ms: &str) -> ClusterImage {
    let mut image = serving(&[1, 2, 3]);
    let internal = upkeep().advance(&input(&image, VOTERS, at(0)), id).unwrap();
    apply(&mut image, &internal);
    let create = CreateTopic {
        name: "t".parse().unwrap(),
        topic_id: user_topic(),
        partitions: Some(1),
        replication_factor: Some(3),
        configs: [("delete.delay.ms".to_owned(), delay_ms.to_owned())].into(),
        placement_start: 0,
        replicas: Vec::new(),
        internal: false,
        creator: None,
    };
    apply(&mut image, &Command::CreateTopic(create));
    image
}

fn user_topic() -> TopicId {
    TopicId::from_slice(&[7; 16]).unwrap()
}

fn delete(image: &mut ClusterImage) {
    let (topic_id, now_ms, at_once) = (user_topic(), 0, false);
    let delete = DeleteTopic {
        topic_id,
        now_ms,
        at_once,
    };
    apply(image, &Command::DeleteTopic(delete));
}

#[test]
fn deleted_topic_is_purged_after_deadline() {
    let (mut image, mut upkeep) = (with_topic("5000"), upkeep());
    delete(&mut image);
    let early = input(&image, VOTERS, at(2));
    assert_eq!(upkeep.advance(&early, id), None);
    assert_eq!(upkeep.next_wake(at(2)), Some(at(5)));
    let due = upkeep.advance(&input(&image, VOTERS, at(5)), id).unwrap();
    let purge = PurgeTopics {
        topics: vec![user_topic()],
        now_ms: 5000,
    };
    assert_eq!(due, Command::PurgeTopics(purge));
    apply(&mut image, &due);
    assert!(image.is_purged(user_topic()));
}

#[test]
fn purged_topic_is_listed_until_removed_everywhere() {
    let (mut image, mut upkeep) = (with_topic("0"), upkeep());
    delete(&mut image);
    let (purged_at, _) = *image.purged().get_min().unwrap();
    let mut purge_progress = PurgeProgress::new();
    for broker in [1, 2, 3] {
        let reported = UpkeepInput {
            purge_progress: &purge_progress,
            ..input(&image, VOTERS, at(0))
        };
        assert_eq!(
            upkeep.advance(&reported, id),
            None,
            "broker {broker} did not say so"
        );
        assert_eq!(upkeep.next_wake(at(0)), Some(PURGE_CHECK_INTERVAL));
        purge_progress.insert(BrokerId::new(broker).unwrap(), purged_at);
    }
    let reported = UpkeepInput {
        purge_progress: &purge_progress,
        // The list is trimmed even if the cluster time is unknown.
        wall_ms: None,
        ..input(&image, VOTERS, at(0))
    };
    let forget = upkeep.advance(&reported, id).unwrap();
    assert_eq!(forget, Command::ForgetPurged { through: purged_at });
    apply(&mut image, &forget);
    assert!(image.purged().is_empty());
}

#[test]
fn level_rises_unless_left_to_operator() {
    let mut image = with_topic("0");
    delete(&mut image);
    image.replay(image.index, &[Change::FeatureLevel(FeatureLevel::FIRST)]);
    let brokers = [1, 2, 3].map(|broker| BrokerId::new(broker).unwrap());
    let supported: SupportedLevels = brokers.map(|broker| (broker, FeatureLevel::NEWEST)).into();
    let reported = UpkeepInput {
        supported: &supported,
        ..input(&image, VOTERS, at(0))
    };
    assert_eq!(upkeep().without_auto_upgrade().advance(&reported, id), None);
    let raise = upkeep().advance(&reported, id);
    assert_eq!(raise, Some(Command::RaiseFeatureLevel(FeatureLevel::NEWEST)));
    let mut waiting = upkeep();
    assert_eq!(waiting.advance(&input(&image, VOTERS, at(0)), id), None);
    let wake = waiting.next_wake(at(0)).unwrap();
    assert!(wake > at(0) && wake < INTERVAL, "it looks again in {wake:?}");
}
