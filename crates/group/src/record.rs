//! The records of `__consumer_offsets` as domain types. The driver handles their encoding.
//!
//! The topic is compacted, so only the latest record of each key is guaranteed to exist. A replay
//! may, for example, see a member's target before the member itself. No record may therefore depend
//! on an earlier one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{
    GroupId, LeaderEpoch, Offset, ProducerId, SkipCounts, TopicId, TopicIdPartition, TopicName,
    TransactionNumber, UserName,
};

use crate::ids::{GroupEpoch, InstanceId, MemberEpoch, MemberId, Partitions};
use crate::{AssignorName, Subscription};

/// Estimated memory of a group without its members and offsets, in bytes.
pub(crate) const GROUP_BYTES: usize = 3072;
/// Estimated memory of a member with its session, without its topics and partitions, in bytes.
const MEMBER_BYTES: usize = 2048;
const TARGET_BYTES: usize = 40;
const OWNED_BYTES: usize = 170;
pub(crate) const OFFSET_BYTES: usize = 300;
/// Memory of a topic's name in a record and in the index.
const NAME_BYTES: usize = 200;
/// Memory of one assigned partition.
pub(crate) const PARTITION_BYTES: usize = TARGET_BYTES + OWNED_BYTES;

/// A key with its latest value. A value of `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// The group-level metadata.
    Group {
        group: GroupId,
        value: Option<GroupValue>,
    },
    /// The user to whose share the group counts.
    Creator { group: GroupId, value: Option<UserName> },
    /// The metadata that a member sent.
    Member {
        group: GroupId,
        member: MemberId,
        value: Option<Arc<MemberValue>>,
    },
    /// A member's target assignment.
    Target {
        group: GroupId,
        member: MemberId,
        /// The full target, not a delta.
        value: Option<Partitions>,
    },
    /// A member's current assignment.
    Current {
        group: GroupId,
        member: MemberId,
        /// The full assignment and its epoch.
        value: Option<Arc<CurrentAssignment>>,
    },
    /// A classic group's members and their assignments.
    Classic {
        group: GroupId,
        value: Option<Arc<ClassicValue>>,
    },
    /// A committed offset.
    Offset {
        group: GroupId,
        /// Keyed by topic id, so a topic recreated under the same name starts without offsets.
        partition: TopicIdPartition,
        /// `None` if the offset was deleted or has expired.
        value: Option<CommittedOffset>,
    },
    /// An offset that a transaction will commit.
    Pending {
        group: GroupId,
        partition: TopicIdPartition,
        producer: ProducerId,
        /// `None` once the transaction has ended, or a later commit has replaced the offset.
        value: Option<PendingOffset>,
    },
    /// The group's use of a topic's name. Written from feature level 7 on.
    Topic {
        group: GroupId,
        topic: TopicName,
        value: Option<Arc<TopicUse>>,
    },
}

impl Record {
    /// Returns the group that the record belongs to.
    pub fn group(&self) -> &GroupId {
        match self {
            Self::Group { group, .. }
            | Self::Creator { group, .. }
            | Self::Member { group, .. }
            | Self::Target { group, .. }
            | Self::Current { group, .. }
            | Self::Classic { group, .. }
            | Self::Offset { group, .. }
            | Self::Pending { group, .. }
            | Self::Topic { group, .. } => group,
        }
    }

    /// Estimates the record's size in the log, in bytes.
    pub fn size_bytes(&self) -> usize {
        /// Allowance for ids, numbers and length fields.
        const RECORD_OVERHEAD_BYTES: usize = 64;
        const PARTITION_BYTES: usize = 6;
        let partitions = |partitions: &Partitions| partitions.len() * PARTITION_BYTES;
        let value = match self {
            Self::Group { .. } => 0,
            Self::Creator { value, .. } => value.as_ref().map_or(0, |user| user.as_str().len()),
            Self::Member { value, .. } => value.as_ref().map_or(0, |value| {
                let names = value.subscription.topics().iter();
                let regex = value.subscription.regex().map_or(0, str::len);
                names.map(|name| name.as_str().len()).sum::<usize>() + regex
            }),
            Self::Target { value, .. } => value.as_ref().map_or(0, partitions),
            Self::Current { value, .. } => value.as_ref().map_or(0, |value| {
                partitions(&value.assigned) + partitions(&value.revoking)
            }),
            Self::Classic { value, .. } => value.as_ref().map_or(0, |value| value.size_bytes()),
            Self::Offset { value, .. } => value.as_ref().map_or(0, |value| value.metadata.len()),
            Self::Pending { value, .. } => value.as_ref().map_or(0, |value| value.offset.metadata.len()),
            Self::Topic { topic, .. } => RECORD_OVERHEAD_BYTES + topic.as_str().len(),
        };
        RECORD_OVERHEAD_BYTES + self.group().as_str().len() + value
    }

