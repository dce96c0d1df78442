//! Simulates weeks of operation in minutes: expiring records, overwritten keys, a committing group,
//! and topics that are created and deleted. The resource usage of three brokers must level off.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::stream::{StreamExt, TryStreamExt, iter};
use tidelog_client::{Client, NewTopic, OffsetReset, Record};
use tidelog_tests::cluster::{Broker, Cluster};
use tidelog_toolkit::admin::{AdminExt as _, topic_settings};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::{live_bytes, small_brokers, used_bytes};
use crate::payload::payload;
use crate::{plot, process};

const EVENTS: &str = "events";
const KEYS: &str = "keys";
const GROUP: &str = "week";
/// Retention of events in milliseconds. It represents one day, as a week takes seven minutes.
const KEPT_MS: &str = "60000";
const VALUE_BYTES: usize = 1024;
const KEYS_COUNT: u64 = 5_000;
/// Time between two records of either topic.
const PACE: Duration = Duration::from_millis(1);
/// Interval at which a topic is created and deleted.
const TOPICS_EVERY: Duration = Duration::from_secs(5);
/// Number of concurrent topic config changes.
const CHANGES_AT_ONCE: usize = 4;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Number of points per line in the plot.
const POINTS: usize = 28;

/// The sampled metrics, each summed over all brokers.
const METRICS: [&str; 6] = [
    "disk, MiB",
    "retained, MiB",
    "memory, MiB",
    "open files",
    "files on disk",
    "metadata, KiB",
];

type Sample = [f64; METRICS.len()];

/// Compares the last quarter of the run with the second one.
pub(crate) async fn measure(minutes: u64) -> Result<()> {
    let cluster = small_brokers(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let new = |name: &str| NewTopic::new(name).partitions(6).replication_factor(3);
    let admin = client.admin();
    admin
        .create_topic(new(EVENTS).config("retention.ms", KEPT_MS))
        .await?;
    admin
        .create_topic(
            new(KEYS)
                .config("cleanup.policy", "compact")
                .config("min.compaction.lag.ms", "0"),
        )
        .await?;
    let stop = CancellationToken::new();
    let work = async {
        tokio::try_join!(
            write(&client, &stop),
            read(&client, &stop),
            change_topics(&client, &stop),
            change_configs(&client, &stop)
        )
    };
    let samples = async {
        let samples = sample(&cluster, Duration::from_secs(60 * minutes)).await;
        stop.cancel();
        samples
    };
    let (samples, worked) = tokio::join!(samples, work);
    worked?;
    report(&samples?, minutes);
    Ok(())
}

async fn sample(cluster: &Cluster, time: Duration) -> Result<Vec<Sample>> {
    let began = Instant::now();
    let mut ticks = interval(SAMPLE_INTERVAL);
    let mut samples = Vec::new();
    while began.elapsed() < time {
        ticks.tick().await;
        let (mut open, mut files, mut metadata_bytes) = (0, 0, 0);
        for broker in cluster.brokers() {
            open += open_files(broker)?;
            let records = Files::under(&broker.data_dir().join("db"))?;
            let metadata = Files::under(&broker.data_dir().join("metadata/db"))?;
            files += records.count + Files::under(&broker.data_dir().join("batches"))?.count + metadata.count;
            metadata_bytes += metadata.bytes;
        }
        samples.push([
            used_bytes(cluster)? as f64 / 1024.0 / 1024.0,
            live_bytes(cluster)? as f64 / 1024.0 / 1024.0,
            process::pss_bytes(cluster)? as f64 / 1024.0 / 1024.0,
            open as f64,
            files as f64,
            metadata_bytes as f64 / 1024.0,
        ]);
    }
    Ok(samples)
}

/// Prints each metric's median per quarter of the run, and a plot of all metrics.
fn report(samples: &[Sample], minutes: u64) {
    println!("medians of the four quarters, and the last one next to the second:");
    let mut rows = Vec::new();
    for (at, what) in METRICS.iter().enumerate() {
        let medians = |parts: usize| -> Vec<f64> {
            let parts = samples.chunks(samples.len().div_ceil(parts).max(1));
            parts.map(|part| median(part, at)).collect()
        };
        let quarters = medians(4);
        let whole = quarters.get(1).copied().unwrap_or(1.0);
        rows.push(
            medians(POINTS)
                .iter()
                .map(|median| 100.0 * median / whole)
                .collect(),
        );
        let cells: Vec<_> = quarters.iter().map(|median| format!("{median:.0}")).collect();
        let ratio = quarters
            .last()
            .zip(quarters.get(1))
            .map(|(last, second)| last / second);
        println!("{what}: {} ({:.2})", cells.join(", "), ratio.unwrap_or(1.0));
    }
    plot::print(
        "Everything in the long run",
        ("minutes", minutes),
        "% of the second quarter's median",
        &rows,
    );
}

fn median(samples: &[Sample], at: usize) -> f64 {
    let mut values: Vec<f64> = samples.iter().map(|sample| sample[at]).collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

async fn write(client: &Client, stop: &CancellationToken) -> Result<()> {
    let producer = client.producer().build().await?;
    let value = payload(VALUE_BYTES);
    let mut pace = interval(PACE);
    // Missed records are made up for, so that a busy machine does not change the amount of data.
    pace.set_missed_tick_behavior(MissedTickBehavior::Burst);
    for number in 0_u64.. {
        if stop.is_cancelled() {
            break;
        }
        pace.tick().await;
        let key = (number % KEYS_COUNT).to_string();
        drop(producer.enqueue(Record::to(EVENTS).value(value.clone())).await?);
        drop(
            producer
                .enqueue(Record::to(KEYS).key(key).value(value.clone()))
                .await?,
        );
    }
    Ok(producer.close(Duration::from_secs(30)).await?)
}

async fn read(client: &Client, stop: &CancellationToken) -> Result<()> {
    let group = client.group(GROUP).topics([EVENTS]);
    let mut consumer = group.auto_offset_reset(OffsetReset::Earliest).build().await?;
    let mut commits = interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            _ = commits.tick() => consumer.commit().await?,
            record = consumer.recv() => consumer.mark(&record?),
        }
    }
    Ok(consumer.close(Duration::from_secs(30)).await?)
}

