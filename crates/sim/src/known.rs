//! Lists the seed or test that catches each mutant (a deliberately injected bug). `tidelog-sim
//! --all-mutants` searches for the seeds again and prints the lines of this list. `--known-mutants`
//! runs the listed seeds.

use std::fmt::Display;

use tidelog_history::Invariant;
use tidelog_types::mutant::Mutant;

use crate::config::{has_ids, has_moves, has_queues, has_transactions};
use crate::recorder::FailureKind;
use crate::recorder::FailureKind::Invariant as By;

/// A seed that catches each mutant, and the resulting failure. A panic also counts as
/// caught.
#[expect(
    clippy::unreadable_literal,
    reason = "seeds are written as the simulation prints and takes them"
)]
pub const KNOWN: [(Mutant, u64, FailureKind); 144] = [
    (Mutant::AcknowledgeBeforeSync, 0, By(Invariant::P18)),
    (Mutant::CountUnsyncedLeader, 0, By(Invariant::P18)),
    (Mutant::ResumeOldEpoch, 0, By(Invariant::P20)),
    (Mutant::ForgetLeaderEpochStart, 1, By(Invariant::P18)),
    (Mutant::CountCommittedIsr, 0, By(Invariant::P19)),
    (Mutant::IgnoreBrokerEpoch, 0, By(Invariant::P18)),
    (Mutant::TruncateToHighWatermark, 6, By(Invariant::P23)),
    (Mutant::StaleEpochCache, 4, By(Invariant::P21)),
    (Mutant::AnswerDuplicateEarly, 1, By(Invariant::P24)),
    (Mutant::SkipProducerRebuild, 1, By(Invariant::P25)),
    (Mutant::AdvanceUnderMinIsr, 0, By(Invariant::P18)),
    (Mutant::ServeLatestEarly, 1, By(Invariant::C8)),
    (Mutant::ReadAboveHighWatermark, 0, By(Invariant::C10)),
    (Mutant::StaleMinInsyncReplicas, 0, By(Invariant::P18)),
    (Mutant::AcceptOldMemberEpoch, 2, By(Invariant::G13)),
    (Mutant::AssignBeforeRevoked, 2, By(Invariant::G14)),
    (Mutant::DeliverWithoutLease, 0, By(Invariant::G45)),
    (Mutant::ServeBeforeReplayed, 2, By(Invariant::G12)),
    (Mutant::DropEligibleLeader, 1, By(Invariant::L31)),
    (Mutant::ElectOutsideIsr, 1, By(Invariant::M29)),
    (Mutant::ForgetDoubt, 4, By(Invariant::C3)),
    (Mutant::ResendUnderNewSequence, 0, By(Invariant::C4)),
    (Mutant::DenyDoubt, 4, By(Invariant::C3)),
    (Mutant::TellBeforeReplicated, 0, By(Invariant::G14)),
    (Mutant::ForgetOwnAppends, 1, By(Invariant::G12)),
    (Mutant::ApplyWhatWasRefused, 1, By(Invariant::G12)),
    (Mutant::CopyWhatIsReplicated, 0, By(Invariant::G12)),
    (Mutant::CutBeforeCopied, 0, By(Invariant::G12)),
    (Mutant::TrustClaimedPeer, 0, By(Invariant::M32)),
    (Mutant::ForgetRefusedFetch, 1, By(Invariant::L31)),
    (Mutant::DropDeferredFetch, 1, By(Invariant::L31)),
    (Mutant::ResumeStreamSilently, 0, By(Invariant::L31)),
    (Mutant::KeepEpochThoughTargetMoved, 1, By(Invariant::G14)),
    (Mutant::GrantWhileLeading, 1, By(Invariant::L31)),
    (Mutant::SkipDialBack, 2000000016, By(Invariant::L31)),
    (Mutant::DeafLeaderStays, 146, By(Invariant::L31)),
    (Mutant::OneWaySession, 89, By(Invariant::L31)),
    (Mutant::DeleteUncommitted, 29, By(Invariant::P33)),
    (Mutant::ExpireOnFollowers, 0, By(Invariant::P33)),
    (Mutant::ExpireByTimestamp, 0, By(Invariant::P33)),
    (Mutant::ObeyClockJump, 1, By(Invariant::P33)),
    (Mutant::AnswerDeletionEarly, 12, By(Invariant::P34)),
    (Mutant::KeepOldestOfKey, 0, By(Invariant::P35)),
    (Mutant::CompactUncommitted, 0, By(Invariant::P35)),
    (Mutant::DropDeletionsEarly, 0, By(Invariant::P36)),
    (Mutant::ForgetDeadReplicas, 2000000042, By(Invariant::P36)),
    (Mutant::MergeAcrossEpochs, 2, By(Invariant::P35)),
    (Mutant::MergeNeededStamps, 2, By(Invariant::P25)),
    (Mutant::SendWholeRuns, 19, By(Invariant::L31)),
    (Mutant::DeleteByAbsence, 19, By(Invariant::C2)),
    (Mutant::LeadOnAfterRestart, 9, By(Invariant::M26)),
    (Mutant::TakeOverAnywhere, 15, By(Invariant::Q2)),
    (Mutant::AcceptUnread, 11, By(Invariant::Q1)),
    (Mutant::RespondBeforeReplicated, 3, By(Invariant::Q2)),
    (Mutant::RewindToHighWatermark, 39, By(Invariant::Q2)),
    (Mutant::ReadWithoutScanEpoch, 375, By(Invariant::Q5)),
    (Mutant::ReleaseByMember, 31, By(Invariant::Q3)),
    (Mutant::TrustStoredTime, 11, By(Invariant::Q3)),
    (Mutant::ForgetRunningDeliveries, 35, By(Invariant::Q4)),
    (Mutant::GrantTwice, 3, By(Invariant::Q4)),
    (Mutant::ReceiptByCount, 11, By(Invariant::Q5)),
    (Mutant::ForgetStoredTimes, 27, By(Invariant::Q6)),
    (Mutant::RemoveBeforeWritten, 187, By(Invariant::Q8)),
    (Mutant::ForgetKeysOnLoad, 7, By(Invariant::Q7)),
    (Mutant::ChooseByOffset, 47, By(Invariant::Q13)),
    (Mutant::BatchLastDelivery, 3, By(Invariant::Q9)),
    (Mutant::AnswerDuplicatesEarly, 9, By(Invariant::Q10)),
    (Mutant::ForgetToWake, 7, By(Invariant::Q11)),
    (Mutant::KeepOldHold, 35, By(Invariant::Q12)),
    (Mutant::AgeByTimestamp, 51, By(Invariant::Q6)),
    (Mutant::EndMoveEarly, 32, By(Invariant::P41)),
    (Mutant::KeepRemovedReplica, 32, By(Invariant::P40)),
    (Mutant::TakeLateJoin, 227, By(Invariant::T7)),
    (Mutant::JoinWithoutAsking, 13, By(Invariant::T2)),
    (Mutant::WriteMarkerTwice, 13, By(Invariant::T7)),
    (Mutant::ReadAboveStableOffset, 13, By(Invariant::T2)),
    (Mutant::KeepCutAborts, 24, By(Invariant::T9)),
    (Mutant::CompactOpenTransactions, 13, By(Invariant::P35)),
    (Mutant::CountAbortedAsNewest, 13, By(Invariant::P35)),
    (Mutant::DropMarkersEarly, 23, By(Invariant::P35)),
    (Mutant::StartBeforeEnded, 16, By(Invariant::T4)),
    (Mutant::KeepOldEpoch, 13, By(Invariant::T3)),
    (Mutant::ForgetOwed, 13, By(Invariant::T5)),
    (Mutant::PayForAbsentTopics, 14, By(Invariant::T2)),
    (Mutant::CommitOffsetsEarly, 13, By(Invariant::T4)),
    (Mutant::ForgetPendingOffsets, 13, By(Invariant::G12)),
    (Mutant::ConfirmFirstCopy, 1000000000, By(Invariant::A1)),
    (Mutant::RetryWithoutSequence, 1000000001, By(Invariant::A2)),
    (Mutant::BindOkEarly, 1000000006, By(Invariant::A3)),
    (Mutant::DropUncounted, 1000000000, By(Invariant::Q14)),
    (Mutant::EndWhileOwing, 1000000000, By(Invariant::Q14)),
    (Mutant::RouteWithoutLease, 1000000069, By(Invariant::A3)),
    (Mutant::CloseBeforeFlush, 1000000000, By(Invariant::A4)),
    (Mutant::CreditTwice, 1000000000, By(Invariant::A5)),
    (Mutant::KeepFencedBindings, 1000000000, By(Invariant::A6)),
    (Mutant::ExpireWithoutCheck, 1000000000, By(Invariant::A7)),
    (Mutant::EvictBeforeCommit, 2000000000, By(Invariant::B1)),
    (Mutant::SweepUncommitted, 2000000000, By(Invariant::B1)),
    (Mutant::UploadUnstable, 2000000013, By(Invariant::B2)),
    (Mutant::SkipContinuityCheck, 2000000010, By(Invariant::B2)),
    (Mutant::SweepByLiveMetadata, 2000000000, By(Invariant::B3)),
    (Mutant::SkipClaimCheck, 2000000002, By(Invariant::B3)),
    (Mutant::CutWithoutHold, 2000000013, By(Invariant::B4)),
    (Mutant::CutInOneStep, 2000000013, By(Invariant::B4)),
    (Mutant::CompactPastCut, 2000000174, By(Invariant::B4)),
    (Mutant::HorizonWithoutBucket, 2000000024, By(Invariant::B4)),
    (Mutant::KeepErasedPacks, 2000000014, By(Invariant::B5)),
    (Mutant::ResetWithoutProducers, 2000000001, By(Invariant::P25)),
    (Mutant::SkipLocalStartCheck, 2000000003, By(Invariant::C7)),
    (Mutant::TrustAbortsEnd, 2000000091, By(Invariant::T2)),
    (Mutant::UploadWithinIdWindow, 2000000013, By(Invariant::Q10)),
    (Mutant::SweepKeptSegments, 2000000000, By(Invariant::B6)),
    (Mutant::SweepKeptPacks, 2000000000, By(Invariant::B6)),
    (Mutant::ScrubByOnePoint, 2000000004, By(Invariant::B6)),
    (Mutant::KeepErasedHistory, 2000000010, By(Invariant::B5)),
    (Mutant::ExpireAcrossEviction, 2000000006, By(Invariant::P33)),
    (Mutant::ScanAcrossEviction, 2000000022, By(Invariant::P25)),
    (Mutant::ForgetBeginning, 3000000006, By(Invariant::G15)),
    (Mutant::GuessLogStart, 3000000000, By(Invariant::G15)),
    (Mutant::SkipAddedPartition, 3000000000, By(Invariant::G15)),
    (Mutant::SkipRecreatedTopic, 3000000000, By(Invariant::G15)),
    (Mutant::SkipYoungTopic, 3000000000, By(Invariant::G15)),
    (Mutant::KeepGenerationOfOldTopic, 3000001736, By(Invariant::G15)),
    (Mutant::TakeStaleCommit, 3000000007, By(Invariant::G15)),
    (Mutant::TakeCommitOfOldEpoch, 3000000018, By(Invariant::G15)),
    (Mutant::RestartEpochs, 3000000001, By(Invariant::G15)),
    (Mutant::ExpireUnusedOffsets, 3000000000, By(Invariant::G15)),
    (Mutant::KeepThrowawayGroups, 3000000002, By(Invariant::G15)),
    (Mutant::IgnoreGroupHolds, 3000000000, By(Invariant::G15)),
    (Mutant::IgnoreMonthlyGroups, 3000000000, By(Invariant::G15)),
    (Mutant::HoldForUnusedGroups, 3000000000, By(Invariant::G15)),
    (Mutant::HoldWithoutRoom, 3000000003, By(Invariant::G15)),
    (Mutant::KeepOffsetBelowLogStart, 3000000000, By(Invariant::G15)),
    (Mutant::ForgetJump, 3000000000, By(Invariant::G15)),
    (Mutant::ForgetReset, 3000000000, By(Invariant::G15)),
    (Mutant::ForgetDeletedBacklog, 3000000002, By(Invariant::G15)),
    (Mutant::KeepStaleMember, 3000000010, By(Invariant::G15)),
    (Mutant::IgnoreTurns, 3000000023, By(Invariant::G15)),
    (Mutant::ForgetAssigner, 3000000013, By(Invariant::G15)),
    (Mutant::LeaveBeginningUnseen, 3000000005, By(Invariant::G15)),
    (Mutant::KeepStalePosition, 3000000566, By(Invariant::G15)),
    (Mutant::CommitPastGap, 4000000000, By(Invariant::G46)),
    (Mutant::StartBusyKey, 4000000000, By(Invariant::G47)),
    (Mutant::StartWithoutLease, 4000000000, By(Invariant::G48)),
];

