//! A light background load with per-record latencies, which shows how other work affects producers.

use std::time::{Duration, Instant};

use anyhow::Result;
use tidelog_client::{Client, NewTopic, Record};
use tokio::task::JoinSet;
use tokio::time::interval;

use crate::payload::payload;

const TOPIC: &str = "paced";
/// Time between two records.
const PACE: Duration = Duration::from_millis(1);
const VALUE_BYTES: usize = 1024;

/// Creates the topic for this load.
pub(crate) async fn prepare(client: &Client, replicas: u32) -> Result<()> {
    let topic = NewTopic::new(TOPIC).partitions(6).replication_factor(replicas);
    client.admin().create_topic(topic).await?;
    Ok(())
}

/// Sends 1,000 records of 1 KiB a second for `time`. Returns each record's latency from its due
/// time to its acknowledgement, in milliseconds and in send order.
pub(crate) async fn run(client: Client, time: Duration) -> Result<Vec<f64>> {
    let producer = client.producer().build().await?;
    let value = payload(VALUE_BYTES);
    let began = Instant::now();
    let mut ticks = interval(PACE);
    let mut sent = JoinSet::new();
    for number in 0.. {
        let due = ticks.tick().await;
        if began.elapsed() >= time {
            break;
        }
        let delivery = producer.enqueue(Record::to(TOPIC).value(value.clone())).await?;
        sent.spawn(async move {
            delivery.await?;
            anyhow::Ok((number, 1000.0 * due.elapsed().as_secs_f64()))
        });
    }
    let mut took = Vec::new();
    while let Some(record) = sent.join_next().await {
        took.push(record??);
    }
    took.sort_by_key(|(number, _): &(u64, f64)| *number);
    Ok(took.into_iter().map(|(_, took)| took).collect())
}

/// Returns the 99th percentile.
pub(crate) fn p99(took: &[f64]) -> f64 {
    percentile(took, 99)
}

pub(crate) fn percentile(took: &[f64], percent: usize) -> f64 {
    let mut sorted = took.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted
        .get(sorted.len() * percent / 100)
        .copied()
        .unwrap_or_default()
}
