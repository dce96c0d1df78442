//! Puts an urgent record, or one of a quiet tenant, behind a large backlog. A worker then takes one
//! record at a time, and counts those that it gets first.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use tidelog_client::{NewQueue, Record, Worker};

use super::load::{BACKLOG, TIMEOUT};
use super::tidelog::Tidelog;
use crate::table::Table;

const COLUMN: &str = "Tidelog";
const RECORD_BYTES: usize = 1024;
/// Each queue's name, its config, and the header that lets a record overtake in it.
const QUEUES: [(&str, Pair, Pair); 2] = [
    ("urgent", ("share.priority.max", "9"), ("tidelog.priority", "9")),
    ("quiet", ("share.fair", "header:tenant"), ("tenant", "quiet")),
];
/// Time for which the worker is busy with a record.
const JOB: Duration = Duration::from_millis(20);

/// A name and a value.
type Pair = (&'static str, &'static str);

#[derive(Args)]
pub(crate) struct Options {
    /// Number of records in the backlog
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u64).range(100_000..))]
    records: u64,
    /// Number of records that overtake it in each queue
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..=1000))]
    rounds: u32,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let tidelog = Tidelog::start(RECORD_BYTES).await?;
    let client = tidelog.client();
    let mut workers = Vec::new();
    for (name, (config, value), _) in QUEUES {
        let queue = NewQueue::new(name, [BACKLOG])
            .config("share.auto.offset.reset", "latest")
            .config(config, value);
        client.admin().create_queue(queue).await?;
        workers.push(client.queue(name).build().await?);
    }
    eprintln!("producing {} records", options.records);
    tidelog.produce(options.records).await?;

    let producer = client.producer().build().await?;
    let mut table = Table::new([COLUMN]);
    for round in 0..options.rounds {
        for ((name, _, (header, value)), worker) in QUEUES.into_iter().zip(&workers) {
            // The record arrives while the worker is busy with one of the backlog.
            let current = worker.recv().await?;
            let marker = format!("{name} {round}");
            let record = Record::to(BACKLOG).header(header, value).value(marker.clone());
            producer.send(record).await?;
            tokio::time::sleep(JOB).await;
            current.accept().await?;
            let began = Instant::now();
            let before = count_until(worker, &marker).await.context(name)?;
            let when = if round == 0 {
                "right after the flood"
            } else {
                "later"
            };
            table.note(
                &format!("{name}, {when}: records before it"),
                COLUMN,
                before as f64,
            );
            let waited_ms = began.elapsed().as_secs_f64() * 1e3;
            table.note(&format!("{name}, {when}: ms after the job"), COLUMN, waited_ms);
        }
    }
    println!(
        "behind {} records of {RECORD_BYTES} bytes; {table}",
        options.records
    );
    Ok(())
}

/// Accepts records up to the one with this value, and returns the number of those before it.
async fn count_until(worker: &Worker, marker: &str) -> Result<u64> {
    let (deadline, mut before) = (Instant::now() + TIMEOUT, 0);
    loop {
        let message = worker.recv().await?;
        let is_marker = message.value.as_deref() == Some(marker.as_bytes());
        message.accept().await?;
        if is_marker {
            return Ok(before);
        }
        before += 1;
        ensure!(Instant::now() < deadline, "{before} records came before it");
    }
}
