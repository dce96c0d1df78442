//! The kinds of finding about a cluster's health.

use serde::Serialize;

/// The kind of a finding. The HTTP API shows these names, so they must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum FindingKind {
    NoMetadataLeader,
    BrokerDown,
    BrokerSick,
    BrokerTrouble,
    BucketFails,
    BucketLacksRecords,
    BucketNotice,
    BucketStopped,
    RestorePointLate,
    ClocksDisagree,
    DamagedData,
    DiskFillsUp,
    DiskSick,
    MessageIdsFull,
    ListenerMissing,
    PartitionsOffline,
    UnderMinIsr,
    UnderReplicated,
    GroupBeyondEnd,
    GroupFallsBehind,
    GroupLostRecords,
    DeadLettersUnread,
    QueueHasDeadLetters,
    QueueHeldUp,
    QueueHoldsRetention,
    QueueWithoutOwner,
    QueueLostRecords,
    QueueStands,
    QueueWithoutWorkers,
    QueuesNotChecked,
    QuotaReached,
    MirrorBehind,
    SignOnFails,
    SignOnUnsafe,
    TransactionHangs,
    TransactionsNotChecked,
}
