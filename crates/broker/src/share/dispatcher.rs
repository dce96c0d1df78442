//! Acquires records for a worker, and reads them from their leaders.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_fair::{Limit, Party, Pool};
use tidelog_share::command::{Acknowledgement, Acquire, Credit, Handout, Outcome};
use tidelog_share::dispatch::{self, Coverage};
use tidelog_share::limits::{MAX_ACQUIRED_RECORDS, RESUME_WINDOW};
use tidelog_share::{Grant, Receipt, Reply, Request, SessionId, Span};
use tidelog_types::{Actor, Offset, QueueId, Refusal, TopicIdPartition};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::acknowledgements::Acknowledgements;
pub use super::acknowledgements::Failures;
use super::brokers::Brokers;
use super::calls::{QueueRecord, Read, ReadResult, unexpected};
use super::coordinators::QueueCoordinators;
use super::leaders::PartitionLeaders;
use crate::partition::{FetchPermit, ReplicaManager};

/// Time for which a broker tries to give back records that no worker got.
const CLEANUP_PATIENCE: Duration = Duration::from_secs(30);
/// Time for which a hand-out waits until those are given back.
const SETTLE_WAIT: Duration = Duration::from_secs(1);
/// Size of the messages that a worker gets although the memory for responses is used up, in bytes.
pub(crate) const SMALL_BYTES: usize = 32 * 1024;
const LARGE_READS: Limit = Limit {
    name: "large_reads",
    unit: "reads of a message that exceeds the memory reserved for it",
    capacity: 3,
};
/// The coverage of a read that had no room for any record.
const NO_ROOM: Coverage = Coverage {
    log_start: Offset::ZERO,
    until: Offset::ZERO,
    is_full: true,
};

/// This broker's access to all queues. Cheap to clone.
#[derive(Clone)]
pub struct Dispatcher(Arc<Parts>);

struct Parts {
    coordinators: QueueCoordinators,
    leaders: PartitionLeaders,
    acknowledgements: Acknowledgements,
    replicas: Arc<ReplicaManager>,
    large_reads: Pool,
    stop: CancellationToken,
}

impl Dispatcher {
    pub(super) fn new(
        coordinators: QueueCoordinators,
        leaders: PartitionLeaders,
        replicas: Arc<ReplicaManager>,
        stop: CancellationToken,
    ) -> Self {
        Self(Arc::new(Parts {
            acknowledgements: Acknowledgements::new(coordinators.clone()),
            coordinators,
            leaders,
            large_reads: replicas.resources().pool(LARGE_READS),
            replicas,
            stop,
        }))
    }

    pub(crate) fn brokers(&self) -> &Arc<Brokers> {
        &self.0.leaders.brokers
    }

    pub fn coordinators(&self) -> &QueueCoordinators {
        &self.0.coordinators
    }

    pub fn leaders(&self) -> &PartitionLeaders {
        &self.0.leaders
    }

    /// Queues acknowledgements at once. The future waits until they are replicated.
    pub fn acknowledge(
        &self,
        queue: QueueId,
        all: Vec<Acknowledgement>,
    ) -> impl Future<Output = Result<Failures, Refusal>> + use<> {
        self.0.acknowledgements.send(queue, all)
    }

    /// Begins a session. `lock` is `None` for the queue's own duration.
    pub fn session(&self, queue: QueueId, worker: Arc<str>, lock: Option<Duration>) -> Session {
        Session {
            dispatcher: self.clone(),
            queue,
            id: SessionId(rand::random::<u64>().max(1)),
            worker,
            actor: None,
            credit: None,
            lock,
            open_grant: None,
            returns: None,
            record_bytes: 0,
            is_stream: false,
            keeps_locks: Box::new(|| false),
        }
    }

    /// Runs work that nobody waits for, until the broker stops.
    fn detach(&self, work: impl Future<Output: Send> + Send + 'static) -> JoinHandle<()> {
        let stop = self.0.stop.clone();
        tokio::spawn(async move { drop(stop.run_until_cancelled(work).await) })
    }

    /// Ends the wait of an `Acquire`, and gives back what it has got (W5).
    async fn cancel(&self, queue: QueueId, acquire: Acquire) {
        let grant = acquire.grant;
        let repeating = self
            .0
            .coordinators
            .decide(queue, Request::Acquire(acquire), CLEANUP_PATIENCE);
        if let Ok(Reply::Handout(handout)) = repeating.await {
            let partitions = dispatch::reads(&handout).into_iter();
            let requests =
                partitions.flat_map(|(id, ..)| dispatch::settle((grant, &handout), id, &[], Some(NO_ROOM)));
            self.settle(queue, requests.collect()).await;
        }
    }

