//! Runs one group coordinator (a "shard"). This module provides the log, clock and member streams
//! that the coordinator's [`Executor`] needs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tidelog_coordinator::{Executor, Leadership, LoadStep, Loader, Machine as _, NotServed, Now, Step};
use tidelog_group::{
    Command, Coordinator, Effect, GroupConfig, Record, Reply, RequestId, State, StreamId, Topics,
};
use tidelog_history::{EventKind, Invariant};
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal, TopicIdPartition};

use super::{Process, Timer};
use crate::context::Context;
use crate::message::{Address, ClientResponse, Message};
use crate::network::Handle;
use crate::recorder::{RecordPosition, name};

/// Maximum number of batches per read.
const BATCHES_AT_ONCE: usize = 4;
/// Size of the offsets log, in bytes, below which the coordinator does not trim it. Kept small, so
/// that trimming happens often.
const MIN_LOG_BYTES: usize = 6 * 1024;
/// Maximum number of records per batch when the records of one coordinator command are appended in
/// several batches.
const RECORDS_AT_ONCE: u64 = 3;

/// The group coordinator of one partition of the offsets topic. It lasts for one leader epoch of
/// that partition.
pub(super) struct Shard {
    pub(super) id: TopicIdPartition,
    pub(super) epoch: LeaderEpoch,
    leadership: Leadership,
    pub(super) phase: Phase,
    pub(super) streams: BTreeMap<StreamId, Handle>,
    pub(super) waiters: BTreeMap<RequestId, (Address, u64, Duration)>,
    /// Commands that arrived while an earlier command's remaining records were waiting for room in
    /// the log.
    queue: VecDeque<Command>,
    /// History events for joined and removed members whose records are appended but not replicated
    /// yet.
    members: VecDeque<(RecordPosition, EventKind)>,
    is_planned: bool,
}

/// Lifecycle state of a shard.
pub(super) enum Phase {
    Loading(Box<Load>),
    Serving(Box<Executor<Coordinator>>),
    Ended,
}

/// A log replay in progress.
pub(super) struct Load {
    coordinator: Coordinator,
    loading: Loader,
    step: LoadStep,
    /// The next offset to replay.
    next: Offset,
    replayed_bytes: usize,
    not_before: Duration,
}

impl Load {
    fn new(leadership: &Leadership, not_before: Duration, topics: Arc<Topics>, context: &Context) -> Self {
        let config = GroupConfig {
            heartbeat_interval: context.config.group_heartbeat,
            session_timeout: context.config.group_session,
            min_log_bytes: MIN_LOG_BYTES,
            ..GroupConfig::default()
        };
        let loading = leadership.load();
        Self {
            coordinator: Coordinator::new(config, topics),
            step: loading.first(),
            loading,
            next: Offset::ZERO,
            replayed_bytes: 0,
            not_before,
        }
    }
}

impl Shard {
    pub(super) fn new(
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        leadership: Leadership,
        topics: Arc<Topics>,
        context: &Context,
    ) -> Self {
        let load = Load::new(&leadership, Duration::ZERO, topics, context);
        Self {
            id,
            epoch,
            leadership,
            phase: Phase::Loading(Box::new(load)),
            streams: BTreeMap::new(),
            waiters: BTreeMap::new(),
            queue: VecDeque::new(),
            members: VecDeque::new(),
            is_planned: false,
        }
    }

    /// Returns the shard's executor, or an error unless the shard is serving.
    pub(super) fn executor(&self) -> Result<&Executor<Coordinator>, Refusal> {
        match &self.phase {
            Phase::Serving(executor) => Ok(executor),
            Phase::Loading(_) => Err(Coordinator::refusal(NotServed::Loading)),
            Phase::Ended => Err(not_here()),
        }
    }

    pub(super) fn set_topics(&mut self, topics: Arc<Topics>) {
        match &mut self.phase {
            Phase::Loading(load) => load.coordinator.set_topics(topics),
            Phase::Serving(executor) => executor.machine_mut().set_topics(topics),
            Phase::Ended => {}
        }
    }
}

/// Returns the error for a broker that does not lead the group's partition.
pub(super) fn not_here() -> Refusal {
    Coordinator::refusal(NotServed::NotHere)
}

