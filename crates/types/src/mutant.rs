//! Named faults that deliberately break a protocol rule. The simulation must detect each of them.
//!
//! The code that implements a rule checks [`is_on`], and a test with that mutant enabled must fail.
//! Without the feature `mutants`, `is_on` is the constant `false`, and neither the mutants' names
//! nor the functions that enable them are compiled. Such a build cannot break a rule. `cargo xtask
//! sim` builds the simulation with the feature, separately from everything else.

/// A deliberate violation of one protocol rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Mutant {
    /// R1, P24: a replica reports data as durable when the data is written but not yet synced.
    AcknowledgeBeforeSync = 1,
    /// R1: for the high watermark, the leader uses its own written log end instead of its durable
    /// log end.
    CountUnsyncedLeader,
    /// R3: a restarted broker continues in the leader epoch that it held before the restart.
    ResumeOldEpoch,
    /// R4: a replica may join the ISR before it reaches the start offset of the leader epoch.
    ForgetLeaderEpochStart,
    /// R6, R7: the leader accepts a fetch from an older leader epoch, and lets its sender join the
    /// ISR.
    JoinFromOlderEpoch,
    /// R1, P19: the high watermark considers only the committed ISR, and ignores replicas being
    /// added.
    CountCommittedIsr,
    /// R7: the leader adds a replica to the ISR without checking that the replica's fetch carried
    /// its current broker epoch.
    IgnoreBrokerEpoch,
    /// R5: a follower truncates to its high watermark and not by epoch.
    TruncateToHighWatermark,
    /// R5, P21: the leader epoch cache keeps entries for offsets that a truncation removed.
    StaleEpochCache,
    /// R9: a duplicate is acknowledged before the high watermark covers the original.
    AnswerDuplicateEarly,
    /// R9, P25: producer state is not rebuilt after truncating a tail that was loaded from disk.
    SkipProducerRebuild,
    /// R1: the high watermark moves with fewer replicas in sync than min.insync.replicas.
    AdvanceUnderMinIsr,
    /// R4: the latest offset is served before the high watermark reaches the start offset of the
    /// leader epoch.
    ServeLatestEarly,
    /// R10: consumers read past the high watermark.
    ReadAboveHighWatermark,
    /// R8: a leader uses `min.insync.replicas` from an outdated partition registration.
    StaleMinInsyncReplicas,
    /// M30: a Raft vote response is sent before the vote is on stable storage.
    AnswerVoteBeforeSync,
    /// M27: the Raft log is purged before the snapshot that replaces it is on stable storage.
    PurgeBeforeSnapshotSync,
    /// G13: a commit with an older member epoch is accepted.
    AcceptOldMemberEpoch,
    /// G14: a partition goes to its new owner before the old owner has released it.
    AssignBeforeRevoked,
    /// G45: a member hands out records for its whole session, although its lease has ended.
    DeliverWithoutLease,
    /// G45: a coordinator renews leases without checking that it still leads.
    RenewUnconfirmed,
    /// G12: a coordinator serves before it has replayed its partition to the end.
    ServeBeforeReplayed,
    /// R8, P18: a fenced leader is dropped and does not become an eligible leader replica.
    DropEligibleLeader,
    /// R8, M29: a leader is elected from outside ISR and ELR.
    ElectOutsideIsr,
    /// G12: a request for one topic takes effect in another topic that now has the same name.
    GoByTopicName,
    /// R9: when a produce attempt gets no response, the producer assumes that the batch was not
    /// written, and gives it a new sequence number.
    ForgetDoubt,
    /// R9: a producer sends a batch again under another sequence.
    ResendUnderNewSequence,
    /// C3: a producer reports a possibly written batch as not written.
    DenyDoubt,
    /// G12: a coordinator sends a decision's effects once its records are appended, before they are
    /// replicated.
    TellBeforeReplicated,
    /// G12: a coordinator that reloads its state without a leader change skips the records that it
    /// appended earlier.
    ForgetOwnAppends,
    /// G12: a coordinator applies records that its log refused.
    ApplyWhatWasRefused,
    /// G12: a coordinator's snapshot copies a key's replicated value, although a later,
    /// unreplicated record has changed that value.
    CopyWhatIsReplicated,
    /// G12: a coordinator trims its log before all live records have been copied to the log's end
    /// and replicated.
    CutBeforeCopied,
    /// M32: the metadata leader accepts a command about a broker from any other broker.
    TrustClaimedPeer,
    /// A follower's fetch that the leader refused is never sent again.
    ForgetRefusedFetch,
    /// A fetch that must wait for the disk is dropped.
    DropDeferredFetch,
    /// On a new replication stream, a follower does not repeat the fetches that it sent on the
    /// previous stream.
    ResumeStreamSilently,
    /// G14: a member keeps its epoch after gaining or losing partitions, so its commits from an
    /// earlier period of ownership are accepted.
    KeepEpochThoughTargetMoved,
    /// L31: a metadata leader grants votes although a majority still acknowledges it.
    GrantWhileLeading,
    /// L31: a voter supports a candidate that it cannot reach.
    SkipDialBack,
    /// L31: an unreachable metadata leader does not step down.
    DeafLeaderStays,
    /// L31: a broker that cannot be reached keeps its session.
    OneWaySession,
    /// P33: retention deletes uncommitted records.
    DeleteUncommitted,
    /// P33: followers delete by their own clocks instead of following the leader.
    ExpireOnFollowers,
    /// P33: retention computes a record's age from the record's timestamp instead of its append
    /// time.
    ExpireByTimestamp,
    /// P33: a broker deletes records based on a clock that has jumped.
    ObeyClockJump,
    /// P34: a record deletion is acknowledged before it is on stable storage on every in-sync
    /// replica.
    AnswerDeletionEarly,
    /// P35: compaction keeps the oldest record of a key, and not the newest.
    KeepOldestOfKey,
    /// P35: compaction takes uncommitted records into account.
    CompactUncommitted,
    /// P36: compaction removes a tombstone that a replica may still need.
    DropDeletionsEarly,
    /// P36: out-of-sync replicas are ignored when deciding whether a tombstone is still needed.
    ForgetDeadReplicas,
    /// P35: compaction merges emptied batches across a leader epoch boundary.
    MergeAcrossEpochs,
    /// P25: compaction merges emptied batches that are needed to recognise duplicates.
    MergeNeededStamps,
    /// L31: a follower's log ends inside an empty batch that compaction merged, and the leader
    /// sends that whole batch instead of only the missing part.
    SendWholeRuns,
    /// R12: a broker deletes the replicas of topics that are absent from the metadata, instead of
    /// those listed as purged.
    DeleteByAbsence,
    /// R12: a topic is dropped from the purged list as soon as one broker, instead of all brokers,
    /// has removed its records.
    ForgetPurgedEarly,
    /// K37: an assignment from the group leader of an older generation is accepted.
    TakeLateAssignment,
    /// G13: a commit with an older generation is accepted.
    AcceptOldGeneration,
    /// K38: a member's pending requests get no response when it leaves.
    ForgetHeldRequests,
    /// K39: all members must rejoin when a static member restarts.
    DisturbForStaticMember,
    /// K39: the replacement of a restarted static member is not persisted for the next coordinator.
    ForgetWhoReplaced,
    /// G15: a member keeps a partition that was assigned and revoked between two of its heartbeats.
    ForgetMissedAssignment,
    /// M26: a restarted metadata leader keeps leading without an election.
    LeadOnAfterRestart,
    /// M27: a voter stands for election although another voter's log is more up to date.
    StandBeforeWhoKnowsMore,
    /// P24: the store reports unsynced frames as durable.
    ReportUnsyncedFrames,
    /// C1: the store's index applies changes whose frame is not yet durable.
    IndexBeforeSync,
    /// C1: a log file is deleted before the index that no longer refers to it is flushed.
    DeleteLogFileEarly,
    /// C2: recovery does not truncate the torn frames that it discarded, so they stay in the log
    /// file.
    KeepTornFrames,
    /// SEC1: a caller without a matching rule is allowed.
    AllowByDefault,
    /// SEC2: a deny rule does not override an allow rule.
    IgnoreDeny,
    /// SEC2: a prefix rule matches anywhere in a name.
    PrefixAnywhere,
    /// SEC3: a fetch that waited is answered without checking its right again.
    JudgeFetchOnce,
    /// SEC4: a connection stays open after its credential is revoked.
    KeepRevokedLogin,
    /// SEC5: a broker is taken at its word, whatever its certificate names.
    TrustUncertifiedPeer,
    /// SEC6: a metadata snapshot leaves out the access rules.
    SnapshotForgetsRules,
    /// SEC7: a secure cluster without users admits every certificate.
    EmptyMeansOpen,
    /// SEC8: SCRAM does not check the nonce of the client's final message.
    SkipNonce,
    /// SEC9: the debug text of a secret shows it.
    PrintSecret,
    /// Q2: a scan's result counts although it does not begin at the queue's end.
    TakeOverAnywhere,
    /// Q1: an offset that a read did not reach counts as having no record.
    AcceptUnread,
    /// Q2: a queue's coordinator responds before its records are replicated.
    RespondBeforeReplicated,
    /// Q2: a queue's end goes back to a new leader's low high watermark.
    RewindToHighWatermark,
    /// Q2: a worker gets the record that a new leader has written in place of the granted one.
    ReadWithoutScanEpoch,
    /// Q6: queues scan ahead at a leader whose followers may still hold an older epoch's records.
    ScanAheadBeforeEpochStart,
    /// Q3: a session that ends releases all records of its worker, also newer ones.
    ReleaseByMember,
    /// Q3: a new coordinator ends locks by another broker's clock.
    TrustStoredTime,
    /// Q4: a new coordinator does not count the deliveries that are running.
    ForgetRunningDeliveries,
    /// Q4: a repeated request gets other records than the first.
    GrantTwice,
    /// Q5: any receipt is good for a first delivery, even one from before a redrive.
    ReceiptByCount,
    /// Q6: a new coordinator ends all locks and delays.
    ForgetStoredTimes,
    /// Q8: a dead record leaves the list although its copy failed.
    RemoveBeforeWritten,
    /// Q7: a new coordinator does not order the records that it has loaded by their keys.
    ForgetKeysOnLoad,
    /// Q13: the oldest record goes first, whatever its priority.
    ChooseByOffset,
    /// Q9: a record's last repetition is handed out with other records.
    BatchLastDelivery,
    /// Q10: a record with a known message id is acknowledged before its original is committed.
    AnswerDuplicatesEarly,
    /// Q11: a record does not come back when its lock or delay ends.
    ForgetToWake,
    /// Q12: retention uses a queue's answer from before a redrive.
    KeepOldHold,
    /// R13, P41: a move ends before its new replicas are in sync.
    EndMoveEarly,
    /// R14, P40: a broker keeps a replica that a move has taken from it.
    KeepRemovedReplica,
    /// R14, P40: a removed replica is forgotten before its broker has deleted it.
    ForgetRemovedEarly,
    /// R15: the move rate also limits replicas that are in the ISR.
    HoldMembers,
    /// R16, P40: the directory of a removed broker registers again.
    TakeBackRetired,
    /// R26: replicas are replaced as soon as their broker is fenced.
    ReplaceAtOnce,
    /// R26: replicas are replaced while several brokers are down.
    ReplaceWhileManyDown,
    /// R26: a dead broker without replicas keeps those of the next from being replaced.
    RestForEmptyBroker,
    /// R26: a move waits for a dead broker without end.
    KeepDeadTarget,
    /// R26: a replacement takes a rack from its partition.
    ReplaceIntoAnyRack,
    /// R26: a replacement takes the room that running copies need.
    ForgetRunningCopies,
    /// R20, T7: a leader appends with a permit whose transaction has ended in its log.
    TakeLateJoin,
    /// R20, T1: a leader opens a transaction without asking its coordinator.
    JoinWithoutAsking,
    /// R21, T7: a marker is appended whatever its number.
    WriteMarkerTwice,
    /// R22, T2: committed readers read up to the high watermark.
    ReadAboveStableOffset,
    /// R23, T9: the notes of aborts outlive a truncation.
    KeepCutAborts,
    /// R22, T5: a producer is forgotten while its transaction is open.
    ExpireOpenProducers,
    /// R24, T1: compaction goes beyond the stable offset.
    CompactOpenTransactions,
    /// R24, P35: an aborted record counts as the newest of its key.
    CountAbortedAsNewest,
    /// R24, T9: compaction removes markers that a replica still needs.
    DropMarkersEarly,
    /// T4: a new instance begins while the last one's markers are owed.
    StartBeforeEnded,
    /// T3: a new instance gets the epoch of the last one.
    KeepOldEpoch,
    /// T5: a new coordinator sends no markers.
    ForgetOwed,
    /// T1: the markers of a deleted topic count as written.
    PayForAbsentTopics,
    /// T4: the offsets of a transaction count at once.
    CommitOffsetsEarly,
    /// T4: a new group coordinator has no pending offsets.
    ForgetPendingOffsets,
    /// S1: a new schema gets the id after the highest one in use.
    ReuseSchemaId,
    /// S3: a broker denies a schema without catching up.
    DenySchemaUnasked,
    /// S4: a version is stored although its subject changed after it was judged.
    IgnoreSchemaRevision,
    /// S6: only the first record of a batch is checked against its schema.
    CheckFirstRecordOnly,
    /// A1: a message with several copies is confirmed once the first is stored.
    ConfirmFirstCopy,
    /// A2: a broker sends a batch of messages again without its sequence.
    RetryWithoutSequence,
    /// A3: a binding is confirmed before all brokers have it.
    BindOkEarly,
    /// Q14: a queue drops dead records without counting them.
    DropUncounted,
    /// Q14: a deleted queue ends before it has sent its dead letters.
    EndWhileOwing,
    /// A3: a broker routes without asking whether its metadata is current.
    RouteWithoutLease,
    /// A4: a channel closes before its publishes and acknowledgements are replicated.
    CloseBeforeFlush,
    /// A5: an acknowledgement frees its place in the prefetch twice.
    CreditTwice,
    /// A6: the bindings and consumers of a fenced broker stay.
    KeepFencedBindings,
    /// A7: an unused queue is deleted although it has gained a consumer.
    ExpireWithoutCheck,
    /// R27: one witness is enough to mark a broker.
    MarkOnOneWitness,
    /// R27: a witness accuses a late broker although the others are late too.
    IgnoreOthersDelays,
    /// R27: a broker is marked while another has a mark.
    MarkSecondBroker,
    /// R28: a sick broker leaves an ISR that then falls below its minimum.
    SickLeavesSmallIsr,
    /// R28: a sick broker stays out of an ISR that is too small without it.
    SickNeverRejoins,
    /// R28: a severely sick broker keeps its leaderships.
    SickKeepsLeading,
    /// R29: a mark is as short after a relapse as at first.
    ForgetRelapses,
    /// R29: a mark ends although its broker is still late.
    ClearWhileSick,
    /// R30: the voters keep a sick metadata leader.
    FollowSickLeader,
    /// R31: a replica evicts records whose segment is not committed.
    EvictBeforeCommit,
    /// R37: the sweep deletes a segment that may still be committed.
    SweepUncommitted,
    /// B2: a segment takes batches above the stable offset.
    UploadUnstable,
    /// R35: a leader serves a log that does not continue the archive.
    SkipContinuityCheck,
    /// R37: the sweep judges by the current metadata, not by the newest restore point.
    SweepByLiveMetadata,
    /// R38: a cluster goes on although another has written to its folder.
    SkipClaimCheck,
    /// B4: transaction coordinators send markers during a cut.
    CutWithoutHold,
    /// B4: all logs are cut at once.
    CutInOneStep,
    /// B4: compaction passes a cut that is not packed yet.
    CompactPastCut,
    /// R36: a tombstone goes while the bucket has older records of its key.
    HorizonWithoutBucket,
    /// B5: packs with erased records are kept.
    KeepErasedPacks,
    /// R34: a follower starts at the archive's end without its producers.
    ResetWithoutProducers,
    /// R33: a local read counts although its records were evicted meanwhile.
    SkipLocalStartCheck,
    /// R33: a read from the bucket is filtered only if the local log has aborts.
    TrustAbortsEnd,
    /// Q10: a segment takes records whose message ids still count.
    UploadWithinIdWindow,
    /// B6: the sweep deletes segments that only earlier points need.
    SweepKeptSegments,
    /// B6: the sweep deletes packs that only earlier points need.
    SweepKeptPacks,
    /// B6: an edition of a pack has the pieces of only one point.
    ScrubByOnePoint,
    /// B5: the packs of earlier points keep erased records.
    KeepErasedHistory,
    /// R33: a retention check goes on after an eviction.
    ExpireAcrossEviction,
    /// P25: a scan for producers goes on after an eviction.
    ScanAcrossEviction,
    /// G15: the offset at which a member began is not stored.
    ForgetBeginning,
    /// G15: a partition without a commit has position 0, whatever the clients' policy.
    GuessLogStart,
    /// G15: an added partition has no position.
    SkipAddedPartition,
    /// G15: a topic that was created again has no positions.
    SkipRecreatedTopic,
    /// G15: a young topic that a committing group subscribes to has no positions.
    SkipYoungTopic,
    /// G15: a classic group does not rebalance when a name passes to another topic.
    KeepGenerationOfOldTopic,
    /// G15: a commit from before a topic was created again counts for the new topic.
    TakeStaleCommit,
    /// G15: a commit counts although its leader epoch is that of an earlier topic.
    TakeCommitOfOldEpoch,
    /// G15: the leader epochs of a new topic begin at 0.
    RestartEpochs,
    /// G15: offsets expire after a week, although there is room.
    ExpireUnusedOffsets,
    /// G15: unused groups stay although their coordinator is full.
    KeepThrowawayGroups,
    /// G15: the default retention waits for no group.
    IgnoreGroupHolds,
    /// G15: the default retention waits only for the groups of the last week.
    IgnoreMonthlyGroups,
    /// G15: the default retention waits for groups that have stopped using the topic.
    HoldForUnusedGroups,
    /// G15: groups hold their records although the disk is full.
    HoldWithoutRoom,
    /// G15: an offset below the log start is not raised, and its gap is not counted.
    KeepOffsetBelowLogStart,
    /// G15: the records that a running member jumps over are not counted.
    ForgetJump,
    /// G15: the records that a reset passes are not counted.
    ForgetReset,
    /// G15: the unread records of a deleted topic are not counted.
    ForgetDeletedBacklog,
    /// G15: a member stays in its group with positions from before a topic was created again.
    KeepStaleMember,
}

