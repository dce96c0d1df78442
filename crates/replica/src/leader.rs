//! The leader role, which accepts appends and serves followers.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{
    BatchInfo, BatchKind, BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionEpoch,
};

use crate::effect::{Effect, LostProduces};
use crate::fetch_result::{DivergingEpoch, FetchResult, LogRange};
use crate::ids::MessageIds;
use crate::isr::{InFlight, IsrChangeOutcome, IsrProposal};
use crate::log::ReplicaLog;
use crate::messages::{AppendOutcome, AppendRequest, Assignment, FollowerDurable, FollowerFetch};
use crate::producers::SequenceCheck;
use crate::transactions;

/// Followers may lag this many times as long if their leader delays them all.
const LAG_FACTOR_OF_SLOW_LEADER: u32 = 6;

/// The state of a leader replica.
#[derive(Debug, Clone)]
pub struct Leader {
    pub(crate) local: BrokerId,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) broker_epoch: BrokerEpoch,
    /// The log end when this leadership began (R4).
    pub(crate) start_offset: Offset,
    /// Offset below which all in-sync replicas have durably deleted the records, according to their
    /// reports in this leader epoch.
    pub(crate) committed_start: Offset,
    /// This replica's durable log start when it became leader. It is at least as high as any
    /// deletion committed under earlier leaders. A replica must have deleted its records up to this
    /// offset before it can join the ISR.
    initial_durable_start: Offset,
    pub(crate) partition_epoch: PartitionEpoch,
    /// The committed ISR.
    pub(crate) isr: Vec<BrokerId>,
    /// Replicas that a proposal is adding, or may have added. Together with the committed ISR they
    /// form the maximal ISR (R1).
    pub(crate) joining: Vec<BrokerId>,
    pub(crate) min_isr: usize,
    pub(crate) followers: BTreeMap<BrokerId, Progress>,
    alive: BTreeMap<BrokerId, BrokerEpoch>,
    /// The broker that is marked as slow or as sick, if any. It may join the ISR only while the
    /// ISR is smaller than `min.insync.replicas`.
    slow: Option<BrokerId>,
    in_flight: Option<InFlight>,
    /// After a refused proposal, no new one is made before this time.
    hold_until: Duration,
    pub(crate) ids: MessageIds,
}

/// A follower's replication progress.
#[derive(Debug, Clone)]
pub(crate) struct Progress {
    broker_epoch: Option<BrokerEpoch>,
    /// Offset up to which the follower's log is durable *and* known to match the leader's log.
    /// `None` until the follower has fetched in this leader epoch.
    pub(crate) durable_end: Option<Offset>,
    /// The follower's durable log start, reported together with the durable end.
    durable_start: Offset,
    /// The follower needs no tombstones below this offset.
    clean_end: Offset,
    /// The last time at which the follower was fully caught up.
    caught_up_at: Duration,
    /// An earlier log end of the leader, and the time at which the log ended there. Once the
    /// follower reaches that offset, it counts as having been caught up at that time.
    mark: (Offset, Duration),
    /// True if the follower lagged enough to be removed from the ISR, and has made no progress
    /// since.
    is_stuck: bool,
}

/// The durable offsets that a follower reports.
#[derive(Debug, Clone, Copy)]
struct Durable {
    start: Offset,
    end: Offset,
    clean_end: Offset,
}

impl Progress {
    fn new(log_end: Offset, now: Duration) -> Self {
        Self {
            broker_epoch: None,
            durable_end: None,
            durable_start: Offset::ZERO,
            clean_end: Offset::ZERO,
            caught_up_at: now,
            mark: (log_end, now),
            is_stuck: false,
        }
    }

    fn reached(&mut self, durable: Durable, log_end: Offset, now: Duration) {
        self.durable_start = self.durable_start.max(durable.start);
        let durable_end = durable.end;
        let end = self
            .durable_end
            .map_or(durable_end, |before| before.max(durable_end));
        self.is_stuck &= self.durable_end == Some(end) && end < log_end;
        self.durable_end = Some(end);
        if end >= log_end {
            self.caught_up_at = now;
            self.mark = (log_end, now);
        } else if end >= self.mark.0 {
            self.caught_up_at = self.caught_up_at.max(self.mark.1);
            self.mark = (log_end, now);
        }
    }

