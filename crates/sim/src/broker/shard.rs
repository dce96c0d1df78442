//! Runs the state machine of one partition of a coordinator's topic (a "shard"). This module
//! provides the log, clock and streams that the machine's [`Executor`] needs, for any [`Kind`].

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::ClusterImage;
use tidelog_coordinator::{Executor, Leadership, LoadStep, Loader, Machine, NotServed, Now, Step};
use tidelog_types::{ErrorCode, Isolation, LeaderEpoch, Offset, PartitionIndex, Refusal, TopicIdPartition};

use super::kind::{CommandOf, Kind, RecordOf};
use super::{Process, Timer};
use crate::context::Context;
use crate::disk::Batch;
use crate::message::{Address, ClientResponse, Message};
use crate::network::Handle;
use crate::recorder::RecordPosition;

/// Maximum number of batches per read.
const BATCHES_AT_ONCE: usize = 4;
/// Maximum number of records per batch when the records of one coordinator command are appended in
/// several batches.
const RECORDS_AT_ONCE: u64 = 3;
/// Maximum time that a request waits for replication.
const REPLICATE_TIMEOUT: Duration = Duration::from_secs(10);

/// The shards of one kind on this broker: one for each partition of the kind's topic that the
/// broker leads.
pub(super) struct Shards<K: Kind> {
    by_partition: BTreeMap<PartitionIndex, Shard<K>>,
    view: Arc<K::View>,
    /// The image that `view` belongs to.
    image: Arc<ClusterImage>,
    next_stream: u64,
    next_request: u64,
}

/// The coordinator of one partition. It lasts for one leader epoch of that partition.
pub(super) struct Shard<K: Kind> {
    id: TopicIdPartition,
    epoch: LeaderEpoch,
    leadership: Leadership,
    phase: Phase<K>,
    /// The clients' streams, by the number from [`Process::open_stream`].
    pub(super) streams: BTreeMap<u64, Handle>,
    /// The caller, the caller's id for the request, and the deadline of each pending request.
    waiters: BTreeMap<u64, (Address, u64, Duration)>,
    /// Commands that arrived while an earlier command's remaining records were waiting for room in
    /// the log.
    queue: VecDeque<CommandOf<K>>,
    pub(super) events: K::Events,
    is_planned: bool,
}

/// Lifecycle state of a shard.
enum Phase<K: Kind> {
    Loading(Box<Load<K>>),
    Serving(Box<Executor<K::Machine>>),
    Ended,
}

/// A log replay in progress.
struct Load<K: Kind> {
    machine: K::Machine,
    loading: Loader,
    step: LoadStep,
    /// The next offset to replay.
    next: Offset,
    replayed_bytes: usize,
    not_before: Duration,
}

impl<K: Kind> Default for Shards<K> {
    fn default() -> Self {
        Self {
            by_partition: BTreeMap::new(),
            view: Arc::default(),
            image: Arc::default(),
            next_stream: 0,
            next_request: 0,
        }
    }
}

impl<K: Kind> Load<K> {
    fn new(leadership: &Leadership, not_before: Duration, machine: K::Machine) -> Self {
        let loading = leadership.load();
        Self {
            machine,
            step: loading.first(),
            loading,
            next: Offset::ZERO,
            replayed_bytes: 0,
            not_before,
        }
    }
}

impl<K: Kind> Shard<K> {
    fn new(
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        leadership: Leadership,
        view: Arc<K::View>,
        context: &Context,
    ) -> Self {
        let machine = K::machine((id.partition, epoch), view, &context.config);
        let load = Load::new(&leadership, Duration::ZERO, machine);
        Self {
            id,
            epoch,
            leadership,
            phase: Phase::Loading(Box::new(load)),
            streams: BTreeMap::new(),
            waiters: BTreeMap::new(),
            queue: VecDeque::new(),
            events: K::Events::default(),
            is_planned: false,
        }
    }

