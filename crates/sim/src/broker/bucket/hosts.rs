//! The simulated broker as the host of tiered storage and of restore points.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use tidelog_archive::points::{self, Call, CutId, Gate, LogRead, Member, Reply};
use tidelog_archive::tier::{self, Change, DiskState, LocalBatches, LogError, Status};
use tidelog_cluster::archives::{AlterArchives, ArchiveEntry};
use tidelog_cluster::bucket::BucketCommand;
use tidelog_cluster::{BrokerIncarnation, ClusterImage, Command, CommandOutput, MetadataIndex};
use tidelog_history::bucket_event::BucketEvent;
use tidelog_replica::compaction::emptied;
use tidelog_replica::retention::{Moment, Plan, Policy};
use tidelog_replica::{Effect, Progress, Replica};
use tidelog_types::{Abort, BrokerId, LogIntervals, Offset, Refusal, TopicIdPartition};

use super::machine::Machine;
use crate::broker::Process;
use crate::broker::metadata::Purpose;
use crate::config::bucket::BucketConfig;
use crate::context::Context;
use crate::disk::Batch;
use crate::message::{Message, Site};
use crate::store::Client;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of the history at the end of a run.
const SHORT_HISTORY: Duration = Duration::from_secs(1);

pub(super) struct Host {
    pub(super) store: Client<Machine>,
    pub(super) config: BucketConfig,
    /// The settings of the points, once the history is shortened.
    shortened: OnceCell<points::Settings>,
    pub(super) member: Member,
    gate: Gate,
    since_ms: OnceCell<i64>,
    /// The last cut that this broker began.
    cut: Cell<CutId>,
}

impl Host {
    pub(super) fn new(config: BucketConfig, context: &Context) -> Self {
        Self {
            store: Client(Machine::new(context)),
            config,
            shortened: OnceCell::new(),
            member: Member::default(),
            gate: Gate::default(),
            since_ms: OnceCell::new(),
            cut: Cell::default(),
        }
    }

    pub(super) fn shorten_history(&self) {
        self.shortened.get_or_init(|| {
            let mut settings = self.config.points;
            settings.keeping.length = settings.keeping.length.min(SHORT_HISTORY);
            settings
        });
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut Process, &mut Context) -> T) -> T {
        self.store.0.with(act)
    }

    /// Proposes a command, and waits until `applied` has reached it.
    async fn commit(
        &self,
        command: Command,
        applied: fn(&Process) -> MetadataIndex,
    ) -> Option<Result<CommandOutput, Refusal>> {
        let (done, outcome) = oneshot::channel();
        self.with(|process, context| {
            let id = context.fresh();
            process.tiering.proposals.insert(id, done);
            process.propose(command, Purpose::Task(id), PROPOSE_TIMEOUT, context);
        });
        let (outcome, mut pause) = (outcome.await.ok()??, Duration::from_millis(1));
        while self.with(|process, _| applied(process)) < outcome.index {
            if pause > PROPOSE_TIMEOUT / 2 {
                return None;
            }
            self.store.0.sleep(pause).await;
            pause *= 2;
        }
        Some(outcome.result)
    }

    /// Returns at least one batch if there is any, and the append time of the last.
    async fn batches(
        &self,
        id: TopicIdPartition,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> (Vec<Batch>, Option<i64>) {
        let read = |process: &Process| {
            let (mut batches, mut last_ms, mut size_bytes) = (Vec::new(), None, 0);
            for (batch, append_ms) in process.disk.read_dated(id, offsets.start, offsets.end) {
                size_bytes += u64::from(batch.info.size_bytes);
                if size_bytes > max_bytes && !batches.is_empty() {
                    break;
                }
                batches.push(batch.clone());
                last_ms = Some(append_ms);
            }
            (batches, last_ms)
        };
        self.store.0.on_disk(read).await
    }
}

impl tier::Host for Host {
    type Batch = Batch;
    type Store = Client<Machine>;
    type Permit = ();

    fn settings(&self) -> &tier::Settings {
        &self.config.tier
    }

    fn store(&self) -> Option<&Self::Store> {
        Some(&self.store)
    }

