//! Tests of plans for broker 1. Each test lists the broker's existing replicas.

use std::collections::BTreeSet;

use tidelog_types::{LeaderEpoch, PartitionEpoch, PartitionIndex, PartitionRegistration, TopicName};

use super::*;
use crate::change::Change;
use crate::configs::TopicConfigs;
use crate::ids::FeatureLevel;
use crate::image::{Deletion, MetadataIndex};
use crate::testing::{image, incarnation};

const REGISTERED: BrokerEpoch = BrokerEpoch(5);

fn local() -> BrokerId {
    BrokerId::new(1).unwrap()
}

fn topic(number: u8) -> TopicId {
    TopicId::from_slice(&[number; 16]).unwrap()
}

fn partition(number: u8) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: topic(number),
        partition: PartitionIndex(0),
    }
}

/// Returns an image with unfenced brokers 1 and 2, and no topics.
fn brokers() -> ClusterImage {
    image(5, &[(incarnation(1, 5), false), (incarnation(2, 2), false)])
}

/// Returns the next image, with a new single-partition topic on `replicas`.
fn with_topic(mut image: ClusterImage, number: u8, replicas: &[u32]) -> ClusterImage {
    let replicas: Vec<_> = replicas.iter().filter_map(|id| BrokerId::new(*id)).collect();
    let name: TopicName = format!("topic-{number}").parse().unwrap();
    let made = Change::Topic {
        topic_id: topic(number),
        name,
        configs: TopicConfigs::default(),
        deletion: None,
    };
    let registration = PartitionRegistration {
        isr: replicas.clone(),
        leader: replicas.first().copied(),
        replicas,
        elr: Vec::new(),
        last_known_leader: None,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(0),
        min_insync_replicas: 1,
        created_ms: 0,
    };
    let placed = Change::Partition {
        partition: partition(number),
        registration,
        unclean: false,
    };
    image.replay(MetadataIndex(image.index.0 + 1), &[made, placed]);
    image
}

fn purged(mut image: ClusterImage, number: u8) -> ClusterImage {
    let at = MetadataIndex(image.index.0 + 1);
    let topic_id = topic(number);
    image.replay(at, &[Change::TopicPurged { topic_id, at }]);
    image
}

/// Returns the next image, in which the topic is deleted but restorable.
fn deleted(mut image: ClusterImage, number: u8) -> ClusterImage {
    let known = image.topic(topic(number)).unwrap();
    let (partition, registration) = known.iter().next().unwrap();
    let registration = PartitionRegistration {
        leader: None,
        ..registration.clone()
    };
    let deleted = Change::Topic {
        topic_id: known.id,
        name: known.name.clone(),
        configs: known.configs.clone(),
        deletion: Some(Deletion {
            deleted_ms: 1,
            purge_ms: 2,
        }),
    };
    let retired = Change::Partition {
        partition,
        registration,
        unclean: false,
    };
    image.replay(MetadataIndex(image.index.0 + 1), &[deleted, retired]);
    image
}

/// Returns the partitions of the topics in `replicas` that `plan` deletes.
fn gone(plan: &Plan, image: &ClusterImage, replicas: &[u8]) -> Vec<TopicIdPartition> {
    plan.gone(image, || replicas.iter().map(|number| partition(*number)))
}

/// Returns the state after applying `images` in order.
fn applied(images: &[&ClusterImage]) -> Applied {
    let mut applied = Applied::default();
    for image in images {
        let plan = applied.plan(image, local(), Some(REGISTERED), |_| true).unwrap();
        applied.done(Arc::new((*image).clone()), &plan);
    }
    applied
}

fn plan(applied: &Applied, image: &ClusterImage, existing: &[u8]) -> Option<Plan> {
    let existing: BTreeSet<_> = existing.iter().map(|number| partition(*number)).collect();
    applied.plan(image, local(), Some(REGISTERED), |id| existing.contains(&id))
}

#[test]
fn r3_an_image_from_before_the_registration_gives_a_broker_nothing() {
    let image = with_topic(brokers(), 1, &[1]);
    let nothing = Applied::default();
    assert_eq!(nothing.plan(&image, local(), None, |_| false), None);
    assert_eq!(
        nothing.plan(&image, local(), Some(BrokerEpoch(7)), |_| false),
        None
    );
    assert!(
        nothing
            .plan(&image, local(), Some(BrokerEpoch(6)), |_| false)
            .is_some()
    );
}

#[test]
fn a_first_image_makes_what_is_missing_and_is_shown_to_all() {
    let image = with_topic(with_topic(with_topic(brokers(), 1, &[1, 2]), 2, &[2]), 3, &[2, 1]);
    let plan = plan(&Applied::default(), &image, &[1]).unwrap();
    assert_eq!((plan.make, plan.show), (vec![partition(3)], Show::All));
    assert!(plan.purged.is_empty());
    assert_eq!(plan.broker_epoch, REGISTERED);
    let alive = [
        (local(), BrokerEpoch(5)),
        (BrokerId::new(2).unwrap(), BrokerEpoch(2)),
    ];
    assert_eq!(plan.alive, BTreeMap::from(alive));
}