    fn has(&self, offset: Offset) -> bool {
        self.durable_end.is_some_and(|end| end >= offset)
    }
}

impl Leader {
    pub(crate) fn new(local: BrokerId, assignment: &Assignment<'_>, log: &ReplicaLog, now: Duration) -> Self {
        let registration = assignment.registration;
        let mut leader = Self {
            local,
            epoch: registration.leader_epoch,
            broker_epoch: assignment.broker_epoch,
            start_offset: log.log_end,
            committed_start: Offset::ZERO,
            initial_durable_start: log.durable_start,
            partition_epoch: registration.partition_epoch,
            isr: registration.isr.clone(),
            joining: Vec::new(),
            min_isr: registration.effective_min_insync_replicas(),
            followers: BTreeMap::new(),
            alive: BTreeMap::new(),
            slow: None,
            in_flight: None,
            hold_until: Duration::ZERO,
            ids: MessageIds::default(),
        };
        leader.update_followers(assignment, log, now);
        leader
    }

    /// Applies a newer version of the partition's registration that has the same leader epoch.
    pub(crate) fn update(
        &mut self,
        assignment: &Assignment<'_>,
        log: &mut ReplicaLog,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let registration = assignment.registration;
        if registration.partition_epoch < self.partition_epoch {
            return;
        }
        if registration.partition_epoch > self.partition_epoch {
            self.partition_epoch = registration.partition_epoch;
            if !mutant::is_on(Mutant::StaleMinInsyncReplicas) {
                self.min_isr = registration.effective_min_insync_replicas();
            }
            // Drop any proposal in flight. It was conditional on the previous partition epoch, so
            // it has either been committed already or can never succeed.
            self.in_flight = None;
            self.commit_isr(registration.isr.clone(), effects);
        }
        self.update_followers(assignment, log, now);
        self.advance(log, effects);
        self.propose_joins(log, now, effects);
    }

    /// Assigns offsets to a batch (R2, R9, R20, R21, R25). The caller has checked the leader epoch.
    pub(crate) fn append(
        &mut self,
        log: &mut ReplicaLog,
        request: &AppendRequest,
        now: Duration,
    ) -> Result<AppendOutcome, ErrorCode> {
        let batch = &request.batch;
        let check = batch.producer.map(|stamp| {
            log.producers
                .check(stamp, batch.offset_count, request.if_forgotten)
        });
        let isr_too_small = request.acks_all && self.isr.len() < self.min_isr;
        // Check for a duplicate first, because the errors below would falsely claim that nothing
        // was appended.
        let original = match (check, batch.kind) {
            (Some(SequenceCheck::Duplicate(original)), _) => {
                Some((original.base_offset, original.last_offset))
            }
            (_, BatchKind::Marker(marker)) => {
                transactions::written_at(&log.producers, marker).map(|at| (at, at))
            }
            _ => None,
        };
        if let Some((base_offset, last_offset)) = original {
            let end = last_offset.next();
            if isr_too_small && log.high_watermark < end {
                return Err(ErrorCode::NotEnoughReplicasAfterAppend);
            }
            return Ok(AppendOutcome::Duplicate {
                base_offset,
                end: if mutant::is_on(Mutant::AnswerDuplicateEarly) {
                    Offset::ZERO
                } else {
                    end
                },
                leader_epoch: self.epoch,
            });
        }
        // Check the ISR size before the sequence. If a producer has several batches in flight and
        // the first is refused for a small ISR, the later ones should get the same error rather
        // than a sequence error.
        if isr_too_small {
            return Err(ErrorCode::NotEnoughReplicas);
        }
        let sequence = match check {
            Some(SequenceCheck::Refused(code)) => Err(code),
            _ => Ok(()),
        };
        // A batch behind one whose transaction is over gets that error, not one of its sequence.
        if let Some(stamp) = batch
            .producer
            .filter(|_| sequence != Err(ErrorCode::InvalidProducerEpoch))
        {
            transactions::check(&log.producers, stamp, batch.kind, request.conditions.permit)?;
        }
        sequence?;
        if request
            .conditions
            .expected_offset
            .is_some_and(|expected| expected != log.log_end)
        {
            return Err(ErrorCode::OffsetMismatch);
        }
        let info = BatchInfo {
            base_offset: log.log_end,
            last_offset: log.log_end + (batch.offset_count - 1),
            leader_epoch: self.epoch,
            max_timestamp_ms: batch.max_timestamp_ms,
            size_bytes: batch.size_bytes,
            producer: batch.producer,
            kind: batch.kind,
        };
        for progress in self
            .followers
            .values_mut()
            .filter(|progress| progress.has(info.base_offset))
        {
            // The follower had the whole log before this append, so it was caught up until now.
            progress.caught_up_at = progress.caught_up_at.max(now);
            progress.mark = (info.end_offset(), now);
        }
        let (epoch, abort) = log.push(&info, now);
        let producer = info.producer_id().and_then(|id| log.producers.get(id).cloned());
        Ok(AppendOutcome::New {
            info,
            epoch,
            producer,
            abort,
        })
    }

