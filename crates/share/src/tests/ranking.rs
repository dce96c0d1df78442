//! Filters, order per key, priorities and fair shares.

use std::assert_matches;
use std::time::Duration;

use proptest::prelude::*;
use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::queue::configs::{DELIVERY_LIMIT, FAIR, HEADERS, MAX_PRIORITY, ORDER, SUBJECTS};
use tidelog_cluster::queue::filter::SUBJECT_HEADER;
use tidelog_types::Offset;

use super::rig::{LOCK, Receipts, Rig, metadata, place};
use super::{REJECT, RELEASE};
use crate::command::{Acquire, DeadAction, Outcome};
use crate::labels::PRIORITY_HEADER;
use crate::report::{Density, Hindrance, Phase};
use crate::{Labels, Limits, Request, SessionId};

fn settings(configs: &[(&str, &str)]) -> QueueSettings {
    let configs = configs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    QueueSettings::validated(&configs.collect()).unwrap()
}

/// Publishes records, each with a key unless that is empty, and one header.
fn publish(rig: &mut Rig, name: &'static str, records: &[(&str, &str)]) {
    for (offset, (key, value)) in (rig.leader.high_watermark.0..).zip(records) {
        rig.keys
            .extend((!key.is_empty()).then(|| (offset, (*key).to_owned())));
        rig.headers.insert(offset, (name, (*value).to_owned()));
    }
    rig.publish(records.len() as u64);
}

fn with_keys(configs: &[(&str, &str)], keys: &[&str]) -> Rig {
    let mut rig = Rig::new(settings(configs), 0);
    publish(
        &mut rig,
        "",
        &keys.iter().map(|key| (*key, "")).collect::<Vec<_>>(),
    );
    rig
}

fn publish_subjects(rig: &mut Rig, subjects: &[&str]) {
    publish(
        rig,
        SUBJECT_HEADER,
        &subjects.iter().map(|own| ("", *own)).collect::<Vec<_>>(),
    );
}

fn offsets(got: &Receipts) -> Vec<u64> {
    got.records().into_iter().map(|(offset, _)| offset).collect()
}

fn together(rig: &mut Rig, session: u64) -> Acquire {
    Acquire {
        keeps_key_together: true,
        ..rig.acquire(session, 10)
    }
}

/// Accepts all records, and returns their offsets.
fn drain(rig: &mut Rig) -> Vec<u64> {
    let one = || {
        let got = rig.receive(9, 1);
        let offset = offsets(&got).pop()?;
        assert!(rig.ack(&got, offset, Outcome::Accept));
        Some(offset)
    };
    std::iter::from_fn(one).take(1000).collect()
}

#[test]
fn key_waits_for_its_oldest_record_also_after_a_failover() {
    let mut rig = with_keys(&[(ORDER, "key")], &["a", "a", "b", "", "", "a"]);
    let first = rig.receive(1, 10);
    assert_eq!(offsets(&first), [0, 2, 3, 4]);
    rig.fail_over(0);
    assert_eq!(
        (offsets(&rig.receive(2, 10)), rig.phase(5)),
        (vec![], Phase::Behind(Offset(0)))
    );
    let (delay, reason) = (Some(Duration::from_secs(5)), None);
    assert!(rig.ack(&first, 0, Outcome::Release { delay, reason }));
    assert!(
        offsets(&rig.receive(2, 10)).is_empty(),
        "a delayed record holds up its key"
    );
    rig.pass(Duration::from_secs(5));
    let again = rig.receive(2, 10);
    assert!(rig.ack(&again, 0, REJECT));
    let next = rig.receive(2, 10);
    assert_eq!((offsets(&again), offsets(&next)), (vec![0], vec![1]));
    rig.call(Request::Dead(DeadAction::Redrive, None));
    assert_eq!(
        rig.phase(0),
        Phase::Behind(Offset(1)),
        "a redriven record keeps its key"
    );
    assert!(rig.ack(&next, 1, Outcome::Accept));
    assert_eq!(drain(&mut rig), [0, 5]);
}

#[test]
fn long_poll_gets_the_records_of_a_key_together() {
    let mut rig = with_keys(&[(ORDER, "key")], &["a", "a", "a"]);
    let mut request = together(&mut rig, 1);
    request.wait = LOCK;
    assert_eq!(offsets(&rig.receive_by(request)), [0, 1, 2]);
}

