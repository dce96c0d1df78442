//! The events of a history. They record what clients and group members observed and, in a
//! simulation, what happened inside the brokers.
//!
//! A history is a list of [`Event`]s in the order in which they happened. Client events can also be
//! recorded against a real cluster, but replica and metadata events require access to broker
//! internals. If a history lacks the events that an invariant needs, that invariant is trivially
//! satisfied.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::sickness::Sickness;
use tidelog_types::{
    BrokerEpoch, BrokerId, DirectoryId, EpochEntry, LeaderEpoch, Offset, PartitionRegistration,
    ProducerState, QueueId, RecordOffset, TopicId, TopicIdPartition,
};

use crate::amqp_event::AmqpEvent;
use crate::bucket_event::BucketEvent;
pub use crate::entry::{Entry, ReadRecord};
use crate::handler_event::HandlerEvent;
use crate::label_scheme::LabelScheme;
pub use crate::transaction_event::{Owner, TransactionEvent, TransactionId};
pub use crate::value::Value;

/// One event of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Time since the start of the run.
    pub at: Duration,
    pub kind: EventKind,
}

/// Identifies a producer in the test workload. This is not the Kafka producer id, which may change
/// during the producer's lifetime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sender(pub u32);

/// Identifies one send, which is one batch for one partition including all its retries. Each
/// sender's ids increase in send order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SendId(pub u64);

/// Identifies a reader in the workload. A reader that restarts, at any offset, gets a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reader(pub u32);

/// Identifies a request, so that the later event for its response can refer to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Request(pub u64);

/// The name of a group or member.
pub type Name = Arc<str>;

/// Identifies one lifetime of a broker process. All brokers in a test run share one counter, which
/// increases with every broker start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u32);

/// The operations that a partition must be able to serve once fault injection has stopped and the
/// cluster has healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Obligation {
    pub partition: TopicIdPartition,
    /// True if an ISR or ELR member is alive, so reads must succeed.
    pub reads: bool,
    /// True if enough replicas are alive, so writes must succeed.
    pub writes: bool,
}

/// The outcome of a commit, as seen by its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitResult {
    /// The commit was acknowledged.
    Acknowledged,
    /// The commit was refused and had no effect.
    Refused,
    /// The outcome is unknown. The commit may have taken effect, or may still do so.
    Unknown,
}

