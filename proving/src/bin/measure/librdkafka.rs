//! Compares the throughput of librdkafka and Tidelog's own client. They run alternately against the
//! same brokers, with the same batch size.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tidelog_client::{Client, NewTopic};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::{self, sources};

use crate::throughput::bench;

const BROKERS: u32 = 3;
const PARTITIONS: u32 = 6;
/// librdkafka settings that match Tidelog's defaults: the batch size, and the number of records
/// that `tidelog bench produce` has in flight.
const LIKE_OURS: [&str; 2] = ["batch.size=262144", "queue.buffering.max.messages=4096"];
/// The library's default. `rdkafka_performance` raises it to a second, which keeps keyless records
/// on one partition for two seconds at a time.
const LINGER: &str = "linger.ms=5";
pub(crate) const IDEMPOTENT: &str = "enable.idempotence=true";

/// Runs librdkafka's own benchmark program, `rdkafka_performance`.
pub(crate) struct Performance {
    sources: PathBuf,
    brokers: String,
}

/// The results of one client, in MB/s.
struct Figures {
    client_name: &'static str,
    produced: Vec<f64>,
    read: Vec<f64>,
}

pub(crate) async fn measure(records: u32, rounds: u32) -> Result<()> {
    let sources = sources::librdkafka().await?;
    let mut cluster = Cluster::prepare(BROKERS, false, &[])?;
    (1..=BROKERS).try_for_each(|id| cluster.broker(id).serve_kafka())?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let brokers = kafka::addresses(&cluster)?;
    let performance = Performance::new(sources, brokers);
    let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();

    let names = ["Tidelog's client", "librdkafka", "librdkafka, idempotent"];
    let mut figures = names.map(|client_name| Figures {
        client_name,
        produced: Vec::new(),
        read: Vec::new(),
    });
    let count = records.to_string();
    for round in 0..rounds {
        for (at, figures) in figures.iter_mut().enumerate() {
            let topic = format!("round-{round}-{at}");
            let layout = NewTopic::new(&topic).partitions(PARTITIONS);
            admin.create_topic(layout.replication_factor(BROKERS)).await?;
            let (produced, read) = if at == 0 {
                let produce = [
                    "produce",
                    &topic,
                    "--records",
                    &count,
                    "--seconds",
                    "600",
                    "--keep",
                ];
                (ours(&cluster, &produce)?, ours(&cluster, &["consume", &topic])?)
            } else {
                let settings = if at == 1 { &[][..] } else { &[IDEMPOTENT] };
                let produced = performance.produce(&topic, records, &[&LIKE_OURS, settings].concat())?;
                (produced, performance.consume(&topic, records, PARTITIONS)?)
            };
            figures.produced.push(produced);
            figures.read.push(read);
            admin.delete_topic_at_once(topic.as_str()).await?;
        }
    }
    println!("{records} records of 1 KiB, MB/s, median of {rounds} rounds (least to most):");
    for Figures {
        client_name,
        produced,
        read,
    } in &mut figures
    {
        println!(
            "{client_name}: produces {}, reads {}",
            spread(produced),
            spread(read)
        );
    }
    Ok(())
}

fn ours(cluster: &Cluster, words: &[&str]) -> Result<f64> {
    let figures = bench(cluster, words)?;
    figures["mb_per_second"].as_f64().context("a figure is missing")
}

impl Performance {
    pub(crate) fn new(sources: PathBuf, brokers: String) -> Self {
        Self { sources, brokers }
    }

    /// Sends records of 1 KiB with `acks=all`. Returns MB/s.
    pub(crate) fn produce(&self, topic: &str, count: u32, settings: &[&str]) -> Result<f64> {
        let settings = [LINGER]
            .iter()
            .chain(settings)
            .flat_map(|setting| ["-X", setting]);
        let settings: Vec<&str> = settings.collect();
        self.run(
            "-P",
            topic,
            count,
            &[&["-s", "1024", "-a", "-1"], &settings[..]].concat(),
        )
    }

    /// Reads a topic from its beginning. Returns MB/s.
    pub(crate) fn consume(&self, topic: &str, count: u32, partitions: u32) -> Result<f64> {
        let partitions: Vec<String> = (0..partitions).map(|partition| partition.to_string()).collect();
        let partitions = partitions.iter().flat_map(|partition| ["-p", partition]);
        let words: Vec<&str> = partitions.chain(["-o", "beginning"]).collect();
        self.run("-C", topic, count, &words)
    }

    /// Runs the program, and parses MB/s from its last report: `… and 71.23 MB/s, …` or `… (71.23
    /// MB/s)`.
    fn run(&self, mode: &str, topic: &str, count: u32, words: &[&str]) -> Result<f64> {
        let count = &count.to_string();
        let output = Command::new(self.sources.join("examples/rdkafka_performance"))
            .args([mode, "-b", &self.brokers, "-t", topic, "-c", count])
            .args(words)
            .env("LD_LIBRARY_PATH", self.sources.join("src"))
            .output()
            .context("running rdkafka_performance")?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let last = printed.lines().rfind(|line| line.contains(" MB/s"));
        let last = last.with_context(|| format!("rdkafka_performance {mode} tells no figure: {printed}"))?;
        ensure!(last.contains(count), "not all records came through: {last}");
        let (before, _) = last.split_once(" MB/s").context("a figure")?;
        let figure = before.rsplit([' ', '(']).next();
        Ok(figure.context("a figure")?.parse()?)
    }
}

fn spread(figures: &mut [f64]) -> String {
    figures.sort_by(f64::total_cmp);
    let of = |at: usize| figures[at].round();
    format!(
        "{} ({} to {})",
        of(figures.len() / 2),
        of(0),
        of(figures.len() - 1)
    )
}