    /// Returns the shard's executor, or an error unless the shard is serving.
    fn executor(&self) -> Result<&Executor<K::Machine>, Refusal> {
        match &self.phase {
            Phase::Serving(executor) => Ok(executor),
            Phase::Loading(_) => Err(K::Machine::refusal(self.leadership.while_loading())),
            Phase::Ended => Err(not_here::<K>()),
        }
    }

    fn set_view(&mut self, view: Arc<K::View>) {
        match &mut self.phase {
            Phase::Loading(load) => K::follow(&mut load.machine, view),
            Phase::Serving(executor) => K::follow(executor.machine_mut(), view),
            Phase::Ended => {}
        }
    }
}

/// Returns the error for a broker that does not lead the partition.
fn not_here<K: Kind>() -> Refusal {
    K::Machine::refusal(NotServed::NotHere)
}

fn find_shards<K: Kind>(all: &mut [Box<dyn Any>]) -> &mut Shards<K> {
    let found = all.iter_mut().find_map(|shards| shards.downcast_mut());
    found.expect("every kind is in the list of coordinators")
}

impl Process {
    fn shards<K: Kind>(&self) -> &Shards<K> {
        let found = self.shards.iter().find_map(|shards| shards.downcast_ref());
        found.expect("every kind is in the list of coordinators")
    }

    fn shards_mut<K: Kind>(&mut self) -> &mut Shards<K> {
        find_shards(&mut self.shards)
    }

    fn shard<K: Kind>(&self, partition: PartitionIndex) -> Option<&Shard<K>> {
        self.shards::<K>().by_partition.get(&partition)
    }

    pub(super) fn shard_mut<K: Kind>(&mut self, partition: PartitionIndex) -> Option<&mut Shard<K>> {
        self.shards_mut::<K>().by_partition.get_mut(&partition)
    }

    fn partitions_with_shards<K: Kind>(&self) -> Vec<PartitionIndex> {
        self.shards::<K>().by_partition.keys().copied().collect()
    }

    /// Starts the shard of a partition that this broker leads from offset `start` on.
    pub(super) fn start_shard<K: Kind>(
        &mut self,
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        start: Offset,
        context: &mut Context,
    ) {
        let known = self.shard::<K>(id.partition);
        if known.is_some_and(|shard| shard.epoch >= epoch) {
            return;
        }
        self.stop_shard::<K>(id.partition, context);
        let shards = self.shards_mut::<K>();
        let shard = Shard::new(
            id,
            epoch,
            Leadership::new(start),
            Arc::clone(&shards.view),
            context,
        );
        shards.by_partition.insert(id.partition, shard);
        self.shard_soon::<K>(id.partition, context);
    }

    /// Stops the shard of a partition that this broker no longer leads.
    pub(super) fn stop_shard<K: Kind>(&mut self, partition: PartitionIndex, context: &mut Context) {
        if let Some(mut shard) = self.shards_mut::<K>().by_partition.remove(&partition) {
            self.end_shard(&mut shard, &not_here::<K>(), context);
        }
    }

    /// If the view has changed, passes it to each shard and runs that shard.
    pub(super) fn set_view<K: Kind>(&mut self, image: &Arc<ClusterImage>, context: &mut Context) {
        let shards = self.shards_mut::<K>();
        let earlier = std::mem::replace(&mut shards.image, Arc::clone(image));
        let mut view = (*shards.view).clone();
        K::update_view(&mut view, &earlier, image);
        if *shards.view == view {
            return;
        }
        let view = Arc::new(view);
        self.shards_mut::<K>().view = Arc::clone(&view);
        for partition in self.partitions_with_shards::<K>() {
            if let Some(shard) = self.shard_mut::<K>(partition) {
                shard.set_view(Arc::clone(&view));
            }
            self.run_shard::<K>(partition, context);
        }
    }

