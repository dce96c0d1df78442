//! Cuts retention to a tenth under load. Measures how soon the disk space is freed, and the effect
//! on producers.

use std::time::{Duration, Instant};

use anyhow::Result;
use tidelog_client::{Client, NewTopic};
use tidelog_tests::cluster::Cluster;
use tidelog_toolkit::admin::{AdminExt as _, topic_settings};
use tokio::task::block_in_place;
use tokio::time::interval;

use super::{MIB, at_rest, live_bytes, load, used_bytes};
use crate::{pace, plot};

const TOPICS: usize = 8;
const PARTITIONS: u32 = 2;
/// Total size of the topics before the cut.
const TOTAL_BYTES: u64 = 5 * 1024 * MIB;
/// Time for which producer latency is measured before and after the cut, in seconds.
const SECONDS_BEFORE: u64 = 60;
const SECONDS: u64 = 120;
/// The space counts as freed once disk usage is below this multiple of the retained data.
const MAX_USAGE_RATIO: f64 = 1.5;
/// Number of samples per point in the plot.
const SAMPLES_PER_POINT: usize = 4;

pub(crate) async fn measure() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let names: Vec<_> = (0..TOPICS).map(|number| format!("cut-{number}")).collect();
    for name in &names {
        let topic = NewTopic::new(name).partitions(PARTITIONS).replication_factor(3);
        client.admin().create_topic(topic).await?;
    }
    pace::prepare(&client, 3).await?;
    load(&client, &names, TOTAL_BYTES).await?;
    at_rest(&cluster).await?;
    let before = pace::run(client.clone(), Duration::from_secs(SECONDS_BEFORE)).await?;

    let tenth = TOTAL_BYTES / 10 / (TOPICS as u64 * u64::from(PARTITIONS));
    let shorter = topic_settings([("retention.bytes", tenth.to_string())]);
    let during = tokio::spawn(pace::run(client.clone(), Duration::from_secs(SECONDS)));
    for name in &names {
        client
            .admin()
            .tools()
            .alter_topic_configs(name, shorter.clone())
            .await?;
    }
    let samples = samples(&cluster).await?;
    report(&samples);
    let took = during.await??;
    plot::print(
        "Retention cut to a tenth: 99th percentile of 1,000 records a second",
        ("seconds", SECONDS),
        "ms",
        &[took
            .chunks(took.len() / samples.len() * SAMPLES_PER_POINT)
            .map(pace::p99)
            .collect()],
    );
    let (before, during) = (pace::p99(&before), pace::p99(&took));
    println!(
        "p99 of 1,000 records a second: {before:.1} ms before, {during:.1} ms meanwhile ({:.2} times)",
        during / before
    );
    Ok(())
}

/// Samples the used and the retained MiB once a second.
async fn samples(cluster: &Cluster) -> Result<Vec<[f64; 2]>> {
    let began = Instant::now();
    let mut ticks = interval(Duration::from_secs(1));
    let mut samples = Vec::new();
    while began.elapsed() < Duration::from_secs(SECONDS) {
        ticks.tick().await;
        let sample = || anyhow::Ok([used_bytes(cluster)?, live_bytes(cluster)?]);
        samples.push(block_in_place(sample)?.map(|bytes| bytes as f64 / MIB as f64));
    }
    Ok(samples)
}

fn report(samples: &[[f64; 2]]) {
    let too_much = samples
        .iter()
        .rposition(|[used, live]| *used > MAX_USAGE_RATIO * live);
    println!(
        "5 GiB in {TOPICS} topics cut to a tenth: the disks take more than {MAX_USAGE_RATIO} times what is retained until second {}",
        too_much.map_or(0, |second| second + 1)
    );
    if let Some([used, live]) = samples.last() {
        println!("after {SECONDS} s: {used:.0} MiB used, {live:.0} MiB retained");
    }
    let row = |at: usize| {
        samples
            .iter()
            .step_by(SAMPLES_PER_POINT)
            .map(|sample| sample[at])
            .collect()
    };
    plot::print(
        "Retention cut to a tenth: used and retained",
        ("seconds", SECONDS),
        "MiB on three brokers",
        &[row(0), row(1)],
    );
}
