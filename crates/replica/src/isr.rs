//! ISR changes that a leader proposes (R7).

use std::time::Duration;

use tidelog_types::{BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, PartitionEpoch, PartitionRegistration};

/// An ISR change to propose to the metadata log. It is committed only if all the epochs that it
/// contains are still current.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrProposal {
    /// The proposing leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the change is based.
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR, with each member's broker epoch as known to the leader.
    pub isr: Vec<(BrokerId, BrokerEpoch)>,
}

/// The outcome of an [`IsrProposal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IsrChangeOutcome {
    /// The change is committed. Holds the partition's new registration, whose ISR equals the
    /// proposed one unless a member is being drained for shutdown.
    Committed(PartitionRegistration),
    /// The metadata log refused the change.
    Rejected(ErrorCode),
    /// There was no response, or an inconclusive one. The change may still be committed.
    Unknown,
}

/// The ISR proposal in flight. A leader has at most one at a time.
#[derive(Debug, Clone)]
pub(crate) struct InFlight {
    pub(crate) proposal: IsrProposal,
    /// True if the outcome of an earlier attempt is unknown. That attempt may still be committed,
    /// even if a later attempt is refused.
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
