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
        creator: None,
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
        reassignment: None,
        removed: Vec::new(),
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
    image.replay(
        at,
        &[Change::TopicPurged {
            topic_id,
            at,
            erases: true,
        }],
    );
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
        creator: None,
    };
    let retired = Change::Partition {
        partition,
        registration,
        unclean: false,
    };
    image.replay(MetadataIndex(image.index.0 + 1), &[deleted, retired]);
    image
}

/// Returns the partitions that `plan` deletes, on a broker that has replicas of the topics numbered
/// in `replicas`.
fn gone(plan: &Plan, image: &ClusterImage, replicas: &[u8]) -> Vec<TopicIdPartition> {
    let held: BTreeSet<_> = replicas.iter().map(|number| partition(*number)).collect();
    plan.gone(image, |range| held.range(range).copied())
}

/// Returns the state after applying `images` in order.
fn applied(images: &[&ClusterImage]) -> AppliedImage {
    let mut applied = AppliedImage::default();
    for image in images {
        let plan = applied.plan(image, local(), Some(REGISTERED), |_| true).unwrap();
        applied.done(Arc::new((*image).clone()), &plan);
    }
    applied
}

fn plan(applied: &AppliedImage, image: &ClusterImage, existing: &[u8]) -> Option<Plan> {
    let existing: BTreeSet<_> = existing.iter().map(|number| partition(*number)).collect();
    applied.plan(image, local(), Some(REGISTERED), |id| existing.contains(&id))
}

#[test]
fn r3_image_before_registration_yields_no_plan() {
    let image = with_topic(brokers(), 1, &[1]);
    let nothing = AppliedImage::default();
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
fn first_image_creates_missing_replicas_and_notifies_all() {
    let image = with_topic(with_topic(with_topic(brokers(), 1, &[1, 2]), 2, &[2]), 3, &[2, 1]);
    let plan = plan(&AppliedImage::default(), &image, &[1]).unwrap();
    assert_eq!((plan.create, plan.notify), (vec![partition(3)], NotifyScope::All));
    assert!(plan.purged.is_empty());
    assert_eq!(plan.broker_epoch, REGISTERED);
    let alive = [
        (local(), BrokerEpoch(5)),
        (BrokerId::new(2).unwrap(), BrokerEpoch(2)),
    ];
    assert_eq!(plan.alive, BTreeMap::from(alive));
}

#[test]
fn later_image_notifies_only_changed_replicas() {
    let first = with_topic(brokers(), 1, &[1]);
    let second = with_topic(first.clone(), 2, &[1]);
    let known = applied(&[&first]);
    let planned = plan(&known, &second, &[1]).unwrap();
    let both = vec![partition(2)];
    assert_eq!(
        (planned.create, planned.notify),
        (both.clone(), NotifyScope::Only(both))
    );
    assert_eq!(plan(&known, &first, &[1]), None, "it was applied");
    assert_eq!(
        plan(&applied(&[&first, &second]), &first, &[1, 2]),
        None,
        "it is older"
    );
}

#[test]
fn broker_change_notifies_every_replica() {
    let first = with_topic(brokers(), 1, &[1, 2]);
    let mut second = first.clone();
    let mut fenced = second.brokers.values().last().unwrap().as_ref().clone();
    fenced.fenced = true;
    second.replay(
        MetadataIndex(first.index.0 + 1),
        &[Change::Broker(Arc::new(fenced))],
    );
    let plan = plan(&applied(&[&first]), &second, &[1]).unwrap();
    assert_eq!((plan.create, plan.notify), (vec![], NotifyScope::All));
    assert_eq!(plan.alive, BTreeMap::from([(local(), BrokerEpoch(5))]));
}

/// R12: a topic that is merely missing from the metadata must not be deleted.
#[test]
fn r12_only_purged_topics_are_deleted() {
    let first = with_topic(with_topic(brokers(), 1, &[1]), 2, &[1]);
    let second = purged(first.clone(), 1);
    let next = plan(&applied(&[&first]), &second, &[1, 2, 3]).unwrap();
    assert_eq!(gone(&next, &second, &[1, 2, 3]), [partition(1)]);
    // Two cases follow: a broker that was down during the purge, and a broker that has already
    // applied the purge.
    let start = plan(&AppliedImage::default(), &second, &[1, 2, 3]).unwrap();
    assert_eq!(gone(&start, &second, &[1, 2, 3]), [partition(1)]);
    let third = with_topic(second.clone(), 4, &[1]);
    let later = plan(&applied(&[&first, &second]), &third, &[2, 3]).unwrap();
    assert_eq!(gone(&later, &third, &[1, 2, 3]), []);
}

#[test]
fn deleted_topic_replicas_are_notified_and_kept() {
    let first = with_topic(brokers(), 1, &[1]);
    let second = deleted(first.clone(), 1);
    let update = plan(&applied(&[&first]), &second, &[1]).unwrap();
    assert_eq!(
        (update.create, update.notify),
        (vec![], NotifyScope::Only(vec![partition(1)]))
    );
    let start = plan(&AppliedImage::default(), &second, &[]).unwrap();
    assert_eq!((start.create, start.purged), (vec![], BTreeSet::new()));
    assert_eq!(second.kept_partition(partition(1)).unwrap().leader, None);
    assert!(second.partition(partition(1)).is_none());
}

#[test]
fn new_registration_replans_everything_including_purges() {
    let first = with_topic(with_topic(brokers(), 1, &[1]), 2, &[1]);
    let second = purged(first.clone(), 1);
    let known = applied(&[&first]);
    let plan = known
        .plan(&second, local(), Some(BrokerEpoch(8)), |_| true)
        .unwrap();
    assert_eq!((plan.purged, plan.notify), ([topic(1)].into(), NotifyScope::All));
    let same = known.plan(&first, local(), Some(BrokerEpoch(7)), |_| true);
    assert_eq!(
        same.unwrap().notify,
        NotifyScope::All,
        "the same image under a new registration"
    );
}

#[test]
fn r3_broker_serves_from_first_image_until_fenced() {
    let mut state = ServingState::default();
    assert!(!state.applied(BrokerEpoch(5)));
    assert!(state.registered(BrokerEpoch(5)));
    assert!(!state.serves());
    assert!(state.applied(BrokerEpoch(5)));
    assert!(!state.registered(BrokerEpoch(5)), "it is registered so already");
    assert!(state.serves());
    state.fence();
    assert!(
        !state.applied(BrokerEpoch(5)),
        "it was fenced in this registration"
    );
    assert!(state.registered(BrokerEpoch(9)));
    assert!(
        !state.applied(BrokerEpoch(5)),
        "an image of the registration before"
    );
    assert!(state.applied(BrokerEpoch(9)));
}

/// The first feature level has no purged list.
#[test]
fn reregistration_removes_topics_deleted_at_level_1() {
    let mut before = with_topic(brokers(), 1, &[1]);
    before.feature_level = FeatureLevel::FIRST;
    let mut after = before.clone();
    after.replay(MetadataIndex(before.index.0 + 1), &[Change::TopicGone(topic(1))]);
    let mut applied = AppliedImage::default();
    let plan = applied
        .plan(&before, local(), Some(REGISTERED), |_| true)
        .unwrap();
    applied.done(Arc::new(before), &plan);
    let anew = BrokerEpoch(after.index.0);
    let plan = applied.plan(&after, local(), Some(anew), |_| true).unwrap();
    assert_eq!(plan.purged, BTreeSet::from([topic(1)]));
}
