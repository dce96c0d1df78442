//! Runs a group's handlers, from joining to leaving.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::call::{CLOSE_TIMEOUT, aborted, started};
use super::input::Delivery;
use super::monitor::Monitor;
use super::pool::{Policy, Pool};
use super::watch::Watch;
use super::worker::Worker;
use super::{dead_letters, transactional};
use crate::consumer::{Consumer, GroupConsumerBuilder};
use crate::error::{Error, ErrorKind, Result};
use crate::failure::Failure;
use crate::producer::Producer;
use crate::record::Record;
use crate::runtime;
use crate::transaction::TransactionalProducer;

const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run<C, R>(
    (group, policy, monitor): (GroupConsumerBuilder, Policy, Monitor),
    stop: impl Future,
    handler: C,
) -> Result<()>
where
    C: FnOnce(Delivery, Vec<Delivery>) -> R + Clone + Send + 'static,
    R: Future<Output = Result<Vec<Record>, Failure>> + Send + 'static,
{
    let mut stop = pin!(async { drop(stop.await) });
    let (client, name) = (group.client.clone(), Arc::<str>::from(group.group.as_str()));
    let (consumer, producer, transactions) = tokio::select! {
        biased;
        () = &mut stop => return Ok(()),
        joined = Box::pin(started(|| join(group.clone(), &policy))) => joined?,
    };
    let monitor = DropGuard::new(monitor, |monitor| monitor.end());
    let pool = Arc::new(Pool::new(consumer.feed(), policy));
    let worker = Worker {
        client,
        group: Arc::clone(&name),
        pool: Arc::clone(&pool),
        producer,
    };
    let (mut workers, runtime) = (JoinSet::new(), runtime::of_caller());
    for _ in 0..pool.policy.limits.concurrency {
        workers.spawn_on(worker.clone().run(handler.clone()), &runtime);
    }
    drop(handler);
    let watch = Watch {
        pool: &pool,
        group: &name,
        monitor: &monitor,
        ends: parking_lot::Mutex::default(),
    };
    let is_done = AtomicBool::new(false);
    let commits = transactions.map(|producer| transactional::commit_results(&worker, producer, &is_done));
    let handlers = async {
        feed(&pool, stop).await;
        drain(&pool, workers).await;
        is_done.store(true, Ordering::Release);
        pool.results.notify_one();
    };
    let late = async {
        handlers.await;
        if pool.policy.transactional_id.is_some() {
            runtime::sleep(CLOSE_TIMEOUT).await;
            let text = "the last transaction was not confirmed in time, so its handlers may run again";
            pool.stop(Some(Error::new(ErrorKind::TimedOut, text)));
        }
    };
    let committed = async {
        // A permanent failure of a commit stops the handlers first.
        if OptionFuture::from(commits.map(Box::pin)).await.is_none() {
            std::future::pending::<()>().await;
        }
        while !is_done.load(Ordering::Acquire) {
            pool.results.notified().await;
        }
    };
    tokio::select! {
        () = late => {}
        () = committed => {}
        () = watch.run(&consumer) => {}
    }
    watch.report();
    let closed = consumer.close(CLOSE_TIMEOUT).await;
    let error = pool.state.lock().error.take();
    error.map_or(closed, Err)
}

/// Joins the group, with the producer of dead letters or of transactions.
async fn join(
    mut group: GroupConsumerBuilder,
    policy: &Policy,
) -> Result<(Consumer, Option<Producer>, Option<TransactionalProducer>)> {
    let client = group.client.clone();
    if let Some(topic) = &policy.dead_letters {
        dead_letters::prepare(&client, topic).await?;
    }
    let Some(id) = &policy.transactional_id else {
        let producer = client.producer().max_request_size(dead_letters::MAX_BYTES);
        let producer = producer.compression(dead_letters::COMPRESSION);
        let producer = OptionFuture::from(policy.dead_letters.as_ref().map(|_| producer.build()));
        let producer = producer.await.transpose()?;
        group.auto_commit.get_or_insert(COMMIT_INTERVAL);
        group.keeps_ranges = true;
        return Ok((group.build().await?, producer, None));
    };
    let consumer = group.build().await?;
    let transactions = transactional::open(&client, id, &consumer).await?;
    Ok((consumer, None, Some(transactions)))
}

/// Takes records in, until the stop or an error that no retry cures.
async fn feed(pool: &Pool, stop: impl Future<Output = ()>) {
    let (mut stop, mut warned) = (pin!(stop), None);
    while !pool.state.lock().is_stopping {
        let now = Instant::now();
        let again = match pool.feed.check().and_then(|()| pool.take_in(now)) {
            Ok(again) => again,
            Err(error) if error.is_retriable() && pool.feed.check().is_ok() => {
                if warned.replace(error.kind()) != Some(error.kind()) {
                    tracing::warn!(%error, "a partition cannot be read; retrying");
                }
                Some(now)
            }
            Err(error) => return pool.stop(Some(error)),
        };
        let due = async {
            match again {
                Some(at) if at <= now => tokio::task::yield_now().await,
                Some(at) => runtime::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = &mut stop => pool.stop(None),
            () = due => {}
            () = pool.feed.changed() => {}
            () = pool.news.notified() => {}
        }
    }
}

/// Waits for the running handlers, and cancels those that take too long.
async fn drain(pool: &Pool, mut workers: JoinSet<()>) {
    let running = || pool.state.lock().scheduler.running();
    let idle = async {
        while running() > 0 {
            pool.news.notified().await;
        }
    };
    let limits = pool.policy.limits;
    if runtime::timeout(limits.stop_timeout, idle).await.is_err() {
        pool.stop(Some(aborted(running(), limits)));
    }
    workers.abort_all();
}
