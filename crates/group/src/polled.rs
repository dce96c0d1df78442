//! Members that poll for their assignment with heartbeats: KIP-848 as Kafka's clients use it.
//!
//! Such a client applies an assignment some time after it receives it, and reports its partitions
//! only when they change. The coordinator therefore tracks the assignments it has sent. A revoked
//! partition is released only when the member neither owns it nor can still take it (G14).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::TopicIdPartition;
use tidelog_types::mutant::{self, Mutant};

use crate::config::GroupConfig;
use crate::ids::{MemberEpoch, Partitions};
use crate::record::CurrentAssignment;

/// Returns the time that a polling member has for a revocation. It may learn of the revocation one
/// heartbeat interval late. Zero stands for the default.
pub fn max_poll_interval(rebalance_timeout: Duration, config: &GroupConfig) -> Duration {
    if rebalance_timeout.is_zero() {
        return Duration::ZERO;
    }
    rebalance_timeout + config.heartbeat_interval
}

/// The coordinator's record of what a polling member has reported and was sent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PollState {
    /// The epoch with which the member opened its current stream.
    joined_epoch: MemberEpoch,
    /// The partitions that the member last reported as owned.
    owned: BTreeSet<TopicIdPartition>,
    /// The last assignment sent on the current stream.
    sent: Option<SentAssignment>,
    /// The last assignment of the previous epoch sent on the current stream.
    previous: Option<SentAssignment>,
    /// The epoch in which each partition of the member was first sent, on any stream.
    first_sent: BTreeMap<TopicIdPartition, MemberEpoch>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct SentAssignment {
    epoch: MemberEpoch,
    partitions: Partitions,
}

impl PollState {
    /// Starts a new stream. Returns its state, and the partitions that the member owns or may still
    /// take from a response on an earlier stream.
    ///
    /// It cannot take a partition that it was never sent, or that it has reported before. Without
    /// this rule, a member that reconnects for every heartbeat could never release anything. If the
    /// old state is unknown, the member may have been sent all its partitions.
    pub(crate) fn resume(
        old: Option<&Self>,
        epoch: MemberEpoch,
        owned: &BTreeSet<TopicIdPartition>,
        current: &CurrentAssignment,
    ) -> (Self, BTreeSet<TopicIdPartition>) {
        let old = old.filter(|old| old.joined_epoch <= epoch);
        let all = current.assigned.iter().chain(current.revoking.iter());
        let first_sent = match old {
            Some(old) => old.first_sent.clone(),
            None => all.map(|partition| (*partition, MemberEpoch::NONE)).collect(),
        };
        let may_take = |partition: &&TopicIdPartition| {
            first_sent.get(partition).is_some_and(|sent| *sent <= epoch)
                && old.is_none_or(|old| !old.owned.contains(partition))
        };
        let in_use = current
            .revoking
            .iter()
            .filter(may_take)
            .chain(owned)
            .copied()
            .collect();
        let state = Self {
            joined_epoch: epoch,
            owned: owned.clone(),
            first_sent,
            ..Self::default()
        };
        (state, in_use)
    }

    /// Records the partitions that a heartbeat reports, if it reports any. Returns the partitions
    /// that the member owns or may still take, or `None` if that is unknown.
    pub(crate) fn report(
        &mut self,
        owned: Option<&BTreeSet<TopicIdPartition>>,
    ) -> Option<BTreeSet<TopicIdPartition>> {
        if let Some(owned) = owned {
            self.owned.clone_from(owned);
        }
        let sent = &self.sent.as_ref()?.partitions;
        // A partition may be assigned and revoked between two heartbeats. A member that has applied
        // its last assignment never had it, and will not report it.
        let is_reconciled = self.owned == **sent && !mutant::is_on(Mutant::ForgetMissedAssignment);
        (owned.is_some() || is_reconciled).then(|| self.owned.union(sent).copied().collect())
    }

    /// Returns the epoch for a heartbeat response, and the assignment if it changed or `is_full`.
    pub(crate) fn respond(
        &mut self,
        current: &CurrentAssignment,
        is_full: bool,
    ) -> (MemberEpoch, Option<Partitions>) {
        self.first_sent.retain(|partition, _| {
            current.assigned.contains(partition) || current.revoking.contains(partition)
        });
        // A client does not acknowledge an assignment that equals what it owns. If it got one while
        // it is still applying the last, the coordinator would never learn how that ended.
        if let Some(sent) = &self.sent
            && !is_full
            && self.owned != *sent.partitions
            && self.owned == *current.assigned
        {
            return (sent.epoch, None);
        }
        let next = SentAssignment {
            epoch: current.epoch,
            partitions: current.assigned.clone(),
        };
        let is_new = self.sent.as_ref() != Some(&next);
        for partition in next.partitions.iter() {
            self.first_sent.entry(*partition).or_insert(next.epoch);
        }
        if let Some(last) = self.sent.replace(next).filter(|last| last.epoch != current.epoch) {
            self.previous = Some(last);
        }
        (
            current.epoch,
            (is_full || is_new).then(|| current.assigned.clone()),
        )
    }

    /// True if a request about `partitions` is valid although its `epoch` is old (G13).
    ///
    /// The member may not have been sent its new epoch yet. Or the request was in flight when it
    /// was sent: then it is valid for the partitions that the member had before and still owns.
    pub(crate) fn accepts(&self, epoch: MemberEpoch, partitions: &[TopicIdPartition]) -> bool {
        let was_in_flight = self.previous.as_ref().is_some_and(|previous| {
            let is_kept =
                |partition| previous.partitions.contains(partition) && self.owned.contains(partition);
            epoch >= previous.epoch && partitions.iter().all(is_kept)
        });
        was_in_flight || self.sent.as_ref().is_some_and(|sent| epoch >= sent.epoch)
    }
}
