//! Dead letters that are refused (W22), or whose queue's configs change (W23).

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::level;
use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::queue::configs::{
    DEAD_LETTER_EXCHANGE, DEAD_LETTER_STRATEGY, DELIVERY_LIMIT, DROP_DEAD, TIME_TO_LIVE_MS,
};

use super::REJECT;
use super::rig::{Rig, metadata};
use crate::command::{Command, CopyResult, DeadLetters};
use crate::dispatch::untaken_letter;
use crate::drops::DropReason;
use crate::report::Hindrance;

const MINUTE: Duration = Duration::from_mins(1);
const EXCHANGE: (&str, &str) = (DEAD_LETTER_EXCHANGE, "failed");

fn configure(rig: &mut Rig, configs: &[(&str, &str)]) {
    let all = [(DROP_DEAD, "true")].iter().chain(configs);
    let all = all.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let settings = QueueSettings::validated(&all.collect()).unwrap();
    let mut image = metadata(rig.metadata.index.0 + 1, Some(settings));
    Arc::make_mut(&mut image).feature_level = level::SIXTH;
    rig.follow(image);
}

fn start(configs: &[(&str, &str)], records: u64) -> Rig {
    let mut rig = Rig::new(QueueSettings::default(), 0);
    configure(&mut rig, configs);
    rig.publish(records);
    rig
}

/// Answers jobs until the queue pauses, and returns the offsets that it has tried.
fn copy_all(rig: &mut Rig, is_taken: impl Fn(u64) -> bool) -> Vec<u64> {
    let mut tried = Vec::new();
    while let Some(DeadLetters {
        place, job, letters, ..
    }) = rig.copies.take()
    {
        tried.extend(letters.iter().map(|letter| letter.offset.0));
        assert!(tried.len() < 20_000, "the queue never pauses");
        let result = |offset| {
            if is_taken(offset) {
                CopyResult::Forwarded
            } else {
                CopyResult::Refused
            }
        };
        let copies = letters
            .iter()
            .map(|one| (one.offset, result(one.offset.0)))
            .collect();
        rig.submit(Command::DeadLettersWritten {
            place,
            job,
            copies,
            error: None,
        });
    }
    tried
}

#[test]
fn thousands_of_refused_letters_hold_up_no_other() {
    let mut rig = start(&[EXCHANGE, (TIME_TO_LIVE_MS, "1000")], 5000);
    let held = rig.receive(1, 1);
    rig.pass(Duration::from_secs(2));
    assert!(copy_all(&mut rig, |_| false).into_iter().eq(1..5000));

    assert!(rig.ack(&held, 0, REJECT));
    assert_eq!(copy_all(&mut rig, |_| true), [0]);
    rig.publish(3);
    rig.pass(Duration::from_secs(2));
    assert_eq!(copy_all(&mut rig, |_| true), [5000, 5001, 5002]);

    let mut tried = BTreeSet::new();
    for _ in 0..3 {
        rig.pass(MINUTE);
        let round = copy_all(&mut rig, |offset| offset == 4900);
        assert_eq!(round.len(), 2000);
        tried.extend(round);
    }
    assert_eq!((tried.len(), rig.counts()), (4999, [0, 0, 0, 4998]));

    rig.pass(MINUTE);
    assert_eq!((copy_all(&mut rig, |_| true).len(), rig.counts()), (4998, [0; 4]));
}

#[test]
fn letter_outlasts_its_exchange_and_a_failover() {
    let mut rig = start(&[EXCHANGE], 2);
    let held = rig.receive(1, 2);
    assert!(rig.ack(&held, 0, REJECT));
    configure(&mut rig, &[]);
    assert!(rig.ack(&held, 1, REJECT));
    rig.fail_over(0);
    assert_eq!(rig.counts(), [0, 0, 0, 1]);
    assert_matches!(
        rig.report().partitions[0].hindrance,
        Some(Hindrance::DeadLettersStuck(_))
    );
    configure(&mut rig, &[EXCHANGE]);
    assert_eq!((copy_all(&mut rig, |_| true), rig.counts()), (vec![0], [0; 4]));
}

#[test]
fn letter_returns_once_its_limit_and_destination_are_gone() {
    let keeps = (DROP_DEAD, "false");
    let mut rig = start(&[keeps, EXCHANGE, (DELIVERY_LIMIT, "1")], 2);
    let held = rig.receive(1, 1);
    assert!(rig.ack(&held, 0, REJECT));
    rig.receive(1, 1);
    rig.pass(MINUTE);
    configure(&mut rig, &[keeps, (DELIVERY_LIMIT, "1")]);
    assert_eq!(rig.counts(), [0, 0, 0, 2]);
    configure(&mut rig, &[keeps, (DELIVERY_LIMIT, "-1")]);
    rig.fail_over(0);
    assert_eq!(rig.receive(1, 2).records(), [(1, 1)]);
    assert_eq!(rig.counts()[3], 1);
}

#[test]
fn letter_awaits_its_route_by_the_strategy_of_its_death() {
    let mut rig = start(&[EXCHANGE, (DEAD_LETTER_STRATEGY, "at-least-once")], 2);
    let held = rig.receive(1, 2);
    assert!(rig.ack(&held, 0, REJECT));
    configure(&mut rig, &[EXCHANGE]);
    assert!(rig.ack(&held, 1, REJECT));
    rig.fail_over(0);
    let letters = rig.copies.take().unwrap().letters;
    let untaken = letters
        .iter()
        .map(|letter| untaken_letter(&QueueSettings::default(), letter.duty, DropReason::NoRoute));
    assert!(untaken.eq([CopyResult::Deferred, CopyResult::Dropped(DropReason::NoRoute)]));
}

#[test]
fn coordinator_with_older_configs_lets_nothing_expire() {
    let mut rig = start(&[], 3);
    let older = Arc::clone(&rig.metadata);
    configure(&mut rig, &[EXCHANGE, (TIME_TO_LIVE_MS, "1000")]);
    let newer = std::mem::replace(&mut rig.metadata, older);
    rig.fail_over(0);
    rig.pass(MINUTE);
    assert_eq!(rig.counts(), [3, 0, 0, 0]);
    rig.follow(newer);
    assert_eq!(copy_all(&mut rig, |_| true), [0, 1, 2]);
}

#[test]
fn lock_that_runs_out_does_not_use_up_a_record_that_would_be_dropped() {
    let mut rig = start(&[(TIME_TO_LIVE_MS, "10000")], 2);
    rig.receive(1, 2);
    rig.pass(Duration::from_secs(31));
    assert_eq!(rig.receive(2, 1).records(), [(0, 2)]);
    rig.pass(Duration::from_secs(10));
    assert_eq!(rig.counts(), [0, 1, 0, 0]);
}
