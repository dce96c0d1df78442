//! Consumers, whose room counts between two requests.

use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::routing::{Consumer, ConsumerId, Entry, Stamp};
use tidelog_cluster::{BrokerIncarnation, Change, MetadataIndex};
use tidelog_types::{BrokerEpoch, BrokerId};

use super::RELEASE;
use super::rig::{LOCK, Rig, place};
use crate::command::Outcome;
use crate::limits::{CREDIT_TERM, RANK_TERM, SHARE_TERM};
use crate::record::DeadCause;
use crate::report::Phase;
use crate::scan::EXPIRES_AT_HEADER;
use crate::{Grant, RequestId};

fn count(rig: &mut Rig, request: (RequestId, Grant)) -> usize {
    rig.consumed(request).map_or(0, |got| got.records().len())
}

/// Returns a queue whose consumer has got a first record, and has room for nine more.
fn between_requests(settings: QueueSettings) -> Rig {
    let mut rig = Rig::new(settings, 0);
    rig.consume(1, 10, 0);
    rig.publish(1);
    rig
}

fn short() -> QueueSettings {
    QueueSettings {
        max_length: Some(2),
        ..QueueSettings::default()
    }
}

#[test]
fn burst_is_divided_also_among_consumers_between_requests() {
    let mut rig = Rig::new(QueueSettings::default(), 0);
    let first = [1, 2, 3, 4].map(|session| rig.consume(session, 250, 0));
    rig.publish(2);
    rig.publish(98);
    assert_eq!(first.map(|request| count(&mut rig, request)), [1, 1, 25, 25]);
    let second = [4, 3, 2, 1].map(|session| rig.consume(session, 250, 0));
    assert_eq!(second.map(|request| count(&mut rig, request)), [0, 0, 24, 24]);
}

#[test]
fn consumers_with_little_room_leave_equal_parts_to_the_others() {
    let mut rig = Rig::new(QueueSettings::default(), 0);
    let all = [(1, 250), (2, 2), (3, 2), (4, 250)].map(|(session, room)| rig.consume(session, room, 0));
    rig.publish(100);
    assert_eq!(all.map(|request| count(&mut rig, request)), [48, 2, 2, 48]);
}

#[test]
fn room_that_a_waiting_consumer_gains_counts_for_its_part() {
    let mut rig = Rig::new(QueueSettings::default(), 6);
    let first = rig.consume(1, 10, 0);
    let got = rig.consumed(first).unwrap();
    let all = [rig.consume_up_to(4, (1, 10, 0)), rig.consume(2, 250, 0)];
    for offset in 0..6 {
        assert!(rig.ack(&got, offset, Outcome::Accept));
    }
    rig.publish(100);
    assert_eq!(all.map(|request| count(&mut rig, request)), [4, 90]);
    let next = rig.consume_up_to(6, (1, 10, 0));
    assert_eq!(count(&mut rig, next), 6);
}

#[test]
fn part_of_a_silent_consumer_goes_to_short_polls_at_once_and_to_others_soon() {
    let mut rig = between_requests(QueueSettings::default());
    rig.consume(2, 10, 0);
    rig.publish(8);
    let again = rig.consume(2, 10, 0);
    assert_eq!(rig.receive(3, 1).records(), [(5, 1)]);
    assert_eq!(count(&mut rig, again), 0);
    rig.pass(SHARE_TERM);
    assert_eq!(count(&mut rig, again), 3);
}

#[test]
fn lower_priority_gets_only_what_the_higher_has_no_room_for() {
    let mut rig = Rig::new(QueueSettings::default(), 0);
    let requests = [rig.consume(1, 100, 0), rig.consume(2, 10, 5)];
    rig.publish(4);
    rig.publish(9);
    assert_eq!(requests.map(|request| count(&mut rig, request)), [3, 4]);
}

#[test]
fn consumer_that_stopped_reading_keeps_nothing_from_a_lower_priority() {
    let mut rig = Rig::new(QueueSettings::default(), 0);
    rig.consume(1, 100, 5);
    rig.publish(1);
    let standby = rig.consume(2, 100, 0);
    rig.publish(9);
    assert_eq!(count(&mut rig, standby), 0);
    rig.pass(RANK_TERM + SHARE_TERM);
    assert_eq!(count(&mut rig, standby), 9);
}