impl Process {
    /// If the partition has a group coordinator (shard) on this broker, schedules it to run and
    /// check the log's progress.
    pub(super) fn shard_soon(&mut self, id: TopicIdPartition, context: &mut Context) {
        if id.topic_id != context.config.offsets_topic.id {
            return;
        }
        let shard = self.groups.shards.get_mut(&id.partition);
        if let Some(shard) = shard.filter(|shard| !shard.is_planned) {
            shard.is_planned = true;
            let after = context.random.micros(10, 300);
            self.schedule(after, Timer::Shard(id.partition), context);
        }
    }

    pub(super) fn run_shard(&mut self, partition: PartitionIndex, context: &mut Context) {
        let Some(shard) = self.groups.shards.get_mut(&partition) else {
            return;
        };
        shard.is_planned = false;
        match &shard.phase {
            Phase::Loading(load) => {
                if load.not_before <= context.now {
                    self.load(partition, context);
                }
            }
            Phase::Serving(executor) => {
                if executor.awaits_replication() && !executor.is_appending() {
                    match self.check_shard(partition, context) {
                        Ok(high_watermark) => self.advance_shard(partition, high_watermark, context),
                        Err(error) => return self.shard_refused(partition, error, context),
                    }
                }
                self.work(partition, context);
                self.expire_commits(partition, context);
                self.compare_with_log(partition, context);
            }
            Phase::Ended => {}
        }
    }

    /// Returns the high watermark of the coordinator's partition. Fails if this broker is no longer
    /// the partition's serving leader in the coordinator's epoch.
    pub(super) fn check_shard(
        &self,
        partition: PartitionIndex,
        context: &Context,
    ) -> Result<Offset, Refusal> {
        let shard = self.groups.shards.get(&partition).ok_or_else(not_here)?;
        let replica = &self.target(shard.id)?.replica;
        self.check_serving(context)?;
        let start = replica.earliest_offset(Some(shard.epoch))?.0;
        Ok(replica.consumer_read(Some(shard.epoch), start)?.until)
    }

    /// Replays the log into the coordinator, as far as the high watermark allows.
    fn load(&mut self, partition: PartitionIndex, context: &mut Context) {
        let checked = self.check_shard(partition, context);
        let topics = Arc::clone(&self.groups.topics);
        let now = self.group_now(context);
        let Some(shard) = self.groups.shards.get_mut(&partition) else {
            return;
        };
        let high_watermark = match checked {
            Ok(high_watermark) => high_watermark,
            Err(error) => {
                shard.phase = match shard.leadership.load_failed(&error) {
                    Some(pause) => {
                        let load = Load::new(&shard.leadership, context.now + pause, topics, context);
                        Phase::Loading(Box::new(load))
                    }
                    None => Phase::Ended,
                };
                return;
            }
        };
        let Phase::Loading(load) = &mut shard.phase else {
            return;
        };
        loop {
            let from = match load.step {
                LoadStep::Ready => break,
                LoadStep::Read(from) => from,
                LoadStep::Wait(above) if high_watermark > above => load.next,
                LoadStep::Wait(_) => return,
                LoadStep::Damaged(_) => {
                    shard.phase = Phase::Ended;
                    return;
                }
            };
            let batches = self.disk.read(shard.id, from, high_watermark, BATCHES_AT_ONCE);
            for batch in &batches {
                for (record, at) in batch.records.iter().flat_map(|records| records.iter()).zip(1..) {
                    load.coordinator.replay(record);
                    load.replayed_bytes += record.size_bytes();
                    let place = RecordPosition {
                        partition,
                        epoch: batch.info.leader_epoch,
                        end: batch.info.base_offset + at,
                    };
                    if let Some(what) = member_event(record) {
                        context.history.record_membership(context.now, place, what);
                    }
                }
            }
            load.next = batches.last().map_or(from, |last| last.info.end_offset());
            load.step = load.loading.read(load.next, high_watermark);
        }
        context.history.stats.coordinators += 1;
        shard.leadership.loaded();
        let end = shard.leadership.replay_until();
        if let Phase::Loading(load) = std::mem::replace(&mut shard.phase, Phase::Ended) {
            let executor = Executor::new(load.coordinator, end, Some(load.replayed_bytes), now);
            shard.phase = Phase::Serving(Box::new(executor));
        }
        self.work(partition, context);
    }

