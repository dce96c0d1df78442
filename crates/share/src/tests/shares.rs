//! The queues' shares of a coordinator.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_types::QueueId;

use super::rig::{Rig, metadata, place};
use crate::command::Outcome;
use crate::labels::PRIORITY_HEADER;
use crate::report::Hindrance;
use crate::scan::EXPIRES_AT_HEADER;
use crate::{Limits, Shares};

fn id(number: u8) -> QueueId {
    QueueId::from_slice(&[number; 16]).unwrap()
}

/// Gives a queue `entries`, and then hundreds more while it has room. Returns what it has then.
fn fill(shares: &Shares, number: u8, creator: &str, mut entries: usize) -> usize {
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
        let shares = Shares::default();
        shares.join(Limits::default().coordinator_entries);
        assert_eq!(fill(&shares, 1, "", stored), held);
        assert_eq!(fill(&shares, 2, "", 0), 100_400);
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
    let shares = Shares::default();
    shares.join(Limits::default().coordinator_entries);
    for number in 1..=200 {
        fill(&shares, number, "ada", 10_000);
    }
    assert_eq!(fill(&shares, 201, "bob", 0), 100_400);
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

#[test]
fn coordinators_of_a_broker_lend_each_other_their_room() {
    let shares = Shares::default();
    shares.join(10_000);
    shares.join(10_000);
    assert_eq!(fill(&shares, 1, "ada", 0), 9800);
    shares.leave(10_000, [id(1)].iter());
    assert_eq!(fill(&shares, 2, "ada", 0), 4900);
}

#[test]
fn search_for_urgent_records_stops_before_the_share_is_used_up() {
    let mut settings = QueueSettings::default();
    settings.ranking.max_priority = 9;
    let limits = Limits {
        coordinator_entries: 100_000,
        ..Limits::default()
    };
    let mut rig = Rig::with_limits(settings, limits, 0);
    for offset in 0..50_000 {
        rig.headers
            .insert(offset, (PRIORITY_HEADER, (offset % 2).to_string()));
    }
    rig.publish(50_000);
    assert!((46_000..49_000).contains(&entries(&rig)), "{}", entries(&rig));
}

fn entries(rig: &Rig) -> usize {
    rig.executor.machine().list(place()).unwrap().1.len()
}

/// Returns a queue with 500 records that expire a second apart.
fn expiring(settings: QueueSettings, limits: Limits) -> Rig {
    let mut rig = Rig::with_limits(settings, limits, 0);
    for offset in 0..500 {
        let at_ms = rig.now.wall_ms + 1000 * (offset + 1);
        rig.headers
            .insert(offset as u64, (EXPIRES_AT_HEADER, at_ms.to_string()));
    }
    rig.publish(500);
    rig
}

#[test]
fn backlog_with_a_ttl_stays_small_while_each_record_expires_in_time() {
    let time_to_live = Some(Duration::from_hours(24));
    let mut rig = expiring(
        QueueSettings {
            time_to_live,
            ..QueueSettings::default()
        },
        Limits::default(),
    );
    rig.pass(Duration::from_millis(500));
    for dead in 0..400 {
        assert!(entries(&rig) < 60 && rig.counts()[3] == dead, "after {dead} s");
        rig.pass(Duration::from_secs(1));
    }
    assert_eq!(rig.receive(1, 1).records(), [(400, 1)]);
    assert!(entries(&rig) < 60);
}

#[test]
fn records_that_expire_out_of_order_become_one_dead_run() {
    let mut rig = Rig::new(QueueSettings::default(), 0);
    for offset in 0..500 {
        let at_ms = rig.now.wall_ms + 60_000 - 30_000 * (offset % 2);
        rig.headers
            .insert(offset as u64, (EXPIRES_AT_HEADER, at_ms.to_string()));
    }
    rig.publish(500);
    rig.pass(Duration::from_secs(40));
    assert_eq!(rig.counts(), [250, 0, 0, 250]);
    rig.pass(Duration::from_secs(40));
    assert_eq!(rig.counts(), [0, 0, 0, 500]);
    assert!(entries(&rig) < 10, "{} entries", entries(&rig));
}

#[test]
fn queue_at_its_share_looks_less_far_and_delivers_all() {
    let limits = Limits {
        coordinator_entries: 100,
        ..Limits::default()
    };
    let mut rig = expiring(QueueSettings::default(), limits);
    for offset in 0..500 {
        let got = rig.receive(1, 1);
        assert!(got.records() == [(offset, 1)] && rig.ack(&got, offset, Outcome::Accept));
        assert!(entries(&rig) <= 100);
    }
}

#[test]
fn failing_workers_split_no_run_beyond_the_share_and_that_shows() {
    let limits = Limits {
        coordinator_entries: 400,
        ..Limits::default()
    };
    for time_to_live in [None, Some(Duration::from_hours(24))] {
        let settings = QueueSettings {
            time_to_live,
            ..QueueSettings::default()
        };
        let mut rig = Rig::with_limits(settings, limits, 1000);
        for offset in 0..1000 {
            let got = rig.receive(1, 1);
            if got.records().is_empty() {
                break;
            }
            let delay = Some(Duration::from_secs(offset + 1));
            assert!(rig.ack(&got, offset, Outcome::Release { delay, reason: None }));
        }
        assert!((100..400).contains(&entries(&rig)), "{}", entries(&rig));
        let hindrance = rig.report().partitions.remove(0).hindrance;
        assert_matches!(hindrance, Some(Hindrance::Crowded(..)));
        rig.pass(Duration::from_secs(1000));
        assert_eq!(rig.receive(1, 1000).records().len(), 1000);
    }
}