/// Mutants that random simulation runs do not catch. Each is listed with the kind of test that
/// catches it and the invariant that it breaks.
///
/// - Bugs in the real Raft storage and in the log files are caught by the crash tests of those
///   crates.
/// - Bugs with recreated topics and classic groups are caught by the group crate's random
///   schedules.
/// - Bugs with purged topics, with the clean-up and the rate of moves, with a follower's old fetch,
///   or with a disk that loses entries which only one other voter has, are caught by scenarios.
/// - Bugs with sick brokers and replacements mostly cost time or redundancy, which scenarios check.
/// - Bugs in the expiry of producers, in an epoch's start, in leases, in logins and in rights are
///   caught by the tests beside those rules.
pub const ELSEWHERE: [(Mutant, &str, &str); 51] = [
    (
        Mutant::JoinFromOlderEpoch,
        "directed scenario",
        Invariant::P18.name(),
    ),
    (Mutant::RenewUnconfirmed, "unit test", Invariant::G45.name()),
    (Mutant::AnswerVoteBeforeSync, "crash test", Invariant::M30.name()),
    (
        Mutant::PurgeBeforeSnapshotSync,
        "crash test",
        Invariant::M27.name(),
    ),
    (Mutant::GoByTopicName, "random schedules", Invariant::G12.name()),
    (
        Mutant::ForgetPurgedEarly,
        "directed scenario",
        Invariant::L31.name(),
    ),
    (
        Mutant::ForgetRemovedEarly,
        "directed scenario",
        Invariant::P40.name(),
    ),
    (
        Mutant::TakeBackRetired,
        "directed scenario",
        Invariant::P40.name(),
    ),
    (Mutant::HoldMembers, "directed scenario", Invariant::L31.name()),
    (Mutant::ReplaceAtOnce, "directed scenario", "R26"),
    (Mutant::ReplaceWhileManyDown, "directed scenario", "R26"),
    (Mutant::RestForEmptyBroker, "directed scenario", "R26"),
    (Mutant::KeepDeadTarget, "directed scenario", "R26"),
    (Mutant::ReplaceIntoAnyRack, "unit test", "R26"),
    (Mutant::ForgetRunningCopies, "unit test", "R26"),
    (Mutant::MarkOnOneWitness, "directed scenario", "R27"),
    (Mutant::IgnoreOthersDelays, "directed scenario", "R27"),
    (Mutant::MarkSecondBroker, "directed scenario", "R27"),
    (Mutant::SickLeavesSmallIsr, "directed scenario", "R28"),
    (Mutant::SickNeverRejoins, "directed scenario", "R28"),
    (Mutant::SickKeepsLeading, "directed scenario", "R28"),
    (Mutant::ForgetRelapses, "directed scenario", "R29"),
    (Mutant::ClearWhileSick, "directed scenario", "R29"),
    (Mutant::FollowSickLeader, "directed scenario", "R30"),
    (Mutant::TakeLateAssignment, "random schedules", "K37"),
    (
        Mutant::AcceptOldGeneration,
        "random schedules",
        Invariant::G13.name(),
    ),
    (Mutant::ForgetHeldRequests, "random schedules", "K38"),
    (Mutant::DisturbForStaticMember, "random schedules", "K39"),
    (Mutant::ForgetWhoReplaced, "random schedules", "K39"),
    (
        Mutant::ForgetMissedAssignment,
        "random schedules",
        Invariant::G15.name(),
    ),
    (
        Mutant::StandBeforeWhoKnowsMore,
        "directed scenario",
        Invariant::M27.name(),
    ),
    (Mutant::ReportUnsyncedFrames, "crash test", Invariant::P24.name()),
    (Mutant::IndexBeforeSync, "crash test", Invariant::C1.name()),
    (Mutant::DeleteLogFileEarly, "crash test", Invariant::C1.name()),
    (Mutant::KeepTornFrames, "crash test", Invariant::C2.name()),
    (Mutant::ExpireOpenProducers, "unit test", Invariant::T5.name()),
    (
        Mutant::ScanAheadBeforeEpochStart,
        "unit test",
        Invariant::Q6.name(),
    ),
    (Mutant::AllowByDefault, "security test", "SEC1"),
    (Mutant::IgnoreDeny, "security test", "SEC2"),
    (Mutant::PrefixAnywhere, "security test", "SEC2"),
    (Mutant::JudgeFetchOnce, "security test", "SEC3"),
    (Mutant::KeepRevokedLogin, "security test", "SEC4"),
    (Mutant::TrustUncertifiedPeer, "security test", "SEC5"),
    (Mutant::SnapshotForgetsRules, "security test", "SEC6"),
    (Mutant::EmptyMeansOpen, "security test", "SEC7"),
    (Mutant::SkipNonce, "security test", "SEC8"),
    (Mutant::PrintSecret, "security test", "SEC9"),
    (Mutant::ReuseSchemaId, "registry test", "S1"),
    (Mutant::DenySchemaUnasked, "registry test", "S3"),
    (Mutant::IgnoreSchemaRevision, "registry test", "S4"),
    (Mutant::CheckFirstRecordOnly, "registry test", "S6"),
];

