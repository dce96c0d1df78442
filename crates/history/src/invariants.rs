//! The checks, one file per invariant.

use std::time::Duration;

use crate::invariant::Invariant;
use crate::world::{Moment, Verdict, World};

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
#[cfg(test)]
mod tests;

/// Checks one invariant. It is called for every event, before and after the event is applied to the
/// `World` (the checker's model of the cluster). It may keep its own state.
pub(crate) trait Check: Send {
    /// Checks an event against the cluster model as it was before the event.
    fn before(&mut self, _moment: &Moment<'_>, _world: &World) -> Verdict {
        Ok(())
    }

    /// Checks an event against the cluster model after the event was applied to it.
    fn after(&mut self, _moment: &Moment<'_>, _world: &World) -> Verdict {
        Ok(())
    }

    /// Makes final checks when the history ends, given the time of its last event.
    fn finish(&mut self, _at: Duration) -> Verdict {
        Ok(())
    }
}

macro_rules! checks {
    ($($invariant:ident: $file:ident::$check:ident,)*) => {
        /// Returns all checks, ordered by number.
        pub(crate) fn all() -> Vec<(Invariant, Box<dyn Check>)> {
            vec![$((Invariant::$invariant, Box::<$file::$check>::default()),)*]
        }
    };
}

checks! {
    C1: c01_none_lost::NoneLost,
    C2: c02_one_value::OneValue,
    C3: c03_no_phantom::NoPhantom,
    C4: c04_at_most_once::AtMostOnce,
    C5: c05_later_is_higher::LaterIsHigher,
    C6: c06_send_order::SendOrder,
    C7: c07_no_gap::NoGap,
    C8: c08_end_covers_acknowledged::EndCoversAcknowledged,
    C9: c09_stays_readable::StaysReadable,
    C10: c10_below_high_watermark::BelowHighWatermark,
    C11: c11_within_log::WithinLog,
    G12: g12_commits_stay::CommitsStay,
    G13: g13_fenced_commits::FencedCommits,
    G14: g14_one_owner::OneOwner,
    G15: g15_all_delivered::AllDelivered,
    P16: p16_replicas_agree::ReplicasAgree,
    P17: p17_leaders_are_complete::LeadersAreComplete,
    P18: p18_members_are_durable::MembersAreDurable,
    P19: p19_counts_every_member::CountsEveryMember,
    P20: p20_one_leader::OneLeader,
    P21: p21_epochs_rise::EpochsRise,
    P22: p22_high_watermark_rises::HighWatermarkRises,
    P23: p23_committed_is_kept::CommittedIsKept,
    P24: p24_durable_when_acknowledged::DurableWhenAcknowledged,
    P25: p25_producers_replayed::ProducersReplayed,
    M26: m26_one_sequence::OneSequence,
    M27: m27_commands_stay::CommandsStay,
    M28: m28_epochs_rise::EpochsOfMetadataRise,
    M29: m29_leader_is_member::LeaderIsMember,
    M30: m30_votes_stay::VotesStay,
    L31: l31_lives_when_healed::LivesWhenHealed,
    M32: m32_own_word::OwnWord,
    P33: p33_expires_what_is_old::ExpiresWhatIsOld,
    P34: p34_deleted_stays_deleted::DeletedStaysDeleted,
    P35: p35_newest_of_key_stays::NewestOfKeyStays,
    P36: p36_deleted_keys_stay_deleted::DeletedKeysStayDeleted,
    P40: p40_returns_empty::ReturnsEmpty,
    P41: p41_moves_end_safely::MovesEndSafely,
    M42: m42_one_mark::OneMark,
    P43: p43_marks_keep_minimum::MarksKeepMinimum,
    L44: l44_marks_end::MarksEnd,
    G45: g45_one_reader::OneReader,
    G46: g46_commits_finished::CommitsFinished,
    G47: g47_keys_in_turn::KeysInTurn,
    G48: g48_starts_with_lease::StartsWithLease,
    Q1: q01_none_dropped::NoneDropped,
    Q2: q02_accepted_is_done::AcceptedIsDone,
    Q3: q03_one_holder::OneHolder,
    Q4: q04_deliveries_count::DeliveriesCount,
    Q5: q05_stale_receipts::StaleReceipts,
    Q6: q06_not_before_visible::NotBeforeVisible,
    Q7: q07_keys_in_order::KeysInOrder,
    Q8: q08_copied_before_removed::CopiedBeforeRemoved,
    Q9: q09_last_is_alone::LastIsAlone,
    Q10: q10_ids_stored_once::IdsStoredOnce,
    Q11: q11_all_worked_off::AllWorkedOff,
    Q12: q12_retention_waits::RetentionWaits,
    Q13: q13_urgent_first::UrgentFirst,
    Q14: q14_all_counted::AllCounted,
    T1: t01_all_or_nothing::AllOrNothing,
    T2: t02_only_committed::OnlyCommitted,
    T3: t03_one_instance::OneInstance,
    T4: t04_once_for_each_input::OnceForEachInput,
    T5: t05_all_end::AllEnd,
    T6: t06_one_outcome::OneOutcome,
    T7: t07_one_marker::OneMarker,
    T8: t08_stable_offset_rises::StableOffsetRises,
    T9: t09_transactions_replayed::TransactionsReplayed,
    A1: a01_confirmed_is_stored::ConfirmedIsStored,
    A2: a02_once_in_order::OnceInOrder,
    A3: a03_follows_bindings::FollowsBindings,
    A4: a04_closed_is_flushed::ClosedIsFlushed,
    A5: a05_within_prefetch::WithinPrefetch,
    A6: a06_no_orphans::NoOrphans,
    A7: a07_used_queues_stay::UsedQueuesStay,
    B1: b01_stored_somewhere::StoredSomewhere,
    B2: b02_segments_agree::SegmentsAgree,
    B3: b03_point_is_whole::PointIsWhole,
    B4: b04_restores_a_cut::RestoresACut,
    B5: b05_nothing_dead::NothingDead,
    B6: b06_history_is_whole::HistoryIsWhole,
}
