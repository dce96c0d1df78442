//! What goes into a coordinator, and what comes out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{
    GroupId, LeaderEpoch, Offset, PartitionIndex, Refusal, TopicId, TopicIdPartition, TopicName,
};

use crate::classic::ClassicGroup;
use crate::ids::{AssignmentVersion, InstanceId, MemberEpoch, MemberId, Partitions, RequestId, StreamId};
use crate::record::{ClassicProtocol, Record};
use crate::sessions::SessionChange;
use crate::subscription::Subscription;

/// One thing to decide.
#[derive(Debug, Clone)]
pub enum Command {
    /// A stream's first message: join, or resume.
    Join {
        /// The stream it came by.
        stream: StreamId,
        /// What it says.
        join: Box<Join>,
    },
    /// The member lives.
    Heartbeat {
        /// The stream it came by.
        stream: StreamId,
        /// The member's newest epoch.
        epoch: MemberEpoch,
    },
    /// The member gave up what an assignment took away.
    Revoked {
        /// The stream it came by.
        stream: StreamId,
        /// The assignment this answers.
        version: AssignmentVersion,
        /// Everything it still owns.
        owned: BTreeSet<TopicIdPartition>,
    },
    /// The member wants to read something else.
    Subscribe {
        /// The stream it came by.
        stream: StreamId,
        /// What it wants now.
        subscription: Subscription,
    },
    /// The member leaves.
    Leave {
        /// The stream it came by.
        stream: StreamId,
        /// A static member that will be back keeps its partitions until its session ends.
        keep_instance: bool,
    },
    /// A stream is gone. Its member stays until its session ends.
    Disconnected { stream: StreamId },
    /// The connection of a stream broke. A member that lives notices, and comes back at once; one
    /// that does not is dead, and its partitions wait no longer for it.
    Broken { stream: StreamId },
    /// A polling member joins or resumes. `stream` stands for its connection from now on.
    PollJoin {
        request: RequestId,
        stream: StreamId,
        join: Box<Join>,
    },
    /// A later heartbeat of a polling member.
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
        /// The member's stream on the connection of the request, if it has one there.
        stream: Option<StreamId>,
        /// As in [`Self::Leave`].
        keep_instance: bool,
    },
    /// A member of a classic group asks something.
    Classic {
        /// Where the reply goes.
        request: RequestId,
        group: GroupId,
        asks: ClassicAsk,
    },
    /// Time is up for members of a classic group. Made due by time.
    ClassicDue { group: GroupId },
    /// Commits offsets, of a member or of a consumer that is none.
    Commit {
        /// Where the reply goes.
        request: RequestId,
        group: GroupId,
        /// By whom, in which epoch; `None` for a consumer that is no member.
        member: Option<(MemberId, MemberEpoch)>,
        /// The static name of a classic group's member.
        instance_id: Option<InstanceId>,
        offsets: Vec<OffsetToCommit>,
    },
    /// Forget committed offsets of topics that no member reads.
    DeleteOffsets {
        /// Where the reply goes.
        request: RequestId,
        group: GroupId,
        partitions: Vec<(TopicName, PartitionIndex)>,
    },
    /// Delete an empty group and its offsets.
    Delete {
        /// Where the reply goes.
        request: RequestId,
        group: GroupId,
    },
    /// Members were silent, or too slow in giving partitions up. Made due by time.
    Expire {
        group: GroupId,
        /// The members to remove.
        members: Vec<MemberId>,
    },
    /// Members came or went, or want to read something else: new targets for all of them. Made due
    /// by that change, once for all that came together.
    Assign { group: GroupId },
    /// Topics that concern the group changed. Made due by that change.
    TopicsChanged { group: GroupId },
    /// Some of the group's offsets have expired. Made due by time.
    ExpireOffsets { group: GroupId },
}

/// A join (epoch 0), or the resumption of a broken stream (the last epoch, and everything still
/// owned).
#[derive(Debug, Clone)]
pub struct Join {
    pub group: GroupId,
    /// The member's id: a fresh one if it named none.
    pub member: MemberId,
    /// 0 to join; else the last epoch it was given.
    pub epoch: MemberEpoch,
    /// Its static name.
    pub instance_id: Option<InstanceId>,
    /// What it wants to read.
    pub subscription: Subscription,
    /// Everything it still owns.
    pub owned: BTreeSet<TopicIdPartition>,
    /// Name for people.
    pub client_id: String,
    /// Where it connects from.
    pub client_host: String,
    /// How long it may take to give partitions up.
    pub max_poll_interval: Duration,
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

/// What a member of a classic group asks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClassicAsk {
    /// To join, or to join anew: answered once the others have joined, too.
    Join(Box<ClassicJoin>),
    /// For its assignment: answered once the leader has assigned, which brings everybody's.
    Sync(Box<ClassicSync>),
    /// Whether all is as it was: it lives.
    Heartbeat {
        member: MemberId,
        /// The generation that it is in.
        generation: i32,
        /// Its static name.
        instance_id: Option<InstanceId>,
    },
    /// To leave, or that others leave.
    Leave(Vec<ClassicLeaver>),
}

/// A join of a classic group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicJoin {
    /// The id that the member has; `None` for one that is new, or was started anew.
    pub member: Option<MemberId>,
    /// An id that nobody has, for a member without one.
    pub fresh: MemberId,
    /// Whether a member without an id or a static name is only given one at first (KIP-394).
    pub asks_for_id: bool,
    /// Whether a leader that comes back under its static name is told to assign nothing (KIP-814).
    pub may_skip_assignment: bool,
    /// Its static name.
    pub instance_id: Option<InstanceId>,
    /// Name for people.
    pub client_id: String,
    /// Where it connects from.
    pub client_host: String,
    /// How long it may be silent.
    pub session_timeout: Duration,
    /// How long it may take to join anew.
    pub rebalance_timeout: Duration,
    /// What kind of member it is, such as "consumer".
    pub protocol_type: Arc<str>,
    /// The protocols it knows, those it likes best first.
    pub protocols: Vec<ClassicProtocol>,
}

