//! Fills the replica of a partition without a leader from a restore point (R39).
//!
//! Nobody relies on such a replica, so an interrupted refill does no harm: it leaves a prefix of
//! the committed log.

use std::time::Duration;

use tidelog_types::{BatchInfo, ErrorCode, LeaderEpoch, Offset, ProducerState, Refusal};

use super::{Replica, Role};
use crate::effect::Effect;
use crate::follower;
use crate::messages::AcceptedFetch;
use crate::offline::{Idle, Offline};

impl Replica {
    /// True if all writes are durable. Fails unless the partition has no leader in this epoch.
    pub fn awaits_refill(&self, epoch: LeaderEpoch) -> Result<bool, Refusal> {
        match self.role {
            Role::Offline(Offline {
                reason: Idle::NoLeader,
                leader_epoch,
                ..
            }) if leader_epoch == epoch => Ok(self.log.is_quiet()),
            _ => Err(Refusal::new(
                ErrorCode::FencedLeaderEpoch,
                "it has got a leader meanwhile, or this broker has lost its replica",
            )),
        }
    }

    /// Empties the log, which then continues at `start`. Wait for [`Self::awaits_refill`] before
    /// and after this.
    pub fn begin_refill(
        &mut self,
        epoch: LeaderEpoch,
        (start, producers): (Offset, Vec<ProducerState>),
        now: Duration,
    ) -> Result<Vec<Effect>, Refusal> {
        if !self.awaits_refill(epoch)? {
            return Err(disturbed());
        }
        let mut effects = Vec::new();
        if start > Offset::ZERO || self.log.log_end > Offset::ZERO {
            self.log.reset(start, Some(producers), now, &mut effects);
        }
        Ok(effects)
    }

    /// Appends committed batches, as a follower does.
    pub fn refill(
        &mut self,
        epoch: LeaderEpoch,
        batches: &[BatchInfo],
        now: Duration,
    ) -> Result<AcceptedFetch, Refusal> {
        self.awaits_refill(epoch)?;
        let log = &mut self.log;
        let (mut end, mut last_epoch) = (log.log_end, log.epochs.latest());
        for batch in batches {
            let is_in_order = last_epoch <= Some(batch.leader_epoch) && batch.leader_epoch <= epoch;
            if !is_in_order || !batch.continues(log.local_start, end) {
                return Err(disturbed());
            }
            (end, last_epoch) = (batch.end_offset(), Some(batch.leader_epoch));
        }
        let mut accepted = follower::append(log, batches, now);
        log.advance_high_watermark(end, &mut accepted.effects);
        Ok(accepted)
    }
}

fn disturbed() -> Refusal {
    Refusal::new(
        ErrorCode::InvalidRequest,
        "its log does not fit the restore point's records",
    )
}