/// The kinds of events, with their details.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    // ---- producers
    /// A sender sends a batch for the first time. Retries are not recorded as events.
    SendBegan {
        sender: Sender,
        send: SendId,
        partition: TopicIdPartition,
        /// The records, in order.
        values: Vec<Value>,
        /// True if the batch must be stored at most once (C4) and in this sender's send order (C6).
        idempotent: bool,
    },
    /// The sender received an acknowledgement (`acks=all`).
    SendAcknowledged {
        send: SendId,
        /// Offset of the batch's first record.
        base_offset: Offset,
        /// Epoch of the responding leader.
        leader_epoch: LeaderEpoch,
    },
    /// The sender gave up on the batch, knowing that no attempt was appended.
    SendRefused { send: SendId },
    /// The sender gave up on the batch without knowing the outcome. It may be stored, now or later.
    SendUnknown { send: SendId },
    /// The send that has just begun has message ids, and goes to a topic with a window for them.
    IdsSent {
        send: SendId,
        /// The id of each record.
        ids: Vec<u64>,
        /// The topic's `message.id.window.ms`.
        window: Duration,
    },
    /// The sender of [`EventKind::IdsSent`] received the place of each record.
    IdsAcknowledged {
        send: SendId,
        records: Vec<RecordOffset>,
    },

    // ---- readers
    /// A reader requests the log end that is visible to consumers.
    EndRequested {
        request: Request,
        partition: TopicIdPartition,
        /// The leader epoch in the reader's request (R6).
        leader_epoch: Option<LeaderEpoch>,
    },
    /// The response to [`EventKind::EndRequested`].
    EndReturned {
        request: Request,
        /// The high watermark.
        offset: Offset,
        /// Epoch of the responding leader.
        leader_epoch: LeaderEpoch,
    },
    /// A reader received the records in a range of offsets.
    Read {
        reader: Reader,
        partition: TopicIdPartition,
        /// The first offset requested.
        from: Offset,
        /// The offset to continue from. The response covers all offsets below it.
        next: Offset,
        /// The records returned.
        records: Vec<ReadRecord>,
        /// The log start offset from this response, or from an earlier response to this reader if
        /// that was higher. Records below it may legitimately be missing.
        log_start: Offset,
    },
    /// After the cluster had healed from all faults, a reader read the whole partition from start
    /// to end.
    ReadToEnd {
        partition: TopicIdPartition,
        /// The log start offset.
        log_start: Offset,
        /// The offset after the last record.
        end: Offset,
        /// All records, in offset order.
        records: Vec<ReadRecord>,
    },

    /// A request to delete old records was acknowledged.
    RecordsDeleted {
        partition: TopicIdPartition,
        /// All records below this offset are deleted.
        log_start: Offset,
        /// Epoch of the responding leader.
        leader_epoch: LeaderEpoch,
    },

    // ---- groups
    /// A commit or a group deletion is sent. There is one event per partition. Request ids within a
    /// history increase in send order.
    CommitBegan {
        request: Request,
        /// The group that commits, or is deleted.
        group: Name,
        /// The partition whose offset changes.
        partition: TopicIdPartition,
        /// The committed offset, or `None` if the group is deleted along with its offsets.
        offset: Option<Offset>,
    },
    /// The outcome of a [`EventKind::CommitBegan`], as seen by its sender.
    CommitEnded {
        request: Request,
        /// The commit's outcome.
        result: CommitResult,
    },
    /// A coordinator accepted a commit and appended its record. The commit may still fail
    /// afterwards.
    CommitAccepted {
        group: Name,
        /// The committing member and its member epoch, or `None` for a consumer that is not a
        /// member.
        member: Option<(Name, u32)>,
        /// The member's epoch at the coordinator, or `None` if the coordinator had no such member.
        held: Option<u32>,
    },
    /// A client requests a group's committed offset.
    OffsetRequested {
        request: Request,
        group: Name,
        partition: TopicIdPartition,
    },
    /// The response to [`EventKind::OffsetRequested`].
    OffsetReturned {
        request: Request,
        /// The committed offset, if any.
        offset: Option<Offset>,
    },
    /// A member received an assignment and takes ownership of its partitions.
    Assigned {
        group: Name,
        member: Name,
        /// The member epoch of the assignment, if known.
        epoch: Option<u32>,
        /// The newly owned partitions.
        partitions: Vec<TopicIdPartition>,
    },
    /// A member has stopped consuming these partitions, and is about to report that to its
    /// coordinator.
    GaveUp {
        group: Name,
        member: Name,
        /// The partitions that the member no longer owns.
        partitions: Vec<TopicIdPartition>,
    },
    /// A coordinator admitted a member, or let an existing member rejoin without its partitions,
    /// and that change is replicated. Within one group, this event and [`EventKind::MemberRemoved`]
    /// appear in the same order as in the coordinator's log.
    MemberJoined {
        /// The member's group.
        group: Name,
        member: Name,
    },
    /// A member stopped acting as a member: it left the group, its process died, or it learned that
    /// it was removed.
    MemberEnded {
        /// The member's group.
        group: Name,
        member: Name,
    },
    /// A coordinator removed a member that stopped responding or did not confirm a revocation in
    /// time, and the removal is replicated. Not recorded for a member that left.
    MemberRemoved {
        /// The member's group.
        group: Name,
        member: Name,
    },
    /// A member may be removed without a further event, until its next
    /// [`EventKind::MemberJoined`]. Recorded by a run that cannot watch the coordinator.
    MemberCutOff {
        /// The member's group.
        group: Name,
        member: Name,
    },
    /// A group member handed a record to its application.
    Delivered {
        group: Name,
        member: Name,
        partition: TopicIdPartition,
        offset: Offset,
    },
    /// An event of a member that runs handlers.
    Handler(Box<HandlerEvent>),
    /// The cluster has healed and all of the group's members are idle. By now the group must have
    /// received all records.
    GroupSettled {
        group: Name,
        /// The subscribed partitions.
        partitions: Vec<TopicIdPartition>,
    },

    // ---- queues
    /// An event of the queue with this name.
    Queue { queue: Name, event: Box<QueueEvent> },

    // ---- transactions
    /// An event of a transactional producer, a committed reader, or a log that they use.
    Transaction(Box<TransactionEvent>),

    /// A queue's coordinator has applied a decision.
    Accounted(Box<Account>),

    // ---- AMQP
    /// An event of a channel, or of the routing.
    Amqp(Box<AmqpEvent>),

    // ---- the bucket
    /// An event of the store, of an archive, or of a restore point.
    Bucket(Box<BucketEvent>),

    // ---- inside replicas
    /// A broker process started and recovered this log from its disk.
    Recovered {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The first readable offset.
        log_start: Offset,
        /// All batches of the log, oldest first. All are on stable storage.
        log: Vec<Arc<Entry>>,
    },
    /// A broker process died. Unsynced data may be lost.
    Crashed { broker: BrokerId },
    /// A broker's disk was lost with all its data.
    DiskLost {
        broker: BrokerId,
        /// The Raft node id of the lost data directory.
        node: u64,
    },
    /// The metadata has deleted a topic for good. Its last registrations no longer hold.
    TopicPurged { topic: TopicId },
    /// A broker deleted a replica that a move had taken from it.
    ReplicaRemoved {
        broker: BrokerId,
        partition: TopicIdPartition,
    },
    /// A replica became the leader.
    Leads {
        broker: BrokerId,
        incarnation: Incarnation,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
    },
    /// A replica appended a batch to its log, either as leader or by replicating from the leader.
    Appended {
        broker: BrokerId,
        partition: TopicIdPartition,
        entry: Arc<Entry>,
        /// True if the replica is the leader.
        leading: bool,
    },
    /// A replica's log is on stable storage up to `end`. This event comes from the simulated disk,
    /// so it does not depend on what the replica claims.
    Durable {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The offset after the last durable record.
        end: Offset,
    },
    /// A replica removed its log's tail.
    Truncated {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The new log end.
        to: Offset,
    },
    /// A replica emptied its log, which now starts and ends at `start`.
    LogReset {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The new log start.
        start: Offset,
    },
    /// A replica advanced its log start. If the new start is past the log end, the log becomes
    /// empty and continues there.
    Trimmed {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The new log start.
        log_start: Offset,
    },
    /// A replica replaced a batch with its compacted form.
    Compacted {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The compacted batch.
        entry: Arc<Entry>,
    },
    /// Retention is about to advance a log start, because of the age of the oldest records or the
    /// size of the log.
    Expired {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The new log start.
        log_start: Offset,
        /// The topic's retention time if records expire by age, or `None` if the log is too large.
        kept: Option<Duration>,
        /// Whether the broker leads the partition.
        leading: bool,
    },
    /// A replica's high watermark moved. Also recorded right after [`EventKind::Recovered`], with
    /// the checkpointed high watermark from disk.
    HighWatermark {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The replica's current leader epoch.
        epoch: LeaderEpoch,
        to: Offset,
        /// True if the replica is the leader.
        leading: bool,
    },
    /// A leader's maximal ISR has changed. That is the set of replicas whose acknowledgements the
    /// leader waits for.
    MaximalIsrChanged {
        broker: BrokerId,
        partition: TopicIdPartition,
        epoch: LeaderEpoch,
        /// The maximal ISR.
        members: Vec<BrokerId>,
    },
    /// A leader acknowledges an `acks=all` produce request, which means that the whole batch is
    /// stored. Also recorded when the batch was a duplicate.
    Acknowledges {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The base offset in the leader's response.
        base_offset: Offset,
        /// The records of the request, as the sender sent them.
        values: Vec<Value>,
    },
    /// A leader returns records to consumers.
    Serves {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The offset after the last record.
        until: Offset,
    },
    /// A leader returns an offset to a client: the log start, the high watermark, or the offset for
    /// a timestamp.
    ReportsOffset {
        broker: BrokerId,
        partition: TopicIdPartition,
        offset: Offset,
    },
    /// A snapshot of the state that a replica derives from its log: the leader-epoch cache and the
    /// producer state.
    Derived {
        broker: BrokerId,
        partition: TopicIdPartition,
        /// The replica's leader-epoch cache.
        epochs: Vec<EpochEntry>,
        /// The replica's idempotent producers, by id.
        producers: Vec<ProducerState>,
    },

    // ---- metadata
    /// A metadata command that creates or changes a partition was committed.
    Registered {
        partition: TopicIdPartition,
        /// The partition's new registration.
        registration: PartitionRegistration,
    },
    /// An operator enabled or disabled unclean leader elections for a topic. An unclean election
    /// may choose a leader that lacks acknowledged records, rather than leave the partition without
    /// a leader. They are disabled by default.
    UncleanElection {
        topic: TopicId,
        /// True if unclean elections are allowed.
        allowed: bool,
    },
    /// A command that registers a broker was committed.
    BrokerRegistered {
        broker: BrokerId,
        /// The new broker epoch.
        epoch: BrokerEpoch,
        /// The broker's data directory.
        directory: DirectoryId,
    },
    /// A command that changes a broker's state (registered, fenced, unfenced, draining) was
    /// committed. Recorded only if a broker other than the metadata leader proposed it.
    BrokerStateChanged {
        broker: BrokerId,
        /// The proposing broker.
        by: BrokerId,
    },
    /// A command that sets, changes or ends the mark of a sick broker was committed.
    Marked {
        broker: BrokerId,
        sickness: Option<Sickness>,
        /// The partitions that the command changes. Their [`EventKind::Registered`] follow.
        partitions: Vec<TopicIdPartition>,
    },
    /// A broker applied an entry of the metadata log.
    Applied {
        broker: BrokerId,
        /// Index in the metadata log.
        index: u64,
        /// A digest of the command.
        command: u64,
        /// A digest of the broker's whole metadata state after the command, whether it was built
        /// from a snapshot or command by command.
        state: u64,
    },
    /// A proposer received confirmation that its command is committed.
    CommandAcknowledged {
        /// Index in the metadata log.
        index: u64,
        /// A digest of the command.
        command: u64,
    },
    /// A Raft node granted a vote.
    Voted {
        node: u64,
        /// The term of the vote.
        term: u64,
        candidate: u64,
    },

    // ---- the run
    /// Fault injection has ended. From here on the cluster must make progress (L31).
    Healed {
        /// The operations that each partition must serve.
        owed: Vec<Obligation>,
    },
    /// The run has ended and the cluster has settled. `up` lists the brokers that are running.
    Ended { up: Vec<BrokerId> },
}

