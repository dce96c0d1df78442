//! The task that owns and runs one coordinator.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use tidelog_coordinator::{Executor, Leadership, Machine, NotServed, Now, Step};
use tidelog_fair::Pacer;
use tidelog_record::{Batch, BatchBuilder, Compression, NewRecord};
use tidelog_types::advice::Explanation;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::kind::{Kind, Replies, Request};
use super::load::load;
use super::log::StateLog;

/// Maximum number of requests handled before the high watermark and the timer are checked again.
const MAX_REQUESTS_PER_ROUND: usize = 256;
/// Maximum number of steps of the machine's own work before requests are looked at again.
const MAX_OWN_STEPS: usize = 64;
/// Time after which a round begins no further one. All of a broker's coordinators may be that busy.
const MAX_OWN_TIME: Duration = Duration::from_millis(20);
/// A load that takes at least this long is logged at info level.
const LONG_LOAD: Duration = Duration::from_secs(1);
/// Interval of the warnings about a load that has not finished.
const UNFINISHED_LOAD: Duration = Duration::from_secs(10);
/// Interval at which a shard checks whether the cluster time is known.
const CLOCK_POLL: Duration = Duration::from_millis(50);
/// A wait for the cluster time that takes this long is logged.
const LONG_CLOCK_WAIT: Duration = Duration::from_secs(10);
/// Maximum size of one record batch, in bytes.
const BATCH_BYTES: usize = 8 * 1024 * 1024;

/// Lifecycle phase of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Phase {
    Loading,
    Serving,
    /// The log keeps refusing the load: see [`Leadership::while_loading`].
    Refused,
    Shutdown,
}

/// A shard's phase, shared with its handles so that they can check it before queueing a request.
#[derive(Debug, Default)]
pub(super) struct SharedPhase(AtomicU8);

impl SharedPhase {
    pub(super) fn get(&self) -> Phase {
        match self.0.load(Ordering::Acquire) {
            0 => Phase::Loading,
            1 => Phase::Serving,
            2 => Phase::Refused,
            _ => Phase::Shutdown,
        }
    }

    fn set(&self, phase: Phase) {
        self.0.store(phase as u8, Ordering::Release);
    }
}

/// An entry of a shard's queue.
pub(super) enum Message<K: Kind> {
    Request(Request<K>),
    Read(Query<K::Machine>),
}

/// Reads a machine's state between two commands. It is dropped if the shard stops serving.
type Query<M> = Box<dyn FnOnce(&M) + Send>;

impl<K: Kind> Message<K> {
    fn refuse(self, replies: &mut K::Replies, why: &Refusal) {
        if let Self::Request(request) = self {
            replies.refuse(request, why);
        }
    }
}

/// State of a shard's task.
pub(super) struct Shard<K: Kind, L> {
    pub(super) kind: Arc<K>,
    pub(super) log: Arc<L>,
    pub(super) partition: PartitionIndex,
    pub(super) epoch: LeaderEpoch,
    pub(super) leadership: Leadership,
    pub(super) requests: mpsc::Receiver<Message<K>>,
    pub(super) view: watch::Receiver<Arc<K::View>>,
    pub(super) phase: Arc<SharedPhase>,
    /// Cancelled when the leadership ends or the broker stops.
    pub(super) cancel: CancellationToken,
}

impl<K: Kind, L: StateLog> Shard<K, L> {
    /// Loads the state and serves until this broker stops leading the partition.
    ///
    /// After a transient failure, the shard reloads the state instead of exiting. A newly elected
    /// broker may briefly be unable to serve, and nothing would restart the shard, because each
    /// leader epoch is announced only once.
    pub(super) async fn run(mut self) {
        let cancel = self.cancel.clone();
        loop {
            let started = Instant::now();
            let (machine, replayed_bytes) = tokio::select! {
                biased;
                () = cancel.cancelled() => break,
                loaded = warn_while_slow::<K, _>(self.partition, self.load()) => match loaded {
                    Ok(loaded) => loaded,
                    Err(error) if error.code == ErrorCode::FencedLeaderEpoch => break,
                    Err(error) => {
                        let (partition, epoch, topic, noun) = (self.partition, self.epoch, K::state_topic(), K::NOUN);
                        tracing::error!(
                            %topic, %partition, %epoch, %error,
                            "the {noun} coordinator cannot load {topic}-{partition}, so the {noun}s stored \
                             there are unavailable on this broker; fix the error, then restart the broker"
                        );
                        break;
                    }
                },
            };
            if self.serve(machine, replayed_bytes, started).await == Next::End {
                break;
            }
        }
        self.phase.set(Phase::Shutdown);
    }

