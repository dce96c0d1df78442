//! Floods a topic without queues, and one whose records are shared out by subject among many
//! queues. Each queue must then hand out exactly its records.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tidelog_client::queue::ReceiveOptions;
use tidelog_client::{Client, NewQueue, NewTopic, Record};
use tidelog_tests::cluster::Cluster;

use super::load::{BROKERS, TIMEOUT};
use crate::payload::payload;
use crate::table::Table;
use crate::{machine, process};

const TOPIC: &str = "events";
const RECORD_BYTES: usize = 1024;
/// Records that the producer may have sent without a confirmation, and different values.
const WINDOW: usize = 4096;
/// Number of queues that are created or emptied at once.
const CONCURRENCY: usize = 16;

#[derive(Args)]
pub(crate) struct Options {
    /// Number of queues
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u64).range(1..=10_000))]
    queues: u64,
    /// Number of records for each of them; at most the locks of a partition
    #[arg(long, default_value_t = 600, value_parser = value_parser!(u64).range(1..=2000))]
    records: u64,
    #[arg(long, default_value_t = 6)]
    partitions: u32,
    /// How many times each flood runs
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let names = ["no queue", "with queues"];
    let mut table = Table::new(names);
    for round in 1..=options.rounds {
        for (name, queues) in names.into_iter().zip([0, options.queues]) {
            eprintln!("round {round} of {}: {name}", options.rounds);
            let cluster = Cluster::start(BROKERS).await?;
            let client = &Client::builder(cluster.bootstrap()).connect().await?;
            let topic = NewTopic::new(TOPIC).partitions(options.partitions);
            client
                .admin()
                .create_topic(topic.replication_factor(BROKERS))
                .await?;
            let all = || stream::iter(0..queues).map(anyhow::Ok);
            all()
                .try_for_each_concurrent(CONCURRENCY, |number| create(client, number))
                .await?;
            machine::write_back();
            let (cpu_before, began) = (process::cpu_time(&cluster)?, Instant::now());
            flood(client, options).await?;
            let records = (options.queues * options.records) as f64;
            let (took, cpu) = (
                began.elapsed(),
                process::cpu_time(&cluster)?.saturating_sub(cpu_before),
            );
            table.note("producer, records/s", name, records / took.as_secs_f64());
            table.note(
                "brokers' CPU µs a record",
                name,
                cpu.as_secs_f64() * 1e6 / records,
            );
            table.note(
                "memory (PSS), MB",
                name,
                process::pss_bytes(&cluster)? as f64 / 1e6,
            );
            all()
                .try_for_each_concurrent(CONCURRENCY, |number| check(client, options, number))
                .await?;
            table.note("until all is handed out, s", name, began.elapsed().as_secs_f64());
        }
    }
    println!(
        "{} subjects with {} records of {RECORD_BYTES} bytes each; every queue got exactly its records; {table}",
        options.queues, options.records
    );
    Ok(())
}

async fn create(client: &Client, number: u64) -> Result<()> {
    let queue = NewQueue::new(format!("shop-{number}"), [TOPIC]).config("share.auto.offset.reset", "latest");
    let queue = queue.config("share.filter.subjects", format!("order.*.shop-{number}"));
    client.admin().create_queue(queue).await?;
    Ok(())
}

/// Sends the subjects in turn. The header `number` counts all records.
async fn flood(client: &Client, options: &Options) -> Result<()> {
    let producer = client.producer().build().await?;
    let values: Vec<_> = (0..WINDOW).map(|_| payload(RECORD_BYTES)).collect();
    let records = (0..options.queues * options.records).zip(values.iter().cycle());
    let sends = stream::iter(records).map(|(number, value)| {
        let subject = format!("order.paid.shop-{}", number % options.queues);
        let record = Record::to(TOPIC).header("tidelog.subject", subject);
        producer.send(record.header("number", number.to_string()).value(value.clone()))
    });
    Ok(sends
        .buffer_unordered(WINDOW)
        .try_for_each(async |_| Ok(()))
        .await?)
}

/// Receives all records of a queue, and compares their numbers.
async fn check(client: &Client, options: &Options, queue: u64) -> Result<()> {
    let poll = ReceiveOptions {
        max_messages: 1000,
        lock: Some(Duration::from_hours(1)),
        ..ReceiveOptions::default()
    };
    let (name, deadline, mut numbers) = (format!("shop-{queue}"), Instant::now() + TIMEOUT, Vec::new());
    loop {
        ensure!(
            Instant::now() < deadline,
            "{name} handed out only {} records",
            numbers.len()
        );
        let messages = client.admin().receive(&name, &poll).await?.messages;
        if messages.is_empty() && numbers.len() as u64 >= options.records {
            break;
        }
        for message in messages {
            let number = message
                .record
                .header("number")
                .context("a record has no number")?;
            numbers.push(str::from_utf8(number)?.parse::<u64>()?);
        }
    }
    numbers.sort_unstable();
    let expected = (0..options.records).map(|round| round * options.queues + queue);
    ensure!(
        numbers.into_iter().eq(expected),
        "{name} handed out other records than its own"
    );
    Ok(())
}
