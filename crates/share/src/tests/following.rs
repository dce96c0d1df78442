//! The queues that new metadata makes a coordinator visit.

use std::sync::Arc;

use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::security::Entry;
use tidelog_cluster::{Change, ClusterImage, MetadataIndex, TopicConfigs};
use tidelog_coordinator::Machine;
use tidelog_types::{Actor, Offset, TopicId};

use super::rig::{Rig, metadata};
use crate::command::Acquire;

fn after(rig: &Rig, index: u64, changes: &[Change]) -> Arc<ClusterImage> {
    let mut image = Arc::clone(&rig.metadata);
    Arc::make_mut(&mut image).replay(MetadataIndex(index), changes);
    image
}

#[test]
fn other_topics_and_users_leave_a_queue_at_rest() {
    let mut rig = Rig::new(QueueSettings::default(), 0);
    rig.follow(after(&rig, 11, &[]));
    let topic = Change::Topic {
        topic_id: TopicId::from_slice(&[77; 16]).unwrap(),
        name: "other".parse().unwrap(),
        configs: TopicConfigs::default(),
        deletion: None,
        creator: None,
    };
    let user = Change::SecuritySet(Entry::User("ada".parse().unwrap(), Arc::default()));
    let image = after(&rig, 12, &[topic, user]);
    let machine = rig.executor.machine_mut();
    machine.follow(image);
    assert!(machine.next_deadline() > rig.now.monotonic);
    machine.follow(metadata(13, None));
    assert_eq!(machine.next_deadline(), rig.now.monotonic);
}

#[test]
fn queue_that_existed_only_in_skipped_images_is_dropped() {
    let mut rig = Rig::new(QueueSettings::default(), 2);
    rig.metadata = metadata(5, None);
    rig.fail_over(0);
    rig.follow(after(&rig, 9, &[]));
    assert!(rig.executor.machine().stored().next().is_some());
    rig.follow(after(&rig, 11, &[]));
    assert_eq!(rig.executor.machine().stored().count(), 0);
}

#[test]
fn user_that_existed_only_in_skipped_images_loses_its_locks() {
    let mut rig = Rig::new(QueueSettings::default(), 1);
    let (user, known_at) = ("ada".parse().unwrap(), 50);
    let acquire = Acquire {
        actor: Some(Arc::new(Actor { user, known_at })),
        ..rig.acquire(1, 1)
    };
    rig.receive_by(acquire);
    rig.follow(after(&rig, 49, &[]));
    assert_eq!(rig.counts(), [0, 1, 0, 0]);
    let written = rig.log.len();
    rig.follow(after(&rig, 51, &[]));
    assert!(rig.log.len() > written);
    assert_eq!(rig.receive(2, 1).records(), [(0, 2)]);
}

#[test]
fn backlog_is_read_without_a_command_until_its_queue_is_deleted() {
    let mut rig = Rig::new(QueueSettings::default(), 3);
    rig.receive(1, 1);
    let backlog = rig.executor.machine().backlogs()[0];
    assert_eq!((backlog.counts.available, backlog.counts.acquired), (2, 1));
    assert_eq!(backlog.scanned_end, Some(Offset(3)));
    rig.follow(metadata(13, None));
    assert!(rig.executor.machine().backlogs().is_empty());
}
