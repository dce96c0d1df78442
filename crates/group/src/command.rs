//! Inputs and outputs of a coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{
    GroupId, LeaderEpoch, Marker, Offset, PartitionIndex, ProducerId, Refusal, SkipReason, TopicId,
    TopicIdPartition, TopicName, TransactionNumber, UserName,
};

use crate::classic::ClassicGroup;
use crate::ids::{AssignmentVersion, InstanceId, MemberEpoch, MemberId, Partitions, RequestId, StreamId};
use crate::member_change::MembershipChange;
use crate::record::{ClassicProtocol, Record};
use crate::sessions::SessionChange;
use crate::shares::SharedLimit;
use crate::subscription::Subscription;

/// An input for the coordinator to decide on.
#[derive(Debug, Clone)]
pub enum Command {
    /// A user's join or commit. A group that it creates counts to that user's share.
    By { user: UserName, command: Box<Self> },
    /// The first message of a stream, which joins the group or resumes a session.
    Join { stream: StreamId, join: Box<Join> },
    /// Keeps the member's session alive.
    Heartbeat {
        stream: StreamId,
        /// The latest epoch that the member has received.
        epoch: MemberEpoch,
    },
    /// The member has released the partitions that an assignment revoked.
    Revoked {
        stream: StreamId,
        /// Version of the assignment that is being acknowledged.
        version: AssignmentVersion,
        /// All partitions that the member still owns.
        owned: BTreeSet<TopicIdPartition>,
    },
    /// The member changes its subscription.
    Subscribe {
        stream: StreamId,
        subscription: Subscription,
    },
    /// The member leaves the group.
    Leave {
        stream: StreamId,
        /// If true, a static member keeps its partitions until its session expires, because it is
        /// expected to rejoin.
        keep_instance: bool,
    },
    /// A stream has closed. Its member stays in the group until its session expires.
    Disconnected { stream: StreamId },
    /// A stream's connection broke. A live member notices and reconnects at once. If a member with
    /// a lease does not, its partitions are reassigned before its full session timeout.
    Broken { stream: StreamId },
    /// Renews the session of a member whose attempt to resume could not be written.
    Renew { group: GroupId, member: MemberId },
    /// A polling member joins the group or resumes its session. From now on `stream` identifies the
    /// member's connection.
    PollJoin {
        request: RequestId,
        stream: StreamId,
        join: Box<Join>,
    },
    /// A heartbeat from a polling member that has already joined.
    Poll {
        request: RequestId,
        stream: StreamId,
        poll: Box<Poll>,
    },
    /// A polling member leaves, or an administrator removes a member.
    Remove {
        request: RequestId,
        group: GroupId,
        member: MemberId,
        /// The stream that the member opened on the connection that sent this request, if any.
        stream: Option<StreamId>,
        /// See [`Self::Leave`].
        keep_instance: bool,
    },
    /// A request from a member of a classic group.
    Classic {
        request: RequestId,
        group: GroupId,
        body: ClassicRequest,
    },
    /// A timer of a classic group has expired. Generated internally.
    ClassicDue { group: GroupId },
    /// Commits offsets for a member or a standalone consumer.
    Commit {
        request: RequestId,
        group: GroupId,
        /// The committing member and its epoch. `None` for a standalone consumer.
        member: Option<(MemberId, MemberEpoch)>,
        /// Instance id of a static member of a classic group.
        instance_id: Option<InstanceId>,
        offsets: Vec<OffsetToCommit>,
    },
    /// Like `Commit`, but by an operator's tool. The records that it passes count as skipped.
    Reset {
        request: RequestId,
        group: GroupId,
        offsets: Vec<OffsetToCommit>,
    },
    /// Stores what the broker has learned from the partitions' leaders. The reply is `Deleted`.
    Observe {
        request: RequestId,
        group: GroupId,
        /// At most [`MAX_OFFSETS_PER_COMMIT`](crate::limits::MAX_OFFSETS_PER_COMMIT).
        observations: Vec<Observation>,
    },
    /// Like `Commit`, but the offsets count only once a transaction commits.
    CommitPending {
        request: RequestId,
        group: GroupId,
        member: Option<(MemberId, MemberEpoch)>,
        instance_id: Option<InstanceId>,
        offsets: Vec<OffsetToCommit>,
        permit: OffsetPermit,
    },
    /// A transaction's marker. It commits or drops the producer's pending offsets in all groups.
    EndTransaction { request: RequestId, marker: Marker },
    /// Deletes committed offsets of topics that no member subscribes to.
    DeleteOffsets {
        request: RequestId,
        group: GroupId,
        partitions: Vec<(TopicName, PartitionIndex)>,
    },
    /// Deletes an empty group and its offsets.
    Delete { request: RequestId, group: GroupId },
    /// Removes members that missed their session or revocation deadline. Generated internally.
    Expire {
        group: GroupId,
        /// The members to remove.
        members: Vec<MemberId>,
    },
    /// Recomputes the target assignment after membership or subscription changes. Generated
    /// internally, once per batch of changes.
    Assign { group: GroupId },
    /// Topics used by the group have changed. Generated internally.
    TopicsChanged { group: GroupId },
    /// The group's records of its topics may be out of date. Generated internally.
    TopicsUsed { group: GroupId },
    /// A topic in which the group has offsets was restored.
    TopicRestored { group: GroupId },
    /// Some of the group's offsets have expired. Generated internally.
    ExpireOffsets { group: GroupId },
}

