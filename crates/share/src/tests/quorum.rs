//! Quorum queues. The expected orders are those that RabbitMQ 4.2.5 gave.

use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::queue::configs::{
    DEAD_LETTER_EXCHANGE, DEAD_LETTER_STRATEGY, DELIVERY_LIMIT, DROP_DEAD, KEEP_AT_LIMIT, MAX_LENGTH,
    QUEUE_TYPE, TIME_TO_LIVE_MS,
};

use super::rig::Rig;
use super::{REJECT, RELEASE};
use crate::command::{CopyResult, DeadAction, Outcome, Request};
use crate::labels::PRIORITY_HEADER;
use crate::record::DeadCause;
use crate::report::Phase;

pub(super) fn quorum(configs: &[(&str, &str)], records: u64) -> Rig {
    let all = configs.iter().chain(&[(QUEUE_TYPE, "quorum")]);
    let all = all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Rig::new(QueueSettings::validated(&all.collect()).unwrap(), records)
}

/// Returns the offsets of all records, in hand-outs of this size.
fn order(rig: &mut Rig, step: u32) -> Vec<u64> {
    let mut all = Vec::new();
    while rig.counts()[0] > 0 {
        let mut got = rig.receive(2, step);
        got.acquired.ranges.sort_by_key(|range| range.rank);
        assert!(!got.records().is_empty());
        all.extend(got.records().into_iter().map(|(offset, _)| offset));
    }
    all
}

#[test]
fn requeued_records_go_first_with_a_limit_and_last_without() {
    for (limit, expected) in [
        ("2", [3, 1, 2, 0, 4, 5, 6, 7, 8]),
        ("-1", [0, 4, 5, 6, 7, 3, 1, 2, 8]),
    ] {
        for step in [1, 4, 100] {
            let mut rig = quorum(&[(DELIVERY_LIMIT, limit)], 8);
            let held = rig.receive(1, 5);
            assert!(
                [3, 1, 2]
                    .into_iter()
                    .all(|offset| rig.ack(&held, offset, Outcome::Requeue))
            );
            assert!(rig.ack(&held, 0, RELEASE) && rig.ack(&held, 4, RELEASE));
            rig.publish(1);
            assert_eq!(order(&mut rig, step), expected);
        }
    }
}

#[test]
fn two_urgent_records_go_for_each_normal_one() {
    for step in [1, 100] {
        let mut rig = quorum(&[], 0);
        rig.headers
            .extend((0..10).map(|offset| (offset, (PRIORITY_HEADER, offset.to_string()))));
        rig.publish(10);
        assert_eq!(order(&mut rig, step), [5, 6, 0, 7, 8, 1, 9, 2, 3, 4]);
    }
}

#[test]
fn every_third_turn_takes_the_oldest_record() {
    let mut rig = quorum(&[], 15);
    rig.receive(1, 14);
    rig.headers.insert(15, (PRIORITY_HEADER, "5".to_owned()));
    rig.publish(1);
    assert_eq!(order(&mut rig, 1), [14, 15]);
}

#[test]
fn length_drops_in_the_order_of_delivery() {
    let mut rig = quorum(&[(MAX_LENGTH, "4")], 0);
    rig.headers
        .extend([0, 2, 4, 6].map(|offset| (offset, (PRIORITY_HEADER, "9".to_owned()))));
    rig.publish(7);
    assert_eq!(order(&mut rig, 1), [4, 6, 3, 5]);
}

#[test]
fn urgent_record_behind_a_backlog_is_found_once_work_has_begun() {
    let mut rig = quorum(&[], 0);
    rig.headers.insert(29_999, (PRIORITY_HEADER, "9".to_owned()));
    rig.publish(30_000);
    assert_eq!([0; 2].map(|_| rig.receive(1, 1).records()[0].0), [0, 29_999]);
}

#[test]
fn default_limit_drops_nothing() {
    let mut rig = quorum(
        &[
            (DELIVERY_LIMIT, "1"),
            (DROP_DEAD, "true"),
            (KEEP_AT_LIMIT, "true"),
        ],
        2,
    );
    let held = rig.receive(1, 2);
    assert!(rig.ack(&held, 0, Outcome::Requeue) && rig.ack(&held, 1, REJECT));
    assert_eq!(
        (rig.counts(), rig.phase(0)),
        ([0, 0, 0, 1], Phase::Dead(DeadCause::DeliveryLimit))
    );
}

#[test]
fn at_least_once_letter_stays_without_an_exchange() {
    let mut rig = quorum(&[(DROP_DEAD, "true"), (DEAD_LETTER_STRATEGY, "at-least-once")], 1);
    let held = rig.receive(1, 1);
    assert!(rig.ack(&held, 0, REJECT));
    assert_eq!(rig.counts(), [0, 0, 0, 1]);
}

#[test]
fn deferred_letter_stays_and_is_tried_ever_less_often() {
    let mut rig = quorum(&[(DEAD_LETTER_EXCHANGE, "failed")], 1);
    let held = rig.receive(1, 1);
    assert!(rig.ack(&held, 0, REJECT));
    let attempts = [10, 590, 600].map(|seconds| {
        let second = |_: &u32| {
            rig.pass(Duration::from_secs(1));
            rig.copy(CopyResult::Deferred)
        };
        (0..seconds).filter(second).count()
    });
    assert_eq!((attempts[0], attempts[2], rig.counts()), (10, 10, [0, 0, 0, 1]));
}

#[test]
fn redriven_letter_of_a_delay_queue_expires_again() {
    let mut rig = quorum(&[(DEAD_LETTER_EXCHANGE, "work"), (TIME_TO_LIVE_MS, "1000")], 1);
    rig.pass(Duration::from_secs(2));
    assert!(rig.copy(CopyResult::Deferred));
    rig.call(Request::Dead(DeadAction::Redrive, None));
    assert_eq!(rig.counts(), [1, 0, 0, 0]);
    rig.pass(Duration::from_secs(2));
    assert_eq!(rig.phase(0), Phase::Dead(DeadCause::Expired));
}
