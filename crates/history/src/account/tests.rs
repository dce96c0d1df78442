use std::ops::Range;

use super::*;

const fn at(partition: u32, offset: u64) -> Place {
    Place { partition, offset }
}

/// Acknowledges records of topic `t`. Their offsets in partition `id / 100` are `id % 100`.
fn send(account: &mut Account, ids: Range<u64>) {
    ids.for_each(|id| account.acknowledge("t", id, at(id as u32 / 100, id % 100)));
}

fn deliver(account: &mut Account, ids: Range<u64>) {
    ids.for_each(|id| account.deliver("g", id));
}

/// Returns an account whose group `g` began after records 0 and 1, and waits for 2 to 5.
fn begun(start: Start) -> Account {
    let mut account = Account::default();
    account.step("the beginning");
    send(&mut account, 0..2);
    account.begin("g", "t", start);
    send(&mut account, 2..6);
    account
}

fn survey(stored: impl IntoIterator<Item = u64>, lags: &[u64]) -> Survey {
    let lags = (0..)
        .zip(lags)
        .map(|(index, lag)| (("g".to_owned(), index), *lag));
    Survey {
        stored: stored.into_iter().collect(),
        lags: lags.collect(),
    }
}

fn violations(account: &Account) -> Vec<(usize, Kind, Vec<u64>)> {
    let all = account.violations.iter();
    all.map(|(one, ids)| (one.step, one.kind, ids.iter().copied().collect()))
        .collect()
}

#[test]
fn late_repeated_and_unacknowledged_deliveries_are_allowed() {
    let mut account = begun(Start::Latest);
    deliver(&mut account, 4..8);
    send(&mut account, 6..7);
    deliver(&mut account, 2..6);
    account.drained("g");
    assert_eq!(
        account.to_string(),
        "g at t: 5 acknowledged = 5 delivered + 0 waiting + 0 trimmed + 0 reset + 0 deleted + 0 lost\n"
    );
}

#[test]
fn report_names_the_step_in_which_records_were_passed() {
    let mut account = begun(Start::Latest);
    send(&mut account, 100..101);
    account.step("a restart");
    deliver(&mut account, 4..6);
    account.step("the end");
    account.drained("g");
    assert_eq!(
        account.to_string(),
        "after step 2, a restart:\n  \
         group g, topic t: 2 records never delivered: partition 0, offsets 2..=3 (ids 2 to 3)\n\
         after step 3, the end:\n  \
         group g, topic t: 1 record never delivered: partition 1, offsets 0..=0 (ids 100 to 100)\n\
         g at t: 5 acknowledged = 2 delivered + 0 waiting + 0 trimmed + 0 reset + 0 deleted + 3 lost\n"
    );
}

#[test]
fn waiting_record_must_be_stored_and_is_reported_once() {
    let mut account = begun(Start::Latest);
    deliver(&mut account, 2..3);
    assert!(account.agrees("t", &survey(3..6, &[3])));
    let trimmed = survey(5..6, &[3]);
    assert!(!account.agrees("t", &trimmed));
    account.audit("t", &trimmed);
    assert!(account.agrees("t", &trimmed));
    deliver(&mut account, 5..6);
    account.drained("g");
    assert_eq!(violations(&account), [(1, Kind::NotStored, vec![3, 4])]);
}

#[test]
fn lag_must_cover_each_partition_on_its_own() {
    let mut account = begun(Start::Latest);
    send(&mut account, 100..102);
    let stored = || (0..6).chain(100..102);
    assert!(account.agrees("t", &survey(stored(), &[9, 2])));
    assert!(!account.agrees("t", &survey(stored(), &[9])));
    let short = survey(stored(), &[3, 9]);
    account.audit("t", &short);
    assert!(account.agrees("t", &short));
    assert_eq!(violations(&account), [(1, Kind::NotInLag, vec![2])]);
}

#[test]
fn choice_excuses_only_the_records_that_it_covers() {
    let choices: [fn(&mut Account); 2] = [
        |account| account.trim("t", at(0, 4)),
        |account| account.reset("g", at(0, 4)),
    ];
    for choose in choices {
        let mut account = begun(Start::Latest);
        send(&mut account, 100..101);
        choose(&mut account);
        account.drained("g");
        assert_eq!(violations(&account), [(1, Kind::NotDelivered, vec![4, 5, 100])]);
    }
}

