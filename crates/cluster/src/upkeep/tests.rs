use std::sync::Arc;

use super::*;
use crate::change::Change;
use crate::command::DeleteTopic;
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
fn moment(image: &ClusterImage, voters: u32, now: Duration) -> Moment<'_> {
    const NOTHING: &Acted = &Acted::new();
    const SILENCE: &Spoken = &Spoken::new();
    Moment {
        image,
        voters,
        acted: NOTHING,
        spoken: SILENCE,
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
    match upkeep.advance(&moment(image, voters, at(0)), id)? {
        Command::CreateTopic(create) => create.replication_factor,
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_topic_of_the_list_is_made_by_a_command_that_metadata_accepts() {
    let (mut image, mut upkeep) = (serving(&[1, 2, 3]), upkeep());
    for topic in internal_topics() {
        let command = upkeep.advance(&moment(&image, VOTERS, at(0)), id).unwrap();
        apply(&mut image, &command);
        upkeep.ended(true, at(0));
        let made = image.topic_by_name(&topic.name).unwrap();
        assert_eq!(made.partitions.len() as u32, topic.partitions);
        assert_eq!(made.id, id());
    }
    assert_eq!(upkeep.advance(&moment(&image, VOTERS, at(0)), id), None);
}

#[test]
fn a_topic_waits_for_as_many_brokers_as_it_has_replicas_or_as_vote() {
    assert_eq!(replicas(&mut upkeep(), &serving(&[1, 2]), 3), None);
    assert_eq!(replicas(&mut upkeep(), &serving(&[1, 2]), 2), Some(2));
    assert_eq!(replicas(&mut upkeep(), &serving(&[1, 2, 3, 4]), 5), Some(3));
    assert_eq!(replicas(&mut upkeep(), &serving(&[1]), 0), Some(1));
}

#[test]
fn one_command_is_under_way_at_a_time_and_one_that_failed_is_made_again_after_a_pause() {
    let (image, mut upkeep) = (serving(&[1, 2, 3]), upkeep());
    let first = upkeep.advance(&moment(&image, VOTERS, at(1)), id);
    assert!(first.is_some());
    assert_eq!(upkeep.advance(&moment(&image, VOTERS, at(100)), id), None);
    assert_eq!(upkeep.next_wake(at(100)), None);
    upkeep.ended(false, at(100));
    assert_eq!(upkeep.advance(&moment(&image, VOTERS, at(100)), id), None);
    assert_eq!(upkeep.next_wake(at(100)), Some(at(100) + RETRY));
    assert_eq!(
        upkeep.advance(&moment(&image, VOTERS, at(100) + RETRY), id),
        first
    );
}

#[test]
fn leaderships_go_back_after_the_interval_if_any_stands_elsewhere() {
    let (mut image, mut upkeep) = (serving(&[1, 2, 3]), upkeep());
    let create = upkeep.advance(&moment(&image, VOTERS, at(0)), id).unwrap();
    apply(&mut image, &create);
    upkeep.ended(true, at(0));
    assert_eq!(
        upkeep.advance(&moment(&image, VOTERS, INTERVAL), id),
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
    assert_eq!(upkeep.advance(&moment(&image, VOTERS, early), id), None);
    let due = upkeep.advance(&moment(&image, VOTERS, 2 * INTERVAL), id);
    assert_eq!(due, Some(Command::ElectPreferredLeaders));
}

/// Returns a three-broker cluster with the offsets topic and a user topic `t`.
fn with_topic(delay_ms: &str) -> ClusterImage {
    let mut image = serving(&[1, 2, 3]);
    let internal = upkeep().advance(&moment(&image, VOTERS, at(0)), id).unwrap();
    apply(&mut image, &internal);
    let create = CreateTopic {
        name: "t".parse().unwrap(),
        topic_id: user_topic(),
        partitions: Some(1),
        replication_factor: Some(3),
        configs: [("delete.delay.ms".to_owned(), delay_ms.to_owned())].into(),
        placement_start: 0,
        internal: false,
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
fn a_deleted_topic_is_purged_when_its_time_is_over() {
    let (mut image, mut upkeep) = (with_topic("5000"), upkeep());
    delete(&mut image);
    let early = moment(&image, VOTERS, at(2));
    assert_eq!(upkeep.advance(&early, id), None);
    assert_eq!(upkeep.next_wake(at(2)), Some(at(5)));
    let due = upkeep.advance(&moment(&image, VOTERS, at(5)), id).unwrap();
    let purge = PurgeTopics {
        topics: vec![user_topic()],
        now_ms: 5000,
    };
    assert_eq!(due, Command::PurgeTopics(purge));
    apply(&mut image, &due);
    assert!(image.is_purged(user_topic()));
}

#[test]
fn purged_topics_are_listed_until_every_registered_broker_removed_them() {
    let (mut image, mut upkeep) = (with_topic("0"), upkeep());
    delete(&mut image);
    let (purged_at, _) = *image.purged().first().unwrap();
    let mut acted = Acted::new();
    for broker in [1, 2, 3] {
        let told = Moment {
            acted: &acted,
            ..moment(&image, VOTERS, at(0))
        };
        assert_eq!(upkeep.advance(&told, id), None, "broker {broker} did not say so");
        assert_eq!(upkeep.next_wake(at(0)), Some(LOOK_AT_PURGED));
        acted.insert(BrokerId::new(broker).unwrap(), purged_at);
    }
    let told = Moment {
        acted: &acted,
        // The list is trimmed even if the cluster time is unknown.
        wall_ms: None,
        ..moment(&image, VOTERS, at(0))
    };
    let forget = upkeep.advance(&told, id).unwrap();
    assert_eq!(forget, Command::ForgetPurged { through: purged_at });
    apply(&mut image, &forget);
    assert!(image.purged().is_empty());
}

#[test]
fn the_cluster_rises_unless_an_operator_decides_when() {
    let mut image = with_topic("0");
    delete(&mut image);
    image.replay(image.index, &[Change::FeatureLevel(FeatureLevel::FIRST)]);
    let brokers = [1, 2, 3].map(|broker| BrokerId::new(broker).unwrap());
    let spoken: Spoken = brokers.map(|broker| (broker, FeatureLevel::NEWEST)).into();
    let told = Moment {
        spoken: &spoken,
        ..moment(&image, VOTERS, at(0))
    };
    assert_eq!(upkeep().without_rising().advance(&told, id), None);
    let raise = upkeep().advance(&told, id);
    assert_eq!(raise, Some(Command::RaiseFeatureLevel(FeatureLevel::NEWEST)));
    let mut waiting = upkeep();
    assert_eq!(waiting.advance(&moment(&image, VOTERS, at(0)), id), None);
    let wake = waiting.next_wake(at(0)).unwrap();
    assert!(wake > at(0) && wake < INTERVAL, "it looks again in {wake:?}");
}
