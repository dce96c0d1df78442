//! Compares Tidelog with NATS, RabbitMQ's streams and Apache Kafka, for senders that wait for each
//! acknowledgement and for a flood. The systems take turns, each on a fresh cluster.
//!
//! - `contender`: a running system, and its client
//! - `load`: starts a load program, and takes its result
//! - `own_client`: the load program for Tidelog's client. The others are in `tests/clients/peers`

mod contender;
pub(crate) mod load;
pub(crate) mod own_client;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use tidelog_client::Client;

use self::contender::{Contender, System};
use self::load::{Figures, Load, RECORD_BYTES};
use crate::process::Usage;
use crate::table::Table;
use crate::{kafka, machine, pace, plot};

const MANY_LINE: &str = "32 senders, records/s";
/// Seconds of each load before a JVM is measured, in which it compiles its hot paths.
const JVM_WARM_UP_SECONDS: u64 = 10;

#[derive(Args)]
pub(crate) struct Options {
    /// The systems to measure; the ratios compare the first with each other one
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "tidelog,librdkafka,nats,rabbitmq,kafka"
    )]
    systems: Vec<System>,
    /// Also measure the brokers of this `tidelog` program
    #[arg(long, value_name = "PROGRAM")]
    against: Option<PathBuf>,
    /// The parts to run
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "many,lone,flood,kafka"
    )]
    loads: Vec<Part>,
    /// How many times each system is measured
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of each load, in seconds
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u64).range(1..=120))]
    seconds: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// 32 connections and logs, with 3 records in flight each
    Many,
    /// 1,000 records a second to one log, with a consumer
    Lone,
    /// A flood of one log: alone, and beside the lone records
    Flood,
    /// All of `measure kafka`, if Kafka is among the systems. Only --rounds applies to it
    Kafka,
}

/// One round of one system.
struct Turn<'a> {
    contender: Contender,
    seconds: u64,
    table: &'a mut Table,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let mut systems = options.systems.clone();
    systems.extend(options.against.is_some().then_some(System::Other));
    for (index, system) in systems.iter().enumerate() {
        ensure!(
            !systems[..index].contains(system),
            "--systems names {} twice",
            system.name()
        );
    }
    let mut table = Table::new(systems.iter().map(|system| system.name()));
    for round in 1..=options.rounds {
        for &system in &systems {
            eprintln!("round {round} of {}: {}", options.rounds, system.name());
            machine::fill_page_cache()?;
            let sync_ms = machine::small_sync_ms()?;
            table.note("the disk alone: a sync of 4 KiB, ms", system.name(), sync_ms);
            let speed = machine::synced_mb_per_second()?;
            table.note("the disk alone: synced MB/s", system.name(), speed);
            let starting = Contender::start(system, options.against.as_deref());
            let mut turn = Turn {
                contender: starting.await.context(system.name())?,
                seconds: options.seconds,
                table: &mut table,
            };
            turn.run(&options.loads).await.context(system.name())?;
        }
    }
    println!(
        "records of {RECORD_BYTES} bytes, {} s for each load; {table}",
        options.seconds
    );
    println!("Only Tidelog fsyncs before it acknowledges. RabbitMQ's client consumes at a follower.");
    plot::print_bars(
        "32 senders that wait for acknowledgements",
        "records/s",
        &table.medians(MANY_LINE),
    );
    if options.loads.contains(&Part::Kafka) && systems.contains(&System::Kafka) {
        kafka::measure(&kafka::Options::with_rounds(options.rounds)).await?;
    }
    Ok(())
}

impl Turn<'_> {
    async fn run(&mut self, parts: &[Part]) -> Result<()> {
        let warm_up = match self.contender.system {
            System::Kafka => JVM_WARM_UP_SECONDS,
            _ => 1,
        };
        for (load, log) in [(Load::MANY, "many"), (Load::PACED, "warm-up")] {
            self.contender.prepare(load, log, warm_up).await?.run().await?;
        }
        if parts.contains(&Part::Lone) {
            let (figures, cpu_us) = self.alone(Load::PACED, "lone").await?;
            self.note_latencies("a lone record", &figures);
            self.note("a lone record, brokers' CPU µs", cpu_us);
            self.first_record("lone-0").await?;
        }
        if parts.contains(&Part::Many) {
            let (figures, cpu_us) = self.alone(Load::MANY, "many").await?;
            self.note(MANY_LINE, figures.records as f64 / self.seconds as f64);
            self.note("32 senders, brokers' CPU µs a record", cpu_us);
        }
        if parts.contains(&Part::Flood) {
            self.floods().await?;
        }
        Ok(())
    }

    /// Also returns the brokers' CPU time for each record, in microseconds.
    async fn alone(&self, load: Load, log: &str) -> Result<(Figures, f64)> {
        let prepared = self.contender.prepare(load, log, self.seconds).await?;
        machine::settle()?;
        let before = Usage::of(&self.contender.pids())?;
        let figures = prepared.run().await?;
        let cpu = Usage::of(&self.contender.pids())?.since(before).cpu;
        let cpu_us = cpu.as_secs_f64() * 1e6 / figures.records as f64;
        Ok((figures, cpu_us))
    }

    async fn floods(&mut self) -> Result<()> {
        let (alone, _) = self.alone(Load::FLOOD, "flood").await?;
        let flood = self.contender.prepare(Load::FLOOD, "loud", self.seconds).await?;
        let paced = self.contender.prepare(Load::PACED, "quiet", self.seconds).await?;
        machine::settle()?;
        let (flood, paced) = tokio::try_join!(flood.run(), paced.run())?;
        self.note_latencies("beside a flood", &paced);
        let megabytes = alone.records as f64 * RECORD_BYTES as f64 / 1e6;
        self.note("a flood of one log, MB/s", megabytes / self.seconds as f64);
        let kept = flood.records as f64 / alone.records as f64;
        self.note("the flood beside the lone records, % of that", 100.0 * kept);
        Ok(())
    }

    /// Times a new client of Tidelog, from its connecting to its first record.
    async fn first_record(&mut self, topic: &str) -> Result<()> {
        let Some(bootstrap) = self.contender.own_bootstrap() else {
            return Ok(());
        };
        let mut took = Vec::new();
        for _ in 0..9 {
            let began = Instant::now();
            let client = Client::builder(bootstrap.clone()).connect().await?;
            let mut consumer = client.consumer().topic(topic, 0).build().await?;
            consumer.recv().await?;
            took.push(1000.0 * began.elapsed().as_secs_f64());
        }
        self.note(
            "from connecting to the first record, ms",
            pace::percentile(&took, 50),
        );
        Ok(())
    }

    fn note_latencies(&mut self, when: &str, figures: &Figures) {
        for (until, took) in [
            ("acknowledged", &figures.acknowledged_ms),
            ("consumed", &figures.delivered_ms),
        ] {
            for percent in [50, 99] {
                self.note(
                    &format!("{when}, {until}, p{percent} ms"),
                    pace::percentile(took, percent),
                );
            }
        }
    }

    fn note(&mut self, line: &str, figure: f64) {
        self.table.note(line, self.contender.system.name(), figure);
    }
}