    /// Estimates the memory that a coordinator needs for the record, in bytes. It has two states,
    /// whose trees are about half full.
    pub(crate) fn memory_bytes(&self) -> usize {
        let offset = |value: &CommittedOffset| OFFSET_BYTES + 2 * value.metadata.len();
        match self {
            Self::Group { value: Some(_), .. } => GROUP_BYTES,
            Self::Member {
                value: Some(value), ..
            } => MEMBER_BYTES + value.subscription.memory_bytes(),
            Self::Target {
                value: Some(value), ..
            } => TARGET_BYTES * value.len(),
            Self::Current {
                value: Some(value), ..
            } => OWNED_BYTES * (value.assigned.len() + value.revoking.len()),
            Self::Classic {
                value: Some(value), ..
            } => value.memory_bytes(),
            Self::Offset {
                value: Some(value), ..
            } => offset(value),
            Self::Pending {
                value: Some(value), ..
            } => offset(&value.offset),
            Self::Topic {
                topic,
                value: Some(_),
                ..
            } => OFFSET_BYTES + NAME_BYTES + topic.as_str().len(),
            _ => 0,
        }
    }
}

/// Group-level metadata in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GroupValue {
    /// Incremented when the members or the target assignment change.
    pub epoch: GroupEpoch,
    /// The assignor in use.
    pub assignor: AssignorName,
    /// Time at which the group became empty, in milliseconds since 1970. `None` while it has
    /// members.
    pub empty_since_ms: Option<i64>,
    /// True if members or subscriptions have changed since the targets were computed.
    pub is_assignment_due: bool,
    /// Creation time in milliseconds since 1970. 0 if it was not recorded.
    pub created_ms: i64,
}

/// The metadata that a member sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberValue {
    /// Instance id of a static member.
    pub instance_id: Option<InstanceId>,
    pub subscription: Subscription,
    /// Human-readable client name.
    pub client_id: String,
    /// The host that the client connects from.
    pub client_host: String,
    /// Maximum time that the member may take to release revoked partitions.
    pub max_poll_interval: Duration,
    /// True if the next coordinator can rely on the member to pause without a lease.
    pub uses_lease: bool,
}

/// The partitions that a member owns, and the epoch since which it has owned them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CurrentAssignment {
    /// The group epoch at which the member's partitions last changed.
    pub epoch: MemberEpoch,
    /// The member's previous epoch. Kept only for coordinators of earlier Tidelog versions, which
    /// refuse to resume a member whose epoch is older than this.
    pub previous_epoch: MemberEpoch,
    /// Partitions that the member may own.
    pub assigned: Partitions,
    /// Revoked partitions that the member may still own. They are not reassigned until it
    /// acknowledges the revocation.
    pub revoking: Partitions,
}

/// A classic group as of its last assignment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClassicValue {
    /// The generation of the last assignment. A higher generation may have started since; the
    /// highest is stored as the group epoch.
    pub generation: u32,
    /// The members' protocol type, such as "consumer".
    pub protocol_type: Arc<str>,
    /// The protocol selected for this generation.
    pub protocol: Option<Arc<str>>,
    pub leader: Option<MemberId>,
    /// Each member with its assignment, in the format of the selected protocol.
    pub members: BTreeMap<MemberId, (Arc<ClassicMember>, Arc<[u8]>)>,
    pub topic_ids: Arc<AssignedIds>,
}

/// The id that each name in a classic assignment had when it was made, or `None` if that topic was
/// deleted. The members know only the names.
pub type AssignedIds = BTreeMap<TopicName, Option<TopicId>>;

