//! ISR changes that a leader proposes (R7).

use std::time::Duration;

use tidelog_types::{BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, PartitionEpoch, PartitionRegistration};

/// An ISR change to propose to the metadata log. It is a compare-and-set on all the epochs that it
/// contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrProposal {
    /// The proposing leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// Epoch of the registration to change.
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR. Each member has the broker epoch that the leader knows for it.
    pub isr: Vec<(BrokerId, BrokerEpoch)>,
}

/// The outcome of an [`IsrProposal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IsrChangeOutcome {
    /// The change is committed, with this resulting registration. It matches the proposal unless a
    /// member is being drained.
    Committed(PartitionRegistration),
    /// The metadata log refused the change.
    Rejected(ErrorCode),
    /// There was no response, or an inconclusive one. The change may still be committed.
    Unknown,
}

/// The one proposal that may be in flight.
#[derive(Debug, Clone)]
pub(crate) struct InFlight {
    pub(crate) proposal: IsrProposal,
    /// True if an earlier attempt's outcome is unknown, so that a refusal of a later attempt proves
    /// nothing.
    pub(crate) uncertain: bool,
    /// Time of the next retry. `None` while a request is outstanding.
    pub(crate) retry_at: Option<Duration>,
}

impl InFlight {
    pub(crate) fn new(proposal: IsrProposal) -> Self {
        Self {
            proposal,
            uncertain: false,
            retry_at: None,
        }
    }
}