impl Command {
    /// Returns this command as that of a user, if there is one.
    #[must_use]
    pub fn by(self, user: Option<UserName>) -> Self {
        match user {
            Some(user) => Self::By {
                user,
                command: Box::new(self),
            },
            None => self,
        }
    }
}

/// A fact about a group that only a partition's leader can know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Observation {
    /// A member that got no offset for this partition began at this one.
    Began(TopicIdPartition, Offset),
    /// A consumer that assigns its own partitions, and has committed, began at this offset.
    BeganAlone(TopicIdPartition, Offset),
    /// The owner of this partition must give it up, and so ask for its offset again. It is owed
    /// the records from this offset on.
    Restart(TopicIdPartition, Offset),
    /// The log starts at this offset, for this reason. A lower position is raised to it.
    LogStart(TopicIdPartition, Offset, SkipReason),
    /// A member has jumped over this many offsets of a topic, and committed behind them.
    Jumped(TopicName, SkipReason, u64),
    /// This topic was deleted with this many unread records.
    TopicDeleted(TopicName, TopicId, u64),
}

/// Request to join a group, or to resume a session after a broken stream. A join has epoch 0. A
/// resume carries the member's last epoch and all partitions that it owns.
#[derive(Debug, Clone)]
pub struct Join {
    pub group: GroupId,
    /// The member's id. Newly generated if the request had none.
    pub member: MemberId,
    /// 0 to join. Otherwise the last epoch that the member received.
    pub epoch: MemberEpoch,
    /// Instance id of a static member.
    pub instance_id: Option<InstanceId>,
    pub subscription: Subscription,
    /// All partitions that the member still owns.
    pub owned: BTreeSet<TopicIdPartition>,
    /// Human-readable client name.
    pub client_id: String,
    /// The host that the client connects from.
    pub client_host: String,
    /// Maximum time that the member may take to release revoked partitions.
    pub max_poll_interval: Duration,
    /// True if the member hands out records only while it has a lease.
    pub uses_lease: bool,
}

/// A heartbeat of a member that polls for its assignment.
#[derive(Debug, Clone)]
pub struct Poll {
    pub group: GroupId,
    pub member: MemberId,
    pub epoch: MemberEpoch,
    /// `None` if unchanged.
    pub subscription: Option<Subscription>,
    /// The partitions that the member owns; `None` if unchanged.
    pub owned: Option<BTreeSet<TopicIdPartition>>,
    /// True if the response must contain the assignment even if that is unchanged.
    pub is_full: bool,
}

/// The response to a polling member's heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PollResponse {
    pub epoch: MemberEpoch,
    /// The member's whole assignment; `None` if unchanged.
    pub partitions: Option<Partitions>,
    /// True if the group's target assignment is about to be computed again.
    pub is_assignment_due: bool,
}