    fn may_write(&self) -> bool {
        self.with(|process, context| {
            process.check_serving(context).is_ok() && self.gate.allows(&process.applied.image)
        })
    }

    async fn reserve(&self, _: u64) {
        self.store.0.on_disk(|_| ()).await;
    }

    fn image(&self) -> Arc<ClusterImage> {
        self.with(|process, _| Arc::clone(&process.applied.image))
    }

    async fn propose(&self, entry: ArchiveEntry) -> Option<bool> {
        // Entries wait for the next command.
        self.store
            .0
            .sleep(self.with(|_, context| context.random.millis(0, 50)))
            .await;
        let (broker, epoch) = self.with(|process, _| (process.broker, process.broker_epoch()));
        let alter = AlterArchives {
            broker: BrokerIncarnation {
                broker,
                epoch: epoch?,
            },
            entries: vec![entry],
        };
        let output = self
            .commit(Command::AlterArchives(alter), Process::purged_index)
            .await?
            .ok()?;
        Some(matches!(output, CommandOutput::ArchivesAltered(outcome) if outcome.accepted[0]))
    }

    fn now(&self) -> Duration {
        self.store.0.now.get()
    }

    fn moment(&self) -> Option<Moment> {
        self.with(|process, context| {
            Some(Moment {
                now_ms: process.expiry_ms(context)?,
                since_ms: *self.since_ms.get_or_init(|| process.stamp_ms(context)),
            })
        })
    }

    async fn sleep(&self, time: Duration) {
        self.store.0.sleep(time).await;
    }

    fn random(&self) -> u64 {
        self.with(|_, context| context.fresh())
    }

    fn take_changes(&self) -> BTreeMap<TopicIdPartition, Change> {
        self.with(|process, _| std::mem::take(&mut process.tiering.changes))
    }

    fn partitions(&self) -> Vec<TopicIdPartition> {
        self.with(|process, _| process.replicas.keys().copied().collect())
    }

    fn inspect<T>(&self, id: TopicIdPartition, look: impl FnOnce(&Replica) -> T) -> Option<T> {
        self.with(|process, _| Some(look(&process.replicas.get(&id)?.replica)))
    }

    fn drive(&self, id: TopicIdPartition, event: impl FnOnce(&mut Replica) -> Vec<Effect>) {
        self.with(|process, context| {
            if let Some(partition) = process.replicas.get_mut(&id) {
                let effects = event(&mut partition.replica);
                process.perform(id, effects, context);
            }
        });
    }

    fn expire(
        &self,
        id: TopicIdPartition,
        bounds: Progress,
        log: &LogIntervals,
        rule: (Policy, Moment),
    ) -> Option<Plan> {
        self.with(|process, context| {
            let plan = process.expire(id, (bounds, log), rule, context)?;
            context.history.stats.cold_expiries += u64::from(plan.expired.is_some());
            Some(plan)
        })
    }

    async fn read(
        &self,
        id: TopicIdPartition,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> Result<LocalBatches<Batch>, LogError> {
        let (mut batches, append_ms) = self.batches(id, offsets.clone(), max_bytes).await;
        if let Some(first) = batches.first_mut()
            && first.is_emptied()
            && let Some(rest) = emptied::rest(&first.info, offsets.start)
        {
            *first = first.emptied(rest);
        }
        Ok(LocalBatches {
            batches: batches.into_iter().map(|batch| (batch.info, batch)).collect(),
            append_ms,
        })
    }

    async fn aborts(&self, id: TopicIdPartition, offsets: Range<Offset>) -> Result<Vec<Abort>, LogError> {
        Ok(self
            .store
            .0
            .on_disk(|process| process.disk.aborts(id, offsets.start, offsets.end))
            .await)
    }

    async fn intervals(&self, id: TopicIdPartition, max: usize) -> Result<LogIntervals, LogError> {
        Ok(self
            .store
            .0
            .on_disk(|process| process.disk.intervals(id, max))
            .await)
    }

    async fn bytes_from(&self, id: TopicIdPartition, from: Offset) -> Result<u64, LogError> {
        let sum = |process: &Process| {
            process
                .disk
                .read_dated(id, from, Offset::MAX)
                .map(|(batch, _)| u64::from(batch.info.size_bytes))
                .sum()
        };
        Ok(self.store.0.on_disk(sum).await)
    }

    fn size_bytes(&self, id: TopicIdPartition) -> u64 {
        self.with(|process, _| process.disk.size_bytes(id))
    }

    fn disk(&self) -> Option<DiskState> {
        let total_bytes = self.config.disk_bytes?;
        let used_bytes = self.with(|process, _| {
            process
                .disk
                .partitions()
                .map(|id| process.disk.size_bytes(id))
                .sum()
        });
        Some(DiskState {
            total_bytes,
            free_bytes: total_bytes.saturating_sub(used_bytes),
            reserve_bytes: total_bytes / 20,
            keep_free_bytes: None,
        })
    }

    fn publish(&self, status: Status) {
        self.with(|process, _| process.tiering.status = status);
    }
}

impl points::Host for Host {
    type Store = Client<Machine>;

