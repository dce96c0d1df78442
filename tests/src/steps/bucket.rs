//! Steps of the tests of clusters with a bucket.

use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tidelog_client::admin::TopicId;
use tidelog_client::{Client, NewTopic, OffsetAt};

use super::backup::{TIMEOUT, attempt, number, record, run_json};
use crate::cluster::{Broker, Cluster};
use crate::program::stderr;
use crate::wait;

/// With these configs, all records of a topic soon are only in the bucket.
pub const EVICTING: [(&str, &str); 3] = [
    ("segment.bytes", "65536"),
    ("segment.ms", "500"),
    ("local.retention.ms", "1"),
];

/// Creates a topic of one partition with [`EVICTING`].
pub async fn create_evicting(client: &Client, name: &str) -> Result<TopicId> {
    let topic = NewTopic::new(name).partitions(1);
    let topic = EVICTING
        .into_iter()
        .fold(topic, |topic, (name, value)| topic.config(name, value));
    client
        .admin()
        .create_topic(topic)
        .await?
        .topic_id
        .context("a created topic has an id")
}

/// Returns the size of a topic's records on a broker's disk.
pub fn local_bytes(broker: &Broker, topic: &str) -> Result<u64> {
    broker.metric(&format!("tidelog_log_size_bytes{{topic=\"{topic}\""))
}

/// Waits until no running broker has a record of the topic on its disk.
pub async fn wait_evicted(cluster: &Cluster, topic: &str) -> Result<()> {
    wait::until(&format!("{topic} to leave the disks"), TIMEOUT, async || {
        for broker in cluster.brokers().iter().filter(|broker| broker.pid().is_some()) {
            let bytes = local_bytes(broker, topic)?;
            ensure!(
                bytes == 0,
                "broker {} has {bytes} bytes: {}",
                broker.id,
                broker.log_tail()
            );
        }
        Ok(())
    })
    .await
}

/// Waits for a restore point with everything acknowledged so far. Returns the cluster's id.
pub fn wait_point(cluster: &Cluster) -> Result<String> {
    let output = attempt(cluster, "bucket status --wait 2m -o json")?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{text}{}", stderr(&output));
    let status: serde_json::Value = serde_json::from_str(&text)?;
    Ok(status["cluster_id"]
        .as_str()
        .context("the cluster's id")?
        .to_owned())
}

/// Waits for a restore point with everything acknowledged so far. Returns its time, for `--at`.
pub fn point_time(cluster: &Cluster) -> Result<String> {
    wait_point(cluster)?;
    let points = run_json(cluster, "bucket points")?;
    let newest = points.as_array().and_then(|all| all.last()).context("a point")?;
    Ok(format!("@{}", newest["point_ms"]))
}

/// Waits until `tidelog cluster health` has these words, and returns its exit code.
pub async fn wait_finding(cluster: &Cluster, words: &str) -> Result<Option<i32>> {
    wait::until(&format!("the health to show {words:?}"), TIMEOUT, async || {
        let output = attempt(cluster, "cluster health")?;
        let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), stderr(&output));
        ensure!(text.contains(words), "{text}");
        Ok(output.status.code())
    })
    .await
}

/// Requires that a topic has exactly the [records](record) with these numbers.
pub async fn read_back(client: &Client, topic: &str, wanted: Range<u64>) -> Result<()> {
    let mut reader = client.consumer().topic(topic, OffsetAt::Earliest).build().await?;
    let (ends, mut found) = (reader.end_offsets().await?, Vec::new());
    while let Some(read) = tokio::time::timeout(TIMEOUT, reader.recv_until(&ends)).await?? {
        ensure!(
            read.value == record(topic, 0).value,
            "offset {} has another value",
            read.offset
        );
        found.push(number(read.key.as_deref())?);
    }
    ensure!(
        found.iter().copied().eq(wanted.clone()),
        "{topic} has {found:?} in place of {wanted:?}"
    );
    Ok(())
}

/// Returns the files below a folder of a directory store, sorted. A missing folder has none.
pub fn objects(folder: &Path) -> Vec<PathBuf> {
    let paths = folder
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let mut all: Vec<_> = paths
        .flat_map(|path| if path.is_dir() { objects(&path) } else { vec![path] })
        .collect();
    all.sort();
    all
}