    /// Queues a client's command for the group coordinator. It runs at once, unless an earlier
    /// command's records are still waiting for room in the log.
    pub(super) fn submit_to_shard(
        &mut self,
        partition: PartitionIndex,
        command: Command,
        context: &mut Context,
    ) {
        if let Some(shard) = self.groups.shards.get_mut(&partition)
            && shard.executor().is_ok()
        {
            shard.queue.push_back(command);
            self.work(partition, context);
        }
    }

    fn executor_mut(&mut self, partition: PartitionIndex) -> Option<&mut Executor<Coordinator>> {
        match &mut self.groups.shards.get_mut(&partition)?.phase {
            Phase::Serving(executor) => Some(executor),
            Phase::Loading(_) | Phase::Ended => None,
        }
    }

    /// Performs the executor's steps and runs the queued commands, until the queue is empty or the
    /// coordinator must wait.
    fn work(&mut self, partition: PartitionIndex, context: &mut Context) {
        loop {
            if !self.perform_steps(partition, context) {
                return;
            }
            let shard = self.groups.shards.get_mut(&partition);
            let Some(command) = shard.and_then(|shard| shard.queue.pop_front()) else {
                return;
            };
            let checked = if context.random.per_mille(context.config.coordinator_faults.lapse) {
                let message = "the broker's session lapsed for a moment";
                Err(Refusal::new(ErrorCode::NotLeaderOrFollower, message))
            } else {
                self.check_shard(partition, context)
            };
            if let Err(error) = checked {
                return self.shard_refused(partition, error, context);
            }
            let now = self.group_now(context);
            if let Some(executor) = self.executor_mut(partition) {
                executor.take(command, now);
            }
        }
    }

    /// Performs the executor's pending steps. Returns false if a command's remaining records are
    /// waiting for room in the log, or if the coordinator is not serving.
    fn perform_steps(&mut self, partition: PartitionIndex, context: &mut Context) -> bool {
        loop {
            let now = self.group_now(context);
            let is_last = self
                .groups
                .shards
                .get(&partition)
                .is_none_or(|shard| shard.queue.is_empty());
            let Some(executor) = self.executor_mut(partition) else {
                return false;
            };
            let next = if is_last {
                executor.next(now)
            } else {
                executor.next_submitted(now)
            };
            match next {
                None => return true,
                Some(Step::Send(effect)) => self.send_effect(partition, effect, context),
                Some(Step::Trim(log_start)) => self.trim_log(partition, log_start, context),
                Some(Step::Append {
                    records,
                    single_batch: as_one,
                }) => {
                    let max = if as_one {
                        records.len()
                    } else {
                        context.random.between(1, RECORDS_AT_ONCE) as usize
                    };
                    let records = records[..max.min(records.len())].to_vec();
                    // Computation takes no simulated time, so report a random duration to the
                    // executor. This models the cost of computing a large group's assignment.
                    let took = if context.config.is_directed {
                        Duration::ZERO
                    } else {
                        context.random.millis(0, 40)
                    };
                    if let Some(executor) = self.executor_mut(partition) {
                        executor.took(took, now);
                    }
                    self.append_some(partition, records, context);
                    let waits = self
                        .executor_mut(partition)
                        .is_some_and(|executor| executor.is_appending());
                    if waits && context.random.per_mille(700) {
                        let after = context.random.millis(1, 800);
                        self.schedule(after, Timer::Shard(partition), context);
                        return false;
                    }
                }
            }
        }
    }

    fn trim_log(&mut self, partition: PartitionIndex, log_start: Offset, context: &mut Context) {
        let Some(shard) = self.groups.shards.get(&partition) else {
            return;
        };
        let (id, epoch) = (shard.id, shard.epoch);
        let Some(replica) = self.replicas.get_mut(&id).map(|target| &mut target.replica) else {
            return;
        };
        if let Ok(effects) = replica.trim(Some(epoch), log_start) {
            context.history.stats.cut_logs += 1;
            self.perform(id, effects, context);
        }
    }

