//! The replica's calls for [message ids](crate::ids).

use std::time::Duration;

use tidelog_types::{ErrorCode, LeaderEpoch, Refusal};

use super::{Replica, Role, refusal};
use crate::compaction::KeyHash;
use crate::fetch_result::LogRange;
use crate::ids::{IdPlan, IdRead, IdReadResult, IdWindow, MessageIds};

impl Replica {
    /// On a leader, adopts the topic's window and frees the memory of expired ids.
    pub fn maintain_ids(&mut self, window: IdWindow, now: Duration) {
        if let Some(ids) = self.ids_mut() {
            ids.configure(window, now);
            ids.expire(now);
        }
    }

    /// Returns the window that this leader applies, or zero.
    pub fn id_window(&self) -> Duration {
        self.ids().map_or(Duration::ZERO, MessageIds::window)
    }

    /// Returns the number of ids in memory.
    pub fn remembered_ids(&self) -> usize {
        self.ids().map_or(0, MessageIds::count)
    }

    /// Decides which records are duplicates. `ids` has an entry for each record. Returns `None`
    /// while [`Replica::next_id_read`] has work.
    ///
    /// If the plan has duplicates, the driver must append its new records as with `acks=all`.
    pub fn check_ids(
        &mut self,
        leader_epoch: Option<LeaderEpoch>,
        ids: &[Option<KeyHash>],
        window: IdWindow,
        now: Duration,
    ) -> Result<Option<IdPlan>, Refusal> {
        self.check_epoch(leader_epoch)?;
        let Role::Leader(leader) = &mut self.role else {
            return Err(self.not_leader());
        };
        leader.ids.configure(window, now);
        if leader.ids.window().is_zero() {
            let text = "the topic has no message.id.window.ms, so it cannot detect duplicates and nothing was \
                 appended";
            return Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice("set that config"));
        }
        let (from, until) = (self.log.local_start, self.log.log_end);
        let Some(plan) = leader.ids.plan(ids, LogRange { from, until }, now) else {
            return Ok(None);
        };
        let is_stalled = leader.isr.len() < leader.min_isr && self.log.high_watermark < plan.end;
        if is_stalled && plan.duplicates() == ids.len() {
            return Err(refusal(ErrorCode::NotEnoughReplicasAfterAppend));
        }
        Ok(Some(plan))
    }

    /// Reports that the new records of a plan were appended, directly after [`Replica::check_ids`].
    pub fn remember_ids(&mut self, plan: &IdPlan, now: Duration) {
        if let Some(ids) = self.ids_mut() {
            ids.remember(plan, now);
        }
    }

    /// Returns the read that this leader needs next in order to recall its ids. The driver must
    /// wait until the log is written up to the end of its range.
    pub fn next_id_read(&self) -> Option<IdRead> {
        self.ids()?.next_read()
    }

    /// Reports the result of a read that began in `leader_epoch`. `now_ms` is the wall clock at
    /// `now`, in milliseconds since 1970. An outdated result is ignored.
    pub fn ids_read(
        &mut self,
        leader_epoch: LeaderEpoch,
        (read, result): (IdRead, &IdReadResult),
        now_ms: i64,
        now: Duration,
    ) {
        let is_current = self.leader().1 == leader_epoch;
        if let Some(ids) = self.ids_mut().filter(|_| is_current) {
            ids.read(read, result, now_ms, now);
        }
    }

    fn ids(&self) -> Option<&MessageIds> {
        match &self.role {
            Role::Leader(leader) => Some(&leader.ids),
            Role::Follower(_) | Role::Offline(_) => None,
        }
    }

    fn ids_mut(&mut self) -> Option<&mut MessageIds> {
        match &mut self.role {
            Role::Leader(leader) => Some(&mut leader.ids),
            Role::Follower(_) | Role::Offline(_) => None,
        }
    }
}
