//! The results of a coordinator's queries.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_types::{GroupId, TopicId, TopicIdPartition, TopicPartition};

use crate::assignor::AssignorName;
use crate::ids::{GroupEpoch, MemberEpoch, MemberId, Partitions};
use crate::record::{ClassicValue, CommittedOffset, MemberValue};
use crate::state::GroupPhase;

/// Summary of a group, for listings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSummary {
    pub group: GroupId,
    /// The group's state in Kafka's terms.
    pub phase: GroupPhase,
    pub member_count: usize,
    /// Protocol type of a classic group, such as "consumer". Empty for a group that never had
    /// members.
    pub protocol_type: Option<Arc<str>>,
}

/// Full description of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group's state in Kafka's terms.
    pub phase: GroupPhase,
    /// The group epoch, which counts target assignments.
    pub epoch: GroupEpoch,
    /// The assignor in use.
    pub assignor: AssignorName,
    /// See [`GroupSummary::protocol_type`].
    pub protocol_type: Option<Arc<str>>,
    /// Set for a classic group. Such a group has no members that use the KIP-848 protocol.
    pub classic: Option<Arc<ClassicValue>>,
    /// The members, sorted by id.
    pub members: Vec<MemberDescription>,
    /// All committed offsets and observed beginnings, sorted by partition.
    pub offsets: Vec<NamedOffset>,
    /// The other partitions that the group reads.
    pub uncommitted: BTreeSet<TopicIdPartition>,
}

/// A committed offset, with the topic's current name and its unique id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedOffset {
    pub partition: TopicPartition,
    pub topic_id: TopicId,
    pub committed: CommittedOffset,
}

/// Full description of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDescription {
    pub member: MemberId,
    /// The metadata that the member sent.
    pub value: Arc<MemberValue>,
    /// The epoch that the member has reconciled to.
    pub epoch: MemberEpoch,
    /// The owned partitions, including those still being revoked.
    pub owned: Partitions,
    /// The target assignment.
    pub target: Partitions,
}
