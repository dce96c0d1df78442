//! The follower role, which replicates the leader's log.

use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BatchInfo, BrokerId, LeaderEpoch, Offset, PartitionEpoch, ProducerId, ProducerState};

use crate::archived::{TailNeed, TailStart};
use crate::effect::Effect;
use crate::fetch_result::{DivergingEpoch, FetchResult, LeaderProgress};
use crate::log::ReplicaLog;
use crate::messages::{AcceptedFetch, FetchPosition, FetchedFromLeader, InvalidFetch};

/// The state of a follower replica.
#[derive(Debug, Clone)]
pub struct Follower {
    pub(crate) leader: BrokerId,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) partition_epoch: PartitionEpoch,
    pending: Option<PendingCut>,
    /// True once the leader has answered a fetch with `FetchResult::Batches`. That confirms that
    /// this log is a prefix of the leader's log, which stays true for the rest of the leader epoch.
    is_prefix: bool,
    /// True if the log began this epoch empty and below the archive's end, and was not reset there.
    is_new: bool,
    /// True from a reset to the archive's end until the next batches. A response to an earlier
    /// fetch may still come.
    has_skipped: bool,
}

/// A truncation or reset that waits until no write is in progress. Fetching is paused until then.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PendingCut {
    /// Remove everything from `to` on.
    Truncate { to: Offset, producers: ProducerScan },
    /// Empty the log and restart it at `start`. If that would leave out archived records, this
    /// waits until it is replaced by `ToTail`.
    Reset { start: Offset },
    /// Empty the log and restart it at a segment's end (R34).
    ToTail(TailStart),
}

/// Progress of the log scan that rebuilds producer state. A truncation needs this scan if the
/// earlier producer state cannot be restored from memory.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ProducerScan {
    NotRequested,
    Requested,
    Scanned(Vec<ProducerState>),
}

impl Follower {
    pub(crate) fn new(
        leader: BrokerId,
        epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
        log: &ReplicaLog,
    ) -> Self {
        let is_behind = log.archive().is_some_and(|archive| log.log_end < archive.end);
        Self {
            leader,
            epoch,
            partition_epoch,
            pending: None,
            is_prefix: false,
            is_new: is_behind && log.local_start == log.log_end,
            has_skipped: false,
        }
    }

    /// Returns this follower's use for a reset to `end`, which the archive has reached. A log that
    /// ends before that is in no ISR.
    pub(crate) fn tail_need(&self, log: &ReplicaLog, end: Offset) -> Option<TailNeed> {
        match self.pending {
            Some(PendingCut::Reset { start }) if skips_archived(log, start) => {
                let is_evictable = log.archive().is_some_and(|archive| archive.is_evictable);
                (is_evictable && start <= end).then_some(TailNeed::Required)
            }
            Some(PendingCut::ToTail(_)) => None,
            _ => (log.log_end < end).then_some(TailNeed::Optional { is_new: self.is_new }),
        }
    }

    pub(crate) fn start_from(&mut self, tail: TailStart) {
        self.pending = Some(PendingCut::ToTail(tail));
    }

    /// True if the leader has confirmed in this epoch that this log is a prefix of its own.
    pub(crate) fn is_prefix(&self) -> bool {
        self.is_prefix
    }

    /// Returns the next fetch, or `None` until a truncation is durable: a fetch tells the leader
    /// that this replica cannot return with another tail.
    pub(crate) fn next_fetch(&self, log: &ReplicaLog) -> Option<FetchPosition> {
        if self.pending.is_some() || log.is_truncating() {
            return None;
        }
        Some(FetchPosition {
            leader: self.leader,
            leader_epoch: self.epoch,
            fetch_offset: log.log_end,
            last_fetched_epoch: log.epochs.latest(),
            durable_end: log.durable_end,
            // The leader responds at once to a follower that does not know its start.
            log_start: log.local_start.max(log.deferred_start),
            durable_start: log.durable_start,
            clean_end: log.clean_end,
            is_prefix: self.is_prefix,
        })
    }