/// The place of a record in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    pub partition: TopicIdPartition,
    pub offset: Offset,
}

/// Identifies one poll, or one stream of a worker with all its resumptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Session(pub u64);

/// The configs of a queue that its invariants depend on. They must not change during a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueRules {
    pub delivery_limit: Option<u32>,
    /// Time from a record's send until its first delivery.
    pub delay: Duration,
    pub holds_retention: bool,
    pub has_dead_letter_topic: bool,
    /// True if the list may become full, and then drops dead records.
    pub drops_dead: bool,
    pub is_ordered: bool,
    pub labels: LabelScheme,
}

/// The records that one decision moves, in the partitions of a queue that it touches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    pub queue: QueueId,
    /// The waiting, held and dead records from before, and those that enter. It is a range if a
    /// filtered queue passes over records without scanning them.
    pub taken: RangeInclusive<u64>,
    /// The waiting, held and dead records afterwards.
    pub open: u64,
    /// The rise of the queue's counts of accepted, dead-lettered and dropped records.
    pub ended: u64,
    /// A record that waited for its dead-letter exchange before the decision.
    pub debt: Option<Place>,
    /// True if the decision removes a deleted queue's list.
    pub is_last: bool,
}

/// A record as a worker got it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueMessage {
    pub place: Place,
    pub value: Value,
    /// The number of this delivery, from 1.
    pub delivery: u32,
}