    /// Returns a shard's state machine for a read. Fails unless the shard serves, and this broker
    /// still leads its partition.
    pub(super) fn machine<K: Kind>(
        &self,
        partition: PartitionIndex,
        context: &Context,
    ) -> Result<&K::Machine, Refusal> {
        let executor = self.executor::<K>(partition)?;
        self.check_shard::<K>(partition, context)?;
        Ok(executor.machine())
    }

    /// Adds a client's stream to a serving shard, and returns the stream's number.
    pub(super) fn open_stream<K: Kind>(
        &mut self,
        partition: PartitionIndex,
        handle: Handle,
    ) -> Result<u64, Refusal> {
        self.executor::<K>(partition)?;
        let shards = self.shards_mut::<K>();
        shards.next_stream += 1;
        if let Some(shard) = shards.by_partition.get_mut(&partition) {
            shard.streams.insert(shards.next_stream, handle);
        }
        Ok(shards.next_stream)
    }

    /// Returns the shard and the number of the stream on a connection.
    pub(super) fn stream_of<K: Kind>(&self, handle: Handle) -> Option<(PartitionIndex, u64)> {
        self.shards::<K>()
            .by_partition
            .iter()
            .find_map(|(partition, shard)| {
                let stream = shard.streams.iter().find(|(_, known)| **known == handle);
                stream.map(|(stream, _)| (*partition, *stream))
            })
    }

    /// Closes a client's connection, after the message `last` if there is one.
    pub(super) fn close_stream(&mut self, handle: Handle, last: Option<Message>, context: &mut Context) {
        if let Some(message) = last {
            context.send_on(handle, message);
        }
        self.uses.remove(&handle);
        context.close(handle);
    }

    /// Submits the command for the request `id` of `caller`, or refuses the request if the shard
    /// does not serve. `command` gets the number that [`Self::respond`] needs.
    pub(super) fn request_of_shard<K: Kind>(
        &mut self,
        partition: PartitionIndex,
        (caller, id): (Address, u64),
        command: impl FnOnce(u64) -> CommandOf<K>,
        context: &mut Context,
    ) {
        if let Err(error) = self.executor::<K>(partition) {
            return self.reply(caller, id, ClientResponse::Refused(error), context);
        }
        let shards = self.shards_mut::<K>();
        shards.next_request += 1;
        let request = shards.next_request;
        if let Some(shard) = shards.by_partition.get_mut(&partition) {
            let deadline = context.now + REPLICATE_TIMEOUT;
            shard.waiters.insert(request, (caller, id, deadline));
        }
        self.submit_to_shard::<K>(partition, command(request), context);
    }

    /// Returns the number that the next request will get.
    pub(super) fn next_request<K: Kind>(&self) -> u64 {
        self.shards::<K>().next_request + 1
    }

    /// Responds to a request, unless it has timed out.
    pub(super) fn respond<K: Kind>(
        &mut self,
        partition: PartitionIndex,
        request: u64,
        response: ClientResponse,
        context: &mut Context,
    ) {
        let shard = self.shard_mut::<K>(partition);
        if let Some((caller, id, _)) = shard.and_then(|shard| shard.waiters.remove(&request)) {
            self.reply(caller, id, response, context);
        }
    }

    /// If the partition has a shard, schedules it to run and check the log's progress.
    pub(super) fn shard_soon<K: Kind>(&mut self, partition: PartitionIndex, context: &mut Context) {
        if let Some(shard) = self.shard_mut::<K>(partition).filter(|shard| !shard.is_planned) {
            shard.is_planned = true;
            let after = context.random.micros(10, 300);
            self.run_shard_after::<K>(after, partition, context);
        }
    }

    fn run_shard_after<K: Kind>(&self, after: Duration, partition: PartitionIndex, context: &mut Context) {
        let topic_id = K::state_topic(&context.config);
        self.schedule(
            after,
            Timer::Shard(TopicIdPartition { topic_id, partition }),
            context,
        );
    }