    /// Responds to a follower's fetch (R5, R10) and records its progress.
    pub(crate) fn fetch(
        &mut self,
        log: &mut ReplicaLog,
        fetch: &FollowerFetch,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) -> Result<FetchResult<LogRange>, ErrorCode> {
        self.check_follower(fetch.broker, fetch.broker_epoch, log.log_end, now)?;
        let is_prefix = fetch.is_prefix || self.has_validated(fetch.broker);
        let log_start = log.local_start;
        let is_evicted = log.log_start() < log_start;
        if fetch.fetch_offset < log_start {
            return Ok(FetchResult::BeforeLogStart {
                log_start,
                is_evicted,
            });
        }
        if !is_prefix && shares_nothing(log, fetch) {
            // The archive knows the epoch before a log that begins at its end. A follower that is
            // in sync then needs no reset, and so no bucket.
            let archive = log.archive().filter(|archive| archive.end == log_start);
            match archive.and_then(|archive| archive.live_epoch()) {
                Some(epoch) if Some(epoch) == fetch.last_fetched_epoch => {}
                Some(epoch) if Some(epoch) < fetch.last_fetched_epoch => {
                    return Ok(FetchResult::Diverging(DivergingEpoch {
                        epoch,
                        end_offset: log_start,
                    }));
                }
                _ => {
                    return Ok(FetchResult::BeforeLogStart {
                        log_start,
                        is_evicted,
                    });
                }
            }
        }
        if let Some(diverging) = diverging(log, fetch, self.epoch) {
            return Ok(FetchResult::Diverging(diverging));
        }
        // The checks above have shown that the follower's log is a prefix of this log, so its
        // durable offsets can now be counted.
        let durable = Durable {
            // Older Tidelog versions do not report a durable log start, so assume the leader's.
            // While such a follower is a replica, deleted records may therefore reappear.
            start: fetch.durable_start.unwrap_or(log.durable_start),
            end: fetch.durable_end.min(fetch.fetch_offset),
            clean_end: fetch.clean_end,
        };
        self.reached(log, fetch.broker, durable, now, effects);
        Ok(FetchResult::Batches {
            batches: LogRange {
                from: fetch.fetch_offset,
                until: log.written_end,
            },
            progress: log.leader_progress(),
        })
    }

