//! The metadata commands of restore points.

use tidelog_types::archive::Archive;
use tidelog_types::{BrokerId, LeaderEpoch, TopicIdPartition};

use super::state::{PointName, PointSummary, Stop, SweepReport};
use crate::ids::BrokerIncarnation;
use crate::new_topic::CreateTopic;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BucketCommand {
    /// A step of the metadata leader. It is refused unless `round` is the newest round.
    Step { round: u64, step: RoundStep },
    /// An operator declares the folder to be this cluster's, whatever it holds (R38).
    Claim {
        /// The newest name in the folder.
        newest: Option<PointName>,
        /// This cluster's notices that are the newest names of their folders. Only those in the
        /// folders of earlier clusters are kept.
        notices: Vec<PointName>,
    },
    /// Ends the rest of retention that follows a restore.
    ResumeRetention,
    /// Creates a topic without leaders, to be refilled. Its partitions begin at this epoch.
    CreateTopic(CreateTopic, LeaderEpoch),
    /// A step of a refill. It is refused unless the partition has no leader in this epoch.
    Refill(TopicIdPartition, LeaderEpoch, RefillStep),
}

/// A replica that is filled from a restore point takes these steps, before and after that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefillStep {
    /// Names the segments that the replica will lack. A partition that has its own keeps those.
    Archive(Archive),
    /// Makes the replica the leader, and the only one in sync.
    Lead(BrokerIncarnation),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoundStep {
    /// Begins the round with the next number.
    Next,
    /// Changes nothing. Its proposer then knows all earlier elections.
    Barrier,
    /// Announces a point before it is written. `newest` is the newest name in the folder.
    Name {
        name: PointName,
        newest: Option<PointName>,
    },
    Complete(PointSummary),
    /// Names the brokers that have read the first point. Tiering begins if none is missing.
    Readers(Vec<BrokerId>),
    /// Sets or ends the stop of R38.
    Stop(Option<Stop>),
    /// Sets or clears the last round's error.
    Error(Option<String>),
    Sweep(SweepReport),
}

impl BucketCommand {
    /// True if any broker may propose it. The others are the metadata leader's.
    pub const fn is_for_clients(&self) -> bool {
        !matches!(self, Self::Step { .. })
    }
}
