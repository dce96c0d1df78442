//! The Rust client's handlers read a backlog. `recv_many` and Confluent's parallel consumer read
//! the same one from the same brokers. Each figure leaves out a warm-up of the same length.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tidelog_client::{Client, Delivery, NewQueue, NewTopic, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::kafka::java::ClassPath;
use tidelog_tests::python::scratch;
use tidelog_tests::{checkout, kafka};
use tokio_util::sync::CancellationToken;

use crate::payload::payload;
use crate::table::Table;

const TOPIC: &str = "orders";
const PARTITIONS: u32 = 6;
const KEYS: u64 = 10_000;
const OUTPUT: &str = "invoices";
const BATCH_RECORDS: usize = 500;
const CONTENDERS: [&str; 3] = ["handler", "parallel consumer", "recv_many"];
const RUNNERS: [(&str, Runner); 4] = [
    ("run", Runner::Records),
    ("run_batches", Runner::Batches),
    ("run_transactional", Runner::Transactions),
    ("queue", Runner::Queue),
];
/// Each load's wait in milliseconds, its concurrency, and the backlog's share that it measures.
const LOADS: [(u64, usize, u64); 3] = [(10, 256, 10), (0, 256, 2), (0, 1, 2)];

#[derive(Args)]
pub(crate) struct Options {
    /// Number of records in the backlog
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1_000..))]
    records: u64,
    /// How many times each contender is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Leave out the parallel consumer
    #[arg(long)]
    alone: bool,
    /// Size of each record's value
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
    /// Compare the kinds of runner with each other instead
    #[arg(long)]
    runners: bool,
}

#[derive(Clone, Copy)]
enum Runner {
    Records,
    Batches,
    /// Copies each record to another topic.
    Transactions,
    Queue,
}

/// Notes the time and this process's CPU time after `records`, and after twice as many.
struct Meter {
    records: u64,
    count: AtomicU64,
    readings: Mutex<Vec<(Instant, Duration)>>,
    done: CancellationToken,
}

impl Meter {
    fn new(records: u64) -> Arc<Self> {
        Arc::new(Self {
            records,
            count: AtomicU64::new(0),
            readings: Mutex::default(),
            done: CancellationToken::new(),
        })
    }

    fn count(&self) {
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        if count == self.records || count == 2 * self.records {
            let cpu = clock_gettime(ClockId::ProcessCPUTime)
                .try_into()
                .unwrap_or_default();
            self.readings.lock().push((Instant::now(), cpu));
            if count > self.records {
                self.done.cancel();
            }
        }
    }

    /// Returns the seconds and the CPU seconds between the two readings.
    fn seconds(&self) -> [f64; 2] {
        let readings = self.readings.lock();
        [
            readings[1].0 - readings[0].0,
            readings[1].1.saturating_sub(readings[0].1),
        ]
        .map(|time| time.as_secs_f64())
    }
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &[])?;
    (1..=3).try_for_each(|id| cluster.broker(id).serve_kafka())?;
    let cluster = cluster.started().await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    fill(&client, options).await?;
    let java = (!options.alone && !options.runners)
        .then(parallel_consumer)
        .transpose()?;
    let mut table = if options.runners {
        Table::new(RUNNERS.map(|(name, _)| name))
    } else {
        Table::new(CONTENDERS)
    };
    for round in 1..=options.rounds {
        for (wait_ms, concurrency, share) in LOADS {
            let (records, line) = (
                options.records / share,
                format!("{wait_ms} ms, {concurrency} at once"),
            );
            let group = |name: &str| format!("{name}-{round}-{wait_ms}-{concurrency}");
            let mut note = |contender, records: u64, [seconds, cpu]: [f64; 2]| {
                table.note(&format!("{line}: records/s"), contender, records as f64 / seconds);
                table.note(
                    &format!("{line}: µs of CPU a record"),
                    contender,
                    cpu * 1e6 / records as f64,
                );
            };
            let load = (wait_ms, concurrency);
            if options.runners {
                let records = options.records / LOADS[0].2;
                for (name, runner) in RUNNERS {
                    note(
                        name,
                        records,
                        handle(&client, (runner, group(name)), load, records).await?,
                    );
                }
                continue;
            }
            let handled = handle(&client, (Runner::Records, group("handler")), load, records);
            note(CONTENDERS[0], records, handled.await?);
            if let Some(java) = java.as_ref().filter(|_| concurrency > 1) {
                let records = options.records / LOADS[0].2;
                let mut command = java.java(&["-Xmx2G"]);
                command.args(["Parallel", &kafka::addresses(&cluster)?, TOPIC, &group("java")]);
                command.args([wait_ms, concurrency as u64, records].map(|number| number.to_string()));
                note(CONTENDERS[1], records, seconds_of(&mut command)?);
            }
            if wait_ms == 0 {
                note(
                    CONTENDERS[2],
                    records,
                    receive(&client, group("many"), records).await?,
                );
            }
        }
    }
    let bytes = options.value_bytes;
    println!("records of {bytes} bytes with {KEYS} keys in {PARTITIONS} partitions; {table}");
    Ok(())
}