#[test]
fn choices_for_other_groups_and_topics_excuse_nothing() {
    let mut account = begun(Start::Latest);
    account.begin("other", "t", Start::Earliest);
    account.reset("other", at(0, 6));
    account.trim("u", at(0, 6));
    account.delete("u");
    assert_eq!(
        (account.waiting_count("g"), account.waiting_count("other")),
        (4, 0)
    );
}

#[test]
fn group_is_owed_the_next_topic_of_the_same_name() {
    let mut account = begun(Start::Latest);
    account.delete("t");
    account.acknowledge("t", 10, at(0, 0));
    // A member still holds a record of the old topic, at a higher offset.
    deliver(&mut account, 5..6);
    account.step("the end");
    account.drained("g");
    assert_eq!(violations(&account), [(2, Kind::NotDelivered, vec![10])]);
}

#[test]
fn latest_group_gets_earlier_records_only_by_a_reset() {
    let mut account = begun(Start::Latest);
    account.reset("g", at(0, 1));
    deliver(&mut account, 0..6);
    assert_eq!(violations(&account), [(1, Kind::BeforeBeginning, vec![0])]);
}

#[test]
fn earliest_group_is_owed_the_untrimmed_recent_backlog() {
    assert_eq!(begun(Start::Earliest).waiting_count("g"), 6);
    let mut account = Account::default();
    account.step("the beginning");
    send(&mut account, 0..2);
    account.pass(Duration::from_hours(7 * 24));
    send(&mut account, 100..103);
    account.trim("t", at(1, 1));
    account.begin("g", "t", Start::Earliest);
    deliver(&mut account, 1..2);
    account.drained("g");
    assert_eq!(violations(&account), [(1, Kind::NotDelivered, vec![101, 102])]);
}

#[test]
fn closed_group_is_owed_nothing_further() {
    let mut account = begun(Start::Latest);
    deliver(&mut account, 2..6);
    account.close("g");
    send(&mut account, 6..7);
    assert_eq!(account.waiting_count("g"), 0);
}

#[test]
fn expiry_excuses_old_records_only_where_no_hold_applies() {
    let default = |free_percent| Retention::Default { free_percent };
    let day = WEEK / 7;
    // Each case has the records' age and the time since the group's last use, in days.
    for (retention, age, unused, is_excused) in [
        (Retention::Chosen(day), 2, 0, true),
        (Retention::Chosen(WEEK), 2, 0, false),
        (default(90), 40, 36, true),
        (default(20), 40, 34, false),
        (default(19), 40, 8, true),
        (default(10), 40, 6, false),
        (default(9), 8, 0, true),
        (default(0), 6, 0, false),
    ] {
        let mut account = begun(Start::Latest);
        account.pass(day * (age - unused));
        account.touch("g");
        account.pass(day * unused);
        assert_eq!(account.unused_for("g"), day * unused);
        account.expire("t", at(0, 4), retention);
        let expected = if is_excused { 2 } else { 4 };
        assert_eq!(
            account.waiting_count("g"),
            expected,
            "{retention:?} {age} {unused}"
        );
    }
}

#[test]
fn group_of_the_stored_records_is_owed_the_old_ones_too() {
    let mut account = Account::default();
    send(&mut account, 0..5);
    account.pass(HOLD);
    account.expire("t", at(0, 2), Retention::Chosen(WEEK));
    account.begin("g", "t", Start::Stored);
    assert_eq!(account.waiting_count("g"), 3);
}

#[test]
fn counters_must_cover_a_jump_unless_its_records_come_later() {
    let mut account = begun(Start::Latest);
    account.jump("g", at(0, 3), at(0, 6));
    deliver(&mut account, 5..6);
    account.audit_counters("g", 2);
    assert_eq!(violations(&account), []);
    account.audit_counters("g", 1);
    assert_eq!(violations(&account), [(1, Kind::NotCounted, vec![3, 4])]);
    let sum = "4 acknowledged = 1 delivered + 1 waiting + 0 trimmed + 0 reset + 0 deleted + 2 jumped over";
    assert!(account.to_string().contains(sum), "{account}");
}