/// Returns the invariant that is required to catch a mutant, if there is one. This is set for
/// mutants that violate several invariants, and names the invariant that checks the broken rule
/// most directly.
pub fn own(mutant: Mutant) -> Option<Invariant> {
    match mutant {
        _ if OF_GROUPS.contains(&mutant) => Some(Invariant::G15),
        Mutant::CommitPastGap => Some(Invariant::G46),
        Mutant::StartBusyKey => Some(Invariant::G47),
        Mutant::StartWithoutLease => Some(Invariant::G48),
        Mutant::AnswerDuplicateEarly => Some(Invariant::P24),
        Mutant::ResumeOldEpoch => Some(Invariant::P20),
        Mutant::ServeBeforeReplayed => Some(Invariant::G12),
        Mutant::AcceptUnread => Some(Invariant::Q1),
        Mutant::TakeOverAnywhere | Mutant::RespondBeforeReplicated | Mutant::RewindToHighWatermark => {
            Some(Invariant::Q2)
        }
        Mutant::ReleaseByMember | Mutant::TrustStoredTime => Some(Invariant::Q3),
        Mutant::ForgetRunningDeliveries | Mutant::GrantTwice => Some(Invariant::Q4),
        Mutant::ReceiptByCount | Mutant::ReadWithoutScanEpoch => Some(Invariant::Q5),
        Mutant::ForgetStoredTimes => Some(Invariant::Q6),
        Mutant::RemoveBeforeWritten => Some(Invariant::Q8),
        Mutant::ForgetKeysOnLoad => Some(Invariant::Q7),
        Mutant::ChooseByOffset => Some(Invariant::Q13),
        Mutant::BatchLastDelivery => Some(Invariant::Q9),
        Mutant::AnswerDuplicatesEarly => Some(Invariant::Q10),
        Mutant::ForgetToWake => Some(Invariant::Q11),
        Mutant::KeepOldHold => Some(Invariant::Q12),
        Mutant::AgeByTimestamp => Some(Invariant::Q6),
        Mutant::EndMoveEarly => Some(Invariant::P41),
        Mutant::KeepRemovedReplica => Some(Invariant::P40),
        Mutant::EndWhileOwing | Mutant::DropUncounted => Some(Invariant::Q14),
        Mutant::ConfirmFirstCopy => Some(Invariant::A1),
        Mutant::RetryWithoutSequence => Some(Invariant::A2),
        Mutant::BindOkEarly | Mutant::RouteWithoutLease => Some(Invariant::A3),
        Mutant::CloseBeforeFlush => Some(Invariant::A4),
        Mutant::CreditTwice => Some(Invariant::A5),
        Mutant::KeepFencedBindings => Some(Invariant::A6),
        Mutant::ExpireWithoutCheck => Some(Invariant::A7),
        Mutant::EvictBeforeCommit | Mutant::SweepUncommitted => Some(Invariant::B1),
        Mutant::UploadUnstable | Mutant::SkipContinuityCheck => Some(Invariant::B2),
        Mutant::SweepByLiveMetadata | Mutant::SkipClaimCheck => Some(Invariant::B3),
        Mutant::CutWithoutHold
        | Mutant::CutInOneStep
        | Mutant::CompactPastCut
        | Mutant::HorizonWithoutBucket => Some(Invariant::B4),
        Mutant::KeepErasedPacks | Mutant::KeepErasedHistory => Some(Invariant::B5),
        Mutant::SweepKeptSegments | Mutant::SweepKeptPacks | Mutant::ScrubByOnePoint => Some(Invariant::B6),
        Mutant::ResetWithoutProducers | Mutant::ScanAcrossEviction => Some(Invariant::P25),
        Mutant::ExpireAcrossEviction => Some(Invariant::P33),
        Mutant::SkipLocalStartCheck => Some(Invariant::C7),
        Mutant::TrustAbortsEnd => Some(Invariant::T2),
        Mutant::UploadWithinIdWindow => Some(Invariant::Q10),
        _ => None,
    }
}

