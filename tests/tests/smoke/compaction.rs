//! A compacted topic keeps the last value of each key.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use tidelog_client::{Client, OffsetAt};
use tidelog_tests::cluster::http_get;
use tidelog_tests::steps::compaction::{KEYS, TIMEOUT, TOPIC, VALUE_BYTES, described, start, write};
use tidelog_tests::wait;

const ROUNDS: usize = 20;
/// Maximum disk usage on one broker with one value per key, in bytes.
const MAX_BYTES: u64 = (KEYS * VALUE_BYTES * 3 / 2) as u64;

/// Reads the topic from the start. Returns each key's last value, and the number of records.
async fn read(client: &Client) -> Result<(BTreeMap<String, usize>, usize)> {
    let end = described(client).await?.high_watermark.context("an end")?;
    let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    let (mut values, mut count) = (BTreeMap::new(), 0);
    loop {
        let record = tokio::time::timeout(TIMEOUT, consumer.recv()).await??;
        let key = String::from_utf8(record.key.context("a key")?.to_vec())?;
        let value = String::from_utf8(record.value.context("a value")?.to_vec())?;
        values.insert(key, value.trim().parse()?);
        count += 1;
        if record.offset + 1 == end {
            return Ok((values, count));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_value_per_key_remains_on_every_broker() -> Result<()> {
    let (mut cluster, client) = start(&[("min.cleanable.dirty.ratio", "0.1")]).await?;
    for round in 0..ROUNDS {
        write(&client, round).await?;
    }
    for broker in cluster.brokers() {
        wait::until("a compacted log", TIMEOUT, async || {
            let (_, printed) = http_get(&broker.http_address(), "/metrics")?;
            let series = format!("tidelog_log_size_bytes{{topic=\"{TOPIC}\"}} ");
            let size = printed.lines().find_map(|line| line.strip_prefix(&series));
            let size: u64 = size.context("no size")?.parse()?;
            ensure!(size <= MAX_BYTES, "broker {} has {size} bytes", broker.id);
            Ok(())
        })
        .await?;
    }
    let is_last = |values: &BTreeMap<_, _>| values.len() == KEYS && values.values().all(|v| *v == ROUNDS - 1);
    let (values, count) = read(&client).await?;
    ensure!(is_last(&values), "{values:?}");
    ensure!(count < 2 * KEYS, "{count} records are left");

    let leader = described(&client).await?.leader.context("a leader")?;
    cluster.broker(leader).kill()?;
    wait::until("another leader", TIMEOUT, async || {
        ensure!(
            described(&client)
                .await?
                .leader
                .is_some_and(|next| next != leader)
        );
        Ok(())
    })
    .await?;
    let (values, _) = read(&client).await?;
    ensure!(is_last(&values), "{values:?}");
    Ok(())
}
