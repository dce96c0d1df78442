//! Changes of the delay and the time to live while records wait (W20).

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::{ClusterImage, level};
use tidelog_types::Offset;

use super::RELEASE;
use super::rig::{Rig, metadata, place};
use crate::command::{DeadAction, Outcome};
use crate::scan::{DELIVER_AT_HEADER, EXPIRES_AT_HEADER};
use crate::{Limits, Request};

/// Returns metadata in which the queue has this delay and time to live, in minutes.
fn timed(index: u64, delay: u64, time_to_live: Option<u64>) -> Arc<ClusterImage> {
    let settings = QueueSettings {
        delay: Duration::from_mins(delay),
        time_to_live: time_to_live.map(Duration::from_mins),
        ..QueueSettings::default()
    };
    let mut image = metadata(index, Some(settings));
    Arc::make_mut(&mut image).feature_level = level::SIXTH;
    image
}

/// Returns an empty queue, whose records will all have the present time.
fn queue(delay: u64, time_to_live: Option<u64>) -> Rig {
    let mut rig = Rig::new(QueueSettings::default(), 0);
    rig.timestamps = (0..5000).map(|offset| (offset, rig.now.wall_ms)).collect();
    rig.follow(timed(11, delay, time_to_live));
    rig
}

fn counts_after(rig: &mut Rig, minutes: u64) -> [u64; 4] {
    rig.pass(Duration::from_mins(minutes));
    rig.counts()
}

#[test]
fn longer_ttl_saves_waiting_and_held_records() {
    let mut rig = queue(0, Some(2));
    rig.headers
        .insert(9, (EXPIRES_AT_HEADER, (rig.now.wall_ms + 300_000).to_string()));
    rig.publish(10);
    let held = rig.receive(1, 3);
    rig.follow(timed(12, 0, Some(10)));
    assert!(rig.ack(&held, 0, Outcome::Accept) && rig.ack(&held, 1, RELEASE));
    assert_eq!(counts_after(&mut rig, 3), [9, 0, 0, 0]);
    assert_eq!(counts_after(&mut rig, 3), [8, 0, 0, 1], "its own expiry stays");
    assert_eq!(counts_after(&mut rig, 5), [0, 0, 0, 9]);
}

#[test]
fn new_ttl_expires_each_record_by_its_append() {
    let mut rig = queue(0, None);
    rig.timestamps = (0..5000)
        .map(|at| (at, rig.now.wall_ms - (5000 - at as i64) * 1000))
        .collect();
    rig.publish(5000);
    rig.follow(timed(12, 0, Some(10)));
    assert_eq!(rig.counts(), [599, 0, 0, 4401]);
    assert_eq!(counts_after(&mut rig, 5), [299, 0, 0, 4701]);
}

#[test]
fn small_list_stays_small_and_expires_nothing_early() {
    let limits = Limits {
        list_entries: 100,
        ..Limits::default()
    };
    let mut rig = Rig::with_limits(QueueSettings::default(), limits, 0);
    rig.follow(timed(11, 0, None));
    rig.timestamps = (0..500)
        .map(|at| (at, rig.now.wall_ms - (500 - at as i64) * 1000))
        .collect();
    rig.publish(500);
    rig.follow(timed(12, 0, Some(10)));
    assert!(rig.executor.machine().list(place()).unwrap().1.len() < 100);
    assert!((299..399).contains(&counts_after(&mut rig, 5)[0]));
    assert_eq!(counts_after(&mut rig, 5), [0, 0, 0, 500]);
}

#[test]
fn removed_ttl_outlasts_a_silent_leader_and_old_metadata() {
    let mut rig = queue(0, Some(2));
    rig.publish(10);
    rig.leader.high_watermark = Offset(0);
    rig.follow(timed(12, 0, None));
    rig.metadata = timed(11, 0, Some(2));
    rig.fail_over(0);
    assert_eq!(counts_after(&mut rig, 3), [10, 0, 0, 0]);
    rig.publish(1);
    assert_eq!(counts_after(&mut rig, 3), [11, 0, 0, 0]);
}

#[test]
fn longer_ttl_does_not_expire_a_redriven_record() {
    let mut rig = queue(0, Some(1));
    rig.publish(1);
    assert_eq!(counts_after(&mut rig, 5), [0, 0, 0, 1]);
    rig.call(Request::Dead(DeadAction::Redrive, None));
    rig.follow(timed(12, 0, Some(2)));
    assert_eq!(rig.counts(), [1, 0, 0, 0]);
}

#[test]
fn shorter_delay_frees_records_that_wait_long_or_would_expire() {
    for (delay, time_to_live, available) in [(600, None, 2), (15, None, 0), (15, Some(5), 2)] {
        let mut rig = queue(delay, None);
        rig.headers
            .insert(1, (DELIVER_AT_HEADER, (rig.now.wall_ms + 3_600_000).to_string()));
        rig.publish(3);
        rig.follow(timed(12, 0, time_to_live));
        assert_eq!(rig.counts(), [available, 0, 3 - available, 0]);
    }
}

#[test]
fn shorter_backoff_frees_released_records_but_keeps_a_workers_delay() {
    let with_backoff = |backoff| QueueSettings {
        backoff,
        max_backoff: backoff,
        ..QueueSettings::default()
    };
    let mut rig = Rig::new(with_backoff(Duration::from_hours(120)), 2);
    let held = rig.receive(1, 2);
    let later = Outcome::Release {
        delay: Some(Duration::from_hours(1)),
        reason: None,
    };
    assert!(rig.ack(&held, 0, RELEASE) && rig.ack(&held, 1, later));
    rig.follow(metadata(11, Some(with_backoff(Duration::from_mins(2)))));
    assert_eq!(counts_after(&mut rig, 1), [0, 0, 2, 0]);
    assert_eq!(counts_after(&mut rig, 1), [1, 0, 1, 0]);
}
