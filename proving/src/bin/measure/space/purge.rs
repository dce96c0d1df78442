//! Permanently deletes a large topic under load. Measures how soon its space is freed, and the
//! effect on producers.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tidelog_client::{Client, NewTopic};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::wait;

use super::{MIB, at_rest, load, used_bytes};
use crate::pace;

const TOPIC: &str = "large";
/// Time for which producer latency is measured before the deletion, and again from its start.
const LATENCY_WINDOW: Duration = Duration::from_mins(1);
/// Timeout for freeing the space.
const TIMEOUT: Duration = Duration::from_mins(10);
/// Percentage of the space that must be freed. It is below 100 because the light load uses some
/// space meanwhile.
const BACK_PERCENT: u64 = 90;

pub(crate) async fn measure(gib: u64) -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let total_bytes = 1024 * MIB * gib;
    // All brokers share one disk, so three replicas would store the topic on it three times.
    let topic = NewTopic::new(TOPIC).partitions(6).replication_factor(1);
    client.admin().create_topic(topic).await?;
    pace::prepare(&client, 3).await?;
    load(&client, &[TOPIC], total_bytes).await?;
    at_rest(&cluster).await?;
    let before = pace::run(client.clone(), LATENCY_WINDOW).await?;

    let until_bytes = used_bytes(&cluster)?.saturating_sub(total_bytes / 100 * BACK_PERCENT);
    let during = tokio::spawn(pace::run(client.clone(), LATENCY_WINDOW));
    let began = Instant::now();
    client.admin().delete_topic_at_once(TOPIC).await?;
    wait::until("the space to come back", TIMEOUT, async || {
        let used = used_bytes(&cluster)?;
        ensure!(used <= until_bytes, "{} MiB are used", used / MIB);
        Ok(())
    })
    .await?;
    let took = began.elapsed();
    let (before, during) = (pace::p99(&before), pace::p99(&during.await??));
    println!(
        "{gib} GiB deleted: {BACK_PERCENT} % of the space are back after {:.0} s; p99 of 1,000 records a second: \
         {before:.1} ms in the minute before, {during:.1} ms in the one after ({:.2} times)",
        took.as_secs_f64(),
        during / before
    );
    Ok(())
}