/// True if this mutant is enabled for the current thread.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "the constant must fold where the rule stands"
)]
pub const fn is_on(_mutant: Mutant) -> bool {
    false
}

#[cfg(feature = "mutants")]
pub use switched::{is_on, switch_everywhere, switch_here};

#[cfg(feature = "mutants")]
mod switched {
    use std::cell::Cell;
    use std::sync::atomic::{AtomicU8, Ordering};

    use super::Mutant;

    thread_local! {
        static HERE: Cell<Option<Mutant>> = const { Cell::new(None) };
    }
    /// Number of the mutant enabled for all threads, or 0 for none.
    static EVERYWHERE: AtomicU8 = AtomicU8::new(0);

    /// True if this mutant is enabled for the current thread.
    pub fn is_on(mutant: Mutant) -> bool {
        HERE.get() == Some(mutant) || EVERYWHERE.load(Ordering::Relaxed) == mutant as u8
    }

    /// Enables one mutant, or none, for the current thread.
    pub fn switch_here(mutant: Option<Mutant>) {
        HERE.set(mutant);
    }

    /// Enables one mutant for all threads of this process.
    pub fn switch_everywhere(mutant: Mutant) {
        EVERYWHERE.store(mutant as u8, Ordering::Relaxed);
    }

    impl Mutant {
        /// All defined mutants.
        pub const ALL: [Self; 187] = [
            Self::AcknowledgeBeforeSync,
            Self::CountUnsyncedLeader,
            Self::ResumeOldEpoch,
            Self::ForgetLeaderEpochStart,
            Self::JoinFromOlderEpoch,
            Self::CountCommittedIsr,
            Self::IgnoreBrokerEpoch,
            Self::TruncateToHighWatermark,
            Self::StaleEpochCache,
            Self::AnswerDuplicateEarly,
            Self::SkipProducerRebuild,
            Self::AdvanceUnderMinIsr,
            Self::ServeLatestEarly,
            Self::ReadAboveHighWatermark,
            Self::StaleMinInsyncReplicas,
            Self::AnswerVoteBeforeSync,
            Self::PurgeBeforeSnapshotSync,
            Self::AcceptOldMemberEpoch,
            Self::AssignBeforeRevoked,
            Self::DeliverWithoutLease,
            Self::RenewUnconfirmed,
            Self::ServeBeforeReplayed,
            Self::DropEligibleLeader,
            Self::ElectOutsideIsr,
            Self::GoByTopicName,
            Self::ForgetDoubt,
            Self::ResendUnderNewSequence,
            Self::DenyDoubt,
            Self::TellBeforeReplicated,
            Self::ForgetOwnAppends,
            Self::ApplyWhatWasRefused,
            Self::CopyWhatIsReplicated,
            Self::CutBeforeCopied,
            Self::TrustClaimedPeer,
            Self::ForgetRefusedFetch,
            Self::DropDeferredFetch,
            Self::ResumeStreamSilently,
            Self::KeepEpochThoughTargetMoved,
            Self::GrantWhileLeading,
            Self::SkipDialBack,
            Self::DeafLeaderStays,
            Self::OneWaySession,
            Self::DeleteUncommitted,
            Self::ExpireOnFollowers,
            Self::ExpireByTimestamp,
            Self::ObeyClockJump,
            Self::AnswerDeletionEarly,
            Self::KeepOldestOfKey,
            Self::CompactUncommitted,
            Self::DropDeletionsEarly,
            Self::ForgetDeadReplicas,
            Self::MergeAcrossEpochs,
            Self::MergeNeededStamps,
            Self::SendWholeRuns,
            Self::DeleteByAbsence,
            Self::ForgetPurgedEarly,
            Self::TakeLateAssignment,
            Self::AcceptOldGeneration,
            Self::ForgetHeldRequests,
            Self::DisturbForStaticMember,
            Self::ForgetWhoReplaced,
            Self::ForgetMissedAssignment,
            Self::LeadOnAfterRestart,
            Self::StandBeforeWhoKnowsMore,
            Self::ReportUnsyncedFrames,
            Self::IndexBeforeSync,
            Self::DeleteLogFileEarly,
            Self::KeepTornFrames,
            Self::AllowByDefault,
            Self::IgnoreDeny,
            Self::PrefixAnywhere,
            Self::JudgeFetchOnce,
            Self::KeepRevokedLogin,
            Self::TrustUncertifiedPeer,
            Self::SnapshotForgetsRules,
            Self::EmptyMeansOpen,
            Self::SkipNonce,
            Self::PrintSecret,
            Self::TakeOverAnywhere,
            Self::AcceptUnread,
            Self::RespondBeforeReplicated,
            Self::RewindToHighWatermark,
            Self::ReadWithoutScanEpoch,
            Self::ScanAheadBeforeEpochStart,
            Self::ReleaseByMember,
            Self::TrustStoredTime,
            Self::ForgetRunningDeliveries,
            Self::GrantTwice,
            Self::ReceiptByCount,
            Self::ForgetStoredTimes,
            Self::RemoveBeforeWritten,
            Self::ForgetKeysOnLoad,
            Self::ChooseByOffset,
            Self::BatchLastDelivery,
            Self::AnswerDuplicatesEarly,
            Self::ForgetToWake,
            Self::KeepOldHold,
            Self::EndMoveEarly,
            Self::KeepRemovedReplica,
            Self::ForgetRemovedEarly,
            Self::HoldMembers,
            Self::TakeBackRetired,
            Self::ReplaceAtOnce,
            Self::ReplaceWhileManyDown,
            Self::RestForEmptyBroker,
            Self::KeepDeadTarget,
            Self::ReplaceIntoAnyRack,
            Self::ForgetRunningCopies,
            Self::TakeLateJoin,
            Self::JoinWithoutAsking,
            Self::WriteMarkerTwice,
            Self::ReadAboveStableOffset,
            Self::KeepCutAborts,
            Self::ExpireOpenProducers,
            Self::CompactOpenTransactions,
            Self::CountAbortedAsNewest,
            Self::DropMarkersEarly,
            Self::StartBeforeEnded,
            Self::KeepOldEpoch,
            Self::ForgetOwed,
            Self::PayForAbsentTopics,
            Self::CommitOffsetsEarly,
            Self::ForgetPendingOffsets,
            Self::ReuseSchemaId,
            Self::DenySchemaUnasked,
            Self::IgnoreSchemaRevision,
            Self::CheckFirstRecordOnly,
            Self::ConfirmFirstCopy,
            Self::RetryWithoutSequence,
            Self::BindOkEarly,
            Self::DropUncounted,
            Self::EndWhileOwing,
            Self::RouteWithoutLease,
            Self::CloseBeforeFlush,
            Self::CreditTwice,
            Self::KeepFencedBindings,
            Self::ExpireWithoutCheck,
            Self::MarkOnOneWitness,
            Self::IgnoreOthersDelays,
            Self::MarkSecondBroker,
            Self::SickLeavesSmallIsr,
            Self::SickNeverRejoins,
            Self::SickKeepsLeading,
            Self::ForgetRelapses,
            Self::ClearWhileSick,
            Self::FollowSickLeader,
            Self::EvictBeforeCommit,
            Self::SweepUncommitted,
            Self::UploadUnstable,
            Self::SkipContinuityCheck,
            Self::SweepByLiveMetadata,
            Self::SkipClaimCheck,
            Self::CutWithoutHold,
            Self::CutInOneStep,
            Self::CompactPastCut,
            Self::HorizonWithoutBucket,
            Self::KeepErasedPacks,
            Self::ResetWithoutProducers,
            Self::SkipLocalStartCheck,
            Self::TrustAbortsEnd,
            Self::UploadWithinIdWindow,
            Self::SweepKeptSegments,
            Self::SweepKeptPacks,
            Self::ScrubByOnePoint,
            Self::KeepErasedHistory,
            Self::ExpireAcrossEviction,
            Self::ScanAcrossEviction,
            Self::ForgetBeginning,
            Self::GuessLogStart,
            Self::SkipAddedPartition,
            Self::SkipRecreatedTopic,
            Self::SkipYoungTopic,
            Self::KeepGenerationOfOldTopic,
            Self::TakeStaleCommit,
            Self::TakeCommitOfOldEpoch,
            Self::RestartEpochs,
            Self::ExpireUnusedOffsets,
            Self::KeepThrowawayGroups,
            Self::IgnoreGroupHolds,
            Self::IgnoreMonthlyGroups,
            Self::HoldForUnusedGroups,
            Self::HoldWithoutRoom,
            Self::KeepOffsetBelowLogStart,
            Self::ForgetJump,
            Self::ForgetReset,
            Self::ForgetDeletedBacklog,
            Self::KeepStaleMember,
        ];