    /// Loads all committed records into a new machine. Returns the machine and the number of bytes
    /// replayed. Retries until it succeeds or fails permanently.
    async fn load(&mut self) -> Result<(K::Machine, Option<usize>), Refusal> {
        if K::NEEDS_CLUSTER_TIME {
            await_cluster_time(&*self.log, K::NOUN).await;
        }
        loop {
            let view = Arc::clone(&self.view.borrow_and_update());
            let mut machine = self.kind.machine((self.partition, self.epoch), view);
            let loader = self.leadership.load();
            let error = match load::<K, L>(&self.log, self.partition, self.epoch, loader, &mut machine).await
            {
                Ok(replayed_bytes) => return Ok((machine, replayed_bytes)),
                Err(error) => error,
            };
            let Some(pause) = self.leadership.load_failed(&error) else {
                return Err(error);
            };
            let (partition, epoch, topic, noun) = (self.partition, self.epoch, K::state_topic(), K::NOUN);
            if matches!(self.leadership.while_loading(), NotServed::Loading) {
                tracing::debug!(%topic, %partition, %epoch, %error, "the {noun} coordinator cannot load \
                                                                     {topic}-{partition} yet; retrying");
            } else {
                self.phase.set(Phase::Refused);
                tracing::warn!(%topic, %partition, %epoch, %error, "the {noun} coordinator still cannot \
                                                                    load {topic}-{partition}; retrying");
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn serve(&mut self, machine: K::Machine, replayed_bytes: Option<usize>, started: Instant) -> Next {
        let (partition, epoch, topic, noun) = (self.partition, self.epoch, K::state_topic(), K::NOUN);
        let clock = Clock {
            started,
            ends_waits: K::NEEDS_CLUSTER_TIME,
        };
        self.leadership.loaded();
        let coordinated = K::coordinated_count(&machine);
        let elapsed_ms = started.elapsed().as_millis() as u64;
        if started.elapsed() < LONG_LOAD {
            tracing::debug!(%topic, %partition, %epoch, coordinated, elapsed_ms, "coordinating");
        } else {
            tracing::info!(
                %topic, %partition, %epoch, coordinated, elapsed_ms,
                "the {noun} coordinator took unusually long to load {coordinated} {noun}s from \
                 {topic}-{partition}"
            );
        }
        self.phase.set(Phase::Serving);

        let (sender, results) = mpsc::channel(MAX_REQUESTS_PER_ROUND);
        let mut worker = Worker::<K, L> {
            log: &self.log,
            partition,
            epoch,
            executor: Executor::new(
                machine,
                self.leadership.replay_until(),
                replayed_bytes,
                clock.now(&*self.log),
            ),
            clock,
            replies: self.kind.replies(sender),
            results,
        };
        let ended = worker
            .serve(&mut self.requests, &mut self.view, &self.cancel)
            .await;
        let (executor, mut replies) = (worker.executor, worker.replies);
        let reloads = match &ended {
            Shutdown::Resigned => false,
            Shutdown::Refused(error) => {
                self.leadership.interrupted(error, executor.log_end()) && !self.cancel.is_cancelled()
            }
        };
        let next = if reloads {
            self.phase.set(Phase::Loading);
            Next::Load
        } else {
            self.phase.set(Phase::Shutdown);
            self.requests.close();
            Next::End
        };
        let cause = match &ended {
            Shutdown::Resigned => "this broker is stopping or no longer leads that partition",
            Shutdown::Refused(_) => "writes to that partition fail",
        };
        if let Shutdown::Refused(error) = &ended
            && !reloads
            && error.code != ErrorCode::FencedLeaderEpoch
            && !self.cancel.is_cancelled()
        {
            tracing::error!(
                %topic, %partition, %epoch, %error,
                "the {noun} coordinator cannot write {topic}-{partition}, so the {noun}s stored there are \
                 unavailable on this broker; fix the error, then restart the broker"
            );
        }
        let why = K::Machine::refusal(match ended {
            Shutdown::Resigned => NotServed::NotHere,
            Shutdown::Refused(error) => NotServed::Log(error),
        });
        tracing::debug!(
            %topic, %partition, %epoch,
            next = if reloads { "reload" } else { "stop serving" },
            %why,
            "the {noun} coordinator unloaded {topic}-{partition}, because {cause}"
        );
        while let Ok(request) = self.requests.try_recv() {
            request.refuse(&mut replies, &why);
        }
        replies.end(&why);
        next
    }
}

async fn warn_while_slow<K: Kind, T>(partition: PartitionIndex, load: impl Future<Output = T>) -> T {
    let (started, topic, noun) = (Instant::now(), K::state_topic(), K::NOUN);
    let mut load = std::pin::pin!(load);
    loop {
        if let Ok(loaded) = tokio::time::timeout(UNFINISHED_LOAD, &mut load).await {
            return loaded;
        }
        tracing::warn!(
            %topic, %partition, elapsed_ms = started.elapsed().as_millis() as u64,
            "the {noun} coordinator is still loading {topic}-{partition}, so the {noun}s stored there are \
             unavailable; check the cluster's health"
        );
    }
}

async fn await_cluster_time(log: &impl StateLog, noun: &str) {
    let mut warn_at = Some(Instant::now() + LONG_CLOCK_WAIT);
    while log.expiry_ms().is_none() {
        if warn_at.take_if(|at| *at <= Instant::now()).is_some() {
            tracing::warn!(
                "this broker cannot coordinate {noun}s, because the brokers' clocks disagree; check time \
                 synchronization (NTP) on all brokers"
            );
        }
        tokio::time::sleep(CLOCK_POLL).await;
    }
}

/// The next step of a shard that has stopped serving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Load,
    End,
}

/// Reason why a shard stopped serving.
enum Shutdown {
    /// The leadership ended, or the broker is stopping.
    Resigned,
    /// The log returned an error.
    Refused(Refusal),
}

struct Worker<'a, K: Kind, L> {
    log: &'a L,
    partition: PartitionIndex,
    epoch: LeaderEpoch,
    executor: Executor<K::Machine>,
    clock: Clock,
    replies: K::Replies,
    /// The results of the work that effects have started.
    results: mpsc::Receiver<<K::Machine as Machine>::Command>,
}

impl<K: Kind, L: StateLog> Worker<'_, K, L> {
    /// Serves until the leadership ends or the log returns an error, and returns which happened.
    async fn serve(
        &mut self,
        requests: &mut mpsc::Receiver<Message<K>>,
        view: &mut watch::Receiver<Arc<K::View>>,
        cancel: &CancellationToken,
    ) -> Shutdown {
        let (partition, epoch) = (self.partition, self.epoch);
        let mut is_behind = false;
        loop {
            let (mut first_result, mut first_request) = (None, None);
            let deadline = self.clock.instant(self.executor.next_deadline());
            tokio::select! {
                biased;
                () = cancel.cancelled() => return Shutdown::Resigned,
                moved = self.log.high_watermark_above(partition, epoch, self.executor.high_watermark()),
                    if self.executor.awaits_replication() =>
                {
                    match moved {
                        Ok(high_watermark) => self.executor.advance(high_watermark),
                        Err(error) => return Shutdown::Refused(error),
                    }
                }
                changed = view.changed() => {
                    if changed.is_err() {
                        return Shutdown::Resigned;
                    }
                    let view = Arc::clone(&view.borrow_and_update());
                    K::follow(self.executor.machine_mut(), view);
                }
                Some(result) = self.results.recv() => first_result = Some(result),
                request = requests.recv() => match request {
                    Some(request) => first_request = Some(request),
                    None => return Shutdown::Resigned,
                },
                () = tokio::task::yield_now(), if is_behind => {}
                () = tokio::time::sleep_until(deadline) => {}
            }
            // A round takes some of each kind of work, so that none of them starves another.
            let mut pacer = Pacer::start();
            self.work(0).await;
            for _ in 0..MAX_REQUESTS_PER_ROUND {
                let Some(result) = first_result.take().or_else(|| self.results.try_recv().ok()) else {
                    break;
                };
                self.executor.take(result, self.clock.now(self.log));
                self.work(0).await;
                pacer.pause().await;
            }
            for _ in 0..MAX_REQUESTS_PER_ROUND {
                let Some(request) = first_request.take().or_else(|| requests.try_recv().ok()) else {
                    break;
                };
                if let Err(error) = self.take(request).await {
                    return Shutdown::Refused(error);
                }
                pacer.pause().await;
            }
            is_behind = !self.work(MAX_OWN_STEPS).await;
            K::log_events(self.executor.machine_mut());
            pacer.pause().await;
        }
    }