#[test]
fn ended_lock_cannot_begin_again_behind_another_worker() {
    let mut rig = with_keys(&[(ORDER, "key")], &["a", "a", "b", "a"]);
    let request = together(&mut rig, 1);
    let all = rig.receive_by(request.clone());
    assert_eq!(offsets(&all), [0, 1, 2, 3]);
    rig.pass(LOCK);
    assert_eq!(offsets(&rig.receive(2, 1)), [0]);
    assert!(!rig.ack(&all, 1, Outcome::Renew { lock: None }));
    assert!(!rig.ack(&all, 1, Outcome::Accept));
    assert_eq!(offsets(&rig.receive_by(request)), [2]);
}

#[test]
fn q4_delivery_counts_although_its_accept_was_refused() {
    let mut rig = with_keys(&[(ORDER, "key")], &["a", "a"]);
    let request = together(&mut rig, 100);
    let both = rig.receive_by(request);
    rig.pass(LOCK);
    let older = rig.receive(2, 1);
    assert!(!rig.ack(&both, 1, Outcome::Accept));
    let (old, held) = (SessionId(100), Vec::new());
    let new = old.successor(1);
    rig.call(Request::Resume { old, new, held });
    assert!(rig.ack(&older, 0, Outcome::Accept));
    assert_eq!(rig.receive(2, 1).records(), [(1, 2)]);
}

#[test]
fn lock_that_a_failover_revives_is_not_delivered_behind_another_worker() {
    let mut rig = with_keys(&[(ORDER, "key")], &["a", "a", "b"]);
    let request = together(&mut rig, 1);
    assert_eq!(offsets(&rig.receive_by(request.clone())), [0, 1, 2]);
    rig.pass(LOCK);
    assert_eq!(offsets(&rig.receive(2, 1)), [0]);
    rig.fail_over(0);
    assert_eq!(rig.phase(1), Phase::Acquired);
    assert_eq!(offsets(&rig.receive_by(request)), [2]);
}

#[test]
fn repeated_request_keeps_its_record_after_a_redrive_of_its_key() {
    let mut rig = with_keys(&[(ORDER, "key")], &["a", "a"]);
    let first = rig.receive(2, 1);
    assert!(rig.ack(&first, 0, REJECT));
    let request = together(&mut rig, 1);
    assert_eq!(offsets(&rig.receive_by(request.clone())), [1]);
    rig.call(Request::Dead(DeadAction::Redrive, None));
    assert_eq!(offsets(&rig.receive_by(request)), [1]);
}

#[test]
fn repeated_request_keeps_its_record_if_a_failover_revives_a_newer_lock() {
    let mut rig = with_keys(&[(ORDER, "key")], &["a", "a"]);
    let earlier = together(&mut rig, 2);
    assert_eq!(offsets(&rig.receive_by(earlier)), [0, 1]);
    rig.pass(LOCK);
    let mut request = together(&mut rig, 1);
    request.max_records = 1;
    assert_eq!(offsets(&rig.receive_by(request.clone())), [0]);
    rig.fail_over(0);
    assert_eq!(rig.phase(1), Phase::Acquired);
    assert_eq!(offsets(&rig.receive_by(request)), [0]);
}

#[test]
fn scan_goes_past_a_hot_key_and_its_backlog_is_no_hindrance() {
    let limits = Limits {
        lookahead_records: 8,
        list_entries: 20,
        ..Limits::default()
    };
    let mut rig = Rig::with_limits(settings(&[(ORDER, "key")]), limits, 0);
    publish(
        &mut rig,
        "",
        &[[("hot", ""); 100].as_slice(), &[("a", ""), ("b", "")].repeat(50)].concat(),
    );
    assert_eq!(
        [1, 2].map(|session| offsets(&rig.receive(session, 1))),
        [[0], [100]]
    );
    assert_eq!(rig.report().partitions[0].hindrance, None);
    assert_eq!(offsets(&rig.receive(3, 9)), [101]);
    assert_matches!(rig.report().partitions[0].hindrance, Some(Hindrance::ListFull(_)));
}

