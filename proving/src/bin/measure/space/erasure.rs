//! Measures what erasure costs a flood. Floods with and without erasure alternate, each on a fresh
//! cluster. With erasure, a compacted topic is overwritten and topics are deleted all the while, so
//! that every log file must be rewritten.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use tidelog_client::{Client, NewTopic, Record};
use tidelog_tests::cluster::{Cluster, http_get};
use tidelog_tests::wait;
use tokio::task::block_in_place;
use tokio::time::interval;

use super::MIB;
use crate::machine;
use crate::payload::payload;
use crate::table::Table;
use crate::throughput::bench;

const BROKERS: u32 = 3;
const COMPACTED: &str = "people";
const KEYS: u32 = 10;
/// Size of a value, which is large enough for a blob file.
const VALUE_BYTES: usize = 2048;
/// Interval between two values, and the number of values between two deletions of a topic.
const WRITE_EVERY: Duration = Duration::from_millis(100);
const DELETE_EVERY: u32 = 80;
/// Duration of the flood before the measured one, in seconds. It gives the eraser its work.
const WARM_UP_SECONDS: u64 = 10;

/// The options of this measurement.
#[derive(Args)]
pub(crate) struct Options {
    /// Duration of each flood, in seconds
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Number of floods of each kind
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// After the last flood, also measure how long the remaining erasure takes
    #[arg(long)]
    drain: bool,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let mut table = Table::new(["erasing", "alone"]);
    for round in 1..=options.rounds {
        for name in ["alone", "erasing"] {
            machine::fill_page_cache()?;
            let cluster = Cluster::start(BROKERS).await?;
            let client = Client::builder(cluster.bootstrap()).connect().await?;
            let removing = (name == "erasing").then(|| tokio::spawn(remove_steadily(client)));
            flood(&cluster, WARM_UP_SECONDS)?;
            if removing.is_some() {
                wait::until(
                    "every broker to rewrite files",
                    Duration::from_mins(2),
                    async || {
                        ensure!(!pending(&cluster, "bytes")?.contains(&0), "one does not");
                        Ok(())
                    },
                )
                .await?;
            }
            for (line, figure) in flood(&cluster, options.seconds)? {
                table.note(line, name, figure);
            }
            let Some(removing) = removing else { continue };
            if removing.is_finished() {
                removing.await??;
                bail!("the removals ended early");
            }
            removing.abort();
            let left: Vec<_> = pending(&cluster, "bytes")?
                .iter()
                .map(|bytes| bytes / MIB)
                .collect();
            println!("after flood {round}, the brokers' current steps had {left:?} MiB left to rewrite");
            if options.drain && round == options.rounds {
                drain(&cluster).await?;
            }
        }
    }
    println!("floods of {} s; {table}", options.seconds);
    Ok(())
}

fn flood(cluster: &Cluster, seconds: u64) -> Result<[(&'static str, f64); 2]> {
    let seconds = seconds.to_string();
    let words = ["produce", "flood", "--keep", "-p", "6", "--seconds", &seconds];
    let figures = block_in_place(|| bench(cluster, &words))?;
    let number = |value: &serde_json::Value| value.as_f64().context("a figure is missing");
    Ok([
        ("MB/s", number(&figures["mb_per_second"])?),
        ("p99 ms", number(&figures["latency_ms"]["p99"])?),
    ])
}

/// Overwrites keys and deletes topics until it fails or is aborted.
async fn remove_steadily(client: Client) -> Result<()> {
    let admin = client.admin();
    let topic = |name: &str| NewTopic::new(name).partitions(1).replication_factor(BROKERS);
    let compacted = topic(COMPACTED).config("cleanup.policy", "compact");
    admin
        .create_topic(compacted.config("max.compaction.lag.ms", "1000"))
        .await?;
    let producer = client.producer().build().await?;
    let (value, mut ticks) = (payload(VALUE_BYTES), interval(WRITE_EVERY));
    for turn in 0.. {
        let doomed = format!("doomed-{turn}");
        admin.create_topic(topic(&doomed)).await?;
        for number in 0..DELETE_EVERY {
            ticks.tick().await;
            let key = (number % KEYS).to_string();
            let sent =
                [COMPACTED, &doomed].map(|topic| Record::to(topic).key(key.clone()).value(value.clone()));
            futures::future::try_join_all(sent.map(|record| producer.send(record))).await?;
        }
        admin.delete_topic_at_once(doomed.as_str()).await?;
    }
    Ok(())
}

async fn drain(cluster: &Cluster) -> Result<()> {
    let (began, live) = (Instant::now(), super::live_bytes(cluster)? / u64::from(BROKERS));
    wait::until("the erasure to end", Duration::from_hours(1), async || {
        let left = pending(cluster, "partitions")?;
        ensure!(
            left.iter().all(|count| *count == 0),
            "{left:?} partitions are left"
        );
        Ok(())
    })
    .await?;
    let took = began.elapsed().as_secs();
    println!(
        "with {} MiB on each broker, nothing was pending {took} s later",
        live / MIB
    );
    Ok(())
}

/// Returns each broker's metric `tidelog_erasure_pending_{what}`.
fn pending(cluster: &Cluster, what: &str) -> Result<Vec<u64>> {
    let name = format!("tidelog_erasure_pending_{what} ");
    let brokers = cluster.brokers().iter();
    brokers
        .map(|broker| {
            let (_, metrics) = http_get(&broker.http_address(), "/metrics")?;
            let value = metrics.lines().find_map(|line| line.strip_prefix(&name));
            Ok(value.with_context(|| format!("no metric {name}"))?.parse()?)
        })
        .collect()
}
