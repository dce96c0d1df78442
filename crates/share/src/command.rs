//! The coordinator's inputs and outputs.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{
    Actor, LeaderEpoch, Offset, PartitionIndex, QueueId, Refusal, TopicIdPartition, TopicName,
};

use crate::drops::DropReason;
use crate::ids::{Grant, Place, RequestId, SessionId, Span};
use crate::labels::Labels;
use crate::peek::{Peek, PeekPage};
use crate::record::{DeadCause, Duty};
use crate::report::{Hindrance, Period, QueueReport, RecordReport};
use crate::scan::{Scan, ScanResult};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// A request that gets one [`Effect::Reply`].
    Request {
        id: RequestId,
        queue: QueueId,
        request: Request,
    },
    /// The result of an [`Effect::Scan`].
    TakeOver {
        place: Place,
        /// The number from the effect.
        job: u64,
        result: Result<ScanResult, Refusal>,
    },
    /// The result of an [`Effect::CopyDeadLetters`].
    DeadLettersWritten {
        place: Place,
        /// The number from the effect.
        job: u64,
        /// The records that were tried, in offset order.
        copies: Vec<(Offset, CopyResult)>,
        /// The last error, if any record was not copied.
        error: Option<Refusal>,
    },
    /// The result of an [`Effect::Audit`].
    EndAudit {
        place: Place,
        /// The number from the effect.
        job: u64,
        /// `None` if the read failed.
        result: Option<AuditResult>,
    },
    /// Work that the coordinator schedules itself.
    Tend(QueueId, Task),
}

impl Command {
    pub const fn queue(&self) -> QueueId {
        match self {
            Self::Request { queue, .. } | Self::Tend(queue, _) => *queue,
            Self::TakeOver { place, .. }
            | Self::DeadLettersWritten { place, .. }
            | Self::EndAudit { place, .. } => place.queue,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Replies with [`Reply::Handout`].
    Acquire(Acquire),
    /// Replies with [`Reply::Acknowledged`]. Each entry succeeds or fails by itself.
    Acknowledge(Vec<Acknowledgement>),
    /// Ends the session `old` and its wait. With `new`, that session gets the records in `held`,
    /// and the others were never seen (W5). Without it, all are released. If `new` is a
    /// [`SessionId::successor`], the sessions of earlier attempts end too. Replies with
    /// [`Reply::Changed`].
    Resume {
        old: SessionId,
        new: Option<SessionId>,
        held: Vec<(TopicIdPartition, Offset)>,
    },
    /// Reports a partition's log start. Open records below it are lost. Replies with
    /// [`Reply::Changed`].
    Trimmed(TopicIdPartition, Offset),
    /// Finishes every record below these offsets. Replies with [`Reply::Changed`].
    Purge(Vec<(TopicIdPartition, Offset)>),
    /// Like `Purge`, but spares acquired and dead records. From [`crate::limits::STEP_ENTRIES`]
    /// records on, there may be more.
    PurgeWaiting(Vec<(TopicIdPartition, Offset)>),
    /// Makes a deleted queue drop its live records (W18). It has the ends of all logs, in order.
    /// [`Reply::Queue`] shows what is left.
    Close(Vec<(TopicIdPartition, Offset)>),
    /// Forgets all about these partitions, and begins again at these offsets. Replies with
    /// [`Reply::Changed`].
    SetStart(Vec<(TopicIdPartition, Offset)>),
    /// Changes the dead records among these, or among all. One request changes a limited number,
    /// so repeat it until the reply is [`Reply::Changed`] with 0.
    Dead(DeadAction, Option<Vec<(TopicIdPartition, Span)>>),
    /// Opens finished records again, for a redrive. Replies with [`Reply::Acknowledged`]. A record
    /// that is known to be accepted gets INVALID_RECORD_STATE: its dead letter is a second copy.
    Reopen(Vec<(TopicIdPartition, Offset, Labels)>),
    /// Asks whether retention may delete the records below this offset. [`Reply::Hold`] has the
    /// lowest offset that it must keep. The records below that cannot be opened again.
    Hold(TopicIdPartition, Offset),
    /// Replies with [`Reply::Queue`].
    Describe,
    /// Replies with [`Reply::History`]. A coordinator knows it if it reports recent rates.
    History,
    /// Reports the ends of logs that no scan watches, so that their new records are counted.
    /// Replies with [`Reply::Changed`].
    LogEnds(Vec<(TopicIdPartition, Offset)>),
    /// Counts so many copies that never reached the queue's topic. Replies with [`Reply::Changed`].
    CountRefused(u32),
    /// Replies with [`Reply::Peek`].
    Peek(Peek),
    /// Releases the records that workers of this name have locked. Replies with
    /// [`Reply::Changed`]. From [`crate::limits::STEP_ENTRIES`] records on, there may be more.
    FreeLocks(Arc<str>),
    /// Replies with one record in [`Reply::Records`].
    Inspect(TopicIdPartition, Offset),
    /// Lists dead records from this position on, in [`Reply::Records`].
    ListDead {
        from: Option<(TopicIdPartition, Offset)>,
        limit: u32,
    },
    /// Lists the offsets of a partition that are neither finished nor dead, in [`Reply::Records`].
    /// Those that are not scanned yet fill up the list, whether or not the log has them.
    ListOpen {
        from: (TopicIdPartition, Offset),
        limit: u32,
    },
}

/// A request for records, now or as soon as there are some.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acquire {
    pub session: SessionId,
    /// A repeated request has the same grant, and gets the same records (W9).
    pub grant: Grant,
    pub max_records: u32,
    /// `None` means the queue's lock duration.
    pub lock: Option<Duration>,
    pub wait: Duration,
    /// The worker's name for operators.
    pub worker: Arc<str>,
    /// The worker's user. Deleting it ends the locks.
    pub actor: Option<Arc<Actor>>,
    /// If set, only these records may be granted. Each partition appears once, in order.
    pub only: Option<Vec<(TopicIdPartition, Span)>>,
    /// If set, the wait ends once the queue has scanned up to these offsets, or cannot (W11).
    pub catch_up: Option<Vec<(TopicIdPartition, Offset)>>,
    /// True if a queue with order per key may grant several records of one key. The worker must
    /// then handle them in order.
    pub keeps_key_together: bool,
    /// Set for a consumer. A request without it ends the session's credit.
    pub credit: Option<Credit>,
}

impl Acquire {
    pub(crate) fn is_amqp(&self) -> bool {
        self.credit.is_some_and(|credit| credit.is_amqp)
    }
}

/// The room of a worker that asks again as soon as it can take more records (W15).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Credit {
    pub records: u32,
    /// True if the records that the worker holds use up `records`, as with a prefetch.
    pub includes_held: bool,
    pub priority: i32,
    /// See W4 and W16.
    pub is_amqp: bool,
}

