use tidelog_types::UNKNOWN_APPEND_MS;

use super::*;

const KEYS: [Option<KeyHash>; 3] = [Some((0, 1)), Some((0, 2)), Some((0, 3))];

fn share(dirty_ratio: f64) -> Policy {
    Policy {
        dirty_ratio,
        lag_ms: 0,
        max_lag_ms: None,
        delete_retention_ms: 1_600,
        spared: None,
    }
}

#[test]
fn newest_records_are_spared_while_they_are_young_and_near_the_end() {
    let policy = Policy {
        spared: Some(SparedTail {
            lag_ms: 60,
            bytes: 100,
        }),
        ..share(0.5)
    };
    let moment = Some(Moment {
        now_ms: 1_000,
        since_ms: 0,
    });
    let cases = [(941, 99), (940, 99), (941, 100)];
    let are_old = cases.map(|(append_ms, later)| policy.is_old((Some(append_ms), later), moment));
    assert_eq!(are_old, [false, true, true]);
}

fn cleanable(log_start: u64, until: u64, cuts: u64) -> CleanableRange {
    CleanableRange {
        log_start: Offset(log_start),
        until: Offset(until),
        delete_horizon: Offset::ZERO,
        cuts,
    }
}

fn empty_map(max_keys: usize) -> OffsetMap {
    OffsetMap::new(&cleanable(0, 0, 0), Offset::ZERO, max_keys)
}

fn with_value(key: Option<KeyHash>, offset: Offset) -> Record {
    Record {
        offset,
        key,
        is_deletion: false,
    }
}

/// Returns the cleaner state after a first pass over the given range.
fn cleaned(cleanable: &CleanableRange, newest: &OffsetMap, size_bytes: u64) -> CleanerState {
    let left = RetainedStats {
        size_bytes,
        ..RetainedStats::default()
    };
    let mut cleaned = CleanerState::default();
    cleaned.done(cleanable, newest, left);
    cleaned
}

/// Adds records with these keys at consecutive offsets from 0, and returns the offsets that are
/// kept.
fn kept(newest: &mut OffsetMap, keys: &[Option<KeyHash>]) -> Vec<u64> {
    let records = || keys.iter().zip((0..).map(Offset));
    let _ = records().all(|(key, offset)| newest.note(*key, offset));
    records()
        .filter(|(key, offset)| newest.keeps(with_value(**key, *offset)))
        .map(|(_, offset)| offset.0)
        .collect()
}

#[test]
fn keeps_newest_per_key_and_keyless_records() {
    let [a, b, c] = KEYS;
    let mut newest = empty_map(10);
    assert_eq!(
        kept(&mut newest, &[a, b, a, None, c, b, None, a]),
        [3, 4, 5, 6, 7]
    );
    assert_eq!(newest.until(), Offset(8));
    newest.passed(Offset(12));
    assert_eq!(newest.until(), Offset(12), "the batch ends without a record");
}

#[test]
fn full_map_ends_pass_early_with_progress() {
    let [a, b, c] = KEYS;
    let log = [a, b, a, b, c, a];
    let mut newest = empty_map(2);
    assert_eq!(kept(&mut newest, &log), [2, 3, 4, 5], "what is not noted stays");
    newest.passed(Offset(6));
    assert_eq!(newest.until(), Offset(4));

    let now = cleanable(0, 6, 0);
    let mut cleaned = cleaned(&now, &newest, 50);
    let effective_policy = cleaned.effective_policy(share(1.0), &now, None);
    let is_worth = effective_policy.is_worth(&empty_map(2), 1, 100);
    assert!(
        cleaned.is_due(100, &now, effective_policy) && is_worth,
        "there is more, however little it is"
    );
    let mut newest = OffsetMap::new(&now, cleaned.from(&now), 2);
    assert_eq!(
        kept(&mut newest, &log),
        [1, 3, 4, 5],
        "the first pass took the others"
    );
    assert_eq!(newest.until(), Offset(6));
}

