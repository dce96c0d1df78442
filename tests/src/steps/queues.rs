//! Steps of the tests of queues.

mod dead_letters;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::{LocalBoxFuture, join_all};
use tidelog_client::admin::v1;
use tidelog_client::queue::{Acknowledgement, Outcome, QueueMessage, ReceiveOptions};
use tidelog_client::{Admin, Client, NewQueue, NewTopic, Producer, Record};
use tidelog_toolkit::admin::{AdminExt as _, QueueEntry};

use crate::cluster::Cluster;
use crate::wait;

/// Timeout for anything that must eventually happen.
pub const TIMEOUT: Duration = Duration::from_mins(1);
pub const HOUR: Duration = Duration::from_hours(1);

pub async fn within<T>(what: &str, work: impl Future<Output = T>) -> Result<T> {
    let result = tokio::time::timeout(TIMEOUT, work).await;
    result.with_context(|| format!("waiting for {what}"))
}

pub async fn connect(cluster: &Cluster) -> Result<Client> {
    Ok(Client::builder(cluster.bootstrap()).connect().await?)
}

/// Runs stories side by side, and reports all that fail.
pub async fn run_all<const N: usize>(
    stories: [(&'static str, LocalBoxFuture<'_, Result<()>>); N],
) -> Result<()> {
    let results = join_all(stories.map(async |(name, story)| story.await.context(name))).await;
    let failures = results.into_iter().filter_map(Result::err);
    let failures: Vec<String> = failures.map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// A queue on a topic of one partition. Both have the same name.
pub struct Queue {
    pub name: &'static str,
    pub admin: Admin,
    pub producer: Producer,
}

impl Queue {
    pub async fn create(client: &Client, name: &'static str, configs: &[(&str, &str)]) -> Result<Self> {
        let admin = client.admin();
        admin.create_topic(NewTopic::new(name).partitions(1)).await?;
        let mut queue = NewQueue::new(name, [name]);
        for (name, value) in configs {
            queue = queue.config(*name, *value);
        }
        admin.create_queue(queue).await?;
        let producer = client.producer().build().await?;
        Ok(Self {
            name,
            admin,
            producer,
        })
    }

    pub async fn send(&self, values: &[&'static str]) -> Result<()> {
        for value in values {
            self.producer.send(Record::to(self.name).value(*value)).await?;
        }
        Ok(())
    }

    /// Polls once, without waiting.
    pub async fn poll(&self) -> Result<Vec<QueueMessage>> {
        let received = self.admin.receive(self.name, &ReceiveOptions::default()).await?;
        Ok(received.messages)
    }

    /// Waits for one message.
    pub async fn next(&self, lock: Duration) -> Result<QueueMessage> {
        let options = ReceiveOptions {
            wait: ReceiveOptions::MAX_WAIT,
            lock: Some(lock),
            ..ReceiveOptions::default()
        };
        wait::until(&format!("a message of {}", self.name), TIMEOUT, async || {
            let mut received = self.admin.receive(self.name, &options).await?;
            received
                .messages
                .pop()
                .with_context(|| format!("{:?}", received.hindrance))
        })
        .await
    }

    pub async fn acknowledge(&self, receipt: &str, outcome: Outcome) -> tidelog_client::Result<()> {
        let receipt = receipt.to_owned();
        let all = [Acknowledgement { receipt, outcome }];
        self.admin.acknowledge(Some(self.name), &all).await?.remove(0)
    }

    pub async fn inspect(&self, offset: u64) -> Result<QueueEntry> {
        let position = v1::RecordPosition {
            topic: String::new(),
            partition: 0,
            offset,
        };
        Ok(self.admin.tools().inspect_record(self.name, &position).await?)
    }

    /// Waits for these numbers of available, acquired, delayed and dead records.
    pub async fn until_counts(&self, expected: [u64; 4]) -> Result<()> {
        wait::until(&format!("{expected:?} in {}", self.name), TIMEOUT, async || {
            let summary = self.admin.tools().queue_summary(self.name).await?;
            let counts = summary
                .counts
                .map(|it| [it.available, it.acquired, it.delayed, it.dead]);
            ensure!(counts == Some(expected), "{summary:?}");
            Ok(())
        })
        .await
    }
}

pub fn release(reason: &str) -> Outcome {
    let reason = reason.to_owned();
    Outcome::Release { delay: None, reason }
}