    async fn settle(&self, queue: QueueId, requests: Vec<Request>) {
        let all = requests.into_iter();
        join_all(all.map(|request| self.0.coordinators.decide(queue, request, CLEANUP_PATIENCE))).await;
    }
}

/// The options of one request for records.
#[derive(Debug, Clone, Default)]
pub struct Demand {
    pub max_records: u32,
    /// A first record is returned even if it is larger.
    pub max_bytes: usize,
    pub wait: Duration,
    /// See [`Acquire::only`].
    pub only: Option<Vec<(TopicIdPartition, Span)>>,
    /// See [`Acquire::catch_up`].
    pub catch_up: Option<Vec<(TopicIdPartition, Offset)>>,
    /// See [`Acquire::keeps_key_together`].
    pub keeps_key_together: bool,
}

/// One delivery of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub receipt: Receipt,
    /// The number of this delivery, from 1.
    pub delivery: u32,
    /// Time of the first delivery in milliseconds since 1970, or 0 from an older coordinator.
    pub first_delivery_ms: i64,
    /// See [`tidelog_share::command::AcquiredRange::rank`].
    pub rank: u32,
    pub record: QueueRecord,
}

/// The records of one hand-out.
#[derive(Debug)]
pub struct Messages {
    /// Those of one partition are together, in offset order.
    pub messages: Vec<Message>,
    pub locked_until: Instant,
    /// Counts their memory. It must be held until they are handed to the transport.
    pub permit: FetchPermit,
    /// True if records were given back, because other responses use up the memory.
    pub is_out_of_memory: bool,
    /// A partition that could not be read, and why.
    pub failure: Option<(TopicIdPartition, Refusal)>,
}

/// A worker's request to go on with the records of a broken stream.
pub struct Resumption<T> {
    pub old: SessionId,
    /// See [`SessionId::successor`]. With 0, the new session is a random one.
    pub attempt: u32,
    /// The records that the worker still holds.
    pub held: Vec<T>,
}

