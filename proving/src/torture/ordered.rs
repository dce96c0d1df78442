//! Two queues with order per key: `fifo` over SQS, and `routed` through Tidelog's client. Senders
//! repeat each message with its id until it is acknowledged, and some also afterwards.
//!
//! The history's checker derives keys from offsets, which real senders cannot choose. So these
//! queues have their own, `tally`.

mod fifo;
mod routed;
mod tally;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, anyhow, ensure};
use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use parking_lot::Mutex;
use tidelog_client::{Client, OffsetAt};
use tidelog_tests::retry::TIMEOUT;
use tidelog_tests::sqs::client::SqsClient;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::workers::wait_worked_off;
use fifo::Fifo;
use routed::RoutedQueue;
pub use tally::OrderedCounts;
use tally::{Job, Tally};

/// Numbers of keys and of workers of each queue.
const KEYS: usize = 4;
const WORKERS: usize = 3;
/// Pause between two requests of a sender, or of a worker that polls.
const PACE: Duration = Duration::from_millis(100);
/// A sender pauses while its key has more unfinished messages.
const MAX_BACKLOG: usize = 100;
const LOCK: Duration = Duration::from_secs(5);
/// The time for which topics remember ids. SQS prescribes it.
const WINDOW: Duration = Duration::from_mins(5);
/// Maximum age of an id that is repeated on purpose. With the time for its retries, that stays well
/// within the window. All brokers of a run have the same clock.
const MAX_AGE: Duration = Duration::from_mins(1);

/// A queue, and the protocol by which it is used.
trait Load: Send + Sync + 'static {
    const QUEUE: &str;
    const TOPIC: &str;

    /// True if the message passes the queue's filter.
    fn is_wanted(job: Job) -> bool;

    /// Sends a message, and returns its offset. `None` means that the send must be repeated.
    fn send(&self, job: Job) -> BoxFuture<'_, Result<Option<u64>>>;

    /// Runs one worker until `stop` is cancelled.
    fn work<'a>(&'a self, tally: &'a Mutex<Tally>, stop: &'a CancellationToken) -> BoxFuture<'a, Result<()>>;
}

/// The running senders and workers of both queues.
pub struct OrderedQueues {
    tasks: JoinSet<Result<(&'static str, OrderedCounts)>>,
}

impl OrderedQueues {
    /// Creates the queues, and sends until `stop` is cancelled.
    pub async fn start(operator: &Client, sqs: Arc<SqsClient>, stop: &CancellationToken) -> Result<Self> {
        let fifo = Fifo::create(sqs).await?;
        let routed = RoutedQueue::create(operator).await?;
        let mut tasks = JoinSet::new();
        tasks.spawn(run(fifo, operator.clone(), stop.clone()));
        tasks.spawn(run(routed, operator.clone(), stop.clone()));
        Ok(Self { tasks })
    }

    /// Waits until a check fails.
    pub async fn failed(&mut self) -> Error {
        match self.tasks.join_next().await {
            Some(Ok(Err(error))) => error,
            ended => anyhow!("the load of an ordered queue ended early: {ended:?}"),
        }
    }

    /// Waits for the last checks after `stop` was cancelled. Returns the counts by queue.
    pub async fn settle(&mut self) -> Result<Vec<(&'static str, OrderedCounts)>> {
        let mut counts = Vec::new();
        while let Some(ended) = self.tasks.join_next().await {
            counts.push(ended??);
        }
        counts.sort_by_key(|(queue, _)| *queue);
        Ok(counts)
    }
}

/// Sends until `stop` is cancelled, lets the workers empty the queue, and checks its topic.
async fn run<L: Load>(
    load: L,
    client: Client,
    stop: CancellationToken,
) -> Result<(&'static str, OrderedCounts)> {
    let (tally, is_empty) = (Mutex::new(Tally::default()), CancellationToken::new());
    let senders = try_join_all((0..KEYS).map(|key| send_all(&load, &tally, key, &stop).boxed()));
    let sending = async {
        senders.await?;
        wait_worked_off(client.admin(), L::QUEUE).await?;
        is_empty.cancel();
        Ok(())
    };
    let working = try_join_all((0..WORKERS).map(|_| load.work(&tally, &is_empty)));
    let checking = async {
        tokio::try_join!(sending, working)?;
        let log = read(&client, L::TOPIC).await?;
        tally.lock().settled(&log)
    };
    let counts = checking.await.with_context(|| format!("queue {}", L::QUEUE))?;
    Ok((L::QUEUE, counts))
}

async fn send_all(
    load: &impl Load,
    tally: &Mutex<Tally>,
    key: usize,
    stop: &CancellationToken,
) -> Result<()> {
    let (mut next, mut recent) = (Job { key, number: 0 }, VecDeque::<(Job, Instant)>::new());
    while stop.run_until_cancelled(sleep(PACE)).await.is_some() {
        recent.retain(|(_, first_sent)| first_sent.elapsed() < MAX_AGE);
        // An old id has often been stored by an earlier leader.
        if !recent.is_empty() && rand::random_ratio(1, 8) {
            let (old, _) = recent[rand::random_range(0..recent.len())];
            send(load, tally, old).await?;
        } else if tally.lock().backlog(key) <= MAX_BACKLOG {
            recent.push_back((next, Instant::now()));
            send(load, tally, next).await?;
            next.number += 1;
        }
    }
    Ok(())
}

/// Repeats a message until it is acknowledged.
async fn send<L: Load>(load: &L, tally: &Mutex<Tally>, job: Job) -> Result<()> {
    let began = Instant::now();
    loop {
        tally.lock().sending(job, L::is_wanted(job));
        if let Some(offset) = load.send(job).await? {
            return tally.lock().placed(job, offset);
        }
        ensure!(
            began.elapsed() < TIMEOUT,
            "message {job} is not acknowledged within {TIMEOUT:?}"
        );
        sleep(PACE).await;
    }
}

/// Returns all messages of a topic, each with its offset.
async fn read(client: &Client, topic: &str) -> Result<Vec<(Job, u64)>> {
    let mut consumer = client.consumer().topic(topic, OffsetAt::Earliest).build().await?;
    let (ends, mut log) = (consumer.end_offsets().await?, Vec::new());
    while let Some(record) = timeout(TIMEOUT, consumer.recv_until(&ends)).await?? {
        log.push((job_in(record.value.as_deref())?, record.offset));
    }
    Ok(log)
}

fn job_in(value: Option<&[u8]>) -> Result<Job> {
    String::from_utf8_lossy(value.unwrap_or_default()).parse()
}
