//! Mixes short-lived and permanent records on one broker. Measures disk usage over time, relative
//! to the retained data.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use tidelog_client::{Client, NewTopic, Record};
use tokio::time::interval;

use super::{Flood, MIB, live_bytes, small_brokers, used_bytes};
use crate::payload::payload;
use crate::process;

const PARTITIONS: u32 = 10;
/// Each turnover is written in this many evenly spaced bursts.
const PARTS: u32 = 256;
/// Retention of the short-lived topic, in bytes.
const KEPT_BYTES: u64 = 1024 * MIB;
/// Samples with less retained data than this are skipped, because their ratio is not meaningful.
const FROM_LIVE_BYTES: u64 = KEPT_BYTES / 2;

/// The load of this measurement.
#[derive(Args)]
pub(crate) struct Load {
    /// How many times the retained amount is written
    #[arg(long, default_value_t = 10)]
    times: u64,
    /// Time for writing the retained amount once, in seconds
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Size of a record's value
    #[arg(long, default_value_t = 32 * 1024)]
    value_bytes: usize,
    /// One in this many records is kept forever
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    stays_every: u64,
}

pub(crate) async fn measure(load: &Load) -> Result<()> {
    let cluster = small_brokers(1).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let kept = (KEPT_BYTES / u64::from(PARTITIONS)).to_string();
    let topic = |name: &str| NewTopic::new(name).partitions(PARTITIONS).replication_factor(1);
    let short = topic("short").config("retention.bytes", kept);
    client.admin().create_topic(short).await?;
    client
        .admin()
        .create_topic(topic("stays").config("retention.ms", "-1"))
        .await?;
    let is_done = AtomicBool::new(false);
    let ratios = std::thread::scope(|scope| {
        let sampler = scope.spawn(|| {
            let mut ratios = Vec::new();
            while !is_done.load(Ordering::Relaxed) {
                let (used, live) = (used_bytes(&cluster)?, live_bytes(&cluster)?);
                if live >= FROM_LIVE_BYTES {
                    ratios.push(used as f64 / live as f64);
                }
                std::thread::sleep(Duration::from_millis(500));
            }
            anyhow::Ok(ratios)
        });
        let written = tokio::task::block_in_place(|| {
            let write = write(&client, load);
            tokio::runtime::Handle::current().block_on(write)
        });
        is_done.store(true, Ordering::Relaxed);
        let ratios = sampler.join().expect("looking does not panic");
        written.and(ratios)
    })?;
    let mean = ratios.iter().sum::<f64>() / ratios.len() as f64;
    let max = ratios.iter().copied().fold(0.0, f64::max);
    println!(
        "{} MiB kept, written {} times over in records of {} bytes, every {} s, one record of {} for ever: the disk takes \
         {mean:.2} times what is kept in the mean, {max:.2} at most ({} looks; at the end {} of {} MiB), and is \
         written {:.1} times what was produced",
        KEPT_BYTES / MIB,
        load.times,
        load.value_bytes,
        load.seconds,
        load.stays_every,
        ratios.len(),
        used_bytes(&cluster)? / MIB,
        live_bytes(&cluster)? / MIB,
        process::written_bytes(&cluster)? as f64 / (load.times * KEPT_BYTES) as f64,
    );
    Ok(())
}

async fn write(client: &Client, load: &Load) -> Result<()> {
    let producer = client.producer().build().await?;
    let value = payload(load.value_bytes);
    let mut flood = Flood::new(&producer);
    let each_time = KEPT_BYTES / load.value_bytes as u64;
    let mut pace = interval(Duration::from_secs(load.seconds) / PARTS);
    for number in 0..load.times * each_time {
        if number.is_multiple_of(each_time / u64::from(PARTS)) {
            pace.tick().await;
        }
        let topic = if number.is_multiple_of(load.stays_every) {
            "stays"
        } else {
            "short"
        };
        flood.send(Record::to(topic).value(value.clone())).await?;
    }
    flood.end().await
}