    /// Records a follower's durable offsets. They are ignored until a fetch in this leader epoch
    /// has shown that the follower's log is a prefix of this log. From then on, the follower
    /// appends only this leader's batches, so its reports can be trusted.
    pub(crate) fn follower_durable(
        &mut self,
        log: &mut ReplicaLog,
        durable: &FollowerDurable,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ErrorCode> {
        self.check_follower(durable.broker, durable.broker_epoch, log.log_end, now)?;
        if self.has_validated(durable.broker) {
            let reported = Durable {
                start: durable.durable_start,
                end: durable.durable_end.min(log.log_end),
                clean_end: durable.clean_end,
            };
            self.reached(log, durable.broker, reported, now, effects);
        }
        Ok(())
    }

    /// Advances the high watermark (R1) and the committed log start.
    pub(crate) fn advance(&mut self, log: &mut ReplicaLog, effects: &mut Vec<Effect>) {
        if self.isr.len() < self.min_isr && !mutant::is_on(Mutant::AdvanceUnderMinIsr) {
            return;
        }
        let mut lowest = if mutant::is_on(Mutant::CountUnsyncedLeader) {
            log.written_end
        } else {
            log.durable_end
        };
        let mut lowest_start = log.durable_start;
        for broker in self
            .isr
            .iter()
            .chain(&self.joining)
            .filter(|broker| **broker != self.local)
        {
            let progress = self.followers.get(broker);
            let Some((progress, end)) = progress.and_then(|progress| Some((progress, progress.durable_end?)))
            else {
                return;
            };
            lowest = lowest.min(end);
            lowest_start = lowest_start.min(progress.durable_start);
        }
        log.advance_high_watermark(lowest, effects);
        if lowest_start > self.committed_start {
            self.committed_start = lowest_start;
            // On a tiered partition, only the metadata commits a deletion (R32).
            effects.extend(log.tier.is_none().then_some(Effect::CommittedStart(lowest_start)));
        }
    }

    /// True if each replica that can lead next has this log up to the epoch's start, and no older
    /// record beyond it. The high watermark alone does not show that: it may be inherited.
    pub(crate) fn is_established(&self, log: &ReplicaLog) -> bool {
        let has_start = |broker: &BrokerId| {
            let progress = self.followers.get(broker);
            *broker == self.local || progress.is_some_and(|own| own.has(self.start_offset))
        };
        self.isr.len() >= self.min_isr
            && !log.is_truncating()
            && log.durable_end >= self.start_offset
            && self.isr.iter().chain(&self.joining).all(has_start)
    }

    /// Raises the delete horizon, the offset below which no replica needs tombstones. All replicas
    /// count, even dead ones, because a replica that has an old value and never receives its
    /// tombstone would bring the key back. So would the bucket (R36).
    ///
    /// The horizon is sent to the followers even if it did not rise, because a follower that has
    /// restarted no longer knows it.
    pub(crate) fn raise_delete_horizon(&self, log: &mut ReplicaLog, effects: &mut Vec<Effect>) {
        let counts =
            |broker: &BrokerId| !mutant::is_on(Mutant::ForgetDeadReplicas) || self.isr.contains(broker);
        let replicas = self.followers.iter().filter(|(broker, _)| counts(broker));
        let lowest = replicas.map(|(_, progress)| progress.clean_end).min();
        let in_bucket = log.tier.as_ref().map_or(Offset::MAX, |tier| tier.clean_end());
        log.raise_delete_horizon(lowest.unwrap_or(log.clean_end).min(in_bucket));
        if log.delete_horizon > Offset::ZERO {
            effects.push(Effect::DeleteHorizon(log.delete_horizon));
        }
    }

    /// Removes followers that have lagged for too long from the ISR (R7), and retries a proposal
    /// whose outcome is unknown.
    ///
    /// `last_seen` returns the time of the last message from a broker. A follower that has nothing
    /// to fetch counts as caught up at that time.
    pub(crate) fn tick(
        &mut self,
        log: &ReplicaLog,
        now: Duration,
        lag_time_max: Duration,
        last_seen: &dyn Fn(BrokerId) -> Duration,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(in_flight) = &mut self.in_flight {
            if in_flight.retry_at.is_some_and(|at| at <= now) {
                in_flight.retry_at = None;
                effects.push(Effect::ProposeIsr(in_flight.proposal.clone()));
            }
            return;
        }
        let longest_lag = if self.delays_all(log, now, lag_time_max, last_seen) {
            lag_time_max * LAG_FACTOR_OF_SLOW_LEADER
        } else {
            lag_time_max
        };
        let mut staying = self.isr.clone();
        staying.retain(|broker| {
            let Some(progress) = self.followers.get_mut(broker) else {
                return true;
            };
            // Compare with the written end, because followers cannot fetch what the leader has not
            // written yet.
            if progress.has(log.written_end) {
                progress.caught_up_at = progress.caught_up_at.max(last_seen(*broker));
            }
            progress.is_stuck = now.saturating_sub(progress.caught_up_at) > longest_lag;
            !progress.is_stuck
        });
        for (broker, progress) in &mut self.followers {
            // A follower is no longer stuck if it has nothing to fetch and its broker is responsive
            // again.
            let is_back = || now.saturating_sub(last_seen(*broker)) <= lag_time_max;
            progress.is_stuck &= !(progress.has(log.written_end) && is_back());
        }
        if staying.len() < self.isr.len() {
            self.propose(staying, now, effects);
        } else {
            self.propose_joins(log, now, effects);
        }
    }

    /// True if the ISR's followers all lag although they respond, so that this broker is the likely
    /// cause. Without them it would commit nothing, and could not hand the partition over (R7).
    fn delays_all(
        &self,
        log: &ReplicaLog,
        now: Duration,
        lag_time_max: Duration,
        last_seen: &dyn Fn(BrokerId) -> Duration,
    ) -> bool {
        let is_delayed = |(broker, progress): (&BrokerId, &Progress)| {
            !progress.has(log.written_end)
                && now.saturating_sub(progress.caught_up_at) > lag_time_max / 2
                && now.saturating_sub(last_seen(*broker)) <= lag_time_max
        };
        let mut in_sync = self
            .followers
            .iter()
            .filter(|(broker, _)| self.isr.contains(broker));
        self.min_isr > 1 && self.isr.len() > 2 && in_sync.all(is_delayed)
    }

    /// True if [`Leader::tick`] has work to do.
    pub(crate) fn needs_tick(&self, log: &ReplicaLog) -> bool {
        let behind = |broker: &BrokerId| {
            self.followers
                .get(broker)
                .is_some_and(|progress| !progress.has(log.log_end))
        };
        self.in_flight.is_some() || self.isr.iter().any(behind) || self.isr.len() < self.followers.len() + 1
    }

    /// Handles the outcome of a proposal.
    pub(crate) fn isr_changed(
        &mut self,
        log: &mut ReplicaLog,
        proposal: &IsrProposal,
        outcome: &IsrChangeOutcome,
        retry: (Duration, Duration),
        effects: &mut Vec<Effect>,
    ) {
        let (now, retry_after) = retry;
        let Some(in_flight) = self
            .in_flight
            .as_mut()
            .filter(|in_flight| in_flight.proposal == *proposal)
        else {
            return;
        };
        match outcome {
            // The committed change also started a new leader epoch. Do nothing until a metadata
            // image brings that epoch.
            IsrChangeOutcome::Committed(registration) if registration.leader_epoch != self.epoch => {}
            IsrChangeOutcome::Committed(registration) => {
                self.partition_epoch = registration.partition_epoch;
                if !mutant::is_on(Mutant::StaleMinInsyncReplicas) {
                    self.min_isr = registration.effective_min_insync_replicas();
                }
                self.in_flight = None;
                self.commit_isr(registration.isr.clone(), effects);
                self.advance(log, effects);
                self.propose_joins(log, now, effects);
            }
            IsrChangeOutcome::Unknown => {
                in_flight.uncertain = true;
                in_flight.retry_at = Some(now + retry_after);
            }
            // The partition's metadata has changed, possibly through an earlier attempt of this
            // proposal. Keep the proposal in flight until the next metadata image shows the current
            // ISR.
            IsrChangeOutcome::Rejected(ErrorCode::InvalidUpdateVersion | ErrorCode::FencedLeaderEpoch) => {}
            IsrChangeOutcome::Rejected(_) if in_flight.uncertain => {
                // An earlier attempt may still be committed. Propose the current ISR unchanged:
                // once that is committed, the partition epoch rises and the earlier attempt can no
                // longer succeed.
                in_flight.proposal.isr = with_epochs(&self.isr, self.local, self.broker_epoch, &self.alive);
                in_flight.retry_at = Some(now + retry_after);
            }
            IsrChangeOutcome::Rejected(_) => {
                self.in_flight = None;
                self.joining.clear();
                self.hold_until = now + retry_after;
                self.advance(log, effects);
            }
        }
    }

    /// True if a fetch from `broker` in this leader epoch has shown that its log is a prefix of
    /// this log.
    fn has_validated(&self, broker: BrokerId) -> bool {
        let progress = self.followers.get(&broker);
        progress.is_some_and(|progress| progress.durable_end.is_some())
    }

    /// True if `broker` is unfenced and currently registered with `epoch`, the broker epoch from
    /// its fetch (R7).
    fn is_registered_as(&self, broker: BrokerId, epoch: Option<BrokerEpoch>) -> bool {
        let alive = self.alive.get(&broker).copied();
        if mutant::is_on(Mutant::IgnoreBrokerEpoch) {
            return alive.is_some();
        }
        epoch.is_some() && alive == epoch
    }

    fn check_follower(
        &mut self,
        broker: BrokerId,
        broker_epoch: BrokerEpoch,
        log_end: Offset,
        now: Duration,
    ) -> Result<(), ErrorCode> {
        let Some(progress) = self.followers.get_mut(&broker) else {
            return Err(ErrorCode::NotLeaderOrFollower);
        };
        let newest = progress.broker_epoch.max(self.alive.get(&broker).copied());
        if Some(broker_epoch) < newest {
            return Err(ErrorCode::StaleBrokerEpoch);
        }
        if progress.broker_epoch != Some(broker_epoch) {
            // The follower's broker has registered again, so discard the progress that it reported
            // under its previous broker epoch.
            let caught_up_at = progress.caught_up_at;
            *progress = Progress {
                caught_up_at,
                ..Progress::new(log_end, now)
            };
            progress.broker_epoch = Some(broker_epoch);
        }
        Ok(())
    }

    fn reached(
        &mut self,
        log: &mut ReplicaLog,
        broker: BrokerId,
        durable: Durable,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(progress) = self.followers.get_mut(&broker) {
            progress.reached(durable, log.log_end, now);
            if durable.clean_end > progress.clean_end {
                progress.clean_end = durable.clean_end;
                self.raise_delete_horizon(log, effects);
            }
        }
        self.advance(log, effects);
        if !self.isr.contains(&broker) {
            self.propose_joins(log, now, effects);
        }
    }

    /// Proposes adding every eligible replica to the ISR (R7). Skips a replica that was removed for
    /// lagging and has made no progress since, for example because its disk is full. Such a replica
    /// would only be removed again.
    fn propose_joins(&mut self, log: &ReplicaLog, now: Duration, effects: &mut Vec<Effect>) {
        if self.in_flight.is_some() || now < self.hold_until {
            return;
        }
        let enough = if mutant::is_on(Mutant::ForgetLeaderEpochStart) {
            log.high_watermark
        } else {
            log.high_watermark.max(self.start_offset)
        };
        let is_small = self.isr.len() < self.min_isr && !mutant::is_on(Mutant::SickNeverRejoins);
        let mut isr = self.isr.clone();
        for (broker, progress) in &self.followers {
            let is_needed = is_small || self.slow != Some(*broker);
            if !isr.contains(broker)
                && is_needed
                && !progress.is_stuck
                && progress.has(enough)
                && progress.durable_start >= self.committed_start.max(self.initial_durable_start)
                && self.is_registered_as(*broker, progress.broker_epoch)
            {
                isr.push(*broker);
            }
        }
        if isr.len() > self.isr.len() {
            self.propose(isr, now, effects);
        }
    }

    fn propose(&mut self, isr: Vec<BrokerId>, now: Duration, effects: &mut Vec<Effect>) {
        let members = with_epochs(&isr, self.local, self.broker_epoch, &self.alive);
        if members.len() < isr.len() || now < self.hold_until {
            // Do not propose yet. Either a member is fenced, and the next metadata image will
            // remove it from the ISR, or the delay after a refused proposal has not passed.
            return;
        }
        self.joining = isr
            .into_iter()
            .filter(|broker| !self.isr.contains(broker) && !mutant::is_on(Mutant::CountCommittedIsr))
            .collect();
        let proposal = IsrProposal {
            leader_epoch: self.epoch,
            partition_epoch: self.partition_epoch,
            isr: members,
        };
        self.in_flight = Some(InFlight::new(proposal.clone()));
        effects.push(Effect::ProposeIsr(proposal));
    }

    fn commit_isr(&mut self, isr: Vec<BrokerId>, effects: &mut Vec<Effect>) {
        self.isr = isr;
        self.joining.clear();
        if self.isr.len() < self.min_isr {
            effects.push(Effect::FailProduces(LostProduces::NotEnoughReplicas));
        }
    }

    fn update_followers(&mut self, assignment: &Assignment<'_>, log: &ReplicaLog, now: Duration) {
        let replicas = &assignment.registration.replicas;
        self.followers.retain(|broker, _| replicas.contains(broker));
        for broker in replicas.iter().filter(|broker| **broker != self.local) {
            self.followers
                .entry(*broker)
                .or_insert_with(|| Progress::new(log.log_end, now));
        }
        let alive = replicas
            .iter()
            .filter_map(|broker| Some((*broker, *assignment.alive.get(broker)?)));
        self.alive = alive.collect();
        self.slow = assignment.slow;
    }
}

/// Pairs each member with its broker epoch. Members that are not alive are omitted.
fn with_epochs(
    isr: &[BrokerId],
    local: BrokerId,
    local_epoch: BrokerEpoch,
    alive: &BTreeMap<BrokerId, BrokerEpoch>,
) -> Vec<(BrokerId, BrokerEpoch)> {
    let epoch_of = |broker: &BrokerId| {
        if *broker == local {
            Some(local_epoch)
        } else {
            alive.get(broker).copied()
        }
    };
    isr.iter()
        .filter_map(|broker| Some((*broker, epoch_of(broker)?)))
        .collect()
}

/// True if this log has been trimmed and the follower's last epoch is older than this log's first
/// epoch. The two logs then cannot be compared, because the records that the follower should match
/// have been trimmed away. The follower must reset its log, or it could keep uncommitted records
/// below the leader's log start (P16).
fn shares_nothing(log: &ReplicaLog, fetch: &FollowerFetch) -> bool {
    let first = log.epochs.entries().first();
    log.local_start > Offset::ZERO
        && fetch
            .last_fetched_epoch
            .is_some_and(|last| first.is_none_or(|first| last < first.epoch))
}

/// Returns the point of divergence if the follower's log is not a prefix of this log. The check
/// uses the epoch of the follower's last batch (R5).
fn diverging(log: &ReplicaLog, fetch: &FollowerFetch, leader_epoch: LeaderEpoch) -> Option<DivergingEpoch> {
    match fetch.last_fetched_epoch {
        None if fetch.fetch_offset <= log.log_end => None,
        None => Some(DivergingEpoch {
            epoch: leader_epoch,
            end_offset: log.log_end,
        }),
        Some(last) => {
            let (epoch, end_offset) = log.epochs.end_of(last, log.log_end);
            let prefix = epoch == last && end_offset >= fetch.fetch_offset;
            (!prefix).then_some(DivergingEpoch { epoch, end_offset })
        }
    }
}
