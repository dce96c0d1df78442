//! Sends a record to every partition of a topic every few milliseconds, and measures how long each
//! partition goes without an acknowledgement.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use tidelog_client::{Client, Record};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cluster::READY;

/// Time between two records of a partition.
const PACE: Duration = Duration::from_millis(5);

/// The probe producers, one per partition.
pub struct Probes {
    partitions: u32,
    acknowledged: Arc<Mutex<BTreeMap<u32, AckTimes>>>,
    tasks: JoinSet<Result<()>>,
    stop: CancellationToken,
}

#[derive(Debug)]
struct AckTimes {
    /// The send time of the newest acknowledged record.
    sent_at: Instant,
    /// The time of the last acknowledgement.
    at: Instant,
    /// The longest time between two acknowledgements.
    longest_wait: Duration,
}

impl Probes {
    /// Starts to send to each partition of a topic.
    pub async fn start(client: &Client, topic: &str, partitions: u32) -> Result<Self> {
        let mut probes = Self {
            partitions,
            acknowledged: Arc::default(),
            tasks: JoinSet::new(),
            stop: CancellationToken::new(),
        };
        for partition in 0..partitions {
            let producer = client.producer().build().await.context("building a producer")?;
            let (acknowledged, stop) = (Arc::clone(&probes.acknowledged), probes.stop.clone());
            let topic = topic.to_owned();
            probes.tasks.spawn(async move {
                let mut pace = tokio::time::interval(PACE);
                while !stop.is_cancelled() {
                    pace.tick().await;
                    let record = Record::to(topic.as_str()).partition(partition).value("probe");
                    let sent_at = Instant::now();
                    let delivery = producer.enqueue(record).await?;
                    let acknowledged = Arc::clone(&acknowledged);
                    tokio::spawn(async move {
                        if delivery.await.is_ok() {
                            note(&mut acknowledged.lock(), partition, sent_at);
                        }
                    });
                }
                Ok(producer.close(READY).await?)
            });
        }
        Ok(probes)
    }

    /// Waits until every partition has acknowledged a record sent from now on.
    pub async fn all_acknowledge(&self, deadline: Duration) -> Result<()> {
        let all: Vec<u32> = (0..self.partitions).collect();
        let since = Instant::now();
        self.acknowledged_since(&all, since, deadline).await.map(drop)
    }

    /// Waits until each of these partitions has acknowledged a record sent after `since`. Returns
    /// the time that took.
    pub async fn acknowledged_since(
        &self,
        partitions: &[u32],
        since: Instant,
        deadline: Duration,
    ) -> Result<Duration> {
        loop {
            let open = {
                let acknowledged = self.acknowledged.lock();
                let is_open = |partition: &&u32| {
                    let known = acknowledged.get(*partition);
                    known.is_none_or(|known| known.sent_at <= since)
                };
                partitions.iter().filter(is_open).count()
            };
            if open == 0 {
                return Ok(since.elapsed());
            }
            ensure!(
                since.elapsed() < deadline,
                "{open} partition(s) do not acknowledge within {deadline:?}"
            );
            // Poll faster than any interval that is measured here.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns the longest time that one of these partitions went without an acknowledgement since
    /// the last call.
    pub fn longest_wait(&self, partitions: &[u32]) -> Duration {
        let mut acknowledged = self.acknowledged.lock();
        let waits = partitions.iter().filter_map(|partition| {
            let known = acknowledged.get_mut(partition)?;
            Some(std::mem::take(&mut known.longest_wait).max(known.at.elapsed()))
        });
        waits.max().unwrap_or_default()
    }

    /// Ends the producers.
    pub async fn stop(mut self) -> Result<()> {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        Ok(())
    }
}

fn note(acknowledged: &mut BTreeMap<u32, AckTimes>, partition: u32, sent_at: Instant) {
    let now = Instant::now();
    let known = acknowledged.entry(partition).or_insert(AckTimes {
        sent_at,
        at: now,
        longest_wait: Duration::ZERO,
    });
    known.sent_at = known.sent_at.max(sent_at);
    known.longest_wait = known.longest_wait.max(now - known.at);
    known.at = now;
}
