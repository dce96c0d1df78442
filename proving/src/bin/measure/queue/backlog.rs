//! Compares a queue with a large backlog and a queue with a small one. Each has its own cluster.
//! Both topics get the same number of records, so that the storage's caches are equally full, and
//! only the start of the queue differs.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, value_parser};

use super::load::{BACKLOG, PREFETCH, Tally, Workers};
use super::tidelog::Tidelog;
use crate::table::Table;
use crate::{machine, process};

/// Number of records between two reports of progress.
const STEP_RECORDS: u64 = 500_000;

#[derive(Args)]
pub(crate) struct Options {
    /// Number of records in the large backlog
    #[arg(long, default_value_t = 10_000_000)]
    large: u64,
    /// Number of records in the small backlog
    #[arg(long, default_value_t = 200_000)]
    small: u64,
    /// Size of a record, in bytes; the disk holds six copies of the large backlog
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u16).range(1..))]
    record_bytes: u16,
    /// Number of workers, with a prefetch of 100
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=100))]
    workers: u16,
    /// Duration of each load, in seconds
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u64).range(1..=120))]
    seconds: u64,
    /// How many times each queue is measured
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let Options {
        large,
        small,
        record_bytes,
        ..
    } = *options;
    let workers = Workers {
        count: options.workers.into(),
        prefetch: PREFETCH,
    };
    let least = workers.least_backlog();
    ensure!(
        (least..=large).contains(&small),
        "--small must be between {least} and --large"
    );

    // Both start before memory is read, because their brokers share the program's pages.
    let start = || Tidelog::start(record_bytes.into());
    let clusters = [
        ("large backlog", large, start().await?),
        ("small backlog", small, start().await?),
    ];
    let mut table = Table::new(clusters.iter().map(|(name, ..)| *name));
    for (name, backlog, tidelog) in &clusters {
        table.note("memory without records (PSS), MB", name, memory_mb(tidelog)?);
        produce(tidelog, large - backlog, "before the queue").await?;
        tidelog.create_queue(BACKLOG, "latest").await?;
        produce(tidelog, *backlog, "into the queue").await?;
        table.note("memory before the first worker, MB", name, memory_mb(tidelog)?);
        // This load is the warm-up.
        work(tidelog, workers, options).await?;
    }
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        for (name, _, tidelog) in &clusters {
            let tally = work(tidelog, workers, options).await?;
            table.note("memory after work, MB", name, memory_mb(tidelog)?);
            table.note(&format!("{workers}: records/s"), name, tally.records_per_second());
            table.note("brokers' CPU µs a record", name, tally.cpu_micros_per_record());
        }
    }
    println!(
        "backlogs of {large} and {small} records of {record_bytes} bytes, in topics of equal size; {table}"
    );
    Ok(())
}

/// Runs a load whose passes are as short in both queues. Finished records are replaced after each
/// pass, so that the backlog keeps its size.
async fn work(tidelog: &Tidelog, workers: Workers, options: &Options) -> Result<Tally> {
    let run = async |pass| {
        machine::write_back();
        let tally = tidelog.work(BACKLOG, pass).await?;
        tidelog.produce(tally.records).await?;
        Ok(tally)
    };
    workers
        .work(options.small, Duration::from_secs(options.seconds), run)
        .await
}

async fn produce(tidelog: &Tidelog, records: u64, place: &str) -> Result<()> {
    for done in (0..records).step_by(STEP_RECORDS as usize) {
        eprintln!("producing {place}: {done} of {records} records");
        tidelog.produce(STEP_RECORDS.min(records - done)).await?;
    }
    Ok(())
}

fn memory_mb(tidelog: &Tidelog) -> Result<f64> {
    Ok(process::pss_bytes_of(&tidelog.pids())? as f64 / 1e6)
}