/// A worker's verdict on records of one hand-out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledgement {
    pub partition: TopicIdPartition,
    pub span: Span,
    pub grant: Grant,
    /// The epoch of the coordinator that made the grant.
    pub epoch: LeaderEpoch,
    pub outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The record is done.
    Accept,
    /// SQS's accept. Without order per key, the receipt may be that of any delivery, because two
    /// slow workers would otherwise take the record from each other for ever.
    Delete,
    /// The record is to be delivered again, after the delay or else the queue's back-off.
    Release {
        delay: Option<Duration>,
        reason: Option<Arc<str>>,
    },
    /// A release without a delay, for which an AMQP consumer has asked (W17).
    Requeue,
    /// The record is dead.
    Reject { reason: Option<Arc<str>> },
    /// The lock begins again, with this duration or else the queue's.
    Renew { lock: Option<Duration> },
    /// The worker never saw the record, so the delivery does not count (W5).
    Unused,
    /// Like `Unused`, because the partition could not be read (W10).
    Unread,
    /// The offset has no record any more (W8).
    Missing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadAction {
    /// Gives the records new attempts.
    Redrive,
    Discard,
}

/// The result of copying one dead record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyResult {
    /// The copy is replicated, at this place in the dead-letter topic.
    Written(PartitionIndex, Offset),
    /// The queues of the dead-letter exchange have their copies.
    Forwarded,
    /// The dead-letter exchange has no queue that takes the record.
    Dropped(DropReason),
    /// The original has been deleted.
    Missing,
    /// The topic did not take the copy. It is tried again after a minute.
    Refused,
    /// The dead-letter exchange has no queue for it yet, or a full one. It is tried again soon.
    Deferred,
}