/// A request from a member of a classic group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClassicRequest {
    /// Joins or rejoins the group. The response is sent once the other members have joined too.
    Join(Box<ClassicJoin>),
    /// Fetches the member's assignment. The response is sent once the group leader's `SyncGroup`
    /// request has supplied all assignments.
    Sync(Box<ClassicSync>),
    /// Keeps the session alive and checks for a rebalance.
    Heartbeat {
        member: MemberId,
        /// The member's current generation.
        generation: i32,
        /// Instance id of a static member.
        instance_id: Option<InstanceId>,
    },
    /// Removes the sender or other members from the group.
    Leave(Vec<ClassicLeaver>),
}

/// A `JoinGroup` request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicJoin {
    /// The member's id. `None` for a new or restarted member.
    pub member: Option<MemberId>,
    /// A newly generated member id, to be used if `member` is `None`.
    pub fresh: MemberId,
    /// If true, a dynamic member that joins without an id is only sent a new id, and must join
    /// again with that id (KIP-394).
    pub requires_known_id: bool,
    /// True if the client supports KIP-814, so a static group leader that rejoins can be instructed
    /// not to compute a new assignment.
    pub may_skip_assignment: bool,
    /// Instance id of a static member.
    pub instance_id: Option<InstanceId>,
    /// Human-readable client name.
    pub client_id: String,
    /// The host that the client connects from.
    pub client_host: String,
    /// Maximum time between heartbeats.
    pub session_timeout: Duration,
    /// Maximum time that the member may take to rejoin in a rebalance.
    pub rebalance_timeout: Duration,
    /// The member's protocol type, such as "consumer".
    pub protocol_type: Arc<str>,
    /// Supported protocols, in order of preference.
    pub protocols: Vec<ClassicProtocol>,
}

/// A `SyncGroup` request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicSync {
    pub member: MemberId,
    /// The member's current generation.
    pub generation: i32,
    /// Instance id of a static member.
    pub instance_id: Option<InstanceId>,
    /// The protocol type that the member expects. `None` in older versions.
    pub protocol_type: Option<Arc<str>>,
    /// The protocol that the member expects. `None` in older versions.
    pub protocol: Option<Arc<str>>,
    /// The assignment of every member. Only the leader sends it.
    pub assignments: BTreeMap<MemberId, Arc<[u8]>>,
}

/// A member that leaves a classic group, identified by member id or only by instance id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicLeaver {
    pub member: Option<MemberId>,
    pub instance_id: Option<InstanceId>,
}

/// Response to a classic group request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClassicResponse {
    /// The member must join again with this id.
    MemberIdRequired(MemberId),
    /// The member has joined a generation.
    Joined(ClassicGeneration),
    /// The member's assignment.
    Assigned(ClassicAssignment),
    /// The heartbeat was accepted, and no rebalance is in progress.
    HeartbeatOk,
    /// One result per leaving member.
    Left(Vec<Result<(), Refusal>>),
}

/// A `JoinGroup` response, which describes the generation to one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicGeneration {
    /// Id of the receiving member.
    pub member: MemberId,
    pub generation: u32,
    pub protocol_type: Arc<str>,
    /// The protocol selected for this generation.
    pub protocol: Option<Arc<str>>,
    pub leader: Option<MemberId>,
    /// True if the leader need not assign, because every member keeps its assignment.
    pub skips_assignment: bool,
    /// Metadata of every member. Empty except in the leader's response.
    pub members: Vec<MemberMetadata>,
}

/// A member's protocol metadata, as sent to the leader of a classic group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberMetadata {
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
    /// Opaque bytes in the format of the selected protocol.
    pub metadata: Arc<[u8]>,
}

/// A `SyncGroup` response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicAssignment {
    pub protocol_type: Arc<str>,
    /// The protocol selected for this generation.
    pub protocol: Option<Arc<str>>,
    /// Opaque bytes in the format of the selected protocol.
    pub assignment: Arc<[u8]>,
}