async fn fill(client: &Client, options: &Options) -> Result<()> {
    for topic in [TOPIC, OUTPUT] {
        client
            .admin()
            .create_topic(NewTopic::new(topic).partitions(PARTITIONS))
            .await?;
    }
    let (producer, value) = (client.producer().build().await?, payload(options.value_bytes));
    for number in 0..options.records {
        let record = Record::to(TOPIC).key(format!("customer-{}", number % KEYS));
        drop(producer.enqueue(record.value(value.clone())).await?);
    }
    Ok(producer.flush().await?)
}

async fn handle(
    client: &Client,
    (runner, name): (Runner, String),
    (wait_ms, concurrency): (u64, usize),
    records: u64,
) -> Result<[f64; 2]> {
    let meter = Meter::new(records);
    let counter = Arc::clone(&meter);
    let work = async move |orders: &[Delivery]| {
        if wait_ms > 0 {
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        }
        for _ in std::hint::black_box(orders) {
            counter.count();
        }
    };
    let (group, stop) = (
        client.group(&name).topics([TOPIC]).concurrency(concurrency),
        meter.done.cancelled(),
    );
    let one = {
        let work = work.clone();
        async move |order: Delivery| {
            work(&[order]).await;
            Ok(())
        }
    };
    match runner {
        Runner::Records => group.run(stop, one).await?,
        Runner::Batches => {
            let batch = async move |orders: Vec<Delivery>| {
                work(&orders).await;
                Ok(())
            };
            group.run_batches(BATCH_RECORDS, stop, batch).await?;
        }
        Runner::Transactions => {
            let copy = async move |order: Delivery| {
                let output = order.to_record(OUTPUT);
                one(order).await.map(|()| [output])
            };
            group.run_transactional(&name, stop, copy).await?;
        }
        Runner::Queue => {
            client
                .admin()
                .create_queue(NewQueue::new(&name, [TOPIC]).config("share.auto.offset.reset", "earliest"))
                .await?;
            client
                .queue(&name)
                .concurrency(concurrency)
                .run(stop, one)
                .await?;
        }
    }
    Ok(meter.seconds())
}

async fn receive(client: &Client, group: String, records: u64) -> Result<[f64; 2]> {
    let (meter, group) = (Meter::new(records), client.group(group).topics([TOPIC]));
    let mut consumer = group.auto_commit_interval(Duration::from_secs(1)).build().await?;
    while !meter.done.is_cancelled() {
        for order in consumer.recv_many(500).await? {
            consumer.mark(std::hint::black_box(&order));
            meter.count();
        }
    }
    consumer.close(Duration::from_secs(10)).await?;
    Ok(meter.seconds())
}

fn parallel_consumer() -> Result<ClassPath> {
    let (project, scratch) = (checkout::path("tests/clients/parallel"), scratch()?);
    let jars = ClassPath::of_project(&project.join("pom.xml"), &scratch.join("jars-parallel"))?;
    jars.with_compiled(&project, &scratch.join("parallel-java"))
}

fn seconds_of(java: &mut std::process::Command) -> Result<[f64; 2]> {
    let output = tokio::task::block_in_place(|| java.output()).context("running the parallel consumer")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "the parallel consumer failed: {errors}");
    Ok(serde_json::from_slice(&output.stdout)?)
}
