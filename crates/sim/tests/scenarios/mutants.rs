//! Checks that scenarios can fail: each must fail when a rule that it depends on is deliberately
//! broken. Runs only in builds with the `mutants` feature.

use std::panic::catch_unwind;

use tidelog_types::mutant::{Mutant, switch_here};

use crate::{compaction, elections, groups, metadata, producers, replication, retention, topics};

/// Each mutant, with a scenario that must fail under it.
#[rustfmt::skip]
const NOTICED: [(Mutant, fn()); 41] = [
    (Mutant::AcknowledgeBeforeSync, replication::a_leader_waits_for_its_own_disk_too),
    (Mutant::CountUnsyncedLeader, replication::a_leader_waits_for_its_own_disk_too),
    (Mutant::ResumeOldEpoch, elections::a_leader_that_restarts_within_a_moment_leads_in_a_new_epoch),
    (Mutant::ForgetLeaderEpochStart, replication::a_replica_that_lacks_what_the_former_leader_acknowledged_does_not_join_early),
    (Mutant::JoinFromOlderEpoch, replication::what_a_follower_said_of_its_log_in_an_older_epoch_counts_no_more),
    (Mutant::CountCommittedIsr, replication::a_follower_that_lost_its_disk_leaves_the_isr_and_is_caught_up),
    (Mutant::IgnoreBrokerEpoch, replication::a_follower_that_lost_its_disk_is_not_in_sync_before_it_says_what_it_has),
    (Mutant::TruncateToHighWatermark, replication::a_follower_cuts_off_no_more_than_its_next_leader_lacks),
    (Mutant::StaleEpochCache, replication::what_a_follower_said_of_its_log_in_an_older_epoch_counts_no_more),
    (Mutant::AnswerDuplicateEarly, producers::a_duplicate_is_answered_only_once_the_original_is_replicated),
    (Mutant::SkipProducerRebuild, producers::a_restarted_replica_that_loses_its_tail_forgets_what_a_producer_wrote_in_it),
    (Mutant::AdvanceUnderMinIsr, replication::a_record_that_waits_while_the_isr_becomes_too_small_is_not_acknowledged),
    (Mutant::ServeLatestEarly, replication::a_successor_tells_no_end_before_it_knows_what_is_committed),
    (Mutant::ReadAboveHighWatermark, replication::consumers_wait_for_what_only_the_leader_has),
    (Mutant::StaleMinInsyncReplicas, replication::a_leader_heeds_a_higher_minimum_from_the_moment_it_is_set),
    (Mutant::AcceptOldMemberEpoch, groups::a_member_that_sleeps_through_a_change_of_the_group_commits_in_vain),
    (Mutant::AssignBeforeRevoked, groups::a_partition_waits_for_its_owner_to_give_it_up),
    (Mutant::ServeBeforeReplayed, groups::committed_offsets_are_kept_when_the_coordinator_moves),
    (Mutant::DropEligibleLeader, elections::the_last_replica_that_has_everything_is_waited_for),
    (Mutant::ElectOutsideIsr, elections::the_last_replica_that_has_everything_is_waited_for),
    (Mutant::ForgetDoubt, replication::a_record_that_waits_while_the_isr_becomes_too_small_is_not_acknowledged),
    (Mutant::ResendUnderNewSequence, producers::a_record_sent_again_after_its_answer_was_lost_is_stored_once),
    (Mutant::DenyDoubt, producers::a_producer_that_never_hears_of_a_stored_record_does_not_call_it_refused),
    (Mutant::ForgetOwnAppends, groups::committed_offsets_are_kept_when_the_coordinator_loads_anew_where_it_is),
    (Mutant::ApplyWhatWasRefused, groups::a_deletion_that_the_log_cuts_is_not_acknowledged_and_can_be_made_again),
    (Mutant::ForgetRefusedFetch, replication::a_follower_asks_again_when_its_leader_had_not_heard_yet_that_it_leads),
    (Mutant::ResumeStreamSilently, replication::a_broken_connection_between_two_brokers_costs_the_follower_nothing),
    (Mutant::SkipDialBack, elections::a_voter_that_nobody_reaches_is_not_elected_even_if_nobody_else_can_be),
    (Mutant::DeafLeaderStays, elections::a_metadata_leader_that_nobody_reaches_is_succeeded_and_the_others_go_on),
    (Mutant::DeleteUncommitted, retention::what_is_not_committed_stays_however_old_it_is),
    (Mutant::ExpireOnFollowers, retention::a_follower_that_does_not_hear_its_leader_deletes_nothing),
    (Mutant::ExpireByTimestamp, retention::an_idle_log_is_emptied_on_every_replica_and_goes_on),
    (Mutant::KeepOldestOfKey, compaction::every_replica_keeps_the_newest_record_of_each_key_and_a_new_one_copies_that),
    (Mutant::DropDeletionsEarly, compaction::a_key_that_is_deleted_while_a_replica_is_down_stays_deleted),
    (Mutant::ForgetDeadReplicas, compaction::a_key_that_is_deleted_while_a_replica_is_down_stays_deleted),
    (Mutant::SendWholeRuns, compaction::a_replica_comes_back_whose_log_ends_within_what_compaction_made_one),
    (Mutant::OneWaySession, elections::a_voter_that_nobody_reaches_changes_no_metadata_leader_and_others_lead_its_partition),
    (Mutant::DeleteByAbsence, topics::a_restored_topic_has_every_record_though_all_brokers_started_anew_meanwhile),
    (Mutant::ForgetPurgedEarly, topics::a_broker_that_was_down_when_a_topic_was_purged_removes_it_when_it_is_back),
    (Mutant::LeadOnAfterRestart, metadata::a_metadata_leader_that_forgot_is_succeeded_by_the_voter_that_knows_most),
    (Mutant::StandBeforeWhoKnowsMore, metadata::a_metadata_leader_that_forgot_is_succeeded_by_the_voter_that_knows_most),
];

#[test]
fn a_story_fails_when_the_rule_that_it_rests_on_is_broken() {
    let ends_well = |&(mutant, story): &(Mutant, fn())| {
        switch_here(Some(mutant));
        let ended = catch_unwind(story);
        switch_here(None);
        ended.is_ok()
    };
    let unnoticed = NOTICED.iter().filter(|case| ends_well(case));
    let unnoticed: Vec<_> = unnoticed.map(|(mutant, _)| mutant.name()).collect();
    assert!(unnoticed.is_empty(), "stories end well in spite of {unnoticed:?}");
}