async fn change_topics(client: &Client, stop: &CancellationToken) -> Result<()> {
    let mut ticks = interval(TOPICS_EVERY);
    for number in 0_u64.. {
        ticks.tick().await;
        if stop.is_cancelled() {
            break;
        }
        let name = format!("passing-{number}");
        client
            .admin()
            .create_topic(NewTopic::new(&name).partitions(3))
            .await?;
        client.admin().delete_topic_at_once(name.as_str()).await?;
    }
    Ok(())
}

/// Makes as many metadata changes in minutes as are usual in a week, so that the metadata log is
/// trimmed many times.
async fn change_configs(client: &Client, stop: &CancellationToken) -> Result<()> {
    let alter = async |number: usize| {
        let max_bytes = (1_000_000 + number % 1000).to_string();
        let change = topic_settings([("max.message.bytes", max_bytes)]);
        client.admin().tools().alter_topic_configs(EVENTS, change).await
    };
    iter(1..)
        .take_until(stop.cancelled())
        .map(alter)
        .buffer_unordered(CHANGES_AT_ONCE)
        .try_collect::<()>()
        .await?;
    Ok(())
}

fn open_files(broker: &Broker) -> Result<usize> {
    let Some(pid) = broker.pid() else { return Ok(0) };
    Ok(std::fs::read_dir(format!("/proc/{pid}/fd"))?.count())
}

/// The number and total size of the files in a folder.
#[derive(Default)]
struct Files {
    count: usize,
    bytes: u64,
}

impl Files {
    fn under(folder: &Path) -> Result<Self> {
        let mut files = Self::default();
        for entry in std::fs::read_dir(folder)? {
            // A file may be deleted during the scan.
            if let Ok(metadata) = entry?.metadata() {
                files.count += 1;
                files.bytes += metadata.len();
            }
        }
        Ok(files)
    }
}