/// True if only a run with queues can catch the mutant.
pub fn needs_queues(mutant: Mutant) -> bool {
    own(mutant).is_some_and(|invariant| {
        (Invariant::Q1..=Invariant::Q13).contains(&invariant) && invariant != Invariant::Q10
    })
}

/// True if only a run with AMQP can catch the mutant.
pub fn needs_amqp(mutant: Mutant) -> bool {
    own(mutant).is_some_and(|invariant| {
        (Invariant::A1..=Invariant::A7).contains(&invariant) || invariant == Invariant::Q14
    })
}

/// The mutants that only a run with transactions can catch.
pub const OF_TRANSACTIONS: [Mutant; 14] = [
    Mutant::TakeLateJoin,
    Mutant::JoinWithoutAsking,
    Mutant::WriteMarkerTwice,
    Mutant::ReadAboveStableOffset,
    Mutant::KeepCutAborts,
    Mutant::CompactOpenTransactions,
    Mutant::CountAbortedAsNewest,
    Mutant::DropMarkersEarly,
    Mutant::StartBeforeEnded,
    Mutant::KeepOldEpoch,
    Mutant::ForgetOwed,
    Mutant::PayForAbsentTopics,
    Mutant::CommitOffsetsEarly,
    Mutant::ForgetPendingOffsets,
];

