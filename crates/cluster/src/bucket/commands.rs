//! The metadata commands of restore points.

use tidelog_types::BrokerId;

use super::state::{PointName, PointSummary, Stop, SweepReport};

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
        matches!(self, Self::Claim { .. })
    }
}