        /// Returns the mutant's command-line name. Every name has the prefix `mutant:`, so
        /// searching a binary for that prefix shows whether it was built with mutants.
        pub const fn name(self) -> &'static str {
            match self {
                Self::AcknowledgeBeforeSync => "mutant:acknowledge-before-sync",
                Self::CountUnsyncedLeader => "mutant:count-unsynced-leader",
                Self::ResumeOldEpoch => "mutant:resume-old-epoch",
                Self::ForgetLeaderEpochStart => "mutant:forget-leader-epoch-start",
                Self::JoinFromOlderEpoch => "mutant:join-from-older-epoch",
                Self::CountCommittedIsr => "mutant:count-committed-isr",
                Self::IgnoreBrokerEpoch => "mutant:ignore-broker-epoch",
                Self::TruncateToHighWatermark => "mutant:truncate-to-high-watermark",
                Self::StaleEpochCache => "mutant:stale-epoch-cache",
                Self::AnswerDuplicateEarly => "mutant:answer-duplicate-early",
                Self::SkipProducerRebuild => "mutant:skip-producer-rebuild",
                Self::AdvanceUnderMinIsr => "mutant:advance-under-min-isr",
                Self::ServeLatestEarly => "mutant:serve-latest-early",
                Self::ReadAboveHighWatermark => "mutant:read-above-high-watermark",
                Self::StaleMinInsyncReplicas => "mutant:stale-min-insync-replicas",
                Self::AnswerVoteBeforeSync => "mutant:answer-vote-before-sync",
                Self::PurgeBeforeSnapshotSync => "mutant:purge-before-snapshot-sync",
                Self::AcceptOldMemberEpoch => "mutant:accept-old-member-epoch",
                Self::AssignBeforeRevoked => "mutant:assign-before-revoked",
                Self::DeliverWithoutLease => "mutant:deliver-without-lease",
                Self::RenewUnconfirmed => "mutant:renew-unconfirmed",
                Self::ServeBeforeReplayed => "mutant:serve-before-replayed",
                Self::DropEligibleLeader => "mutant:drop-eligible-leader",
                Self::ElectOutsideIsr => "mutant:elect-outside-isr",
                Self::GoByTopicName => "mutant:go-by-topic-name",
                Self::ForgetDoubt => "mutant:forget-doubt",
                Self::ResendUnderNewSequence => "mutant:resend-under-new-sequence",
                Self::DenyDoubt => "mutant:deny-doubt",
                Self::TellBeforeReplicated => "mutant:tell-before-replicated",
                Self::ForgetOwnAppends => "mutant:forget-own-appends",
                Self::ApplyWhatWasRefused => "mutant:apply-what-was-refused",
                Self::CopyWhatIsReplicated => "mutant:copy-what-is-replicated",
                Self::CutBeforeCopied => "mutant:cut-before-copied",
                Self::TrustClaimedPeer => "mutant:trust-claimed-peer",
                Self::ForgetRefusedFetch => "mutant:forget-refused-fetch",
                Self::DropDeferredFetch => "mutant:drop-deferred-fetch",
                Self::ResumeStreamSilently => "mutant:resume-stream-silently",
                Self::KeepEpochThoughTargetMoved => "mutant:keep-epoch-though-target-moved",
                Self::GrantWhileLeading => "mutant:grant-while-leading",
                Self::SkipDialBack => "mutant:skip-dial-back",
                Self::DeafLeaderStays => "mutant:deaf-leader-stays",
                Self::OneWaySession => "mutant:one-way-session",
                Self::DeleteUncommitted => "mutant:delete-uncommitted",
                Self::ExpireOnFollowers => "mutant:expire-on-followers",
                Self::ExpireByTimestamp => "mutant:expire-by-timestamp",
                Self::ObeyClockJump => "mutant:obey-clock-jump",
                Self::AnswerDeletionEarly => "mutant:answer-deletion-early",
                Self::KeepOldestOfKey => "mutant:keep-oldest-of-key",
                Self::CompactUncommitted => "mutant:compact-uncommitted",
                Self::DropDeletionsEarly => "mutant:drop-deletions-early",
                Self::ForgetDeadReplicas => "mutant:forget-dead-replicas",
                Self::MergeAcrossEpochs => "mutant:merge-across-epochs",
                Self::MergeNeededStamps => "mutant:merge-needed-stamps",
                Self::SendWholeRuns => "mutant:send-whole-runs",
                Self::DeleteByAbsence => "mutant:delete-by-absence",
                Self::ForgetPurgedEarly => "mutant:forget-purged-early",
                Self::TakeLateAssignment => "mutant:take-late-assignment",
                Self::AcceptOldGeneration => "mutant:accept-old-generation",
                Self::ForgetHeldRequests => "mutant:forget-held-requests",
                Self::DisturbForStaticMember => "mutant:disturb-for-static-member",
                Self::ForgetWhoReplaced => "mutant:forget-who-replaced",
                Self::ForgetMissedAssignment => "mutant:forget-missed-assignment",
                Self::LeadOnAfterRestart => "mutant:lead-on-after-restart",
                Self::StandBeforeWhoKnowsMore => "mutant:stand-before-who-knows-more",
                Self::ReportUnsyncedFrames => "mutant:report-unsynced-frames",
                Self::IndexBeforeSync => "mutant:index-before-sync",
                Self::DeleteLogFileEarly => "mutant:delete-log-file-early",
                Self::KeepTornFrames => "mutant:keep-torn-frames",
                Self::AllowByDefault => "mutant:allow-by-default",
                Self::IgnoreDeny => "mutant:ignore-deny",
                Self::PrefixAnywhere => "mutant:prefix-anywhere",
                Self::JudgeFetchOnce => "mutant:judge-fetch-once",
                Self::KeepRevokedLogin => "mutant:keep-revoked-login",
                Self::TrustUncertifiedPeer => "mutant:trust-uncertified-peer",
                Self::SnapshotForgetsRules => "mutant:snapshot-forgets-rules",
                Self::EmptyMeansOpen => "mutant:empty-means-open",
                Self::SkipNonce => "mutant:skip-nonce",
                Self::PrintSecret => "mutant:print-secret",
                Self::TakeOverAnywhere => "mutant:take-over-anywhere",
                Self::AcceptUnread => "mutant:accept-unread",
                Self::RespondBeforeReplicated => "mutant:respond-before-replicated",
                Self::RewindToHighWatermark => "mutant:rewind-to-high-watermark",
                Self::ReadWithoutScanEpoch => "mutant:read-without-scan-epoch",
                Self::ScanAheadBeforeEpochStart => "mutant:scan-ahead-before-epoch-start",
                Self::ReleaseByMember => "mutant:release-by-member",
                Self::TrustStoredTime => "mutant:trust-stored-time",
                Self::ForgetRunningDeliveries => "mutant:forget-running-deliveries",
                Self::GrantTwice => "mutant:grant-twice",
                Self::ReceiptByCount => "mutant:receipt-by-count",
                Self::ForgetStoredTimes => "mutant:forget-stored-times",
                Self::RemoveBeforeWritten => "mutant:remove-before-written",
                Self::ForgetKeysOnLoad => "mutant:forget-keys-on-load",
                Self::ChooseByOffset => "mutant:choose-by-offset",
                Self::BatchLastDelivery => "mutant:batch-last-delivery",
                Self::AnswerDuplicatesEarly => "mutant:answer-duplicates-early",
                Self::ForgetToWake => "mutant:forget-to-wake",
                Self::KeepOldHold => "mutant:keep-old-hold",
                Self::EndMoveEarly => "mutant:end-move-early",
                Self::KeepRemovedReplica => "mutant:keep-removed-replica",
                Self::ForgetRemovedEarly => "mutant:forget-removed-early",
                Self::HoldMembers => "mutant:hold-members",
                Self::TakeBackRetired => "mutant:take-back-retired",
                Self::ReplaceAtOnce => "mutant:replace-at-once",
                Self::ReplaceWhileManyDown => "mutant:replace-while-many-down",
                Self::RestForEmptyBroker => "mutant:rest-for-empty-broker",
                Self::KeepDeadTarget => "mutant:keep-dead-target",
                Self::ReplaceIntoAnyRack => "mutant:replace-into-any-rack",
                Self::ForgetRunningCopies => "mutant:forget-running-copies",
                Self::TakeLateJoin => "mutant:take-late-join",
                Self::JoinWithoutAsking => "mutant:join-without-asking",
                Self::WriteMarkerTwice => "mutant:write-marker-twice",
                Self::ReadAboveStableOffset => "mutant:read-above-stable-offset",
                Self::KeepCutAborts => "mutant:keep-cut-aborts",
                Self::ExpireOpenProducers => "mutant:expire-open-producers",
                Self::CompactOpenTransactions => "mutant:compact-open-transactions",
                Self::CountAbortedAsNewest => "mutant:count-aborted-as-newest",
                Self::DropMarkersEarly => "mutant:drop-markers-early",
                Self::StartBeforeEnded => "mutant:start-before-ended",
                Self::KeepOldEpoch => "mutant:keep-old-epoch",
                Self::ForgetOwed => "mutant:forget-owed",
                Self::PayForAbsentTopics => "mutant:pay-for-absent-topics",
                Self::CommitOffsetsEarly => "mutant:commit-offsets-early",
                Self::ForgetPendingOffsets => "mutant:forget-pending-offsets",
                Self::ReuseSchemaId => "mutant:reuse-schema-id",
                Self::DenySchemaUnasked => "mutant:deny-schema-unasked",
                Self::IgnoreSchemaRevision => "mutant:ignore-schema-revision",
                Self::CheckFirstRecordOnly => "mutant:check-first-record-only",
                Self::ConfirmFirstCopy => "mutant:confirm-first-copy",
                Self::RetryWithoutSequence => "mutant:retry-without-sequence",
                Self::BindOkEarly => "mutant:bind-ok-early",
                Self::DropUncounted => "mutant:drop-uncounted",
                Self::EndWhileOwing => "mutant:end-while-owing",
                Self::RouteWithoutLease => "mutant:route-without-lease",
                Self::CloseBeforeFlush => "mutant:close-before-flush",
                Self::CreditTwice => "mutant:credit-twice",
                Self::KeepFencedBindings => "mutant:keep-fenced-bindings",
                Self::ExpireWithoutCheck => "mutant:expire-without-check",
                Self::MarkOnOneWitness => "mutant:mark-on-one-witness",
                Self::IgnoreOthersDelays => "mutant:ignore-others-delays",
                Self::MarkSecondBroker => "mutant:mark-second-broker",
                Self::SickLeavesSmallIsr => "mutant:sick-leaves-small-isr",
                Self::SickNeverRejoins => "mutant:sick-never-rejoins",
                Self::SickKeepsLeading => "mutant:sick-keeps-leading",
                Self::ForgetRelapses => "mutant:forget-relapses",
                Self::ClearWhileSick => "mutant:clear-while-sick",
                Self::FollowSickLeader => "mutant:follow-sick-leader",
                Self::EvictBeforeCommit => "mutant:evict-before-commit",
                Self::SweepUncommitted => "mutant:sweep-uncommitted",
                Self::UploadUnstable => "mutant:upload-unstable",
                Self::SkipContinuityCheck => "mutant:skip-continuity-check",
                Self::SweepByLiveMetadata => "mutant:sweep-by-live-metadata",
                Self::SkipClaimCheck => "mutant:skip-claim-check",
                Self::CutWithoutHold => "mutant:cut-without-hold",
                Self::CutInOneStep => "mutant:cut-in-one-step",
                Self::CompactPastCut => "mutant:compact-past-cut",
                Self::HorizonWithoutBucket => "mutant:horizon-without-bucket",
                Self::KeepErasedPacks => "mutant:keep-erased-packs",
                Self::ResetWithoutProducers => "mutant:reset-without-producers",
                Self::SkipLocalStartCheck => "mutant:skip-local-start-check",
                Self::TrustAbortsEnd => "mutant:trust-aborts-end",
                Self::UploadWithinIdWindow => "mutant:upload-within-id-window",
                Self::SweepKeptSegments => "mutant:sweep-kept-segments",
                Self::SweepKeptPacks => "mutant:sweep-kept-packs",
                Self::ScrubByOnePoint => "mutant:scrub-by-one-point",
                Self::KeepErasedHistory => "mutant:keep-erased-history",
                Self::ExpireAcrossEviction => "mutant:expire-across-eviction",
                Self::ScanAcrossEviction => "mutant:scan-across-eviction",
                Self::ForgetBeginning => "mutant:forget-beginning",
                Self::GuessLogStart => "mutant:guess-log-start",
                Self::SkipAddedPartition => "mutant:skip-added-partition",
                Self::SkipRecreatedTopic => "mutant:skip-recreated-topic",
                Self::SkipYoungTopic => "mutant:skip-young-topic",
                Self::KeepGenerationOfOldTopic => "mutant:keep-generation-of-old-topic",
                Self::TakeStaleCommit => "mutant:take-stale-commit",
                Self::TakeCommitOfOldEpoch => "mutant:take-commit-of-old-epoch",
                Self::RestartEpochs => "mutant:restart-epochs",
                Self::ExpireUnusedOffsets => "mutant:expire-unused-offsets",
                Self::KeepThrowawayGroups => "mutant:keep-throwaway-groups",
                Self::IgnoreGroupHolds => "mutant:ignore-group-holds",
                Self::IgnoreMonthlyGroups => "mutant:ignore-monthly-groups",
                Self::HoldForUnusedGroups => "mutant:hold-for-unused-groups",
                Self::HoldWithoutRoom => "mutant:hold-without-room",
                Self::KeepOffsetBelowLogStart => "mutant:keep-offset-below-log-start",
                Self::ForgetJump => "mutant:forget-jump",
                Self::ForgetReset => "mutant:forget-reset",
                Self::ForgetDeletedBacklog => "mutant:forget-deleted-backlog",
                Self::KeepStaleMember => "mutant:keep-stale-member",
            }
        }

        /// Finds a mutant by name, with or without the prefix.
        pub fn by_name(name: &str) -> Option<Self> {
            let bare = |name: &str| name.trim_start_matches("mutant:").to_owned();
            Self::ALL
                .into_iter()
                .find(|mutant| bare(mutant.name()) == bare(name))
        }
    }
}