    fn store(&self) -> &Self::Store {
        &self.store
    }

    fn settings(&self) -> &points::Settings {
        self.shortened.get().unwrap_or(&self.config.points)
    }

    fn broker(&self) -> BrokerId {
        self.with(|process, _| process.broker)
    }

    fn image(&self) -> Arc<ClusterImage> {
        tier::Host::image(self)
    }

    fn voters(&self) -> Vec<BrokerId> {
        self.with(|process, _| process.voters())
    }

    fn now(&self) -> Duration {
        self.store.0.now.get()
    }

    fn wall_ms(&self) -> i64 {
        self.with(|process, context| process.stamp_ms(context))
    }

    fn random(&self) -> u64 {
        tier::Host::random(self)
    }

    async fn sleep(&self, time: Duration) {
        self.store.0.sleep(time).await;
    }

    async fn propose(&self, command: BucketCommand) -> Result<(), String> {
        let result = self
            .commit(Command::Bucket(command), |process| process.applied.image.index)
            .await;
        result
            .ok_or("the outcome is unknown")?
            .map(drop)
            .map_err(|refusal| refusal.to_string())
    }

    async fn call(&self, broker: BrokerId, cut: CutId, call: Call) -> Result<Reply, String> {
        let (done, reply) = oneshot::channel();
        self.with(|process, context| {
            if matches!(call, Call::Note(_)) && self.cut.replace(cut) != cut {
                context.record_of_bucket(BucketEvent::Cut(cut.round));
            }
            let id = context.fresh();
            process.tiering.calls.insert(id, done);
            context.send(
                process.address,
                Site::Broker(broker),
                None,
                Message::CutCall(id, cut, call),
            );
        });
        reply.await.map_err(|error| error.to_string())?
    }
}

impl points::Logs for Host {
    fn gate(&self) -> &Gate {
        &self.gate
    }

    fn applied_round(&self) -> u64 {
        self.with(|process, _| {
            process
                .manager
                .applied
                .image()
                .map_or(0, |image| image.bucket.round)
        })
    }

    fn hold(&self, time: Duration) {
        self.with(|process, context| process.tiering.hold.begin(context.now + time));
    }

    fn release(&self) -> bool {
        self.with(|process, context| {
            let has_held = process.tiering.hold.release();
            process.send_held(context);
            has_held
        })
    }

    fn drive(&self, id: TopicIdPartition, event: impl FnOnce(&mut Replica) -> Vec<Effect>) {
        tier::Host::drive(self, id, event);
    }

    fn rewrites(&self, id: TopicIdPartition) -> u64 {
        self.with(|process, _| {
            let writes = process.tiering.rewrites.get(&id).into_iter().flatten();
            writes.filter(|number| process.disk.has_synced(**number)).count() as u64
        })
    }

    fn size_bytes(&self, id: TopicIdPartition) -> u64 {
        tier::Host::size_bytes(self, id)
    }

    async fn read(
        &self,
        id: TopicIdPartition,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> Option<LogRead<Batch>> {
        let (batches, append_ms) = self.batches(id, offsets, max_bytes).await;
        Some(LogRead {
            batches,
            append_ms: append_ms?,
        })
    }
}