/// The owner of locks (W3). Dropping it gives back the records that were acquired and not read.
pub struct Session {
    dispatcher: Dispatcher,
    queue: QueueId,
    id: SessionId,
    worker: Arc<str>,
    actor: Option<Arc<Actor>>,
    /// See [`Acquire::credit`].
    pub credit: Option<Credit>,
    lock: Option<Duration>,
    /// The grant under which the session may hold records that its worker has not got.
    open_grant: Option<Grant>,
    /// The task that last gave back records.
    returns: Option<JoinHandle<()>>,
    /// Mean size of the last records, which tells how many fit into the next response.
    record_bytes: usize,
    /// True if all records are to be released a while after the session is dropped.
    is_stream: bool,
    keeps_locks: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Session {
    /// Sets the user of the session's further locks.
    pub fn act_for(&mut self, actor: Option<Arc<Actor>>) {
        self.actor = actor;
    }

    /// Lets a stream's locks run to their ends if `condition` holds when it is dropped.
    pub fn keep_locks_if(&mut self, condition: impl Fn() -> bool + Send + Sync + 'static) {
        self.keeps_locks = Box::new(condition);
    }

    pub const fn id(&self) -> SessionId {
        self.id
    }

    /// Makes this a stream's session, and takes over the records that its worker holds from an
    /// earlier one.
    pub async fn begin_stream(
        &mut self,
        old: Option<Resumption<(TopicIdPartition, Offset)>>,
        patience: Duration,
    ) -> Result<(), Refusal> {
        self.is_stream = true;
        if let Some(Resumption { old, attempt, held }) = old {
            self.id = old.successor(attempt).unwrap_or(self.id);
            let new = Some(self.id);
            let coordinators = self.dispatcher.coordinators();
            coordinators
                .decide(self.queue, Request::Resume { old, new, held }, patience)
                .await?;
        }
        Ok(())
    }

    /// Ends a stream. The records in `held` keep their locks, and the others were never seen.
    pub async fn close(
        mut self,
        held: Vec<(TopicIdPartition, Offset)>,
        patience: Duration,
    ) -> Result<(), Refusal> {
        let (old, new) = (self.id, Some(SessionId(rand::random())));
        let coordinators = self.dispatcher.coordinators();
        coordinators
            .decide(self.queue, Request::Resume { old, new, held }, patience)
            .await?;
        (self.is_stream, self.open_grant) = (false, None);
        Ok(())
    }

    /// Ends a stream, and releases its records. If that fails, dropping the session tries again.
    pub async fn release_all(mut self, patience: Duration) {
        if self.open_grant.is_none() {
            let release = Request::Resume {
                old: self.id,
                new: None,
                held: Vec::new(),
            };
            let released = self
                .dispatcher
                .coordinators()
                .decide(self.queue, release, patience)
                .await;
            self.is_stream = released.is_err();
        }
    }

    /// Asks for records. Until [`Self::read`] has returned them, each call gets the same ones (W9).
    /// Cancel-safe.
    pub async fn acquire(&mut self, demand: Demand, patience: Duration) -> Result<Handout, Refusal> {
        let grant = *self.open_grant.get_or_insert_with(|| Grant(rand::random()));
        let request = Request::Acquire(self.request(grant, demand));
        let Reply::Handout(handout) = self
            .dispatcher
            .coordinators()
            .decide(self.queue, request, patience)
            .await?
        else {
            return Err(unexpected());
        };
        if handout.ranges.is_empty() {
            self.open_grant = None;
        }
        Ok(handout)
    }

    fn request(&self, grant: Grant, demand: Demand) -> Acquire {
        let fitting = demand.max_bytes / self.record_bytes.max(1);
        Acquire {
            session: self.id,
            grant,
            max_records: demand
                .max_records
                .min(fitting.clamp(1, MAX_ACQUIRED_RECORDS as usize) as u32),
            lock: self.lock,
            wait: demand.wait,
            worker: Arc::clone(&self.worker),
            only: demand.only,
            catch_up: demand.catch_up,
            actor: self.actor.clone(),
            keeps_key_together: demand.keeps_key_together,
            credit: self.credit,
        }
    }

    /// Returns a request that gets only the records of this grant, and restarts their locks (W9).
    fn repetition(&self, grant: Grant) -> Acquire {
        let nothing = Demand {
            only: Some(Vec::new()),
            ..Demand::default()
        };
        self.request(grant, nothing)
    }

    /// Waits until the records that the worker did not get are available again. Cancel-safe.
    pub async fn await_returns(&mut self) {
        if let Some(task) = &mut self.returns {
            let _ = task.await;
            self.returns = None;
        }
    }

    /// Ends the credit and an interrupted request, and gives back its records (W5). Cancel-safe.
    pub async fn give_back(&mut self) {
        self.await_returns().await;
        let notice = self.credit.take().map(|_| Grant(rand::random()));
        if let Some(grant) = self.open_grant.take().or(notice) {
            let (own, queue, acquire) = (self.dispatcher.clone(), self.queue, self.repetition(grant));
            self.returns = Some(
                self.dispatcher
                    .detach(async move { own.cancel(queue, acquire).await }),
            );
            self.await_returns().await;
        }
    }

    /// Leaves the last hand-out to the caller, who must acknowledge it. Returns its grant.
    pub const fn take_grant(&mut self) -> Option<Grant> {
        self.open_grant.take()
    }

    /// Reads the records of the last hand-out, and gives back those that it cannot return.
    pub async fn read(&mut self, party: &Party, handout: &Handout, max_bytes: usize) -> Messages {
        let (dispatcher, began) = (self.dispatcher.clone(), Instant::now());
        let budget = dispatcher.0.replicas.fetch_budget();
        let mut result = Messages {
            messages: Vec::new(),
            locked_until: began + handout.lock,
            permit: FetchPermit::default(),
            is_out_of_memory: false,
            failure: None,
        };
        let Some(grant) = self.open_grant else {
            return result;
        };
        result.permit = budget.reserve(party, max_bytes).await;
        let room_bytes = max_bytes.min(result.permit.granted_bytes.max(SMALL_BYTES));
        let mut reads = dispatcher.read_all(party, handout, room_bytes).await;
        let records = reads
            .iter()
            .flat_map(|(_, found)| found)
            .flat_map(|found| &found.records);
        let (count, size_bytes) =
            records.fold((0, 0), |(count, sum), one| (count + 1, sum + one.size_bytes()));
        self.record_bytes = size_bytes.checked_div(count).unwrap_or(self.record_bytes);
        result.is_out_of_memory =
            !budget.resize(party, &mut result.permit, size_bytes) && size_bytes > SMALL_BYTES;
        let mut requests = Vec::new();
        for (partition, mut found) in reads.drain(..) {
            if result.is_out_of_memory {
                found = Ok(nothing());
            }
            let found = found
                .map_err(|error| result.failure = Some((partition, error)))
                .ok();
            let (records, coverage) = found.map(|found| (found.records, found.coverage)).unzip();
            let records = records.unwrap_or_default();
            let offsets: Vec<_> = records.iter().map(|record| record.offset).collect();
            requests.extend(dispatch::settle((grant, handout), partition, &offsets, coverage));
            for message in self.messages((grant, handout), partition, records) {
                if message.record.is_cut {
                    let reason = Some("the record has too many headers to be sent to a worker".into());
                    let rejection = message.receipt.acknowledgement(Outcome::Reject { reason });
                    requests.push(Request::Acknowledge(vec![rejection]));
                } else {
                    result.messages.push(message);
                }
            }
        }
        if !result.messages.is_empty() && dispatch::must_restart_lock(handout.lock, began.elapsed()) {
            let (again, until) = (
                Request::Acquire(self.repetition(grant)),
                Instant::now() + handout.lock,
            );
            let repeating = dispatcher.coordinators().decide(self.queue, again, SETTLE_WAIT);
            let count = |all: &Handout| all.ranges.iter().map(|range| range.span.count()).sum::<u64>();
            if matches!(Box::pin(repeating).await, Ok(Reply::Handout(held)) if count(&held) == count(handout))
            {
                result.locked_until = until;
            }
        }
        self.open_grant = None;
        if !requests.is_empty() {
            let (queue, own) = (self.queue, dispatcher.clone());
            self.returns = Some(dispatcher.detach(async move { own.settle(queue, requests).await }));
            if result.messages.is_empty() {
                let _ = timeout(SETTLE_WAIT, self.await_returns()).await;
            }
        }
        result
    }

    fn messages(
        &self,
        (grant, handout): (Grant, &Handout),
        partition: TopicIdPartition,
        records: Vec<QueueRecord>,
    ) -> impl Iterator<Item = Message> {
        let ranges = handout.ranges.iter();
        let mut ranges = ranges
            .filter(move |range| range.partition == partition)
            .peekable();
        records.into_iter().filter_map(move |record| {
            while ranges.next_if(|range| range.span.last < record.offset).is_some() {}
            let receipt = Receipt {
                queue: self.queue,
                partition,
                offset: record.offset,
                epoch: handout.epoch,
                grant,
            };
            let range = ranges.peek()?;
            Some(Message {
                receipt,
                delivery: range.delivery,
                first_delivery_ms: range.first_delivery_ms,
                rank: range.rank,
                record,
            })
        })
    }
}

impl Dispatcher {
    /// Reads all partitions of a hand-out at once.
    async fn read_all(
        &self,
        party: &Party,
        handout: &Handout,
        max_bytes: usize,
    ) -> Vec<(TopicIdPartition, Result<ReadResult, Refusal>)> {
        let wanted = dispatch::reads(handout);
        let count = |spans: &[Span]| spans.iter().map(|span| span.count() as usize).sum::<usize>();
        let total: usize = wanted.iter().map(|(_, spans, _)| count(spans)).sum();
        // One partition may exceed its share with a first record. It is drawn at random, so that a
        // large record cannot starve.
        let favourite = rand::random_range(0..wanted.len().max(1));
        let reads = wanted
            .into_iter()
            .enumerate()
            .map(async |(index, (partition, spans, scan_epoch))| {
                let share_bytes = max_bytes * count(&spans) / total;
                let read = Read {
                    at_least_one: index == favourite,
                    max_first_bytes: Some(max_bytes.max(SMALL_BYTES)),
                    scan_epoch,
                    ..Read::new(partition, spans, share_bytes)
                };
                let again = read.at_least_one.then(|| read.clone());
                (partition, self.0.leaders.read(read).await, again)
            });
        let (mut results, mut large) = (Vec::new(), None);
        for (partition, found, again) in join_all(reads).await {
            let lacks_room = found
                .as_ref()
                .is_ok_and(|found| found.records.is_empty() && found.coverage.is_full);
            large = large.or(again.filter(|_| lacks_room));
            results.push((partition, found));
        }
        // One large record may arrive for hundreds of queues at once, so its reads take turns.
        if let Some(read) = large
            && let Ok(_turn) = timeout(SETTLE_WAIT, self.0.large_reads.take(party, 1)).await
        {
            let read = Read {
                max_first_bytes: None,
                ..read
            };
            results[favourite].1 = self.0.leaders.read(read).await;
        }
        let records = results
            .iter()
            .flat_map(|(_, found)| found)
            .flat_map(|found| &found.records);
        if records.map(QueueRecord::size_bytes).sum::<usize>() > max_bytes {
            let others = results
                .iter_mut()
                .enumerate()
                .filter(|(index, _)| *index != favourite);
            others.for_each(|(_, (_, found))| *found = Ok(nothing()));
        }
        results
    }
}

const fn nothing() -> ReadResult {
    ReadResult {
        records: Vec::new(),
        coverage: NO_ROOM,
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.credit = None;
        let repetition = self.open_grant.map(|grant| self.repetition(grant));
        let (dispatcher, queue, old) = (self.dispatcher.clone(), self.queue, self.id);
        let releases = self.is_stream && !(self.keeps_locks)();
        if (repetition.is_none() && !releases) || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        self.dispatcher.detach(async move {
            if let Some(acquire) = repetition {
                dispatcher.cancel(queue, acquire).await;
            }
            if releases {
                sleep(RESUME_WINDOW).await;
                let release = Request::Resume {
                    old,
                    new: None,
                    held: Vec::new(),
                };
                dispatcher.settle(queue, vec![release]).await;
            }
        });
    }
}
