//! SQS's workers let orders die and move them back, while a group reads the same topic.
//!
//! Every order must be done in the end, and the group must find each at one offset only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, anyhow, ensure};
use parking_lot::Mutex;
use serde_json::json;
use tidelog_client::{Client, NewQueue, NewTopic, OffsetReset, Record};
use tidelog_tests::retry::TIMEOUT;
use tidelog_tests::sqs::client::{SqsClient, arn, url};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::BROKERS;

const TOPIC: &str = "sqs-orders";
const QUEUE: &str = "sqs-payment";
const DEAD_LETTERS: &str = "sqs-payment-dead";
const GROUP: &str = "sqs-shipping";
const PACE: Duration = Duration::from_millis(200);
const MOVE_INTERVAL: Duration = Duration::from_secs(3);
/// The sender pauses while more orders are unfinished.
const MAX_BACKLOG: usize = 300;
/// Time for which a failover can prolong the locks of a move task whose broker has died.
const LONGEST_LOCK: Duration = Duration::from_mins(2);

#[derive(Debug, Clone, Copy)]
pub struct RedriveCounts {
    /// Orders that the group has read.
    pub orders: usize,
    /// Orders that died, and were done after a move.
    pub redriven: usize,
}

/// The running load.
pub struct Redrives(JoinHandle<Result<RedriveCounts>>);

struct Load {
    client: Client,
    sqs: Arc<SqsClient>,
    orders: Mutex<Orders>,
}

/// Orders by their numbers.
#[derive(Default)]
struct Orders {
    acknowledged: BTreeSet<u64>,
    failed: BTreeSet<u64>,
    done: BTreeSet<u64>,
    /// The offset at which the group found each.
    read: BTreeMap<u64, u64>,
}

impl Redrives {
    /// Creates the queue, and sends until `stop` is cancelled.
    pub async fn start(client: &Client, sqs: Arc<SqsClient>, stop: &CancellationToken) -> Result<Self> {
        let topic = NewTopic::new(TOPIC).partitions(1).replication_factor(BROKERS);
        client.admin().create_topic(topic).await?;
        // With one attempt, an order can come again only by a move.
        let queue = NewQueue::new(QUEUE, [TOPIC])
            .config("share.delivery.count.limit", "1")
            .dead_letters(DEAD_LETTERS);
        client.admin().create_queue(queue).await?;
        let (load, stop) = (
            Load {
                client: client.clone(),
                sqs,
                orders: Mutex::default(),
            },
            stop.clone(),
        );
        Ok(Self(tokio::spawn(async move {
            let others = async { tokio::try_join!(load.work(), load.move_back(), load.read()) };
            let counts = tokio::select! {
                counts = load.send(&stop) => counts,
                Err(error) = others => Err(error),
            };
            counts.with_context(|| format!("queue {QUEUE}"))
        })))
    }

    /// Waits until a check fails.
    pub async fn failed(&mut self) -> Error {
        self.settle()
            .await
            .err()
            .unwrap_or_else(|| anyhow!("the load of {QUEUE} ended early"))
    }

    /// Waits for the last checks after `stop` was cancelled.
    pub async fn settle(&mut self) -> Result<RedriveCounts> {
        (&mut self.0).await?
    }
}

impl Load {
    /// Sends each order once. A last one follows all moves, so that the group would see any copy.
    async fn send(&self, stop: &CancellationToken) -> Result<RedriveCounts> {
        let producer = self.client.producer().build().await?;
        let order = |number: u64| Record::to(TOPIC).value(number.to_string());
        let mut number = 0;
        while stop.run_until_cancelled(sleep(PACE)).await.is_some() {
            number += 1;
            if self.unfinished().len() <= MAX_BACKLOG && producer.send(order(number)).await.is_ok() {
                self.orders.lock().acknowledged.insert(number);
            }
        }
        self.until_finished().await?;
        producer.send(order(0)).await?;
        self.orders.lock().acknowledged.insert(0);
        self.until_finished().await?;
        let orders = self.orders.lock();
        Ok(RedriveCounts {
            orders: orders.read.len(),
            redriven: orders.failed.intersection(&orders.done).count(),
        })
    }

    fn unfinished(&self) -> Vec<u64> {
        let orders = self.orders.lock();
        let sent = orders.acknowledged.iter().copied();
        sent.filter(|number| !orders.done.contains(number) || !orders.read.contains_key(number))
            .collect()
    }

    async fn until_finished(&self) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT + LONGEST_LOCK;
        while !self.unfinished().is_empty() {
            ensure!(
                Instant::now() < deadline,
                "these orders are not done, or not read: {:?}",
                self.unfinished()
            );
            sleep(PACE).await;
        }
        Ok(())
    }

    /// Lets every third order fail once.
    async fn work(&self) -> Result<()> {
        let poll = json!({"QueueUrl": url(QUEUE), "MaxNumberOfMessages": 10, "VisibilityTimeout": 3, "WaitTimeSeconds": 1});
        loop {
            sleep(PACE).await;
            let response = self
                .sqs
                .attempt("ReceiveMessage", &poll)
                .await?
                .unwrap_or_default();
            let mut entries = Vec::new();
            for message in response["Messages"].as_array().into_iter().flatten() {
                let number: u64 = message["Body"]
                    .as_str()
                    .context("a message has no body")?
                    .parse()?;
                let mut orders = self.orders.lock();
                if number % 3 != 1 || !orders.failed.insert(number) {
                    orders.done.insert(number);
                    entries.push(
                        json!({"Id": entries.len().to_string(), "ReceiptHandle": message["ReceiptHandle"]}),
                    );
                }
            }
            if !entries.is_empty() {
                let batch = json!({"QueueUrl": url(QUEUE), "Entries": entries});
                self.sqs.attempt("DeleteMessageBatch", &batch).await?;
            }
        }
    }

    async fn move_back(&self) -> Result<()> {
        let source = json!({"SourceArn": arn(DEAD_LETTERS)});
        loop {
            sleep(MOVE_INTERVAL).await;
            if let Err(error) = self.sqs.attempt("StartMessageMoveTask", &source).await {
                ensure!(
                    error.to_string().contains("already has a running move task"),
                    error
                );
            }
        }
    }

    /// A member that lost its partition may read an offset again. A copy has another offset.
    async fn read(&self) -> Result<()> {
        let group = self.client.group(GROUP).topics([TOPIC]);
        let mut member = group.auto_offset_reset(OffsetReset::Earliest).build().await?;
        loop {
            let record = member.recv().await?;
            let number = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).parse()?;
            let first = *self.orders.lock().read.entry(number).or_insert(record.offset);
            ensure!(
                first == record.offset,
                "group {GROUP} got order {number} at the offsets {first} and {}",
                record.offset
            );
        }
    }
}