    async fn take(&mut self, request: Message<K>) -> Result<(), Refusal> {
        // Check the leadership before every request, because the previous request may have waited
        // a long time for space in the log.
        if let Err(error) = self.log.check(self.partition, self.epoch) {
            request.refuse(
                &mut self.replies,
                &K::Machine::refusal(NotServed::Log(error.clone())),
            );
            return Err(error);
        }
        match request {
            Message::Read(read) => read(self.executor.machine()),
            Message::Request(request) => {
                let command = self.replies.admit(request);
                self.executor.take(command, self.clock.now(self.log));
                self.work(0).await;
            }
        }
        Ok(())
    }

    /// Runs the executor's steps until none is ready. Only the first `own_steps` may start
    /// timer-driven commands. Returns true if none of those is left.
    async fn work(&mut self, mut own_steps: usize) -> bool {
        let mut began = None;
        loop {
            let now = self.clock.now(self.log);
            let with_due =
                own_steps > 0 && now.monotonic < *began.get_or_insert(now.monotonic) + MAX_OWN_TIME;
            own_steps = own_steps.saturating_sub(1);
            let next = if with_due {
                self.executor.next(now)
            } else {
                self.executor.next_submitted(now)
            };
            let batch = match next {
                None => return with_due,
                Some(Step::Send(effect)) => {
                    if let Err(effect) = self.replies.send(effect) {
                        self.executor.undelivered(&effect);
                    }
                    continue;
                }
                Some(Step::Trim(log_start)) => {
                    self.trim(log_start);
                    continue;
                }
                Some(Step::Append {
                    records,
                    single_batch: as_one,
                }) => batch::<K>(records, as_one, now.wall_ms),
            };
            let done = self.clock.now(self.log);
            self.executor
                .took(done.monotonic.saturating_sub(now.monotonic), done);
            let batch = match batch {
                Ok(batch) => batch,
                Err(why) => {
                    self.log_refusal(&why);
                    self.executor.too_large(why);
                    continue;
                }
            };
            let record_count = batch.info().offset_count() as usize;
            match self.log.append(self.partition, self.epoch, batch).await {
                Ok(end) => self.executor.appended(record_count, end),
                Err(error) => {
                    self.log_refusal(&error);
                    self.executor.refused(error);
                }
            }
        }
    }

