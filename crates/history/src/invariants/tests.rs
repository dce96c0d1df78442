//! Tests every invariant with histories that it must reject, and with very similar ones that it
//! must accept.

mod a01_confirmed_is_stored;
mod a02_once_in_order;
mod a03_follows_bindings;
mod a04_closed_is_flushed;
mod a05_within_prefetch;
mod a06_no_orphans;
mod a07_used_queues_stay;
mod b01_stored_somewhere;
mod b02_segments_agree;
mod b03_point_is_whole;
mod b04_restores_a_cut;
mod b05_nothing_dead;
mod b06_history_is_whole;
mod c01_none_lost;
mod c02_one_value;
mod c03_no_phantom;
mod c04_at_most_once;
mod c05_later_is_higher;
mod c06_send_order;
mod c07_no_gap;
mod c08_end_covers_acknowledged;
mod c09_stays_readable;
mod c10_below_high_watermark;
mod c11_within_log;
mod g12_commits_stay;
mod g13_fenced_commits;
mod g14_one_owner;
mod g15_all_delivered;
mod g45_one_reader;
mod g46_commits_finished;
mod g47_keys_in_turn;
mod g48_starts_with_lease;
mod l31_lives_when_healed;
mod l44_marks_end;
mod m26_one_sequence;
mod m27_commands_stay;
mod m28_epochs_rise;
mod m29_leader_is_member;
mod m30_votes_stay;
mod m32_own_word;
mod m42_one_mark;
mod p16_replicas_agree;
mod p17_leaders_are_complete;
mod p18_members_are_durable;
mod p19_counts_every_member;
mod p20_one_leader;
mod p21_epochs_rise;
mod p22_high_watermark_rises;
mod p23_committed_is_kept;
mod p24_durable_when_acknowledged;
mod p25_producers_replayed;
mod p33_expires_what_is_old;
mod p34_deleted_stays_deleted;
mod p35_newest_of_key_stays;
mod p36_deleted_keys_stay_deleted;
mod p40_returns_empty;
mod p41_moves_end_safely;
mod p43_marks_keep_minimum;
mod q01_none_dropped;
mod q02_accepted_is_done;
mod q03_one_holder;
mod q04_deliveries_count;
mod q05_stale_receipts;
mod q06_not_before_visible;
mod q07_keys_in_order;
mod q08_copied_before_removed;
mod q09_last_is_alone;
mod q10_ids_stored_once;
mod q11_all_worked_off;
mod q12_retention_waits;
mod q13_urgent_first;
mod q14_all_counted;
mod t01_all_or_nothing;
mod t02_only_committed;
mod t03_one_instance;
mod t04_once_for_each_input;
mod t05_all_end;
mod t06_one_outcome;
mod t07_one_marker;
mod t08_stable_offset_rises;
mod t09_transactions_replayed;

use crate::checker::check;
use crate::event::Event;
use crate::invariant::Invariant;

/// Named test histories for one invariant.
pub(crate) struct Cases {
    /// Histories that no correct cluster produces. This invariant must reject them.
    pub(crate) bad: Vec<(&'static str, Vec<Event>)>,
    /// Histories that a correct cluster may produce. Every invariant must accept them.
    pub(crate) good: Vec<(&'static str, Vec<Event>)>,
}

fn judge(invariant: Invariant, cases: &Cases) {
    assert!(
        !cases.bad.is_empty() && !cases.good.is_empty(),
        "{invariant} needs histories of both kinds"
    );
    for (name, history) in &cases.bad {
        let violation = check(history).expect_err(&format!("{invariant} accepts what is bad: {name}"));
        assert_eq!(violation.invariant, invariant, "{name}: {violation}");
        assert_eq!(
            violation.position,
            history.len() - 1,
            "{name}: the last event is the bad one: {violation}"
        );
    }
    for (name, history) in &cases.good {
        if let Err(violation) = check(history) {
            panic!("{invariant} or another rejects what is good: {name}: {violation}");
        }
    }
}

macro_rules! each {
    ($($file:ident: $invariant:ident,)*) => {
        $(
            #[test]
            fn $file() {
                judge(Invariant::$invariant, &$file::cases());
            }
        )*

        const SHOWN: &[Invariant] = &[$(Invariant::$invariant,)*];
    };
}

each! {
    c01_none_lost: C1,
    c02_one_value: C2,
    c03_no_phantom: C3,
    c04_at_most_once: C4,
    c05_later_is_higher: C5,
    c06_send_order: C6,
    c07_no_gap: C7,
    c08_end_covers_acknowledged: C8,
    c09_stays_readable: C9,
    c10_below_high_watermark: C10,
    c11_within_log: C11,
    g12_commits_stay: G12,
    g13_fenced_commits: G13,
    g14_one_owner: G14,
    g15_all_delivered: G15,
    p16_replicas_agree: P16,
    p17_leaders_are_complete: P17,
    p18_members_are_durable: P18,
    p19_counts_every_member: P19,
    p20_one_leader: P20,
    p21_epochs_rise: P21,
    p22_high_watermark_rises: P22,
    p23_committed_is_kept: P23,
    p24_durable_when_acknowledged: P24,
    p25_producers_replayed: P25,
    m26_one_sequence: M26,
    m27_commands_stay: M27,
    m28_epochs_rise: M28,
    m29_leader_is_member: M29,
    m30_votes_stay: M30,
    l31_lives_when_healed: L31,
    m32_own_word: M32,
    p33_expires_what_is_old: P33,
    p34_deleted_stays_deleted: P34,
    p35_newest_of_key_stays: P35,
    p36_deleted_keys_stay_deleted: P36,
    p40_returns_empty: P40,
    p41_moves_end_safely: P41,
    m42_one_mark: M42,
    p43_marks_keep_minimum: P43,
    l44_marks_end: L44,
    g45_one_reader: G45,
    g46_commits_finished: G46,
    g47_keys_in_turn: G47,
    g48_starts_with_lease: G48,
    q01_none_dropped: Q1,
    q02_accepted_is_done: Q2,
    q03_one_holder: Q3,
    q04_deliveries_count: Q4,
    q05_stale_receipts: Q5,
    q06_not_before_visible: Q6,
    q07_keys_in_order: Q7,
    q08_copied_before_removed: Q8,
    q09_last_is_alone: Q9,
    q10_ids_stored_once: Q10,
    q11_all_worked_off: Q11,
    q12_retention_waits: Q12,
    q13_urgent_first: Q13,
    q14_all_counted: Q14,
    t01_all_or_nothing: T1,
    t02_only_committed: T2,
    t03_one_instance: T3,
    t04_once_for_each_input: T4,
    t05_all_end: T5,
    t06_one_outcome: T6,
    t07_one_marker: T7,
    t08_stable_offset_rises: T8,
    t09_transactions_replayed: T9,
    a01_confirmed_is_stored: A1,
    a02_once_in_order: A2,
    a03_follows_bindings: A3,
    a04_closed_is_flushed: A4,
    a05_within_prefetch: A5,
    a06_no_orphans: A6,
    a07_used_queues_stay: A7,
    b01_stored_somewhere: B1,
    b02_segments_agree: B2,
    b03_point_is_whole: B3,
    b04_restores_a_cut: B4,
    b05_nothing_dead: B5,
    b06_history_is_whole: B6,
}

#[test]
fn every_invariant_has_check_and_histories() {
    assert_eq!(SHOWN, Invariant::ALL);
    let checked: Vec<_> = super::all().into_iter().map(|(invariant, _)| invariant).collect();
    assert_eq!(checked, Invariant::ALL);
}