/// The metadata that a member of a classic group sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicMember {
    /// Instance id of a static member.
    pub instance_id: Option<InstanceId>,
    /// Human-readable client name.
    pub client_id: String,
    /// The host that the client connects from.
    pub client_host: String,
    /// Maximum time between heartbeats. Zero for a member that is gone since the last assignment.
    pub session_timeout: Duration,
    /// Maximum time that the member may take to rejoin in a rebalance.
    pub rebalance_timeout: Duration,
    /// Supported protocols, in order of preference.
    pub protocols: Vec<ClassicProtocol>,
}

/// An assignment protocol, with a member's metadata for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicProtocol {
    /// The protocol's name, such as "range".
    pub name: Arc<str>,
    /// Opaque metadata that is passed to the leader.
    pub metadata: Arc<[u8]>,
}

/// Returns the total size of the protocols' names and metadata, in bytes.
pub(crate) fn bytes_of(protocols: &[ClassicProtocol]) -> usize {
    let entries = protocols.iter();
    entries
        .map(|protocol| protocol.name.len() + protocol.metadata.len())
        .sum()
}

impl ClassicMember {
    pub(crate) const fn is_gone(&self) -> bool {
        self.session_timeout.is_zero()
    }

    pub(crate) fn memory_bytes(&self, assignment: &[u8]) -> usize {
        MEMBER_BYTES + bytes_of(&self.protocols) + assignment.len()
    }
}

impl ClassicValue {
    pub(crate) fn memory_bytes(&self) -> usize {
        let members = self.members.values();
        members
            .map(|(member, assignment)| member.memory_bytes(assignment))
            .sum::<usize>()
            + NAME_BYTES * self.topic_ids.len()
    }

    fn size_bytes(&self) -> usize {
        const MEMBER_OVERHEAD_BYTES: usize = 128;
        let members = self.members.values().map(|(member, assignment)| {
            MEMBER_OVERHEAD_BYTES + bytes_of(&member.protocols) + assignment.len()
        });
        let names = self.topic_ids.keys().map(|name| name.as_str().len() + 24);
        members.chain(names).sum()
    }
}

/// A group's use of a topic's name. It outlasts the topic, so that the group reads the next topic
/// of that name from its start. Times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicUse {
    /// The topic that had the name when the group came to it.
    pub topic_id: TopicId,
    /// Number of that topic's partitions that are older than the group's use. In these, the group
    /// begins where its clients choose.
    pub older_partitions: u32,
    /// True if members were assigned the topic. A consumer that assigns its own partitions may
    /// want only some.
    pub is_subscribed: bool,
    /// True if the group has committed, in this topic or another.
    pub has_committed: bool,
    /// The last commit or subscription. It may be up to two hours behind.
    pub used_ms: i64,
    pub skipped: SkipCounts,
    /// The last skip that no user had asked for.
    pub lost_ms: Option<i64>,
    /// The last deleted topic whose unread records were counted, and their number.
    pub deleted: Option<(TopicId, u64)>,
}

/// A group's committed position in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CommittedOffset {
    /// The next offset to read.
    pub offset: Offset,
    /// True if the commit means "start from the beginning of the log" instead of a fixed offset.
    /// `offset` is then 0. Kafka clients use the offset -2 for this, and some reset a group that
    /// way.
    pub is_beginning: bool,
    /// Leader epoch of the last processed record, if the consumer sent it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Free-form metadata from the consumer.
    pub metadata: String,
    /// Commit time in milliseconds since 1970.
    pub committed_ms: i64,
    /// True if no client has committed this offset: a member was seen to begin there.
    pub is_observed: bool,
    /// True if a mirror has copied this offset from another cluster.
    pub is_copy: bool,
    /// The time of the first commit of this offset, if it was repeated since.
    pub moved_ms: Option<i64>,
}

impl CommittedOffset {
    /// Returns the time at which the offset last changed. Java's client repeats unchanged commits.
    pub fn moved_ms(&self) -> i64 {
        self.moved_ms.unwrap_or(self.committed_ms)
    }
}

/// An offset that counts once its transaction commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingOffset {
    pub number: TransactionNumber,
    /// Its place among the partition's pending offsets. A higher one came later.
    pub order: u64,
    pub offset: CommittedOffset,
}
