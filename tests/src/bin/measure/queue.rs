//! Measures a queue on three brokers: the time from produce to worker, and how fast workers finish
//! a backlog of 1 KiB records, each acknowledged by itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tidelog_client::{Client, NewQueue, NewTopic, Record};
use tidelog_tests::cluster::Cluster;
use tokio::time::{sleep, timeout};

use crate::process;

const RECORD_BYTES: usize = 1024;
const LONE_RECORDS: usize = 500;
const TIMEOUT: Duration = Duration::from_mins(1);
/// Time without a message after which a worker takes the backlog for finished.
const IDLE: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(crate) struct Options {
    /// Number of records in the backlog
    #[arg(long, default_value_t = 1_000_000)]
    backlog: u64,
    /// Longest duration of each load, in seconds
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Numbers of workers
    #[arg(long, value_delimiter = ',', default_value = "1,8,64")]
    workers: Vec<usize>,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    for topic in ["lone", "backlog"] {
        client
            .admin()
            .create_topic(NewTopic::new(topic).partitions(6).replication_factor(3))
            .await?;
    }
    lone_records(&client).await?;
    fill(&client, options.backlog).await?;
    let memory = || anyhow::Ok(process::pss_bytes(&cluster)? / (1024 * 1024));
    println!(
        "{} records are produced; the brokers use {} MiB",
        options.backlog,
        memory()?
    );
    for (&workers, prefetch) in options
        .workers
        .iter()
        .flat_map(|count| [(count, 0), (count, 100)])
    {
        let queue = format!("backlog-{workers}-{prefetch}");
        let new = NewQueue::new(&queue, ["backlog"]).config("share.auto.offset.reset", "earliest");
        client.admin().create_queue(new).await?;
        let cpu_before = process::cpu_time(&cluster)?;
        let (records, took) = work_off(
            &client,
            &queue,
            (workers, prefetch),
            Duration::from_secs(options.seconds),
        )
        .await?;
        let cpu = process::cpu_time(&cluster)?.saturating_sub(cpu_before);
        println!(
            "{workers} workers, prefetch {prefetch}: {:.0} records a second; the brokers use {:.0} µs of CPU a record, and {} MiB",
            records as f64 / took.as_secs_f64(),
            cpu.as_secs_f64() * 1e6 / records.max(1) as f64,
            memory()?
        );
        client.admin().delete_queue(&queue).await?;
    }
    Ok(())
}

/// Times records from their send to a waiting worker, one at a time.
async fn lone_records(client: &Client) -> Result<()> {
    client
        .admin()
        .create_queue(NewQueue::new("lone", ["lone"]))
        .await?;
    let (worker, producer) = (
        client.queue("lone").build().await?,
        client.producer().build().await?,
    );
    let (mut produced, mut delivered) = (Vec::new(), Vec::new());
    for _ in 0..LONE_RECORDS {
        let sending = async {
            // The worker asks first, as an idle one has.
            sleep(Duration::from_millis(5)).await;
            let began = Instant::now();
            producer
                .send(Record::to("lone").value(vec![7; RECORD_BYTES]))
                .await?;
            produced.push(began.elapsed());
            anyhow::Ok(began)
        };
        let receiving = async { anyhow::Ok((timeout(TIMEOUT, worker.recv()).await??, Instant::now())) };
        let (began, (message, arrived)) = tokio::try_join!(sending, receiving)?;
        delivered.push(arrived - began);
        message.accept().await?;
    }
    for (what, mut times) in [("its acknowledgement", produced), ("a worker", delivered)] {
        times.sort();
        let [median, high] = [50, 99].map(|percent| times[times.len() * percent / 100].as_secs_f64() * 1e3);
        println!("a lone record, from produce to {what}: p50 {median:.2} ms, p99 {high:.2} ms");
    }
    Ok(worker.close(TIMEOUT).await?)
}

async fn fill(client: &Client, records: u64) -> Result<()> {
    let producer = client.producer().build().await?;
    let value: bytes::Bytes = rand::random_iter::<u8>().take(RECORD_BYTES).collect();
    let sends =
        futures::stream::iter(0..records).map(|_| producer.send(Record::to("backlog").value(value.clone())));
    let mut sends = sends.buffered(4096);
    while let Some(sent) = sends.next().await {
        sent?;
    }
    Ok(())
}

/// Returns the number of acknowledged accepts, and the time until the last. A worker has at most
/// `prefetch` accepts under way; without prefetch it waits for each.
async fn work_off(
    client: &Client,
    queue: &str,
    (count, prefetch): (usize, usize),
    limit: Duration,
) -> Result<(u64, Duration)> {
    let workers = try_join_all((0..count).map(|_| client.queue(queue).prefetch(prefetch).build())).await?;
    let (finished, began) = (Arc::new(AtomicU64::new(0)), Instant::now());
    let tasks = workers.into_iter().map(|worker| {
        let finished = Arc::clone(&finished);
        tokio::spawn(async move {
            let (mut accepts, mut last) = (FuturesUnordered::new(), Duration::ZERO);
            let mut is_running = true;
            while is_running {
                match timeout(IDLE, worker.recv()).await {
                    Ok(message) => accepts.push(message?.accept()),
                    Err(_) => is_running = false,
                }
                is_running &= began.elapsed() < limit;
                while accepts.len() > if is_running { prefetch } else { 0 } {
                    accepts.next().await.transpose()?;
                    finished.fetch_add(1, Ordering::Relaxed);
                    last = began.elapsed();
                }
            }
            worker.close(TIMEOUT).await?;
            anyhow::Ok(last)
        })
    });
    let ends = try_join_all(tasks)
        .await?
        .into_iter()
        .collect::<Result<Vec<_>>>()?;
    Ok((
        finished.load(Ordering::Relaxed),
        ends.into_iter().max().unwrap_or(limit),
    ))
}
