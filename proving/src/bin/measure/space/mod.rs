//! Measures how much disk space a cluster uses for its retained data, and how soon it frees the
//! rest.
//!
//! - [`cut`]: a lower retention under load
//! - [`purge`]: a large topic deleted under load
//! - [`moves`]: a large topic moved under load
//! - [`erasure`]: a flood while deleted records are erased
//! - [`turnover`]: short-lived records mixed with permanent ones
//! - [`week`]: everything at once, until usage levels off

pub(crate) mod cut;
pub(crate) mod erasure;
pub(crate) mod moves;
pub(crate) mod purge;
pub(crate) mod turnover;
pub(crate) mod week;

use std::collections::{HashSet, VecDeque};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidelog_client::producer::DeliveryFuture;
use tidelog_client::{Client, Producer, Record};
use tidelog_tests::cluster::{Broker, Cluster, READY, http_get};
use tidelog_tests::wait;

use crate::payload::payload;

/// Maximum number of unacknowledged records.
const MAX_IN_FLIGHT: usize = 20_000;
pub(crate) const MIB: u64 = 1024 * 1024;

/// Sends records as fast as they are accepted, and fails on the first error.
pub(crate) struct Flood<'a> {
    producer: &'a Producer,
    open: VecDeque<DeliveryFuture>,
}

impl<'a> Flood<'a> {
    pub(crate) const fn new(producer: &'a Producer) -> Self {
        Self {
            producer,
            open: VecDeque::new(),
        }
    }

    pub(crate) async fn send(&mut self, record: Record) -> Result<()> {
        if self.open.len() == MAX_IN_FLIGHT
            && let Some(oldest) = self.open.pop_front()
        {
            oldest.await?;
        }
        self.open.push_back(self.producer.enqueue(record).await?);
        Ok(())
    }

    /// Waits until everything is acknowledged.
    pub(crate) async fn end(self) -> Result<()> {
        for delivery in self.open {
            delivery.await?;
        }
        Ok(())
    }
}

/// Writes `total_bytes` to the topics, round-robin.
pub(crate) async fn load(client: &Client, topics: &[impl AsRef<str>], total_bytes: u64) -> Result<()> {
    const VALUE_BYTES: usize = 16 * 1024;
    let producer = client.producer().build().await?;
    let value = payload(VALUE_BYTES);
    let mut flood = Flood::new(&producer);
    for number in 0..total_bytes as usize / VALUE_BYTES {
        let topic = topics[number % topics.len()].as_ref();
        flood.send(Record::to(topic).value(value.clone())).await?;
    }
    flood.end().await
}

/// Waits until disk usage has stopped changing.
async fn at_rest(cluster: &Cluster) -> Result<()> {
    const REST: Duration = Duration::from_secs(10);
    let mut last = (0, Instant::now());
    wait::until("the disks to rest", Duration::from_mins(3), async || {
        let used = used_bytes(cluster)?;
        if last.0 != used {
            last = (used, Instant::now());
        }
        ensure!(last.1.elapsed() >= REST, "{} MiB are used", used / MIB);
        Ok(())
    })
    .await
}

/// Starts brokers with a small memory budget, and thus short write-ahead logs, to suit a
/// scaled-down load.
async fn small_brokers(brokers: u32) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(brokers, false, &[])?;
    for broker in 1..=brokers {
        let broker = cluster.broker(broker);
        broker.set_env("TIDELOG__BROKER__MEMORY_BUDGET", "128MiB");
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Ok(cluster)
}

/// Returns the disk usage of the brokers' data in bytes, excluding the space that each broker
/// reserves for its next start.
pub(crate) fn used_bytes(cluster: &Cluster) -> Result<u64> {
    let mut counted = HashSet::new();
    cluster
        .brokers()
        .iter()
        .map(|broker| used(broker.data_dir(), &mut counted))
        .sum()
}

/// Returns the disk usage of `dir`. Hard-linked files count once.
fn used(dir: &Path, counted: &mut HashSet<u64>) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir).with_context(|| format!("listing {}", dir.display()))? {
        let entry = entry?;
        // A file may be deleted during the scan.
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            bytes += used(&entry.path(), counted)?;
        } else if entry.file_name() != "ballast" && counted.insert(metadata.ino()) {
            bytes += 512 * metadata.blocks();
        }
    }
    Ok(bytes)
}

/// Returns the total size of the brokers' logs in bytes, which is the retained data of all
/// non-internal topics.
pub(crate) fn live_bytes(cluster: &Cluster) -> Result<u64> {
    let is_users = |line: &str| !line.contains("\"__");
    cluster
        .brokers()
        .iter()
        .map(|broker| live(broker, is_users))
        .sum()
}

/// Returns the size of one broker's logs of a topic, in bytes.
pub(crate) fn topic_bytes_on(broker: &Broker, topic: &str) -> Result<u64> {
    let label = format!("\"{topic}\"");
    live(broker, |line| line.contains(&label))
}

fn live(broker: &Broker, is_counted: impl Fn(&str) -> bool) -> Result<u64> {
    let (_, metrics) = http_get(&broker.http_address(), "/metrics")?;
    let sizes = metrics
        .lines()
        .filter(|line| line.starts_with("tidelog_log_size_bytes{") && is_counted(line));
    sizes
        .map(|line| {
            let (_, size) = line.rsplit_once(' ').context("a metric without a value")?;
            Ok(size.parse::<f64>()? as u64)
        })
        .sum()
}