#[test]
fn list_that_redrives_have_filled_is_worked_off() {
    let limits = Limits {
        list_entries: 4,
        ..Limits::default()
    };
    let mut rig = Rig::with_limits(settings(&[]), limits, 20);
    assert_eq!(drain(&mut rig).len(), 20);
    let scattered: Vec<u64> = (0..20).step_by(2).collect();
    let records = scattered
        .iter()
        .map(|offset| (place().partition, Offset(*offset), Labels::default()));
    rig.call(Request::Reopen(records.collect()));
    assert_eq!(drain(&mut rig), scattered);
}

#[test]
fn urgent_record_and_quiet_tenant_come_next_behind_a_million() {
    for (config, header) in [
        ((MAX_PRIORITY, "9"), PRIORITY_HEADER),
        ((FAIR, "header:tenant"), "tenant"),
    ] {
        let mut rig = Rig::new(settings(&[config]), 1_000_000);
        assert_eq!(offsets(&rig.receive(1, 1)), [0]);
        publish(&mut rig, header, &[("", "7")]);
        assert_eq!(offsets(&rig.receive(2, 1)), [1_000_000]);
        assert_eq!(rig.report().partitions[0].entries, 3);
    }
}

#[test]
fn priority_is_capped_and_goes_before_a_last_repetition() {
    let mut rig = Rig::new(settings(&[(MAX_PRIORITY, "2"), (DELIVERY_LIMIT, "2")]), 1);
    rig.receive(1, 1);
    rig.pass(LOCK);
    publish(
        &mut rig,
        PRIORITY_HEADER,
        &["high", "1", "2", "900", "-1"].map(|own| ("", own)),
    );
    assert_eq!(drain(&mut rig), [3, 4, 2, 0, 1, 5]);
}

#[test]
fn changed_filter_begins_at_the_log_end() {
    let limits = Limits {
        lookahead_records: 2,
        ..Limits::default()
    };
    let mut rig = Rig::with_limits(settings(&[(SUBJECTS, "old.#")]), limits, 0);
    let older = rig.metadata.clone();
    publish_subjects(
        &mut rig,
        &["old", "new", "old.a", "new", "old.b", "new", "old.c", "new"],
    );
    rig.follow(metadata(11, Some(settings(&[(SUBJECTS, "new")]))));
    assert!(!rig.report().partitions[0].is_filter_pending);
    publish_subjects(&mut rig, &["old", "new"]);
    // The next coordinator has older metadata.
    rig.metadata = older;
    rig.fail_over(0);
    publish_subjects(&mut rig, &["old", "new"]);
    assert_eq!(drain(&mut rig), [0, 2, 4, 6, 9, 11]);
    rig.follow(metadata(12, Some(settings(&[]))));
    publish_subjects(&mut rig, &["old"]);
    assert_eq!(drain(&mut rig), [12]);
    rig.follow(metadata(13, None));
    assert_eq!(rig.executor.machine().stored().count(), 0);
}

#[test]
fn poll_does_not_wait_for_a_lazy_scan() {
    let mut rig = Rig::new(settings(&[(HEADERS, "type=paid")]), 50);
    assert_eq!(rig.report().partitions[0].offsets, Some((Offset(0), Offset(0))));
    assert_eq!(rig.report().partitions[0].density, Density::NONE);
    let poll = Acquire {
        wait: LOCK,
        catch_up: Some(vec![(place().partition, Offset(50))]),
        ..rig.acquire(1, 1)
    };
    assert!(offsets(&rig.receive_by(poll)).is_empty());
    assert_eq!(rig.report().partitions[0].offsets, Some((Offset(50), Offset(50))));
}

/// A record of the model. Its key is also its tenant.
struct Job {
    key: usize,
    priority: u8,
    holder: Option<Receipts>,
    is_done: bool,
}

/// Returns the records that may go next, by the rules as the manual gives them. Tenants that the
/// queue has not served lately may come in any order.
fn best(jobs: &[Job], served: &[u64; 4], is_ordered: bool, is_fair: bool) -> Vec<usize> {
    let of_key = |key| {
        jobs.iter()
            .enumerate()
            .filter(move |(_, job)| job.key == key && !job.is_done)
    };
    let load = |key| of_key(key).filter(|(_, job)| job.holder.is_some()).count();
    let candidates = (0..4).filter_map(|key| {
        let open = of_key(key).take(if is_ordered { 1 } else { usize::MAX });
        let free = open.filter(|(_, job)| job.holder.is_none());
        let (offset, job) = free.min_by_key(|(offset, job)| (u8::MAX - job.priority, *offset))?;
        let share = if is_fair {
            (load(key), served[key])
        } else {
            (offset, 0)
        };
        Some(((u8::MAX - job.priority, share), offset))
    });
    let candidates: Vec<_> = candidates.collect();
    let first = candidates.iter().map(|(rank, _)| *rank).min();
    let equals = candidates.iter().filter(|(rank, _)| Some(*rank) == first);
    equals.map(|(_, offset)| *offset).collect()
}

