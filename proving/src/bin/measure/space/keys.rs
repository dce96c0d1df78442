//! Measures compaction: writes each key many times, then waits until one value per key is left.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tidelog_client::{Client, ConfigChange, NewTopic, OffsetAt, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::wait;

use super::{Flood, MIB, at_rest, topic_bytes};
use crate::pace;

const TOPIC: &str = "keys";
const VALUE_BYTES: usize = 100;
/// Approximate size of a record without its value, in bytes.
const RECORD_BYTES: u64 = 20;
/// Time for which producer latency is measured before compaction, and again from its start.
const LATENCY_WINDOW: Duration = Duration::from_mins(1);
/// Timeout for compaction.
const TIMEOUT: Duration = Duration::from_mins(15);

pub(crate) async fn measure(keys: u32, rounds: u32) -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC).partitions(1).replication_factor(1);
    client.admin().create_topic(topic).await?;
    pace::prepare(&client, 1).await?;
    let producer = client.producer().build().await?;
    let began = Instant::now();
    let mut flood = Flood::new(&producer);
    for round in 0..rounds {
        for key in 0..keys {
            let value = format!("{round:VALUE_BYTES$}");
            flood
                .send(Record::to(TOPIC).key(key.to_string()).value(value))
                .await?;
        }
    }
    flood.end().await?;
    let written = began.elapsed();
    at_rest(&cluster).await?;
    let before = pace::run(client.clone(), LATENCY_WINDOW).await?;

    let during = tokio::spawn(pace::run(client.clone(), LATENCY_WINDOW));
    let began = Instant::now();
    let compacted = ConfigChange::default().set("cleanup.policy", "compact");
    client.admin().alter_topic_configs(TOPIC, compacted).await?;
    let one_of_each = u64::from(keys) * (VALUE_BYTES as u64 + RECORD_BYTES);
    wait::until("the log to be compacted", TIMEOUT, async || {
        let size = topic_bytes(&cluster, TOPIC)?;
        ensure!(size <= one_of_each * 3 / 2, "it has {} MiB", size / MIB);
        Ok(())
    })
    .await?;
    println!(
        "{keys} keys written {rounds} times in {:.0} s; {:.0} s after it is to be compacted the log is smaller than 1.5 \
         records of each key",
        written.as_secs_f64(),
        began.elapsed().as_secs_f64(),
    );
    let (before, during) = (pace::p99(&before), pace::p99(&during.await??));
    println!(
        "p99 of 1,000 records a second: {before:.1} ms before, {during:.1} ms in the first minute of it ({:.2} times)",
        during / before
    );
    let found = read(&client, keys as usize).await?;
    let last = i64::from(rounds) - 1;
    ensure!(
        found.iter().all(|round| *round == last),
        "a key has lost its last value"
    );
    println!("every last value is read from the beginning");
    Ok(())
}

/// Returns, for each key, the round in which its last value was written, or -1 if it has none.
async fn read(client: &Client, keys: usize) -> Result<Vec<i64>> {
    let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    let ends = consumer.end_offsets().await?;
    let mut rounds = vec![-1; keys];
    while let Some(record) = consumer.recv_until(&ends).await? {
        let number = |bytes: Option<&bytes::Bytes>| -> Result<i64> {
            let text = std::str::from_utf8(bytes.map_or(&[][..], |bytes| &bytes[..]))?;
            Ok(text.trim().parse()?)
        };
        rounds[number(record.key.as_ref())? as usize] = number(record.value.as_ref())?;
    }
    Ok(rounds)
}
