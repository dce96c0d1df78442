//! The queues' shares of a coordinator.

use std::sync::Arc;

use tidelog_cluster::queue::QueueSettings;
use tidelog_types::QueueId;

use super::rig::{Rig, metadata, place};
use crate::command::Outcome;
use crate::{Limits, Shares};

fn id(number: u8) -> QueueId {
    QueueId::from_slice(&[number; 16]).unwrap()
}

/// Gives a queue `entries`, and then hundreds more while it has room. Returns what it has then.
fn fill(shares: &mut Shares, number: u8, creator: &str, mut entries: usize) -> usize {
    let mut queue = Arc::clone(&metadata(1, Some(QueueSettings::default())).queues[&place().queue]);
    Arc::make_mut(&mut queue).extras.creator = creator.parse().ok();
    loop {
        shares.set(id(number), Some(&queue), entries);
        if !shares.has_room(id(number)) {
            return entries;
        }
        entries += 100;
    }
}

#[test]
fn largest_queue_leaves_room_even_above_its_share() {
    for (stored, held) in [(0, 501_800), (2_000_000, 2_000_000)] {
        let mut shares = Shares::new(Limits::default().coordinator_entries);
        assert_eq!(fill(&mut shares, 1, "", stored), held);
        assert_eq!(fill(&mut shares, 2, "", 0), 100_400);
        assert_eq!(
            shares.largest(id(2)).unwrap(),
            format!("queue \"payment\" holds {held}")
        );
        shares.set(id(1), None, held);
        assert!(shares.has_room(id(2)));
    }
}

#[test]
fn user_with_many_queues_leaves_room_to_others() {
    let mut shares = Shares::new(Limits::default().coordinator_entries);
    for number in 1..=200 {
        fill(&mut shares, number, "ada", 10_000);
    }
    assert_eq!(fill(&mut shares, 201, "bob", 0), 100_400);
    assert!(shares.largest(id(201)).unwrap().contains("user ada"));
}

#[test]
fn queue_above_its_share_loads_whole_and_drains() {
    let limits = Limits {
        coordinator_entries: 8,
        crowded_list_entries: 1,
        ..Limits::default()
    };
    let mut rig = Rig::with_limits(QueueSettings::default(), limits, 9);
    let held: Vec<_> = (1..=9).map(|session| rig.receive(session, 1)).collect();
    rig.fail_over(0);
    rig.publish(1);
    assert_eq!(rig.counts(), [0, 9, 0, 0]);
    for (offset, got) in (0..).zip(&held) {
        assert!(rig.ack(got, offset, Outcome::Accept));
    }
    assert_eq!(rig.receive(1, 1).records(), [(9, 1)]);
}