    fn trim(&self, log_start: Offset) {
        let (partition, epoch, topic) = (self.partition, self.epoch, K::state_topic());
        match self.log.trim(partition, epoch, log_start) {
            Ok(()) => {
                tracing::debug!(%topic, %partition, %log_start, "deleted old records of \
                                                                 {topic}-{partition}, because a newer \
                                                                 snapshot of the coordinator's state \
                                                                 replaces them");
            }
            Err(error) => {
                tracing::debug!(%topic, %partition, %error, "skipped deleting old records from {topic}-{partition}; no action is needed");
            }
        }
    }

    /// Logs a failed append. If the command came from a client, the client gets an error response,
    /// so debug level is enough. If a timer triggered it, nothing else reports the failure, so it
    /// is logged as a warning.
    fn log_refusal(&self, why: &dyn Display) {
        let (partition, epoch, topic, noun) = (self.partition, self.epoch, K::state_topic(), K::NOUN);
        if self.executor.is_due() {
            tracing::warn!(
                %topic, %partition, %epoch, %why,
                "the {noun} coordinator cannot write a background update to {topic}-{partition}; retrying"
            );
        } else {
            tracing::debug!(
                %topic, %partition, %epoch, %why,
                "the {noun} coordinator cannot write a request's changes to {topic}-{partition}"
            );
        }
    }
}

