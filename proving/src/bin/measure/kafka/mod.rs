//! Compares Tidelog with Apache Kafka: three brokers each, three replicas, `acks=all`, the same
//! clients and records. The systems run alternately on one machine, each on a fresh cluster.

pub(crate) mod probe;
pub(crate) mod system;
pub(crate) mod transactions;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use tidelog_tests::kafka::java::ClassPath;
use tidelog_tests::kafka::sources;
use tidelog_tests::python::scratch;

use self::system::{REPLICAS, System};
use crate::librdkafka::{IDEMPOTENT, Performance};
use crate::process::{self, Usage};
use crate::table::Table;
use crate::throughput::bench;
use crate::{machine, pace};

const RECORD_BYTES: u32 = 1024;
const RECORDS: u32 = 300_000;
const PARTITIONS: [u32; 2] = [1, 8];
/// librdkafka's floods have this many times more records, because its clock starts half a second
/// before it requests a producer id, regardless of the broker.
const LIBRDKAFKA_TIMES: u32 = 3;
/// Duration of the light load, which runs before the floods and after the last one.
const PROBING: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(crate) struct Options {
    /// How many records of 1 KiB each flood has; librdkafka sends three times as many
    #[arg(long, default_value_t = RECORDS, value_parser = clap::value_parser!(u32).range(100..1_000_000_000))]
    records: u32,
    /// How many times each system is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

impl Options {
    pub(crate) const fn with_rounds(rounds: u32) -> Self {
        Self {
            records: RECORDS,
            rounds,
        }
    }
}

/// One measurement run of one system.
struct SystemRun<'a> {
    system: System,
    librdkafka: Performance,
    jars: &'a ClassPath,
    records: u32,
    table: &'a mut Table,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let jars = ClassPath::kafka(&scratch()?)?;
    let sources = sources::librdkafka().await?;
    let mut table = Table::new(["Tidelog", "Kafka"]);
    for round in 1..=options.rounds {
        for is_kafka in [false, true] {
            machine::fill_page_cache()?;
            let disk = machine::synced_mb_per_second()?;
            let system = if is_kafka {
                System::kafka(&jars, &[]).await?
            } else {
                System::tidelog(None).await?
            };
            eprintln!("round {round} of {}: {}", options.rounds, system.name());
            let mut system_run = SystemRun {
                librdkafka: Performance::new(sources.clone(), system.bootstrap()?),
                system,
                jars: &jars,
                records: options.records,
                table: &mut table,
            };
            system_run.note("the disk alone, synced writes of 1 MiB, MB/s", disk);
            system_run.run().await?;
        }
    }
    println!(
        "{} records of 1 KiB in each flood, {LIBRDKAFKA_TIMES} times as many by librdkafka; {table}",
        options.records
    );
    Ok(())
}

impl SystemRun<'_> {
    async fn run(&mut self) -> Result<()> {
        self.system.create_topic("quiet", 1).await?;
        self.system.create_topic("warm-up", 8).await?;
        // Not measured: a JVM compiles its hot paths meanwhile.
        self.librdkafka.produce("warm-up", self.records, &[IDEMPOTENT])?;
        self.java("warm-up")?;
        probe::run(&self.system.bootstrap()?, "quiet", 2 * PROBING).await?;
        machine::write_back();
        self.probe("quiet").await?;

        for partitions in PARTITIONS {
            let topic = self.begin_flood("java", partitions).await?;
            let produced = self.java(&topic)?;
            self.note(&format!("Java, {partitions} partition(s), MB/s"), produced);
            if self.system.cluster().is_some() {
                self.own_client(partitions).await?;
            }
        }

        let before = Usage::of(&self.system.pids())?;
        let (mut topic, records) = (String::new(), LIBRDKAFKA_TIMES * self.records);
        for partitions in PARTITIONS {
            topic = self.begin_flood("librdkafka", partitions).await?;
            let produced = self.librdkafka.produce(&topic, records, &[IDEMPOTENT])?;
            self.note(&format!("librdkafka, {partitions} partition(s), MB/s"), produced);
        }
        let used = Usage::of(&self.system.pids())?.since(before);
        self.probe("after a flood").await?;
        let bytes = PARTITIONS.len() as f64 * f64::from(records) * f64::from(RECORD_BYTES);
        self.note(
            "brokers' CPU seconds a GB, librdkafka",
            used.cpu.as_secs_f64() * 1e9 / bytes,
        );
        let written = used.written_bytes as f64 / bytes / f64::from(REPLICAS);
        self.note("bytes written for each byte of a replica", written);
        let memory = process::pss_bytes_of(&self.system.pids())?;
        self.note("memory of all brokers (PSS), MB", memory as f64 / 1e6);
        let read = self.librdkafka.consume(&topic, records, PARTITIONS[1])?;
        self.note("catching up, librdkafka, MB/s", read);
        Ok(())
    }

    /// Creates the topic for a flood, and waits until the previous flood's data is on disk.
    async fn begin_flood(&self, client: &str, partitions: u32) -> Result<String> {
        let topic = format!("{client}-{partitions}");
        self.system.create_topic(&topic, partitions).await?;
        machine::write_back();
        Ok(topic)
    }

    async fn probe(&mut self, when: &str) -> Result<()> {
        let took = probe::run(&self.system.bootstrap()?, "quiet", PROBING).await?;
        self.note(
            &format!("1,000 records/s {when}, p50 ms"),
            pace::percentile(&took, 50),
        );
        self.note(&format!("1,000 records/s {when}, p99 ms"), pace::p99(&took));
        Ok(())
    }

    async fn own_client(&mut self, partitions: u32) -> Result<()> {
        let topic = self.begin_flood("own", partitions).await?;
        let cluster = self.system.cluster().context("Tidelog runs")?;
        let count = self.records.to_string();
        let produced = bench(cluster, &["produce", &topic, "-n", &count, "--seconds", "600"])?;
        let read = bench(cluster, &["consume", &topic])?;
        for (what, figures) in [
            ("Tidelog's client", produced),
            ("catching up, Tidelog's client", read),
        ] {
            let speed = figures["mb_per_second"].as_f64().context("a figure is missing")?;
            self.note(&format!("{what}, {partitions} partition(s), MB/s"), speed);
        }
        Ok(())
    }

    /// Runs Kafka's `ProducerPerformance` with the producer's defaults. Returns MB/s.
    fn java(&self, topic: &str) -> Result<f64> {
        let output = self
            .jars
            .java(&["-Xmx512M"])
            .arg("org.apache.kafka.tools.ProducerPerformance")
            .args(["--bootstrap-server", &self.system.bootstrap()?, "--topic", topic])
            .args(["--num-records", &self.records.to_string(), "--throughput", "-1"])
            .args(["--record-size", &RECORD_BYTES.to_string()])
            .output()
            .context("running ProducerPerformance")?;
        // The last line looks like `500000 records sent, 41234.5 records/sec (40.27 MB/sec), …`.
        let printed = String::from_utf8_lossy(&output.stdout);
        let words: Vec<&str> = printed.lines().last().unwrap_or_default().split(' ').collect();
        ensure!(
            words.len() > 4 && words[0] == self.records.to_string(),
            "not all records came through: {printed}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(words[3].parse::<f64>()? * f64::from(RECORD_BYTES) / 1e6)
    }

    fn note(&mut self, line: &str, figure: f64) {
        self.table.note(line, self.system.name(), figure);
    }
}
