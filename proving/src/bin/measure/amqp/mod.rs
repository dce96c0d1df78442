//! Compares Tidelog's AMQP with RabbitMQ's quorum queues. Each system has three brokers, and they
//! take turns at every load.

mod loads;
mod rows;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use tidelog_proving::others::rabbitmq;
use tidelog_proving::others::servers::Servers;
use tidelog_tests::cluster::{Cluster, READY};

use crate::table::Table;
use crate::{machine, process};
use loads::Loads;
use rows::Row;

/// Time before memory is read, in which RabbitMQ's idle processes collect their garbage.
const REST: Duration = Duration::from_secs(8);
const RABBITMQ: &str = "RabbitMQ";

#[derive(Args)]
pub(crate) struct Options {
    /// The rows to measure; all by default
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Row>,
    /// The systems to measure
    #[arg(long, value_enum, value_delimiter = ',', default_value = "tidelog,rabbitmq")]
    systems: Vec<System>,
    /// Also measure another `tidelog`
    #[arg(long, value_name = "PROGRAM")]
    against: Option<PathBuf>,
    /// Take about five minutes: one round, a backlog of 100,000, and 300 queues
    #[arg(long)]
    short: bool,
    /// How many times each system is measured [default: 3]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// Duration of each load, in seconds; consumers also stop at the backlog's end
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// Number of messages in the backlog [default: 300000]
    #[arg(long, value_parser = value_parser!(u32).range(10_000..))]
    backlog: Option<u32>,
    /// Number of other queues in the row many-queues [default: 3000]
    #[arg(long)]
    queues: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum System {
    Tidelog,
    Rabbitmq,
}

enum Contender {
    Tidelog(&'static str, Cluster),
    Rabbitmq(Servers),
}

struct Comparison {
    loads: Loads,
    table: Table,
    backlog: u32,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let size = |chosen: Option<u32>, short: u32, full: u32| {
        chosen.unwrap_or(if options.short { short } else { full })
    };
    let (rounds, queues) = (size(options.rounds, 1, 3), size(options.queues, 300, 3000));
    let backlog = size(options.backlog, 100_000, 300_000);
    let mut rows = Row::value_variants().to_vec();
    rows.retain(|row| options.rows.is_empty() || options.rows.contains(row));
    let contenders = start(options).await?;
    let mut comparison = Comparison {
        loads: Loads::start(options.seconds)?,
        table: Table::new(contenders.iter().map(Contender::name)),
        backlog,
    };
    // Memory comes first, because a load leaves free memory behind that connections would reuse.
    if rows.contains(&Row::Idle) {
        for contender in &contenders {
            comparison.idle_memory(contender).await?;
        }
    }
    let mut timed = rows.clone();
    timed.retain(|row| !matches!(row, Row::Idle | Row::ManyQueues));
    if !timed.is_empty() {
        comparison.take_turns(&contenders, &timed, rounds).await?;
    }
    if rows.contains(&Row::ManyQueues) {
        // Resting queues take CPU, so each system ends before the next one gets its queues.
        for contender in contenders {
            comparison.among_queues(&contender, queues, rounds).await?;
        }
    }
    let table = &comparison.table;
    println!("messages of 1 KiB, a backlog of {backlog}, {queues} queues as \"many\"; {table}");
    for (line, aim) in rows.into_iter().flat_map(Row::lines) {
        if let [(_, ours), (RABBITMQ, theirs), ..] = table.medians(line)[..] {
            println!("{line}: {}", aim.verdict(ours / theirs));
        }
    }
    Ok(())
}

async fn start(options: &Options) -> Result<Vec<Contender>> {
    let mut contenders = Vec::new();
    if options.systems.contains(&System::Tidelog) {
        contenders.push(start_tidelog("Tidelog", None).await?);
    }
    if options.systems.contains(&System::Rabbitmq) {
        let nodes = rabbitmq::start(rabbitmq::Protocol::Amqp).await?;
        contenders.push(Contender::Rabbitmq(nodes));
    }
    if let Some(program) = &options.against {
        contenders.push(start_tidelog("the other", Some(program)).await?);
    }
    Ok(contenders)
}

async fn start_tidelog(name: &'static str, program: Option<&Path>) -> Result<Contender> {
    let mut cluster = Cluster::prepare(3, false, &tidelog_tests::amqp::LISTEN)?;
    (1..=3).for_each(|id| cluster.broker(id).run_program(program));
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Ok(Contender::Tidelog(name, cluster))
}

impl Comparison {
    async fn idle_memory(&mut self, contender: &Contender) -> Result<()> {
        let (load, count) = Row::Idle.load(self.backlog);
        // The first connections also load code.
        self.run(contender, (load, 0)).await?;
        let before = contender.resting_mb().await?;
        self.run(contender, (load, count)).await?;
        let after = contender.resting_mb().await?;
        self.run(contender, (load, 0)).await?;
        self.note(contender, Row::Idle, &[after, after - before])
    }

    async fn take_turns(&mut self, contenders: &[Contender], rows: &[Row], rounds: u32) -> Result<()> {
        machine::fill_page_cache()?;
        for contender in contenders {
            eprintln!("{}: warming up", contender.name());
            self.run(contender, Row::Consume.load(self.backlog / 3)).await?;
        }
        for round in 1..=rounds {
            eprintln!("round {round} of {rounds}");
            for row in rows {
                for contender in contenders {
                    self.take_turn(contender, *row).await?;
                }
            }
        }
        Ok(())
    }

    async fn among_queues(&mut self, contender: &Contender, queues: u32, rounds: u32) -> Result<()> {
        eprintln!("{}: declaring {queues} queues", contender.name());
        self.run(contender, ("add-queues", queues)).await?;
        for _ in 0..rounds {
            self.take_turn(contender, Row::ManyQueues).await?;
        }
        Ok(())
    }

    async fn take_turn(&mut self, contender: &Contender, row: Row) -> Result<()> {
        // The last load has just deleted its queues.
        machine::settle()?;
        let figures = self.run(contender, row.load(self.backlog)).await?;
        self.note(contender, row, &figures)
    }

    async fn run(&mut self, contender: &Contender, (load, count): (&str, u32)) -> Result<Vec<f64>> {
        let figures = self.loads.run(load, count, &contender.addresses()?).await;
        figures.context(contender.name())
    }

    fn note(&mut self, contender: &Contender, row: Row, figures: &[f64]) -> Result<()> {
        ensure!(figures.len() == row.lines().len(), "a load returned {figures:?}");
        for ((line, _), figure) in row.lines().iter().zip(figures) {
            self.table.note(line, contender.name(), *figure);
        }
        Ok(())
    }
}

impl Contender {
    const fn name(&self) -> &'static str {
        match self {
            Self::Tidelog(name, _) => name,
            Self::Rabbitmq(_) => RABBITMQ,
        }
    }

    fn addresses(&self) -> Result<String> {
        match self {
            Self::Tidelog(_, cluster) => {
                let addresses = cluster.brokers().iter().map(|broker| broker.bound("amqp"));
                Ok(addresses.collect::<Result<Vec<_>>>()?.join(","))
            }
            Self::Rabbitmq(nodes) => Ok(nodes.addresses()),
        }
    }

    async fn resting_mb(&self) -> Result<f64> {
        tokio::time::sleep(REST).await;
        let pids = match self {
            Self::Tidelog(_, cluster) => process::pids(cluster),
            Self::Rabbitmq(nodes) => nodes.pids(),
        };
        Ok(process::pss_bytes_of(&pids)? as f64 / 1e6)
    }
}