#[test]
fn log_is_due_at_dirty_ratio() {
    let mut newest = empty_map(10);
    newest.passed(Offset(100));
    let now = cleanable(0, 100, 0);
    let mut log = CleanerState::default();
    let is_due = |log: &CleanerState, size_bytes, ratio| log.is_due(size_bytes, &now, share(ratio));
    assert!(!is_due(&log, 0, 0.0), "there is nothing");
    assert!(is_due(&log, 10, 1.0), "all of it is new");
    log = cleaned(&now, &newest, 1000);
    assert!(!is_due(&log, 2000, 0.0), "what is new is not committed");
    let now = cleanable(0, 200, 0);
    let is_due = |log: &CleanerState, size_bytes, ratio| log.is_due(size_bytes, &now, share(ratio));
    assert!(!is_due(&log, 1000, 0.1), "hardly anything is new");
    assert!(!is_due(&log, 1999, 0.5));
    assert!(is_due(&log, 2000, 0.5));
    let now = cleanable(60, 200, 0);
    let is_due = |size_bytes| log.is_due(size_bytes, &now, share(0.5));
    assert!(!is_due(400), "retention took the rest");
    assert!(is_due(800), "and as much came again");
    let empty_map = cleanable(60, 200, 1);
    assert!(log.is_due(400, &empty_map, share(1.0)), "the log is another one");
}

#[test]
fn log_is_due_after_max_lag() {
    let mut newest = empty_map(10);
    newest.passed(Offset(100));
    let now = cleanable(0, 100, 0);
    let mut log = cleaned(&now, &newest, 1000);
    let policy = Policy {
        max_lag_ms: Some(60),
        ..share(0.5)
    };
    let is_due = |log: &mut CleanerState, until, now_ms| {
        let now = cleanable(0, until, 0);
        let effective_policy = log.effective_policy(policy, &now, now_ms);
        log.is_due(1001, &now, effective_policy)
    };
    assert_eq!(log.overdue_ms(policy), 0, "its age is unknown");
    assert!(!is_due(&mut log, 100, Some(0)), "nothing is committed");
    assert_eq!(log.overdue_ms(policy), 60);
    assert!(!is_due(&mut log, 101, Some(50)) && !is_due(&mut log, 101, Some(109)));
    assert!(is_due(&mut log, 101, Some(110)));
    assert_eq!(log.overdue_ms(policy), 60, "no pass has run");
    assert!(!is_due(&mut log, 101, None), "nobody knows the time");
    newest.passed(Offset(101));
    log.done(
        &now,
        &newest,
        RetainedStats {
            size_bytes: 1000,
            ..RetainedStats::default()
        },
    );
    assert!(!is_due(&mut log, 102, Some(111)), "that is new since now");

    // The minimum lag equals the maximum, so records must be compacted as soon as they may be.
    let policy = Policy { lag_ms: 60, ..policy };
    let now = cleanable(0, 200, 0);
    log.effective_policy(policy, &now, Some(1_000));
    log.done(&now, &newest, RetainedStats::default());
    let is_late =
        |log: &mut CleanerState, now_ms| log.effective_policy(policy, &now, Some(now_ms)).dirty_ratio <= 0.0;
    assert!(!is_late(&mut log, 1_005), "one pass does not follow the other");
    assert!(is_late(&mut log, 1_006));
}

#[test]
fn removable_tombstones_are_dropped_and_trigger_pass() {
    let deletion = |offset| Record {
        is_deletion: true,
        ..with_value(KEYS[0], Offset(offset))
    };
    let mut now = cleanable(0, 10, 0);
    now.delete_horizon = Offset(5);
    let mut newest = OffsetMap::new(&now, Offset::ZERO, 10);
    newest.passed(Offset(10));
    assert!(!newest.keeps(deletion(4)) && newest.keeps(deletion(5)));
    now.delete_horizon = Offset(10);
    let last = OffsetMap::new(&now, Offset::ZERO, 10);
    assert!(
        !last.keeps(deletion(8)) && last.keeps(deletion(9)),
        "the log's last stays"
    );
    let mut left = RetainedStats::default();
    left.note(&last, deletion(9), 10);
    assert_eq!(left, RetainedStats::default(), "no pass is due for it");
    left.note(&last, deletion(8), 10);
    assert_eq!((left.deletions_bytes, left.deletions_end), (10, Offset(9)));
    now.delete_horizon = Offset(5);
    assert!(newest.keeps(with_value(KEYS[0], Offset(4))));
    let keyless = Record {
        key: None,
        ..deletion(4)
    };
    assert!(newest.keeps(keyless), "it deletes nothing");

    let mut log = CleanerState::default();
    let left = RetainedStats {
        size_bytes: 100,
        deletions_bytes: 60,
        deletions_end: Offset(8),
        unread_bytes: 0,
    };
    log.done(&now, &newest, left);
    assert!(!log.is_due(100, &now, share(0.5)), "some are still needed");
    now.delete_horizon = Offset(8);
    assert!(log.is_due(100, &now, share(0.5)) && !log.is_due(100, &now, share(0.7)));
}

