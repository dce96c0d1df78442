//! Compares the speed of small transactions with Apache Kafka's. Java's producer writes a record
//! to each of two partitions and commits, again and again.

use anyhow::{Context, Result, ensure};
use clap::Args;
use tidelog_tests::kafka::java::{self, ClassPath};
use tidelog_tests::python::scratch;

use super::system::System;
use crate::process::Usage;
use crate::table::Table;
use crate::{machine, pace};

const PRODUCERS: [u32; 2] = [1, 32];
const PARTITIONS: u32 = 6;

#[derive(Args)]
pub(crate) struct Options {
    /// Duration of each load, in seconds; a warm-up of the same length precedes it
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=3600))]
    seconds: u32,
    /// How many times each system is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let scratch = scratch()?;
    let jars = ClassPath::kafka(&scratch)?;
    let (sources, classes) = (java::programs().join("committer"), scratch.join("committer-java"));
    let committer = ClassPath::clients(&scratch)?.with_compiled(&sources, &classes)?;
    let mut table = Table::new(["Tidelog", "Kafka"]);
    for round in 1..=options.rounds {
        for is_kafka in [false, true] {
            let system = if is_kafka {
                System::kafka(&jars, &["transaction.state.log.min.isr=2"]).await?
            } else {
                System::tidelog(None).await?
            };
            eprintln!("round {round} of {}: {}", options.rounds, system.name());
            for producers in PRODUCERS {
                let topic = format!("by-{producers}");
                system.create_topic(&topic, PARTITIONS).await?;
                machine::write_back();
                let before = Usage::of(&system.pids())?;
                let took = commit(&committer, &system, &topic, producers, options.seconds)?;
                let used = Usage::of(&system.pids())?.since(before);
                let seconds = f64::from(options.seconds);
                for (what, figure) in [
                    ("transactions/s", took.len() as f64 / seconds),
                    ("p50 ms", pace::percentile(&took, 50)),
                    ("p99 ms", pace::p99(&took)),
                    ("brokers' cores", used.cpu.as_secs_f64() / (2.0 * seconds)),
                ] {
                    table.note(&format!("{producers} producer(s), {what}"), system.name(), figure);
                }
            }
        }
    }
    println!("transactions of two records of 100 bytes, in two partitions; {table}");
    Ok(())
}

/// Runs the producers, and returns the durations of their transactions, in milliseconds.
fn commit(
    committer: &ClassPath,
    system: &System,
    topic: &str,
    producers: u32,
    seconds: u32,
) -> Result<Vec<f64>> {
    let output = committer
        .java(&["-Xmx512M"])
        .args(["Committer", &system.bootstrap()?, topic])
        .args([PARTITIONS, producers, seconds, seconds].map(|number| number.to_string()))
        .output()
        .context("running the Java producers")?;
    ensure!(
        output.status.success() && !output.stdout.is_empty(),
        "the Java producers failed, or committed nothing: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let printed = String::from_utf8(output.stdout)?;
    let micros = printed.lines().map(str::parse::<f64>);
    micros.map(|micros| Ok(micros? / 1000.0)).collect()
}