    fn append_some(&mut self, partition: PartitionIndex, records: Vec<Record>, context: &mut Context) {
        let Some(shard) = self.groups.shards.get(&partition) else {
            return;
        };
        let (id, epoch, count) = (shard.id, shard.epoch, records.len());
        let is_rest = shard.executor().is_ok_and(Executor::has_appended_some);
        let mishaps = context.config.coordinator_faults;
        let is_full = context.random.per_mille(if is_rest {
            mishaps.partial_decision
        } else {
            mishaps.full_log
        });
        let appended = if is_full {
            Err(Refusal::new(ErrorCode::DiskFull, "the disk is full for a moment"))
        } else {
            self.append_records(id, epoch, records.clone(), context)
        };
        if appended.is_ok() {
            self.note_commit(partition, context);
        }
        let Some(shard) = self.groups.shards.get_mut(&partition) else {
            return;
        };
        let Phase::Serving(executor) = &mut shard.phase else {
            return;
        };
        let end = match appended {
            Ok(end) => end,
            Err(error) => {
                context.history.stats.cut_decisions += u64::from(is_rest);
                return executor.refused(error);
            }
        };
        let is_expiry = matches!(executor.in_progress(), Some(Command::Expire { .. }));
        let first = end - count as u64;
        for (record, at) in records.iter().zip(1..) {
            let place = RecordPosition {
                partition,
                epoch,
                end: first + at,
            };
            if is_expiry {
                context.history.note_timeout(place);
            }
            let news = member_event(record).filter(|_| !executor.is_copying());
            shard.members.extend(news.map(|what| (place, what)));
        }
        executor.appended(count, end);
    }

    fn note_commit(&self, partition: PartitionIndex, context: &mut Context) {
        let Some(executor) = self
            .groups
            .shards
            .get(&partition)
            .and_then(|shard| shard.executor().ok())
        else {
            return;
        };
        let Some(Command::Commit { group, member, .. }) = executor.in_progress() else {
            return;
        };
        let known = executor.machine().latest().group(group);
        let held = member.as_ref().and_then(|(member, _)| {
            let known = known.filter(|known| known.member(member).is_some())?;
            Some(known.member_epoch(member).0)
        });
        context.record(EventKind::CommitAccepted {
            group: name(group.as_str()),
            member: member
                .as_ref()
                .map(|(member, epoch)| (name(member.as_str()), epoch.0)),
            held,
        });
    }

    fn advance_shard(&mut self, partition: PartitionIndex, high_watermark: Offset, context: &mut Context) {
        let Some(shard) = self.groups.shards.get_mut(&partition) else {
            return;
        };
        let Phase::Serving(executor) = &mut shard.phase else {
            return;
        };
        executor.advance(high_watermark);
        let covered = executor.high_watermark();
        while let Some((place, what)) = shard.members.pop_front_if(|(place, _)| place.end <= covered) {
            context.history.record_membership(context.now, place, what);
        }
    }

    fn send_effect(&mut self, partition: PartitionIndex, effect: Effect, context: &mut Context) {
        let Some(shard) = self.groups.shards.get_mut(&partition) else {
            return;
        };
        match &effect {
            Effect::Reply { request, reply } => {
                // The caller may have timed out.
                let Some((caller, id, _)) = shard.waiters.remove(request) else {
                    return;
                };
                let response = match reply {
                    Reply::Committed(Ok(failures)) => ClientResponse::Committed(failures.clone()),
                    Reply::Committed(Err(error)) | Reply::Deleted(Err(error)) => {
                        ClientResponse::Refused(error.clone())
                    }
                    Reply::Deleted(Ok(())) => ClientResponse::Done,
                    // Simulated members use neither the classic protocol nor polling.
                    Reply::Classic(_) | Reply::Polled(_) => return,
                };
                self.reply(caller, id, response, context);
            }
            Effect::End { stream, .. } => {
                if let Some(handle) = shard.streams.remove(stream) {
                    context.send_on(handle, Message::Coordinator(effect));
                    self.uses.remove(&handle);
                    context.close(handle);
                }
            }
            Effect::Joined { stream, .. }
            | Effect::Assign { stream, .. }
            | Effect::HeartbeatResponse { stream, .. } => {
                let Some(handle) = shard.streams.get(stream).copied() else {
                    return;
                };
                // Occasionally simulate a member that has stopped reading, so that its stream is
                // full.
                if !context
                    .random
                    .per_mille(context.config.coordinator_faults.slow_member)
                {
                    return context.send_on(handle, Message::Coordinator(effect));
                }
                shard.streams.remove(stream);
                if let Phase::Serving(executor) = &mut shard.phase {
                    executor.undelivered(&effect);
                }
                context.history.stats.slow_members += 1;
                self.uses.remove(&handle);
                context.close(handle);
            }
        }
    }