/// Builds a batch from the first of `records`, taking as many as fit. If `as_one` is set, fails
/// unless all records fit.
fn batch<K: Kind>(
    records: &[<K::Machine as Machine>::Record],
    as_one: bool,
    timestamp_ms: i64,
) -> Result<Batch, Explanation> {
    let mut builder = BatchBuilder::new(Compression::None);
    for record in records {
        let (key, value) = K::encode(record);
        let record = NewRecord::new(timestamp_ms, Some(&key), value.as_deref());
        if !builder.would_fit(&record, BATCH_BYTES) && !builder.is_empty() {
            if as_one {
                let count = records.len();
                return Err(Explanation::new(
                    format!("its {count} records take more than the limit of {BATCH_BYTES} bytes"),
                    "use fewer members or subscribed partitions in this group",
                ));
            }
            break;
        }
        builder.append(record).map_err(|error| Explanation::of(&error))?;
    }
    builder.build(None).map_err(|error| Explanation::of(&error))
}

/// A coordinator's clocks: its own monotonic clock, and the log's wall clock for persisted
/// timestamps.
#[derive(Clone, Copy)]
struct Clock {
    started: Instant,
    /// True if the wall clock ends waits. It must then err towards an earlier time.
    ends_waits: bool,
}

impl Clock {
    fn now(self, log: &impl StateLog) -> Now {
        let reached_ms = self.ends_waits.then(|| log.expiry_ms()).flatten();
        Now {
            monotonic: self.started.elapsed(),
            wall_ms: reached_ms.unwrap_or_else(|| log.stamp_ms()),
        }
    }

    fn instant(self, at: Duration) -> Instant {
        self.started + at
    }
}

#[cfg(test)]
mod tests {
    use tidelog_group::Record;
    use tidelog_types::{TopicId, TopicIdPartition};

    use super::*;
    use crate::group::GroupKind;

    /// Returns enough offset records to fill more than one batch.
    fn many() -> Vec<Record> {
        let record = |index| Record::Offset {
            group: "g".repeat(200).parse().unwrap(),
            partition: TopicIdPartition {
                topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
                partition: PartitionIndex(index),
            },
            value: None,
        };
        (0..40_000).map(record).collect()
    }

    #[test]
    fn splittable_decision_is_appended_in_several_batches() {
        let records = many();
        let mut rest = &records[..];
        let mut sizes = Vec::new();
        while !rest.is_empty() {
            let batch = batch::<GroupKind>(rest, false, 0).unwrap();
            sizes.push(batch.info().size_bytes as usize);
            rest = &rest[batch.info().offset_count() as usize..];
        }
        assert_eq!(sizes.len(), 2, "{sizes:?}");
        assert!(sizes.iter().all(|size| *size <= BATCH_BYTES), "{sizes:?}");
    }

    #[test]
    fn oversized_atomic_decision_is_refused() {
        let records = many();
        let why = batch::<GroupKind>(&records, true, 0).unwrap_err();
        assert!(why.as_str().contains("40000 records"), "{why}");
        let half = batch::<GroupKind>(&records[..20_000], true, 0).unwrap();
        assert_eq!(half.info().offset_count(), 20_000);
    }
}