#[test]
fn clean_end_ages_in_steps_and_resets_after_loss() {
    let mut now = cleanable(0, 100, 0);
    let (mut newest, mut log) = (empty_map(10), CleanerState::default());
    let clean_end =
        |log: &mut CleanerState, now: &CleanableRange, at_ms| log.clean_end(now, at_ms, share(0.5)).0;
    newest.passed(Offset(10));
    log.done(&now, &newest, RetainedStats::default());
    assert_eq!(clean_end(&mut log, &now, 1_000), 0);
    newest.passed(Offset(20));
    log.done(&now, &newest, RetainedStats::default());
    // The second pass is recorded only once a sampling interval (100 ms) has elapsed since the
    // first, so its age is counted from 1,100.
    assert_eq!(clean_end(&mut log, &now, 1_099), 0);
    assert_eq!(clean_end(&mut log, &now, 1_100), 0);
    assert_eq!(clean_end(&mut log, &now, 2_599), 0);
    assert_eq!(clean_end(&mut log, &now, 2_600), 10);
    assert_eq!(clean_end(&mut log, &now, 2_700), 20);
    assert!(log.since.len() <= STEPS as usize + 2, "{:?}", log.since);
    now.cuts += 1;
    assert_eq!(clean_end(&mut log, &now, 9_000), 0);
    log.done(&now, &newest, RetainedStats::default());
    assert_eq!(clean_end(&mut log, &now, 9_000), 0);
    assert_eq!(clean_end(&mut log, &now, 10_600), 20);
    let unread = RetainedStats {
        unread_bytes: 1,
        ..RetainedStats::default()
    };
    log.done(&now, &newest, unread);
    assert_eq!(clean_end(&mut log, &now, 99_000), 0, "an old record may be in it");
}

#[test]
fn pass_is_skipped_if_records_are_too_young() {
    let newest = empty_map(1);
    assert!(
        !share(0.0).is_worth(&newest, 0, 100),
        "all that is new is too young"
    );
    assert!(!share(0.5).is_worth(&newest, 49, 100));
    assert!(share(0.5).is_worth(&newest, 50, 100));
    let mut full = newest;
    let [a, b, _] = KEYS;
    assert!(full.note(a, Offset(0)) && !full.note(b, Offset(1)));
    assert!(
        share(0.5).is_worth(&full, 1, 100),
        "it gets on by a full table at a time"
    );
}

#[test]
fn min_lag_holds_even_without_trusted_clock() {
    let policy = Policy {
        lag_ms: 1_000,
        ..share(0.5)
    };
    let moment = Moment {
        now_ms: 5_000,
        since_ms: 4_500,
    };
    let is_old = |append_ms, moment| policy.is_old((Some(append_ms), 0), moment);
    assert!(is_old(4_000, Some(moment)) && !is_old(4_001, Some(moment)));
    assert!(
        !is_old(UNKNOWN_APPEND_MS, Some(moment)),
        "it counts as appended at 4,500"
    );
    assert!(!is_old(0, None));
    assert!(share(0.5).is_old((None, 0), None));
}

#[test]
fn truncated_range_is_neither_clean_nor_replaced() {
    let mut newest = empty_map(10);
    newest.passed(Offset(100));
    let before = cleanable(10, 100, 1);
    let cleaned = cleaned(&before, &newest, 1000);
    assert_eq!(cleaned.from(&before), Offset(100));
    assert_eq!(cleaned.from(&cleanable(10, 100, 2)), Offset(10));
    assert_eq!(cleaned.from(&cleanable(200, 300, 1)), Offset(200));

    let batch = crate::log::tests::batch(50, 5, 1);
    assert!(cleanable(50, 120, 1).still_has(&before, &batch));
    assert!(
        !cleanable(51, 120, 1).still_has(&before, &batch),
        "it was trimmed"
    );
    assert!(
        [50, 55]
            .iter()
            .all(|start| !cleanable(*start, 120, 1).starts_within(&before, &batch))
    );
    assert!(cleanable(51, 120, 1).starts_within(&before, &batch));
    let inside = cleanable(52, 120, 1);
    assert!(inside.still_has(&inside, &batch) && !inside.starts_within(&inside, &batch));
    assert!(
        !cleanable(10, 120, 2).still_has(&before, &batch),
        "it may be another one"
    );
}