proptest! {
    #[test]
    fn each_grant_is_the_best_record(
        (is_ordered, is_fair) in any::<(bool, bool)>(),
        steps in prop::collection::vec((0..9_u8, 0..60_usize), 0..120),
    ) {
        let key_if = |is_on| if is_on { "key" } else { "none" };
        let configs = [(ORDER, key_if(is_ordered)), (FAIR, key_if(is_fair)), (MAX_PRIORITY, "2"), (DELIVERY_LIMIT, "-1")];
        let (mut rig, mut jobs, mut served) = (Rig::new(settings(&configs), 0), Vec::<Job>::new(), [0; 4]);
        for (time, (kind, number)) in (1..).zip(steps) {
            match kind {
                0..3 => {
                    let (key, priority) = (number % 4, (number / 4 % 5).saturating_sub(2) as u8);
                    publish(&mut rig, PRIORITY_HEADER, &[(&key.to_string(), &priority.to_string())]);
                    jobs.push(Job { key, priority, holder: None, is_done: false });
                }
                3..6 => {
                    let (allowed, got) = (best(&jobs, &served, is_ordered, is_fair), rig.receive(time, 1));
                    let offset = offsets(&got).pop().map(|offset| offset as usize);
                    prop_assert!(offset.map_or(allowed.is_empty(), |own| allowed.contains(&own)), "Q7, Q13: {offset:?} of {allowed:?}");
                    if let Some(job) = offset.map(|offset| &mut jobs[offset]) {
                        (job.holder, served[job.key]) = (Some(got), time);
                    }
                }
                6 if number < 10 => {
                    rig.fail_over(0);
                    served = [0; 4];
                }
                _ => {
                    let held = (0..).zip(&mut jobs).filter(|(_, job)| job.holder.is_some()).nth(number % 3);
                    let Some((offset, job)) = held else { continue };
                    job.is_done = kind > 6;
                    let outcome = if job.is_done { Outcome::Accept } else { RELEASE };
                    prop_assert!(rig.ack(&job.holder.take().unwrap(), offset, outcome));
                    let key = job.key;
                    if jobs.iter().all(|job| job.key != key || job.is_done) {
                        served[key] = 0;
                    }
                }
            }
        }
    }

    #[test]
    fn filter_takes_exactly_its_records_through_a_digest(
        patterns in prop::sample::subsequence(&["a.*", "#.b", "c", "*.*.*", "a.b.#"][..], 1..3),
        subjects in prop::collection::vec("([abc](\\.[abc]){0,2})?", 0..60),
    ) {
        let settings = settings(&[(SUBJECTS, &patterns.join(","))]);
        let matches = |own: &&String| settings.filter.matches([(SUBJECT_HEADER, Some(own.as_bytes()))].into_iter());
        let expected: Vec<u64> = (0..).zip(&subjects).filter(|(_, own)| matches(own)).map(|(offset, _)| offset).collect();
        let mut rig = Rig::with_limits(settings.clone(), Limits { lookahead_records: 4, ..Limits::default() }, 0);
        publish_subjects(&mut rig, &subjects.iter().map(String::as_str).collect::<Vec<_>>());
        prop_assert_eq!(drain(&mut rig), expected);
    }
}

#[test]
fn one_hand_out_is_shared_between_tenants() {
    let mut rig = with_keys(&[(FAIR, "key")], &[["a"; 20], ["b"; 20]].concat());
    assert_eq!(offsets(&rig.receive(1, 5)), [0, 1, 2, 20, 21]);
    publish(&mut rig, "", &[("c", ""); 3]);
    assert_eq!(offsets(&rig.receive(2, 4)), [22, 40, 41, 42]);
}