/// A worker's verdict on a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Accept,
    /// Holds the delay that the worker asked for, or zero.
    Release(Duration),
    Reject,
    /// Holds the length of the new lock.
    Renew(Duration),
    /// The worker did not look at the record, so the delivery does not count.
    Unused,
}

/// The events of one queue. Only `Granted` and `DeadLetterWritten` come from inside brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueEvent {
    /// The queue is about to be created. This is its first event.
    Declared(QueueRules),
    /// The queue reported that it has taken on the records of a partition from this place on.
    Started(Place),
    /// A worker asks for records. A session has one such request at a time. On a stream, the
    /// request begins when the worker gives the credit.
    ReceiveBegan {
        request: Request,
        session: Session,
        lock: Duration,
    },
    /// A coordinator responds to one attempt of a request for records.
    Granted { request: Request, places: Vec<Place> },
    /// A coordinator of a queue with priorities appends locks on these records, in one decision.
    Locked(Vec<Place>),
    /// A coordinator forgets the records from this place up to the offset: their leader lacks them.
    Rewound(Place, Offset),
    /// A request for records has ended. It has no messages if it failed or was given up.
    Received {
        request: Request,
        messages: Vec<QueueMessage>,
    },
    /// A worker sends an acknowledgement for the first time.
    AcknowledgeBegan {
        request: Request,
        /// The request that brought the receipt.
        receipt: Request,
        place: Place,
        outcome: Outcome,
    },
    /// An acknowledgement has ended. It counts as refused only if its receipt was found stale, and
    /// there was no earlier attempt.
    AcknowledgeEnded { request: Request, result: CommitResult },
    /// A stream broke, or its worker died. The event's time must not be later than the time at
    /// which the broker noticed.
    StreamBroke(Session),
    /// The first new stream after a break has taken over every receipt that was not settled.
    StreamResumed(Session),
    /// An operator begins to give a record new attempts.
    RedriveBegan { request: Request, place: Place },
    /// A redrive from the dead-letter topic has ended with success, and its letter is accepted.
    Redriven { request: Request },
    /// A broker's copy of a dead record was acknowledged.
    DeadLetterWritten(Place),
    /// A client read the dead letter of this record.
    DeadLetterRead(Place),
    /// The cluster has healed, the workers have had time to accept everything, and all dead letters
    /// were read. This follows [`EventKind::ReadToEnd`].
    Settled {
        /// The records that the queue lists as dead.
        dead: Vec<Place>,
        /// For each partition that has one, a record that is neither finished nor dead.
        unfinished: Vec<Place>,
    },
}
