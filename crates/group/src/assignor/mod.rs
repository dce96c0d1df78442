//! Partition assignors. An assignor is a pure function of the members, the topics and the previous
//! assignment.

mod range;
#[cfg(test)]
mod tests;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use tidelog_types::{ErrorCode, Refusal, TopicId, TopicIdPartition};

use crate::ids::{InstanceId, MemberId, Partitions};

/// The available assignors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum AssignorName {
    /// Balances partition counts to within one across all topics, and moves as few partitions as
    /// possible.
    #[default]
    Uniform,
    /// Splits each topic into contiguous ranges, always in the same member order. If two topics
    /// have the same partition count, their partitions with the same index go to the same member.
    Range,
}

impl AssignorName {
    /// Returns Kafka's name for the assignor, as used by clients and in records.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }
}

impl fmt::Display for AssignorName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for AssignorName {
    type Err = Refusal;

    /// An empty name selects the default. An unknown name fails with UNSUPPORTED_ASSIGNOR.
    fn from_str(name: &str) -> Result<Self, Refusal> {
        match name {
            "" | "uniform" => Ok(Self::Uniform),
            "range" => Ok(Self::Range),
            other => {
                let other: String = other.chars().take(64).collect();
                let message = format!("unknown assignor {other:?}");
                Err(Refusal::new(ErrorCode::UnsupportedAssignor, message)
                    .with_advice("use \"uniform\" or \"range\""))
            }
        }
    }
}

/// An assignor's view of a member.
#[derive(Debug, Clone, Default)]
pub struct MemberSpec {
    /// Instance id of a static member. The `range` assignor sorts by this id, so that restarting
    /// the member does not change the assignment.
    pub instance_id: Option<InstanceId>,
    /// The existing topics that the member subscribes to.
    pub topics: BTreeSet<TopicId>,
    /// The member's previous target assignment.
    pub previous: Partitions,
}

/// Input to an assignor.
#[derive(Debug, Clone, Default)]
pub struct AssignmentSpec {
    pub members: BTreeMap<MemberId, MemberSpec>,
    /// Partition count of each subscribed topic.
    pub topics: BTreeMap<TopicId, u32>,
}

/// Target partitions of each member. Every partition of a subscribed topic has exactly one owner,
/// and that owner subscribes to the topic.
pub type Assignment = BTreeMap<MemberId, BTreeSet<TopicIdPartition>>;

/// Computes an assignment.
pub fn assign(name: AssignorName, spec: &AssignmentSpec) -> Assignment {
    match name {
        AssignorName::Uniform => uniform::assign(spec),
        AssignorName::Range => range::assign(spec),
    }
}

/// Returns the assignor that most members prefer. `uniform` wins a tie.
pub fn preferred(votes: impl IntoIterator<Item = AssignorName>) -> AssignorName {
    let (mut uniform, mut range) = (0_usize, 0_usize);
    for vote in votes {
        match vote {
            AssignorName::Uniform => uniform += 1,
            AssignorName::Range => range += 1,
        }
    }
    if range > uniform {
        AssignorName::Range
    } else {
        AssignorName::Uniform
    }
}