/// A question for an assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicSync {
    pub member: MemberId,
    /// The generation that it is in.
    pub generation: i32,
    /// Its static name.
    pub instance_id: Option<InstanceId>,
    /// What kind of group it takes it for; `None` in older versions.
    pub protocol_type: Option<Arc<str>>,
    /// What it believes that the group agreed on; `None` in older versions.
    pub protocol: Option<Arc<str>>,
    /// Of the leader: who gets what.
    pub assignments: BTreeMap<MemberId, Arc<[u8]>>,
}

/// Who leaves a classic group: by its id, or by its static name alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicLeaver {
    pub member: Option<MemberId>,
    pub instance_id: Option<InstanceId>,
}

/// What a member of a classic group is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClassicAnswer {
    /// An id to join with.
    Named(MemberId),
    /// A place in a generation.
    Joined(ClassicGeneration),
    /// What it was assigned.
    Assigned(ClassicAssignment),
    /// It was heard, and all is as it was.
    Heard,
    /// What came of each that was to leave.
    Left(Vec<Result<(), Refusal>>),
}

/// A generation of a classic group, as a member is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicGeneration {
    /// Who the member is.
    pub member: MemberId,
    /// The generation's number.
    pub generation: u32,
    pub protocol_type: Arc<str>,
    /// What all members agreed on.
    pub protocol: Option<Arc<str>>,
    pub leader: Option<MemberId>,
    /// The leader need not assign: everybody has what it had.
    pub skips_assignment: bool,
    /// What every member wants, for the leader alone.
    pub members: Vec<ClassicWish>,
}

/// What a member of a classic group wants, for the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicWish {
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
    /// In the words of the protocol.
    pub metadata: Arc<[u8]>,
}

/// What a member of a classic group was assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicAssignment {
    pub protocol_type: Arc<str>,
    /// What all members agreed on.
    pub protocol: Option<Arc<str>>,
    /// In the words of the protocol.
    pub assignment: Arc<[u8]>,
}

/// One offset to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetToCommit {
    pub topic: TopicName,
    /// The topic's id, if the consumer named it: its records are those that were processed.
    pub topic_id: Option<TopicId>,
    pub partition: PartitionIndex,
    /// The offset to go on from; `None` forgets what was committed.
    pub offset: Option<Offset>,
    /// As in [`CommittedOffset`](crate::CommittedOffset).
    pub is_beginning: bool,
    /// Leader epoch of the last processed record, if known.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The consumer's note.
    pub metadata: String,
}

/// One offset that was not committed, or not forgotten.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitFailure {
    pub topic: TopicName,
    pub partition: PartitionIndex,
    pub error: Refusal,
}

/// What a coordinator proposes: records to append and, once they are replicated, effects to
/// perform. Nothing of it has happened yet; dropping it leaves no trace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[must_use = "a decision is only a proposal until it is applied"]
pub struct Decision {
    /// For the log: in one batch, unless the decision may be cut.
    pub records: Vec<Record>,
    /// For the world, after the high watermark has covered the records.
    pub effects: Vec<Effect>,
    /// Its records may be appended in several batches, of which the later ones may be lost.
    /// Removals of offsets and of groups are so: a part of them is a state that a client may see,
    /// and they are unbounded. Every other decision fits a batch, by the limits of groups and of
    /// the cluster.
    pub may_be_cut: bool,
    pub(crate) sessions: Vec<SessionChange>,
    pub(crate) group: Option<GroupId>,
    /// A classic group as it is from then on.
    pub(crate) classic: Option<Arc<ClassicGroup>>,
}

impl Decision {
    /// The first records alone, without any effect.
    pub(crate) fn first_records(mut self, count: usize) -> Self {
        self.records.truncate(count);
        Self {
            records: self.records,
            may_be_cut: true,
            ..Self::default()
        }
    }
}

/// What a coordinator tells the world.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// The first event of a stream.
    Joined {
        stream: StreamId,
        /// Who it is from now on.
        member: MemberId,
        epoch: MemberEpoch,
    },
    /// What a member shall own.
    Assign {
        stream: StreamId,
        /// Which assignment of this stream.
        version: AssignmentVersion,
        /// The member's epoch with it.
        epoch: MemberEpoch,
        /// All of it. What the member owns beyond this it gives up.
        partitions: Partitions,
        /// Subscribed names that do not exist.
        unknown_topics: Vec<TopicName>,
    },
    /// A heartbeat was heard.
    HeartbeatAnswer {
        stream: StreamId,
        /// The member's epoch.
        epoch: MemberEpoch,
    },
    /// The stream is at its end.
    End {
        stream: StreamId,
        /// Why; `None` after an orderly leave.
        error: Option<Refusal>,
    },
    /// A request's reply.
    Reply {
        request: RequestId,
        /// The request's outcome.
        reply: Reply,
    },
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Of a commit, or of the deletion of offsets: the partitions refused, or why the whole was.
    Committed(Result<Vec<CommitFailure>, Refusal>),
    /// Result of a polling member's join or heartbeat.
    Polled(Result<PollResponse, Refusal>),
    /// Result of deleting a group or removing a member.
    Deleted(Result<(), Refusal>),
    /// Of what a member of a classic group asked.
    Classic(Result<ClassicAnswer, Refusal>),
}