/// The mutants that only a run with a bucket can catch.
pub const OF_BUCKET: [Mutant; 21] = [
    Mutant::EvictBeforeCommit,
    Mutant::SweepUncommitted,
    Mutant::UploadUnstable,
    Mutant::SkipContinuityCheck,
    Mutant::SweepByLiveMetadata,
    Mutant::SkipClaimCheck,
    Mutant::CutWithoutHold,
    Mutant::CutInOneStep,
    Mutant::CompactPastCut,
    Mutant::HorizonWithoutBucket,
    Mutant::KeepErasedPacks,
    Mutant::ResetWithoutProducers,
    Mutant::SkipLocalStartCheck,
    Mutant::TrustAbortsEnd,
    Mutant::UploadWithinIdWindow,
    Mutant::SweepKeptSegments,
    Mutant::SweepKeptPacks,
    Mutant::ScrubByOnePoint,
    Mutant::KeepErasedHistory,
    Mutant::ExpireAcrossEviction,
    Mutant::ScanAcrossEviction,
];

/// The mutants that only a run of groups can catch.
pub const OF_GROUPS: [Mutant; 24] = [
    Mutant::ForgetBeginning,
    Mutant::GuessLogStart,
    Mutant::SkipAddedPartition,
    Mutant::SkipRecreatedTopic,
    Mutant::SkipYoungTopic,
    Mutant::KeepGenerationOfOldTopic,
    Mutant::TakeStaleCommit,
    Mutant::TakeCommitOfOldEpoch,
    Mutant::RestartEpochs,
    Mutant::ExpireUnusedOffsets,
    Mutant::KeepThrowawayGroups,
    Mutant::IgnoreGroupHolds,
    Mutant::IgnoreMonthlyGroups,
    Mutant::HoldForUnusedGroups,
    Mutant::HoldWithoutRoom,
    Mutant::KeepOffsetBelowLogStart,
    Mutant::ForgetJump,
    Mutant::ForgetReset,
    Mutant::ForgetDeletedBacklog,
    Mutant::KeepStaleMember,
    Mutant::IgnoreTurns,
    Mutant::ForgetAssigner,
    Mutant::LeaveBeginningUnseen,
    Mutant::KeepStalePosition,
];