    pub(super) fn run_shards<K: Kind>(&mut self, context: &mut Context) {
        for partition in self.partitions_with_shards::<K>() {
            self.run_shard::<K>(partition, context);
        }
    }

    pub(super) fn run_shard<K: Kind>(&mut self, partition: PartitionIndex, context: &mut Context) {
        let knows_time = !K::NEEDS_CLUSTER_TIME || self.expiry_ms(context).is_some();
        let Some(shard) = self.shard_mut::<K>(partition) else {
            return;
        };
        shard.is_planned = false;
        match &shard.phase {
            Phase::Loading(load) => {
                if load.not_before <= context.now && knows_time {
                    self.load::<K>(partition, context);
                }
            }
            Phase::Serving(executor) => {
                if executor.awaits_replication() && !executor.is_appending() {
                    match self.check_shard::<K>(partition, context) {
                        Ok(high_watermark) => self.advance_shard::<K>(partition, high_watermark, context),
                        Err(error) => return self.shard_refused::<K>(partition, error, context),
                    }
                }
                self.work::<K>(partition, context);
                self.expire_requests::<K>(partition, context);
                self.compare_with_log::<K>(partition, context);
            }
            Phase::Ended => {}
        }
    }

    /// Returns the high watermark of the coordinator's partition. Fails if this broker is no longer
    /// the partition's serving leader in the coordinator's epoch.
    fn check_shard<K: Kind>(&self, partition: PartitionIndex, context: &Context) -> Result<Offset, Refusal> {
        let shard = self.shard::<K>(partition).ok_or_else(not_here::<K>)?;
        let replica = &self.target(shard.id)?.replica;
        self.check_serving(context)?;
        let start = replica.earliest_offset(Some(shard.epoch))?.0;
        Ok(replica
            .consumer_read(Some(shard.epoch), start, Isolation::Uncommitted)?
            .until)
    }

