//! Compares the brokers' logs on disk, offline.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_types::TopicId;

use crate::cluster::{Broker, Cluster, binary};

/// One replica's batches, as digested by `tidelog log dump`.
pub type Replica = Vec<String>;

/// Dumps every replica in a stopped broker's data directory, keyed by topic id and partition.
pub fn dump(data_dir: &Path) -> Result<BTreeMap<(String, u64), Replica>> {
    dump_until(data_dir, i64::MAX)
}

/// Leaves out what coordinators wrote from `until_ms` on. They write by themselves, also between
/// the stops of two brokers.
fn dump_until(data_dir: &Path, until_ms: i64) -> Result<BTreeMap<(String, u64), Replica>> {
    let output = Command::new(binary()?)
        .args(["log", "dump"])
        .arg(data_dir)
        .args(["-o", "json"])
        .output()
        .context("running tidelog log dump")?;
    ensure!(
        output.status.success(),
        "tidelog log dump: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let mut replicas: BTreeMap<_, Replica> = BTreeMap::new();
    for line in String::from_utf8(output.stdout)?.lines() {
        let mut batch: Value = serde_json::from_str(line).context("reading a line of the dump")?;
        let topic = batch["topic_id"]
            .as_str()
            .context("a batch without a topic id")?
            .to_owned();
        let partition = batch["partition"]
            .as_u64()
            .context("a batch without a partition")?;
        // A broker that was killed may not have stored the name yet.
        let is_internal = batch["topic"]
            .take()
            .as_str()
            .is_some_and(|name| name.starts_with("__"));
        if is_internal && batch["max_timestamp"].as_i64() >= Some(until_ms) {
            continue;
        }
        replicas
            .entry((topic, partition))
            .or_default()
            .push(batch.to_string());
    }
    Ok(replicas)
}

/// Returns true if a data directory has partitions of `topic`. The broker may be running.
pub fn holds(data_dir: &Path, topic: TopicId) -> Result<bool> {
    let mut stats = Command::new(binary()?);
    stats.args(["log", "stats", "--topic-id", &topic.to_string()]);
    let output = stats.arg(data_dir).output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    let is_missing = error.contains("no such partition");
    ensure!(
        output.status.success() || is_missing,
        "tidelog log stats: {error}"
    );
    Ok(!is_missing)
}

/// Fails if `tidelog log verify` finds an error in a stopped broker's data directory.
pub fn verify(data_dir: &Path) -> Result<()> {
    verify_with(data_dir, &[])
}

/// Like `verify`, for one topic. The broker may be running.
pub fn verify_topic(data_dir: &Path, topic: &str) -> Result<()> {
    verify_with(data_dir, &["--topic", topic])
}

fn verify_with(data_dir: &Path, flags: &[&str]) -> Result<()> {
    let mut verify = Command::new(binary()?);
    let output = verify
        .args(["log", "verify"])
        .arg(data_dir)
        .args(flags)
        .output()?;
    ensure!(
        output.status.success(),
        "tidelog log verify: {}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// Fails unless all replicas of each partition are byte-identical. Returns the number of batches
/// compared.
pub fn compare(data_dirs: &[&Path]) -> Result<usize> {
    compare_except(data_dirs, None, i64::MAX)
}

/// Stops a cluster's brokers, and compares their replicas. A coordinator's batch of the last second
/// may not reach the broker that stops first.
pub async fn stop_and_compare(cluster: &mut Cluster) -> Result<()> {
    let until_ms = jiff::Timestamp::now().as_millisecond() - 1000;
    for id in 1..=cluster.brokers().len() as u32 {
        cluster.broker(id).stop().await?;
    }
    let dirs: Vec<_> = cluster.brokers().iter().map(Broker::data_dir).collect();
    ensure!(
        compare_except(&dirs, None, until_ms)? > 0,
        "there is nothing to compare"
    );
    Ok(())
}

/// Like `compare`, but skips the topic `compacted`, because each broker compacts independently.
/// It also skips what coordinators wrote from `until_ms` on.
pub fn compare_except(data_dirs: &[&Path], compacted: Option<TopicId>, until_ms: i64) -> Result<usize> {
    let compacted = compacted.map(|topic| topic.to_string());
    let dump = |dir: &&Path| {
        let mut replicas = dump_until(dir, until_ms)?;
        replicas.retain(|(topic, _), _| compacted.as_ref() != Some(topic));
        Ok(replicas)
    };
    let dumps = data_dirs.iter().map(dump).collect::<Result<Vec<_>>>()?;
    let first = dumps.first().context("nothing to compare")?;
    ensure!(!first.is_empty(), "the first broker holds no batches");
    let mut compared = 0;
    for (other, dir) in dumps.iter().zip(data_dirs).skip(1) {
        ensure!(
            other.len() == first.len(),
            "{} holds other partitions than the first broker",
            dir.display()
        );
        for (partition, replica) in first {
            let same = other.get(partition) == Some(replica);
            ensure!(
                same,
                "{} differs from the first broker in partition {partition:?}",
                dir.display()
            );
            compared += replica.len();
        }
    }
    Ok(compared)
}

/// Like [`compare_except`], for replicas that have evicted different amounts.
pub fn compare_tails(data_dirs: &[&Path], compacted: Option<TopicId>, until_ms: i64) -> Result<usize> {
    let compacted = compacted.map(|topic| topic.to_string());
    let (mut longest, mut compared) = (BTreeMap::<_, Replica>::new(), 0);
    for dir in data_dirs {
        let mut replicas = dump_until(dir, until_ms)?;
        replicas.retain(|(topic, _), _| compacted.as_ref() != Some(topic));
        for (partition, mut shorter) in replicas {
            let longer = longest.entry(partition.clone()).or_default();
            if longer.len() < shorter.len() {
                std::mem::swap(longer, &mut shorter);
            }
            ensure!(
                longer.ends_with(&shorter),
                "{} differs in partition {partition:?}",
                dir.display()
            );
            compared += shorter.len();
        }
    }
    Ok(compared)
}