/// The mutants that only a run with handlers can catch.
pub const OF_HANDLERS: [Mutant; 3] = [
    Mutant::CommitPastGap,
    Mutant::StartBusyKey,
    Mutant::StartWithoutLease,
];

/// True if the run of this seed has what it takes to catch the mutant.
pub fn can_catch(seed: u64, mutant: Mutant) -> bool {
    match own(mutant) {
        _ if OF_TRANSACTIONS.contains(&mutant) => has_transactions(seed),
        _ if matches!(
            mutant,
            Mutant::UploadUnstable | Mutant::CutWithoutHold | Mutant::TrustAbortsEnd
        ) =>
        {
            has_transactions(seed)
        }
        Some(Invariant::Q10) => has_ids(seed),
        Some(Invariant::P40 | Invariant::P41) => has_moves(seed),
        _ => has_queues(seed) || !needs_queues(mutant),
    }
}

/// Returns the mutants that the simulation must catch.
pub fn simulated() -> impl Iterator<Item = Mutant> {
    let is_elsewhere = |mutant| ELSEWHERE.iter().any(|(other, ..)| *other == mutant);
    Mutant::ALL
        .into_iter()
        .filter(move |mutant| !is_elsewhere(*mutant))
}

/// Formats one line of [`KNOWN`].
pub fn line(mutant: Mutant, seed: u64, broken: FailureKind) -> String {
    let by = match broken {
        FailureKind::Invariant(invariant) => format!("By(Invariant::{invariant})"),
        FailureKind::Panic => "FailureKind::Panic".to_owned(),
    };
    format!("    (Mutant::{mutant:?}, {seed}, {by}),")
}

/// Formats each mutant with the seed or test that catches it, and the broken invariant.
pub fn table(found: &[(Mutant, u64, FailureKind)]) -> String {
    let row = |mutant: Mutant, seed: &dyn Display, by: &dyn Display| {
        let name = mutant.name().trim_start_matches("mutant:");
        format!("| {name} | {seed} | {by} |\n")
    };
    let here = found
        .iter()
        .map(|(mutant, seed, broken)| row(*mutant, seed, broken));
    let elsewhere = ELSEWHERE
        .iter()
        .map(|(mutant, place, invariant)| row(*mutant, place, invariant));
    let rows: Vec<_> = here.chain(elsewhere).collect();
    rows.concat()
}
