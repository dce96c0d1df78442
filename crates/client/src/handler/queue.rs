//! Runs a queue's handlers.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_types::{TopicId, TopicName};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::call::{self, CLOSE_TIMEOUT, Limits, STUCK_AFTER, aborted, place};
use super::input::Delivery;
use super::monitor::{Monitor, Stats, UnfinishedRecord, Warnings, not_running};
use crate::client::Client;
use crate::error::Result;
use crate::failure::Failure;
use crate::grant::{Grant, Ticket};
use crate::queue::{Message, Worker, WorkerBuilder};
use crate::record::ConsumedRecord;
use crate::runtime;

/// Interval at which locks are checked, and the monitor is renewed.
const TICK: Duration = Duration::from_millis(250);

struct Shared {
    client: Client,
    queue: String,
    worker: Worker,
    timeout: Option<Duration>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    stats: Stats,
    warnings: Warnings,
    /// The record that each task works on, and since when.
    running: BTreeMap<usize, (TopicName, u32, u64, Instant)>,
    is_stopping: bool,
}

pub(super) async fn run<C, R>(
    (queue, limits, monitor): (WorkerBuilder, Limits, Monitor),
    stop: impl Future,
    handler: C,
) -> Result<()>
where
    C: FnOnce(Delivery) -> R + Clone + Send + 'static,
    R: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let mut stop = pin!(async { drop(stop.await) });
    let (client, name) = (queue.client.clone(), queue.queue.clone());
    let worker = tokio::select! {
        biased;
        () = &mut stop => return Ok(()),
        built = call::started(|| queue.clone().build()) => built?,
    };
    let monitor = DropGuard::new(monitor, |monitor| monitor.end());
    let shared = Arc::new(Shared {
        client,
        queue: name,
        worker,
        timeout: limits.timeout,
        state: Mutex::default(),
    });
    let (mut tasks, runtime) = (JoinSet::new(), runtime::of_caller());
    for number in 0..limits.concurrency {
        tasks.spawn_on(Arc::clone(&shared).work(number, handler.clone()), &runtime);
    }
    drop(handler);
    let handlers = async {
        let result = tokio::select! {
            () = stop => Ok(()),
            Some(Ok(ended)) = tasks.join_next() => ended,
        };
        shared.state.lock().is_stopping = true;
        shared.worker.stop();
        let idle = async { while tasks.join_next().await.is_some() {} };
        if runtime::timeout(limits.stop_timeout, idle).await.is_err() {
            let count = tasks.len();
            let _ = runtime::timeout(TICK, tasks.shutdown()).await;
            return result.and(Err(aborted(count, limits)));
        }
        result
    };
    let ticks = async {
        loop {
            shared.report(&monitor);
            runtime::sleep(TICK).await;
        }
    };
    let result = tokio::select! {
        result = handlers => result,
        never = ticks => never,
    };
    shared.report(&monitor);
    result.and(shared.worker.close_all(CLOSE_TIMEOUT).await)
}

impl Shared {
    /// Works on one message after another, until the worker stops or fails.
    async fn work<C, R>(self: Arc<Self>, number: usize, handler: C) -> Result<()>
    where
        C: FnOnce(Delivery) -> R + Clone + Send,
        R: Future<Output = Result<(), Failure>> + Send,
    {
        loop {
            let message = self.worker.recv().await?;
            let grant = Arc::<Grant>::default();
            let record = Arc::new(record_of(&message, &grant));
            let running = (
                record.topic.clone(),
                record.partition,
                record.offset,
                Instant::now(),
            );
            self.state.lock().running.insert(number, running);
            let span = call::span(&self.client, &self.queue, &record, message.delivery());
            let (delivery, handler) = (
                Delivery::new(Arc::clone(&record), message.delivery()),
                handler.clone(),
            );
            let lock = async {
                while !message.is_lock_lost() {
                    runtime::sleep(TICK).await;
                }
                grant.ended.cancel();
                std::future::pending().await
            };
            let result = tokio::select! {
                biased;
                result = call::attempt(async move { handler(delivery).await }, span, self.timeout) => result,
                never = lock => never,
            };
            // A handler that has stopped for its lost lock may return anything. Otherwise the
            // broker decides whether the outcome still counts.
            let result = if grant.is_end_known() {
                Err("its lock was lost".into())
            } else {
                result
            };
            self.settle(number, message, &record, result);
        }
    }

    fn settle(&self, number: usize, message: Message, record: &ConsumedRecord, result: Result<(), Failure>) {
        let mut state = self.state.lock();
        state.running.remove(&number);
        let Err(failure) = result else {
            state.stats.finished += 1;
            return drop(message.accept());
        };
        state.stats.failures += 1;
        let (queue, attempt) = (self.queue.as_str(), message.delivery());
        let is_rejected = failure.is_permanent();
        if let Some(other_failures) = state.warnings.failure(Instant::now()) {
            let fate = if is_rejected { "rejected" } else { "released" };
            let record = place(record);
            tracing::warn!(
                queue,
                other_failures,
                "the handler has failed for {record} in attempt {attempt}: {failure}; it is {fate}"
            );
        }
        if is_rejected {
            state.stats.dead_letters += 1;
            drop(message.reject(failure.to_string()));
        } else {
            drop(message.release_because(failure.to_string(), None));
        }
    }

    fn report(&self, monitor: &Monitor) {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        let oldest = state.running.values().min_by_key(|(.., since)| *since);
        let oldest = oldest
            .cloned()
            .map(|(topic, partition, offset, since)| UnfinishedRecord {
                topic,
                partition,
                offset,
                age: now - since,
            });
        let stuck = oldest.as_ref().filter(|one| one.age >= STUCK_AFTER).map(|one| {
            let message = format!(
                "the handler has been running for {} s for {}-{} at offset {}; if it can hang, set `attempt_timeout`",
                one.age.as_secs(),
                one.topic,
                one.partition,
                one.offset
            );
            state.warnings.stuck(&self.queue, message, now)
        });
        let stats = Stats {
            running: state.running.len(),
            unfinished: state.running.len(),
            oldest,
            ..state.stats.clone()
        };
        let stopping = state.is_stopping.then(not_running);
        monitor.report(
            stats,
            stopping
                .or_else(|| self.worker.hindrance())
                .or(stuck)
                .map_or(Ok(()), Err),
        );
    }
}

fn record_of(message: &Message, grant: &Arc<Grant>) -> ConsumedRecord {
    ConsumedRecord {
        topic: message.topic.clone(),
        topic_id: TopicId(uuid::Uuid::nil()),
        partition: message.partition,
        offset: message.offset,
        leader_epoch: 0,
        timestamp_ms: message.timestamp_ms,
        key: message.key.clone(),
        value: message.value.clone(),
        headers: message.headers.clone(),
        ticket: Ticket::watching(Some(Arc::clone(grant))),
    }
}