    /// Applies a leader's response, either completely or not at all.
    pub(crate) fn fetched(
        &mut self,
        log: &mut ReplicaLog,
        fetched: FetchedFromLeader<'_>,
    ) -> Result<AcceptedFetch, InvalidFetch> {
        if fetched.leader_epoch != self.epoch || self.pending.is_some() {
            return Err(InvalidFetch::Stale {
                answered: fetched.leader_epoch,
            });
        }
        match fetched.response {
            FetchResult::Batches { batches, progress } => {
                if self.has_skipped
                    && batches
                        .first()
                        .is_some_and(|first| first.end_offset() <= log.local_start)
                {
                    return Err(InvalidFetch::Stale {
                        answered: fetched.leader_epoch,
                    });
                }
                self.validate(log, batches)?;
                self.has_skipped &= batches.is_empty();
                let mut accepted = append(log, batches, fetched.now);
                if !std::mem::replace(&mut self.is_prefix, true) && log.tier.is_some() {
                    accepted.effects.push(Effect::ArchiveWork);
                }
                follow_up(log, progress, &mut accepted.effects);
                Ok(accepted)
            }
            FetchResult::Progress(progress) => {
                let mut accepted = AcceptedFetch::default();
                if self.is_prefix {
                    follow_up(log, progress, &mut accepted.effects);
                }
                Ok(accepted)
            }
            // Ignore this late response to an earlier fetch. The log has since been truncated and
            // confirmed as a prefix of the leader's.
            FetchResult::Diverging(_) if self.is_prefix => Err(InvalidFetch::Stale {
                answered: fetched.leader_epoch,
            }),
            FetchResult::Diverging(diverging) => {
                self.pending = Some(cut(log, diverging));
                Ok(self.settled(log, fetched.now))
            }
            // Ignore this late response to an earlier fetch. The log has since been confirmed as a
            // prefix of the leader's.
            FetchResult::BeforeLogStart { log_start, .. } if self.is_prefix && log_start <= log.log_end => {
                Err(InvalidFetch::Stale {
                    answered: fetched.leader_epoch,
                })
            }
            // A reset would forget the producers, which only the archive can supply (P25).
            FetchResult::BeforeLogStart { is_evicted: true, .. } if log.tier.is_none() => {
                Err(InvalidFetch::UnknownArchive)
            }
            FetchResult::BeforeLogStart { log_start, .. } => {
                // Skip the reset only if the log is already empty at `log_start` and has no cached
                // epoch. A cached epoch must be cleared, because the leader does not know it.
                let has_no_epoch = log.epochs.latest().is_none();
                let is_there = has_no_epoch && log.local_start == log_start && log.log_end == log_start;
                if !is_there {
                    self.pending = Some(PendingCut::Reset { start: log_start });
                }
                Ok(self.settled(log, fetched.now))
            }
        }
    }

    /// Stores the producer states from a scan of the log up to `until`, if a truncation to that
    /// offset is still waiting for them.
    pub(crate) fn producers_rebuilt(&mut self, until: Offset, states: Vec<ProducerState>) {
        if let Some(PendingCut::Truncate { to, producers }) = &mut self.pending
            && *to == until
            && *producers == ProducerScan::Requested
        {
            *producers = ProducerScan::Scanned(states);
        }
    }

    /// Performs the pending truncation or reset, once no write is in progress (R5).
    pub(crate) fn settle(&mut self, log: &mut ReplicaLog, now: Duration, effects: &mut Vec<Effect>) {
        if log.needs_copy {
            let start = start_of_copy(log);
            self.pending = Some(PendingCut::Reset { start });
        }
        if !log.is_quiet() {
            return;
        }
        match &mut self.pending {
            None => return,
            Some(PendingCut::Reset { start }) if skips_archived(log, *start) => {
                effects.push(Effect::ArchiveWork);
                return;
            }
            Some(PendingCut::Reset { start }) => log.reset(*start, None, now, effects),
            Some(PendingCut::ToTail(tail)) => {
                log.reset(tail.end, tail.producers.take(), now, effects);
                // The leader's log continues the archive (R35), so a late response cuts nothing.
                (self.is_prefix, self.is_new, self.has_skipped) = (true, false, true);
            }
            // After an unclean election, `to` may lie inside a merged batch, and the lost records
            // may have superseded older ones. Only a new copy is right then.
            Some(PendingCut::Truncate { to, .. }) if *to < log.high_watermark && log.may_be_compacted => {
                let (new_end, high_watermark) = (*to, log.high_watermark);
                log.reset(start_of_copy(log), None, now, effects);
                effects.push(Effect::TruncatedCommitted {
                    new_end,
                    high_watermark,
                });
            }
            Some(PendingCut::Truncate { to, producers }) => {
                let to = *to;
                let changes = if log.producers.can_truncate(to) {
                    log.producers.truncate(to, now)
                } else if mutant::is_on(Mutant::SkipProducerRebuild) {
                    log.producers.rebuilt(log.producers.states(), to, now)
                } else {
                    match std::mem::replace(producers, ProducerScan::Requested) {
                        ProducerScan::Scanned(states) => log.producers.rebuilt(states, to, now),
                        ProducerScan::Requested => return,
                        ProducerScan::NotRequested => {
                            effects.push(Effect::RebuildProducers {
                                from: log.local_start,
                                until: to,
                            });
                            return;
                        }
                    }
                };
                log.truncate(to, changes, effects);
            }
        }
        self.pending = None;
        self.resume(log, effects);
    }