#[test]
fn a_later_image_is_shown_to_what_it_changes() {
    let first = with_topic(brokers(), 1, &[1]);
    let second = with_topic(first.clone(), 2, &[1]);
    let known = applied(&[&first]);
    let planned = plan(&known, &second, &[1]).unwrap();
    let both = vec![partition(2)];
    assert_eq!((planned.make, planned.show), (both.clone(), Show::These(both)));
    assert_eq!(plan(&known, &first, &[1]), None, "it was applied");
    assert_eq!(
        plan(&applied(&[&first, &second]), &first, &[1, 2]),
        None,
        "it is older"
    );
}

#[test]
fn a_broker_that_changes_concerns_every_replica() {
    let first = with_topic(brokers(), 1, &[1, 2]);
    let mut second = first.clone();
    let mut fenced = second.brokers.values().last().unwrap().as_ref().clone();
    fenced.fenced = true;
    second.replay(
        MetadataIndex(first.index.0 + 1),
        &[Change::Broker(Arc::new(fenced))],
    );
    let plan = plan(&applied(&[&first]), &second, &[1]).unwrap();
    assert_eq!((plan.make, plan.show), (vec![], Show::All));
    assert_eq!(plan.alive, BTreeMap::from([(local(), BrokerEpoch(5))]));
}

/// R12: a topic that is merely missing from the metadata must not be deleted.
#[test]
fn r12_replicas_are_deleted_where_their_topic_is_listed_as_purged_and_nowhere_else() {
    let first = with_topic(with_topic(brokers(), 1, &[1]), 2, &[1]);
    let second = purged(first.clone(), 1);
    let next = plan(&applied(&[&first]), &second, &[1, 2, 3]).unwrap();
    assert_eq!(gone(&next, &second, &[1, 2, 3]), [partition(1)]);
    // First a broker that was down during the purge, then a broker that has already applied it.
    let start = plan(&Applied::default(), &second, &[1, 2, 3]).unwrap();
    assert_eq!(gone(&start, &second, &[1, 2, 3]), [partition(1)]);
    let third = with_topic(second.clone(), 4, &[1]);
    let later = plan(&applied(&[&first, &second]), &third, &[2, 3]).unwrap();
    assert_eq!(gone(&later, &third, &[1, 2, 3]), []);
}

#[test]
fn replicas_of_a_deleted_topic_are_told_and_kept_and_none_is_made() {
    let first = with_topic(brokers(), 1, &[1]);
    let second = deleted(first.clone(), 1);
    let told = plan(&applied(&[&first]), &second, &[1]).unwrap();
    assert_eq!((told.make, told.show), (vec![], Show::These(vec![partition(1)])));
    let start = plan(&Applied::default(), &second, &[]).unwrap();
    assert_eq!((start.make, start.purged), (vec![], BTreeSet::new()));
    assert_eq!(second.kept_partition(partition(1)).unwrap().leader, None);
    assert!(second.partition(partition(1)).is_none());
}

#[test]
fn a_new_registration_sees_everything_anew_and_what_was_deleted_meanwhile() {
    let first = with_topic(with_topic(brokers(), 1, &[1]), 2, &[1]);
    let second = purged(first.clone(), 1);
    let known = applied(&[&first]);
    let plan = known
        .plan(&second, local(), Some(BrokerEpoch(8)), |_| true)
        .unwrap();
    assert_eq!((plan.purged, plan.show), ([topic(1)].into(), Show::All));
    let same = known.plan(&first, local(), Some(BrokerEpoch(7)), |_| true);
    assert_eq!(
        same.unwrap().show,
        Show::All,
        "the same image under a new registration"
    );
}

#[test]
fn r3_a_broker_serves_from_the_first_image_of_its_registration_until_it_is_fenced() {
    let mut standing = Standing::default();
    assert!(!standing.applied(BrokerEpoch(5)));
    assert!(standing.registered(BrokerEpoch(5)));
    assert!(!standing.serves());
    assert!(standing.applied(BrokerEpoch(5)));
    assert!(
        !standing.registered(BrokerEpoch(5)),
        "it is registered so already"
    );
    assert!(standing.serves());
    standing.fence();
    assert!(
        !standing.applied(BrokerEpoch(5)),
        "it was fenced in this registration"
    );
    assert!(standing.registered(BrokerEpoch(9)));
    assert!(
        !standing.applied(BrokerEpoch(5)),
        "an image of the registration before"
    );
    assert!(standing.applied(BrokerEpoch(9)));
}

/// The first feature level has no purged list.
#[test]
fn a_broker_that_registers_anew_removes_what_was_deleted_at_the_first_feature_level() {
    let mut before = with_topic(brokers(), 1, &[1]);
    before.feature_level = FeatureLevel::FIRST;
    let mut after = before.clone();
    after.replay(MetadataIndex(before.index.0 + 1), &[Change::TopicGone(topic(1))]);
    let mut applied = Applied::default();
    let plan = applied
        .plan(&before, local(), Some(REGISTERED), |_| true)
        .unwrap();
    applied.done(Arc::new(before), &plan);
    let anew = BrokerEpoch(after.index.0);
    let plan = applied.plan(&after, local(), Some(anew), |_| true).unwrap();
    assert_eq!(plan.purged, BTreeSet::from([topic(1)]));
}