    fn expire_commits(&mut self, partition: PartitionIndex, context: &mut Context) {
        let Some(shard) = self.groups.shards.get_mut(&partition) else {
            return;
        };
        let now = context.now;
        let late: Vec<_> = shard
            .waiters
            .extract_if(.., |_, (.., deadline)| *deadline <= now)
            .collect();
        for (_, (caller, id, _)) in late {
            let error = Refusal::new(ErrorCode::RequestTimedOut, "not replicated in time");
            self.reply(caller, id, ClientResponse::Refused(error), context);
        }
    }

    /// Handles an error from the coordinator's log. Depending on the error, the coordinator either
    /// reloads its state or stops.
    fn shard_refused(&mut self, partition: PartitionIndex, error: Refusal, context: &mut Context) {
        let Some(mut shard) = self.groups.shards.remove(&partition) else {
            return;
        };
        let mut leadership = shard.leadership;
        let log_end = shard.executor().map_or(Offset::ZERO, Executor::log_end);
        let reloads = leadership.interrupted(&error, log_end);
        context.history.stats.interrupted_coordinators += u64::from(reloads);
        self.end_shard(&mut shard, &Coordinator::refusal(NotServed::Log(error)), context);
        let topics = Arc::clone(&self.groups.topics);
        let mut next = Shard::new(shard.id, shard.epoch, leadership, topics, context);
        if !reloads {
            next.phase = Phase::Ended;
        }
        self.groups.shards.insert(partition, next);
    }

    /// Stops a group coordinator and fails all its streams and pending requests. Those requests may
    /// or may not have taken effect.
    pub(super) fn end_shard(&mut self, shard: &mut Shard, why: &Refusal, context: &mut Context) {
        for (stream, handle) in std::mem::take(&mut shard.streams) {
            self.end_stream(handle, Some(stream), why.clone(), context);
        }
        for (caller, id, _) in std::mem::take(&mut shard.waiters).into_values() {
            self.reply(caller, id, ClientResponse::Refused(why.clone()), context);
        }
    }

    /// Occasionally checks that the coordinator's state equals a replay of its log.
    fn compare_with_log(&self, partition: PartitionIndex, context: &mut Context) {
        if !context.random.per_mille(10) {
            return;
        }
        let Some(shard) = self.groups.shards.get(&partition) else {
            return;
        };
        let Ok(executor) = shard.executor() else { return };
        let Ok(target) = self.target(shard.id) else { return };
        let log = target.replica.log();
        let is_settled = !executor.is_appending()
            && log.log_end() == executor.log_end()
            && log.written_end() == log.log_end()
            && self.check_shard(partition, context).is_ok();
        if !is_settled {
            return;
        }
        let mut replayed = State::default();
        for batch in self.disk.read(shard.id, Offset::ZERO, log.log_end(), usize::MAX) {
            for record in batch.records.iter().flat_map(|records| records.iter()) {
                replayed.replay(record);
            }
        }
        if replayed != *executor.machine().latest() {
            let (broker, id) = (self.broker, shard.id);
            let why =
                format!("the coordinator of {id} on broker {broker} holds another state than its log gives");
            context.history.fail(Invariant::G12, &why);
        }
    }

    pub(super) fn group_now(&self, context: &Context) -> Now {
        Now {
            monotonic: self.local(context),
            wall_ms: self.stamp_ms(context),
        }
    }
}

/// Converts a coordinator record into a `MemberJoined` or `MemberRemoved` event. The event goes
/// into the history once the record is replicated.
fn member_event(record: &Record) -> Option<EventKind> {
    let Record::Member { group, member, value } = record else {
        return None;
    };
    let (group, member) = (name(group.as_str()), name(member.as_str()));
    Some(match value {
        Some(_) => EventKind::MemberJoined { group, member },
        None => EventKind::MemberRemoved { group, member },
    })
}
