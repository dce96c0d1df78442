//! Tests that others wrote for Kafka's brokers, run against three brokers of this program: what a
//! client is used to, they decide. Run by `cargo xtask judges`.
//!
//! Each judge has a list in `tests/judges`: which of its tests are to pass, and why the others do
//! not run.

mod brokers;
mod by_name;
mod crates;
mod franz_go;
mod kafka_python;
mod librdkafka;
mod list;
mod node;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, ValueEnum};
use tidelog_tests::kafka::sources;

#[derive(Parser)]
struct Args {
    /// Whose tests; everybody's without one
    #[arg(value_enum)]
    judges: Vec<Judge>,
    /// Only tests whose names begin so; repeatable
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Judge {
    /// The C client, on which those of Python, Go, Node and .NET are built
    Librdkafka,
    /// The Rust client that is built on it
    Rdkafka,
    /// A Rust client that speaks the protocol by itself
    Rskafka,
    /// The Python client that does
    KafkaPython,
    /// A Go client, also with connections that break at random
    FranzGo,
    /// Our scripts for kafkajs and @platformatic/kafka
    Node,
}

#[tokio::main]
async fn main() -> ExitCode {
    tidelog_tests::report(run().await)
}

async fn run() -> Result<()> {
    let args = Args::parse();
    let folder = sources::folder()?;
    let judges = if args.judges.is_empty() {
        Judge::value_variants()
    } else {
        &args.judges
    };
    for judge in judges {
        match judge {
            Judge::Librdkafka => librdkafka::judge(&args.only).await?,
            Judge::Rdkafka => crates::RDKAFKA.judge(&folder, &args.only).await?,
            Judge::Rskafka => crates::RSKAFKA.judge(&folder, &args.only).await?,
            Judge::KafkaPython => kafka_python::judge(&folder, &args.only).await?,
            Judge::FranzGo => franz_go::judge(&folder, &args.only).await?,
            Judge::Node => node::judge(&folder, &args.only).await?,
        }
    }
    Ok(())
}
