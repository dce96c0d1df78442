//! An election that waits until a cut is durable (R5) and the log continues the archive (R35).

use std::collections::BTreeMap;

use tidelog_types::{BrokerEpoch, BrokerId, PartitionRegistration};

use crate::archived::TailStart;
use crate::messages::Assignment;

#[derive(Debug, Clone)]
pub(super) struct Takeover {
    registration: PartitionRegistration,
    broker_epoch: BrokerEpoch,
    metadata_index: u64,
    alive: BTreeMap<BrokerId, BrokerEpoch>,
    slow: Option<BrokerId>,
    /// Kept until no write is in progress.
    pub(super) tail: Option<TailStart>,
}

impl Takeover {
    pub(super) fn new(assignment: &Assignment<'_>) -> Self {
        Self {
            registration: assignment.registration.clone(),
            broker_epoch: assignment.broker_epoch,
            metadata_index: assignment.metadata_index,
            alive: assignment.alive.clone(),
            slow: assignment.slow,
            tail: None,
        }
    }

    pub(super) fn assignment(&self) -> Assignment<'_> {
        Assignment {
            registration: &self.registration,
            broker_epoch: self.broker_epoch,
            metadata_index: self.metadata_index,
            alive: &self.alive,
            slow: self.slow,
        }
    }
}