    /// Replays the log into the coordinator, as far as the high watermark allows.
    fn load<K: Kind>(&mut self, partition: PartitionIndex, context: &mut Context) {
        let checked = self.check_shard::<K>(partition, context);
        let view = Arc::clone(&self.shards::<K>().view);
        let now = self.coordinator_now::<K>(context);
        let Some(shard) = find_shards::<K>(&mut self.shards)
            .by_partition
            .get_mut(&partition)
        else {
            return;
        };
        let high_watermark = match checked {
            Ok(high_watermark) => high_watermark,
            Err(error) => {
                shard.phase = match shard.leadership.load_failed(&error) {
                    Some(pause) => {
                        let machine = K::machine((partition, shard.epoch), view, &context.config);
                        let load = Load::new(&shard.leadership, context.now + pause, machine);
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
                for (record, at) in batch.coordinator_records().iter().zip(1..) {
                    load.machine.replay(record);
                    load.replayed_bytes += K::Machine::size_bytes(record);
                    let place = RecordPosition {
                        partition,
                        epoch: batch.info.leader_epoch,
                        end: batch.info.base_offset + at,
                    };
                    K::replayed(place, record, context);
                }
            }
            load.next = batches.last().map_or(from, |last| last.info.end_offset());
            load.step = load.loading.read(load.next, high_watermark);
        }
        context.history.stats.coordinators += 1;
        shard.leadership.loaded();
        let end = shard.leadership.replay_until();
        if let Phase::Loading(load) = std::mem::replace(&mut shard.phase, Phase::Ended) {
            let executor = Executor::new(load.machine, end, Some(load.replayed_bytes), now);
            shard.phase = Phase::Serving(Box::new(executor));
        }
        self.work::<K>(partition, context);
    }

    /// Queues a client's command for a shard. It runs at once, unless an earlier command's records
    /// are still waiting for room in the log.
    pub(super) fn submit_to_shard<K: Kind>(
        &mut self,
        partition: PartitionIndex,
        command: CommandOf<K>,
        context: &mut Context,
    ) {
        if let Some(shard) = self.shard_mut::<K>(partition)
            && shard.executor().is_ok()
        {
            shard.queue.push_back(command);
            self.work::<K>(partition, context);
        }
    }

    fn executor<K: Kind>(&self, partition: PartitionIndex) -> Result<&Executor<K::Machine>, Refusal> {
        self.shard::<K>(partition).ok_or_else(not_here::<K>)?.executor()
    }

    pub(super) fn executor_mut<K: Kind>(
        &mut self,
        partition: PartitionIndex,
    ) -> Option<&mut Executor<K::Machine>> {
        match &mut self.shard_mut::<K>(partition)?.phase {
            Phase::Serving(executor) => Some(executor),
            Phase::Loading(_) | Phase::Ended => None,
        }
    }

    /// Performs the executor's steps and runs the queued commands, until the queue is empty or the
    /// coordinator must wait.
    fn work<K: Kind>(&mut self, partition: PartitionIndex, context: &mut Context) {
        loop {
            if !self.perform_steps::<K>(partition, context) {
                return;
            }
            let shard = self.shard_mut::<K>(partition);
            let Some(command) = shard.and_then(|shard| shard.queue.pop_front()) else {
                return;
            };
            let checked = if context.random.per_mille(context.config.coordinator_faults.lapse) {
                let message = "the broker's session lapsed for a moment";
                Err(Refusal::new(ErrorCode::NotLeaderOrFollower, message))
            } else {
                self.check_shard::<K>(partition, context)
            };
            if let Err(error) = checked {
                return self.shard_refused::<K>(partition, error, context);
            }
            let now = self.coordinator_now::<K>(context);
            if let Some(executor) = self.executor_mut::<K>(partition) {
                executor.take(command, now);
            }
        }
    }

    /// Performs the executor's pending steps. Returns false if a command's remaining records are
    /// waiting for room in the log, or if the coordinator is not serving.
    fn perform_steps<K: Kind>(&mut self, partition: PartitionIndex, context: &mut Context) -> bool {
        loop {
            let now = self.coordinator_now::<K>(context);
            let is_last = self
                .shard::<K>(partition)
                .is_none_or(|shard| shard.queue.is_empty());
            let Some(executor) = self.executor_mut::<K>(partition) else {
                return false;
            };
            let next = if is_last {
                executor.next(now)
            } else {
                executor.next_submitted(now)
            };
            match next {
                None => return true,
                Some(Step::Send(effect)) => K::send(self, partition, effect, context),
                Some(Step::Trim(log_start)) => self.trim_log::<K>(partition, log_start, context),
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
                    // executor. This models a costly decision, such as a large group's assignment.
                    let took = if context.config.is_directed {
                        Duration::ZERO
                    } else {
                        context.random.millis(0, 40)
                    };
                    if let Some(executor) = self.executor_mut::<K>(partition) {
                        executor.took(took, now);
                    }
                    self.append_some::<K>(partition, records, context);
                    let waits = self
                        .executor_mut::<K>(partition)
                        .is_some_and(|executor| executor.is_appending());
                    if waits && context.random.per_mille(700) {
                        let after = context.random.millis(1, 800);
                        self.run_shard_after::<K>(after, partition, context);
                        return false;
                    }
                }
            }
        }
    }

    fn trim_log<K: Kind>(&mut self, partition: PartitionIndex, log_start: Offset, context: &mut Context) {
        let Some(shard) = self.shard::<K>(partition) else {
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

    fn append_some<K: Kind>(
        &mut self,
        partition: PartitionIndex,
        records: Vec<RecordOf<K>>,
        context: &mut Context,
    ) {
        let Some(shard) = self.shard::<K>(partition) else {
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
        let Some(shard) = self.shard_mut::<K>(partition) else {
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
        let first = end - count as u64;
        let places = (1..).map(|at| RecordPosition {
            partition,
            epoch,
            end: first + at,
        });
        K::appended(&mut shard.events, executor, places.zip(&records), context);
        executor.appended(count, end);
        K::applied(&mut shard.events, executor, context);
    }

    fn advance_shard<K: Kind>(
        &mut self,
        partition: PartitionIndex,
        high_watermark: Offset,
        context: &mut Context,
    ) {
        let Some(shard) = self.shard_mut::<K>(partition) else {
            return;
        };
        let Phase::Serving(executor) = &mut shard.phase else {
            return;
        };
        executor.advance(high_watermark);
        K::replicated(&mut shard.events, executor.high_watermark(), context);
    }

    fn expire_requests<K: Kind>(&mut self, partition: PartitionIndex, context: &mut Context) {
        let Some(shard) = self.shard_mut::<K>(partition) else {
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
    fn shard_refused<K: Kind>(&mut self, partition: PartitionIndex, error: Refusal, context: &mut Context) {
        let Some(mut shard) = self.shards_mut::<K>().by_partition.remove(&partition) else {
            return;
        };
        let mut leadership = shard.leadership;
        let log_end = shard.executor().map_or(Offset::ZERO, Executor::log_end);
        let reloads = leadership.interrupted(&error, log_end);
        context.history.stats.interrupted_coordinators += u64::from(reloads);
        self.end_shard::<K>(&mut shard, &K::Machine::refusal(NotServed::Log(error)), context);
        let view = Arc::clone(&self.shards::<K>().view);
        let mut next = Shard::<K>::new(shard.id, shard.epoch, leadership, view, context);
        if !reloads {
            next.phase = Phase::Ended;
        }
        self.shards_mut::<K>().by_partition.insert(partition, next);
    }

    /// Stops a shard and fails all its streams and pending requests. Those requests may or may not
    /// have taken effect.
    fn end_shard<K: Kind>(&mut self, shard: &mut Shard<K>, why: &Refusal, context: &mut Context) {
        for (stream, handle) in std::mem::take(&mut shard.streams) {
            self.close_stream(handle, K::last_message(stream, why), context);
        }
        for (caller, id, _) in std::mem::take(&mut shard.waiters).into_values() {
            self.reply(caller, id, ClientResponse::Refused(why.clone()), context);
        }
    }

    /// Occasionally checks that the coordinator's state equals a replay of its log.
    fn compare_with_log<K: Kind>(&self, partition: PartitionIndex, context: &mut Context) {
        if !context.random.per_mille(10) {
            return;
        }
        let Some(shard) = self.shard::<K>(partition) else {
            return;
        };
        let Ok(executor) = shard.executor() else { return };
        let Ok(target) = self.target(shard.id) else { return };
        let log = target.replica.log();
        let is_settled = !executor.is_appending()
            && log.log_end() == executor.log_end()
            && log.written_end() == log.log_end()
            && self.check_shard::<K>(partition, context).is_ok();
        if !is_settled {
            return;
        }
        let batches = self.disk.read(shard.id, Offset::ZERO, log.log_end(), usize::MAX);
        let records = batches.iter().flat_map(Batch::coordinator_records);
        if !K::equals_replay(executor.machine(), records) {
            let (broker, id) = (self.broker, shard.id);
            let why =
                format!("the coordinator of {id} on broker {broker} holds another state than its log gives");
            context.history.fail(K::REPLAY_INVARIANT, &why);
        }
    }

    fn coordinator_now<K: Kind>(&self, context: &Context) -> Now {
        let wall_ms = if K::NEEDS_CLUSTER_TIME {
            self.reached_ms(context)
        } else {
            self.stamp_ms(context)
        };
        Now {
            monotonic: self.local(context),
            wall_ms: wall_ms + K::skew_ms(self.broker, &context.config),
        }
    }
}
