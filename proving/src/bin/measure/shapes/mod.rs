//! Loads as production has them: keyed records over many partitions, readers of quiet partitions,
//! and lone records. `loads` runs at every system, and `own_client` only at Tidelog.

mod loads;
mod own_client;
mod turn;

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::ValueEnum;
use tidelog_proving::others::programs;
use tidelog_tests::cluster::binary;
use tidelog_tests::kafka::java::ClassPath;
use tidelog_tests::python::scratch;

use self::turn::{CPU, Rows, Turn};
use crate::kafka::system::System;
use crate::machine;
use crate::sick::fault::{self, Site};
use crate::table::Table;

const KAFKA: &str = "Kafka";
/// Kafka is warm once a run takes at least this part of the CPU time of the run before it.
const SETTLED: f64 = 0.9;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Shape {
    /// Brokers without a client
    Idle,
    /// 1,000 records a second to one partition, beside a probe that only syncs
    Lone,
    /// 100 keyed records a second, and a member of Tidelog's client
    Reader,
    /// 100 keyed records a second, and a member of Java's client
    JavaReader,
    /// 5,000 keyed records a second by librdkafka with linger.ms=1, to a consumer
    Paced,
    /// 50 keyed producers of librdkafka, with 100 records a second each
    Producers,
    /// Keyed records by `tidelog produce`
    Flood,
    /// A keyed flood by librdkafka
    LibrdkafkaFlood,
    /// Like lone, after the floods
    LoneAgain,
    /// librdkafka reads what the loads before it wrote, while 2,000 records a second arrive
    Drain,
    /// librdkafka's flood at a topic that keeps 64 MiB
    Retention,
}

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Only these loads
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Shape>,
    /// Partition counts; each has its own clusters
    #[arg(long, value_delimiter = ',', default_value = "10,300,3000", value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Vec<u32>,
    /// Also measure another `tidelog`, with its own client
    #[arg(long, value_name = "PROGRAM")]
    against: Option<PathBuf>,
    /// How many times each `tidelog` is measured
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// How many times Apache Kafka is measured; 0 leaves it out [default: --rounds]
    #[arg(long)]
    kafka_rounds: Option<u32>,
    /// Most runs of each load that warm Kafka's JVMs
    #[arg(long, default_value_t = 10)]
    warm_ups: u32,
    /// Duration of each load
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Number of records in the flood of `tidelog produce`
    #[arg(long, default_value_t = 400_000, value_parser = clap::value_parser!(u64).range(1..))]
    records: u64,
    /// Delay each round trip by 1 ms, and each sync by 2 ms; needs root
    #[arg(long)]
    cloud: bool,
    /// Set once this program runs in its network namespace
    #[arg(long, hide = true)]
    load_program: Option<PathBuf>,
}

struct Run<'a> {
    options: &'a Options,
    load_program: PathBuf,
    jars: ClassPath,
    site: Option<Site>,
    input: File,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let jars = ClassPath::kafka(&scratch()?)?;
    let load_program = match &options.load_program {
        Some(built) => built.clone(),
        None if options.cloud => return fault::enter_namespace(&programs::build_load("peers").await?),
        None => programs::build_load("peers").await?,
    };
    let site = if options.cloud {
        Some(Site::cloud().await?)
    } else {
        None
    };
    let run = Run {
        options,
        load_program,
        jars,
        site,
        input: own_client::input(options.records)?,
    };
    let mut builds = vec![("Tidelog", binary()?)];
    builds.extend(options.against.clone().map(|other| ("the other", other)));
    let kafka_rounds = options.kafka_rounds.unwrap_or(options.rounds);
    for &partitions in &options.partitions {
        let names = builds.iter().map(|(name, _)| *name);
        let mut table = Table::new(names.chain((kafka_rounds > 0).then_some(KAFKA)));
        for (name, program) in (0..options.rounds).flat_map(|_| &builds) {
            let turn = run.start(Some(program), partitions).await?;
            for shape in run.shapes() {
                note(&mut table, name, shape, run_shape(&turn, shape).await?);
            }
        }
        if kafka_rounds > 0 {
            let turn = run.start(None, partitions).await?;
            for shape in run.shapes() {
                run.warm_up(&turn, shape).await?;
                for _ in 0..kafka_rounds {
                    note(&mut table, KAFKA, shape, run_shape(&turn, shape).await?);
                }
            }
        }
        println!("{partitions} partitions, {table}");
    }
    Ok(())
}

impl Run<'_> {
    fn shapes(&self) -> Vec<Shape> {
        crate::sick::chosen(&self.options.only)
    }

    /// Starts a cluster of a `tidelog` program, or else of Kafka.
    async fn start<'a>(&'a self, program: Option<&'a Path>, partitions: u32) -> Result<Turn<'a>> {
        machine::fill_page_cache()?;
        let launcher = self.site.as_ref().map(Site::launcher);
        let system = if program.is_some() {
            System::tidelog_through(launcher.as_deref(), program).await?
        } else {
            let properties = [
                "log.retention.check.interval.ms=1000",
                "group.initial.rebalance.delay.ms=0",
            ];
            System::kafka_through(launcher.as_deref(), &self.jars, &properties).await?
        };
        let turn = Turn {
            system,
            program,
            partitions,
            load_program: &self.load_program,
            jars: &self.jars,
            seconds: self.options.seconds,
            input: &self.input,
            records: self.options.records,
        };
        turn.create_topics().await?;
        if let Some(site) = &self.site {
            for pid in turn.system.pids() {
                site.slow_syncs(pid)?;
            }
        }
        Ok(turn)
    }

    async fn warm_up(&self, turn: &Turn<'_>, shape: Shape) -> Result<()> {
        let mut before = f64::INFINITY;
        for _ in 0..self.options.warm_ups {
            let rows = run_shape(turn, shape).await?;
            match rows.iter().find(|(line, _)| line == CPU) {
                Some((_, cpu)) if *cpu < SETTLED * before => before = *cpu,
                _ => return Ok(()),
            }
        }
        println!(
            "{} partitions, {shape:?}: Kafka's CPU time did not settle",
            turn.partitions
        );
        Ok(())
    }
}

async fn run_shape(turn: &Turn<'_>, shape: Shape) -> Result<Rows> {
    match shape {
        Shape::Idle => loads::idle(turn).await,
        Shape::Lone | Shape::LoneAgain => loads::lone(turn).await,
        Shape::Reader => own_client::reader(turn).await,
        Shape::JavaReader => loads::java_reader(turn).await,
        Shape::Paced => {
            turn.keyed(1, &["--rate=5000", "--linger-ms=1", "--read=end"])
                .await
        }
        Shape::Producers => turn.keyed(50, &["--rate=5000"]).await,
        Shape::Flood => own_client::flood(turn).await,
        Shape::LibrdkafkaFlood => turn.keyed(1, &[]).await,
        Shape::Drain => turn.keyed(1, &["--rate=2000", "--read=beginning"]).await,
        Shape::Retention => loads::at_retention(turn).await,
    }
}

fn note(table: &mut Table, system: &str, shape: Shape, rows: Rows) {
    for (line, figure) in rows {
        table.note(&format!("{shape:?}: {line}"), system, figure);
    }
}