    /// Requests a new fetch, unless one is requested already or a truncation holds it up.
    pub(crate) fn resume(&self, log: &ReplicaLog, effects: &mut Vec<Effect>) {
        if self.next_fetch(log).is_some() && !effects.contains(&Effect::FetchAgain) {
            effects.push(Effect::FetchAgain);
        }
    }

    /// Requests a new fetch once the whole log is durable, in order to report the new durable end.
    /// Until the leader has confirmed this log as a prefix of its own, a fetch is the only way to
    /// report it. Waiting for the current fetch to return could take forever: a leader with too few
    /// in-sync replicas appends nothing until this report lets the follower join the ISR (R7).
    pub(crate) fn refetch_to_report(&self, log: &ReplicaLog, effects: &mut Vec<Effect>) {
        // After a reset to the tail, a report may overtake the first fetch that the leader accepts.
        if (!self.is_prefix || self.has_skipped) && log.is_quiet() {
            self.resume(log, effects);
        }
    }

    fn settled(&mut self, log: &mut ReplicaLog, now: Duration) -> AcceptedFetch {
        let mut accepted = AcceptedFetch::default();
        self.settle(log, now, &mut accepted.effects);
        accepted
    }

    fn validate(&self, log: &ReplicaLog, batches: &[BatchInfo]) -> Result<(), InvalidFetch> {
        let mut end = log.log_end;
        let mut latest = log.epochs.latest();
        for batch in batches {
            if !batch.continues(log.local_start, end) {
                return Err(InvalidFetch::Gap {
                    base_offset: batch.base_offset,
                    log_end: end,
                });
            }
            if latest > Some(batch.leader_epoch) || batch.leader_epoch > self.epoch {
                let epoch = batch.leader_epoch;
                return Err(InvalidFetch::EpochOutOfOrder {
                    base_offset: end,
                    epoch,
                    after: latest,
                });
            }
            end = batch.end_offset();
            latest = Some(batch.leader_epoch);
        }
        Ok(())
    }
}

/// Returns the offset from which a compacted log is copied again.
fn start_of_copy(log: &ReplicaLog) -> Offset {
    let kept = log.archive().map_or(Offset::MAX, |archive| archive.start);
    log.local_start.min(kept)
}

/// True if a log that begins at `start` lacks records which are not known to be deleted.
fn skips_archived(log: &ReplicaLog, start: Offset) -> bool {
    log.archive().is_some_and(|archive| start > archive.start)
}

/// Adopts the leader's high watermark, log start and delete horizon.
fn follow_up(log: &mut ReplicaLog, progress: LeaderProgress, effects: &mut Vec<Effect>) {
    log.advance_high_watermark(progress.high_watermark.min(log.log_end), effects);
    log.trim(progress.log_start, effects);
    log.raise_delete_horizon(progress.delete_horizon);
}

pub(crate) fn append(log: &mut ReplicaLog, batches: &[BatchInfo], now: Duration) -> AcceptedFetch {
    let mut accepted = AcceptedFetch::default();
    for batch in batches {
        let (epoch, abort) = log.push(batch, now);
        accepted.epochs.extend(epoch);
        accepted.aborts.extend(abort);
    }
    let mut ids: Vec<ProducerId> = batches.iter().filter_map(BatchInfo::producer_id).collect();
    ids.sort_unstable();
    ids.dedup();
    accepted.producers = ids
        .into_iter()
        .filter_map(|id| log.producers.get(id).cloned())
        .collect();
    accepted
}

/// Determines where to truncate a log that is not a prefix of its leader's log. That is the end of
/// the diverging epoch in this log or in the leader's log, whichever is lower (R5).
///
/// If this log does not contain the diverging epoch, it is truncated to the end of its own latest
/// earlier epoch, and the follower then fetches again. The leader's end offset cannot be used in
/// that case, because it may fall inside a batch of this log.
fn cut(log: &ReplicaLog, diverging: DivergingEpoch) -> PendingCut {
    if diverging.end_offset < log.local_start {
        let kept = log.archive().map_or(Offset::MAX, |archive| archive.start);
        return PendingCut::Reset {
            start: diverging.end_offset.min(kept),
        };
    }
    let (own_epoch, own_end) = log.epochs.end_of(diverging.epoch, log.log_end);
    let target = if mutant::is_on(Mutant::TruncateToHighWatermark) {
        log.high_watermark
    } else if own_epoch == diverging.epoch {
        diverging.end_offset
    } else {
        own_end
    };
    let to = target.min(own_end).min(log.log_end).max(log.local_start);
    PendingCut::Truncate {
        to,
        producers: ProducerScan::NotRequested,
    }
}