/// The leader's answer to an audit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditResult {
    pub log_start: Offset,
    /// The offsets from the log start on that have no record.
    pub missing: Vec<Offset>,
}

/// A step of a queue's own work. Each makes progress or ends the need for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Task {
    /// Removes the bounds of a partition that the queue no longer has.
    Drop(TopicIdPartition),
    /// Removes entries outside the bounds.
    Clean(TopicIdPartition),
    /// Drops the live records of a deleted queue (W18).
    Clear(TopicIdPartition),
    /// Stores a changed delay or time to live (W20).
    Retime(TopicIdPartition),
    /// Marks records dead that have used up their deliveries or their time.
    Expire(TopicIdPartition),
    /// Removes the oldest dead records of a full list (W7).
    MakeRoom(TopicIdPartition),
    /// Removes the dead records of a queue that neither keeps nor copies them.
    DropDead(TopicIdPartition),
    /// Deliver the dead records again whose limit and destination were taken away (W25).
    Revive(TopicIdPartition),
    /// Marks the next records dead, because more wait than the queue's length allows (W14).
    Shorten(TopicIdPartition),
    /// Releases the records that deleted users have locked.
    Revoke(TopicIdPartition),
    /// Serves the waiting workers.
    Grant,
    Scan(TopicIdPartition),
    CopyDeadLetters(TopicIdPartition),
    Audit(TopicIdPartition),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Reply(RequestId, Result<Reply, Refusal>),
    /// Asks the partition's leader, and submits [`Command::TakeOver`] whatever the result. It
    /// replaces the running scan of the same place.
    Scan {
        place: Place,
        job: u64,
        scan: Scan,
    },
    /// Copies records, and submits [`Command::DeadLettersWritten`] whatever the result.
    CopyDeadLetters(DeadLetters),
    /// Reads these offsets, which may be none, and submits [`Command::EndAudit`] in any case.
    Audit {
        place: Place,
        job: u64,
        offsets: Vec<Offset>,
    },
    /// Cancels the running scan of a place.
    Forget(Place),
    /// Records were dropped, with their queue or although no user asked for that.
    Lost {
        /// The name, or else the id.
        queue: String,
        reason: DropReason,
        records: u64,
    },
}

/// Dead records of one partition, in offset order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetters {
    pub place: Place,
    pub job: u64,
    /// `None` if they go to the queue's dead-letter exchange.
    pub topic: Option<TopicName>,
    pub letters: Vec<DeadLetter>,
    /// See [`AcquiredRange::scan_epoch`].
    pub scan_epoch: Option<LeaderEpoch>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    pub offset: Offset,
    pub deliveries: u32,
    pub cause: DeadCause,
    pub duty: Duty,
    pub reason: Arc<str>,
    /// A redrive passes them to [`Request::Reopen`].
    pub labels: Labels,
    /// Tells this death from an earlier one of a redriven record, to the second.
    pub died_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Handout(Handout),
    /// The entries of the request that failed, by index.
    Acknowledged(Vec<(u32, Refusal)>),
    /// The number of records that the request changed.
    Changed(u64),
    Hold(Offset),
    Queue(Box<QueueReport>),
    Records(Vec<RecordReport>),
    /// The last minutes, the oldest first.
    History(Vec<Period>),
    Peek(PeekPage),
}

/// The records of one hand-out. Their locks are replicated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handout {
    pub epoch: LeaderEpoch,
    pub lock: Duration,
    /// Ordered by offset within each partition.
    pub ranges: Vec<AcquiredRange>,
    /// If there are no records: what keeps the queue from handing out some that may exist.
    pub hindrance: Option<(TopicIdPartition, Hindrance)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcquiredRange {
    pub partition: TopicIdPartition,
    pub span: Span,
    /// The number of this delivery, from 1.
    pub delivery: u32,
    /// Time of the first delivery in milliseconds since 1970, or 0 from an older coordinator.
    pub first_delivery_ms: i64,
    /// In a quorum queue, the range's place in the order of the hand-out (W17). Otherwise 0.
    pub rank: u32,
    /// The epoch of the leader in whose log the queue found the records. Their read names it (W13).
    pub scan_epoch: Option<LeaderEpoch>,
}