#[test]
fn report_tells_a_successor_that_a_record_expires_soon() {
    let mut rig = Rig::new(QueueSettings::default(), 0);
    rig.headers
        .insert(0, (EXPIRES_AT_HEADER, (rig.now.wall_ms + 50_000).to_string()));
    rig.publish(1);
    assert!(!rig.report().expires_soon);
    rig.pass(Duration::from_secs(25));
    assert!(rig.report().expires_soon);
}

#[test]
fn length_spares_the_first_records_until_the_credit_ends() {
    for cancels in [false, true] {
        let mut rig = between_requests(short());
        rig.publish(12);
        assert_eq!(
            (rig.counts(), rig.phase(10)),
            ([11, 1, 0, 1], Phase::Dead(DeadCause::Overflow))
        );
        if cancels {
            rig.receive(1, 1);
        } else {
            rig.pass(2 * CREDIT_TERM);
            assert_eq!(rig.counts()[0], 11, "the consumer is busy with its first record");
            rig.pass(short().lock);
        }
        assert_eq!(rig.counts()[0], 2);
    }
}

#[test]
fn accept_gives_a_full_consumer_room_before_its_request() {
    let mut rig = Rig::new(short(), 1);
    let request = rig.consume(1, 1, 0);
    let held = rig.consumed(request).unwrap();
    rig.pass(2 * CREDIT_TERM);
    assert!(rig.ack(&held, 0, Outcome::Accept));
    rig.publish(3);
    assert_eq!(rig.counts(), [3, 0, 0, 0]);
}

#[test]
fn only_records_beyond_the_room_expire_on_arrival() {
    let mut rig = between_requests(QueueSettings {
        time_to_live: Some(Duration::ZERO),
        ..QueueSettings::default()
    });
    rig.publish(12);
    rig.pass(Duration::from_secs(1));
    assert_eq!(rig.counts(), [9, 1, 0, 3]);
    let held = rig.receive(2, 1);
    assert!(rig.ack(&held, 1, RELEASE));
    assert_eq!(rig.phase(1), Phase::Dead(DeadCause::Expired));
    rig.pass(2 * CREDIT_TERM);
    assert_eq!(rig.counts(), [0, 1, 0, 12], "the consumer has stopped reading");
}

#[test]
fn new_coordinator_lets_nothing_expire_until_its_consumer_is_full_or_late() {
    for returns in [true, false] {
        let mut rig = Rig::new(
            QueueSettings {
                time_to_live: Some(Duration::ZERO),
                ..QueueSettings::default()
            },
            0,
        );
        let (mut image, index) = ((*rig.metadata).clone(), MetadataIndex(rig.metadata.index.0 + 1));
        let owner = BrokerIncarnation {
            broker: BrokerId::new(1).unwrap(),
            epoch: BrokerEpoch(1),
        };
        let consumer = Consumer {
            queue: place().queue,
            tag: "tag".into(),
            exclusive: false,
        };
        let entry = Entry::Consumer(ConsumerId { owner, number: 1 }, consumer);
        image.replay(
            index,
            &[Change::RoutingSet(
                entry,
                Stamp {
                    index,
                    ..Stamp::default()
                },
            )],
        );
        rig.follow(image.into());
        rig.fail_over(0);
        rig.headers
            .insert(0, (EXPIRES_AT_HEADER, (rig.now.wall_ms - 100).to_string()));
        rig.publish(3);
        rig.pass(CREDIT_TERM / 2);
        assert_eq!(rig.counts(), [3, 0, 0, 0]);
        if returns {
            rig.consume(1, 2, 0);
            assert_eq!(rig.counts(), [0, 2, 0, 1]);
        } else {
            rig.pass(CREDIT_TERM / 2);
            assert_eq!(rig.counts(), [0, 0, 0, 3]);
        }
    }
}

#[test]
fn last_repetition_holds_up_no_amqp_consumer() {
    let mut rig = Rig::new(
        QueueSettings {
            delivery_limit: Some(2),
            ..QueueSettings::default()
        },
        3,
    );
    let held = rig.receive(1, 3);
    assert!(rig.ack(&held, 0, Outcome::Renew { lock: Some(2 * LOCK) }));
    rig.pass(LOCK);
    for expected in [&[(1, 2), (2, 2), (3, 1)][..], &[(4, 1)]] {
        rig.publish(1);
        let request = rig.consume(1, 10, 0);
        assert_eq!(rig.consumed(request).unwrap().records(), expected);
    }
}
