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
    /// Q6: a queue's delay and time to live count from a producer's clock.
    AgeByTimestamp,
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
    /// G15: a group takes the start of another group's member with the same client id and host.
    IgnoreTurns,
    /// G15: a consumer that assigns its own partitions gets no position in the quiet ones.
    ForgetAssigner,
    /// G15: a beginning whose note was lost is not looked for again.
    LeaveBeginningUnseen,
    /// G15: a running consumer keeps its position when its topic is deleted and created again.
    KeepStalePosition,
    /// A member commits past a record that is not finished.
    CommitPastGap,
    /// A member starts a record while an earlier one of its key is not finished.
    StartBusyKey,
    /// A member starts a record although its lease has ended.
    StartWithoutLease,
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
mod switched;