/// A transaction coordinator's word that this coordinator's partition belongs to a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetPermit {
    pub producer: ProducerId,
    pub number: TransactionNumber,
    /// [`Coordinator::run`](crate::Coordinator::run) before the word was asked for. Only that
    /// coordinator knows whether the transaction's marker has come since.
    pub run: u64,
}

/// An offset to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetToCommit {
    pub topic: TopicName,
    /// Id of the topic that the processed records came from, if the consumer sent it.
    pub topic_id: Option<TopicId>,
    pub partition: PartitionIndex,
    /// The next offset to read. `None` deletes the committed offset.
    pub offset: Option<Offset>,
    /// See [`CommittedOffset`](crate::CommittedOffset).
    pub is_beginning: bool,
    /// True for a mirror's commit. It is refused once a client has taken the group over.
    pub is_copy: bool,
    /// Leader epoch of the last processed record, if known.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Free-form metadata from the consumer.
    pub metadata: String,
}

/// An offset that could not be committed or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitFailure {
    pub topic: TopicName,
    pub partition: PartitionIndex,
    pub error: Refusal,
}

/// Records to append, and effects to perform once they are replicated. A decision is only a
/// proposal: dropping it changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[must_use = "a decision has no effect until it is applied"]
pub struct Decision {
    /// Records to append. They form one batch unless the decision is splittable.
    pub records: Vec<Record>,
    /// Effects to perform once the high watermark covers the records.
    pub effects: Vec<Effect>,
    /// True if the records may be split across several batches, in which case the later batches may
    /// be lost. This applies to deletions of offsets and groups: their size is unbounded, and any
    /// prefix is a valid state for clients to see. The group and cluster limits ensure that every
    /// other decision fits in one batch.
    pub is_splittable: bool,
    pub(crate) sessions: Vec<SessionChange>,
    pub(crate) group: Option<GroupId>,
    /// The new state of a classic group.
    pub(crate) classic: Option<Arc<ClassicGroup>>,
    pub(crate) membership: Vec<MembershipChange>,
    /// The marker that the decision takes.
    pub(crate) marker: Option<Marker>,
    /// Set if the command is refused for this limit.
    pub(crate) shortage: Option<SharedLimit>,
    /// Set if this group loses offsets to make room for others.
    pub(crate) evicted: Option<GroupId>,
}

impl Decision {
    /// Keeps only the first `count` records, and drops all effects.
    pub(crate) fn first_records(mut self, count: usize) -> Self {
        self.records.truncate(count);
        Self {
            records: self.records,
            is_splittable: true,
            ..Self::default()
        }
    }
}

/// A message from the coordinator to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Confirms a join. This is the first event on every stream.
    Joined {
        stream: StreamId,
        /// The member's id from now on.
        member: MemberId,
        epoch: MemberEpoch,
        /// The term of the member's lease, if it uses one.
        lease: Option<Duration>,
    },
    /// A new assignment for a member.
    Assign {
        stream: StreamId,
        /// Sequence number of the assignment on this stream.
        version: AssignmentVersion,
        /// The member's epoch under this assignment.
        epoch: MemberEpoch,
        /// The full assignment. The member must release any other partitions that it owns.
        partitions: Partitions,
        /// Subscribed topics that do not exist.
        unknown_topics: Vec<TopicName>,
    },
    /// Acknowledges a heartbeat.
    HeartbeatResponse {
        stream: StreamId,
        /// The member's epoch.
        epoch: MemberEpoch,
        /// The term of the member's lease, if it uses one.
        lease: Option<Duration>,
    },
    /// Closes the stream.
    End {
        stream: StreamId,
        /// The reason for closing. `None` after an orderly leave.
        error: Option<Refusal>,
    },
    /// The reply to a request.
    Reply { request: RequestId, reply: Reply },
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Result of committing or deleting offsets: the partitions that failed, or an error for the
    /// whole request.
    Committed(Result<Vec<CommitFailure>, Refusal>),
    /// Result of a polling member's join or heartbeat.
    Polled(Result<PollResponse, Refusal>),
    /// Result of deleting a group, removing a member, ending a transaction or storing observations.
    Deleted(Result<(), Refusal>),
    /// Result of a classic group request.
    Classic(Result<ClassicResponse, Refusal>),
}
