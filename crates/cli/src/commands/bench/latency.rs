//! `tidelog bench latency`

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tidelog_client::Producer;
use tidelog_client::producer::DeliveryFuture;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::CommonFlags;
use super::figures::{Figures, Latencies};
use super::payload::Payload;
use super::progress::Progress;
use super::topic::{BenchTopic, TopicFlags};

/// Capacity of the channel between the sending thread and the task that awaits acknowledgements.
const MAX_HANDED_OVER: usize = 100_000;

/// Flags of `tidelog bench latency`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    common: CommonFlags,
    #[command(flatten)]
    new_topic: TopicFlags,
    /// Records per second
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    rate: u32,
    /// Duration in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Warm-up time in seconds, during which latency is not measured
    #[arg(long, value_name = "SECONDS", default_value_t = 1)]
    warmup: u64,
}

pub(super) async fn run(flags: &Flags, signalled: &CancellationToken) -> Result<()> {
    let common = &flags.common;
    let Setup {
        topic,
        producer,
        payload,
    } = super::prepared(signalled, prepare(flags)).await?;
    let (sent, receiver) = mpsc::channel(MAX_HANDED_OVER);
    let schedule = Schedule {
        topic: common.topic.clone(),
        payload,
        producer: producer.clone(),
        rate: flags.rate,
        records: u64::from(flags.rate) * (flags.warmup + flags.seconds),
        stop: signalled.clone(),
    };
    // Pace the records on a dedicated thread. Tokio's timers have only millisecond resolution,
    // which is about as large as the latencies being measured.
    let pacing = std::thread::spawn(move || schedule.run(&sent));
    let progress = Progress::start("acknowledged", Some(flags.warmup + flags.seconds), None);
    let mut collector = Collector::new(u64::from(flags.rate) * flags.warmup, progress)?;
    super::settled(signalled, collector.collect(receiver)).await;
    let elapsed = collector.began.map_or(Duration::ZERO, |began| began.elapsed());
    let refused = pacing.join().map_err(|_| {
        anyhow::anyhow!(
            "the benchmark stopped because its sending thread crashed; this is a bug, please report it"
        )
    })?;
    collector.progress.end();
    let failed = collector.failed + refused;
    let size = u64::from(flags.new_topic.record_size);
    // The topic also has the warm-up's records, and the one that `prepare` sent.
    let written = (collector.acknowledged + 1) * size;
    topic.leave(producer, written, signalled).await;
    Figures::new(collector.timed, failed, collector.timed * size, elapsed)
        .with_latencies(&collector.latencies)
        .show(common)?;
    super::ended(signalled, failed)
}

/// The resources that a run needs.
struct Setup {
    topic: BenchTopic,
    producer: Producer,
    payload: Payload,
}

async fn prepare(flags: &Flags) -> Result<Setup> {
    let common = &flags.common;
    let client = common.connect.client().await?;
    let topic = BenchTopic::ensure(&client, common, &flags.new_topic).await?;
    let producer = client.producer().build().await?;
    // Warm up connections and metadata before the first record is due.
    let mut payload = Payload::new(flags.new_topic.record_size).with_keys(flags.new_topic.keys);
    producer.send(payload.record(&common.topic)).await?;
    Ok(Setup {
        topic,
        producer,
        payload,
    })
}

/// A sent record and its scheduled send time.
struct SentRecord {
    number: u64,
    due: Instant,
    delivery: DeliveryFuture,
}

struct Schedule {
    topic: String,
    payload: Payload,
    producer: Producer,
    rate: u32,
    records: u64,
    stop: CancellationToken,
}

impl Schedule {
    /// Sends each record at its scheduled time, even if earlier ones were late. Returns the number
    /// of records rejected because the buffer was full.
    fn run(mut self, sent: &mpsc::Sender<SentRecord>) -> u64 {
        let began = Instant::now();
        let mut refused = 0;
        for number in 0..self.records {
            let due = began + Duration::from_secs_f64(number as f64 / f64::from(self.rate));
            if let Some(early) = due.checked_duration_since(Instant::now()) {
                std::thread::sleep(early);
            }
            if self.stop.is_cancelled() {
                break;
            }
            let record = self.payload.record(&self.topic);
            match self.producer.try_enqueue(record) {
                Ok(delivery) => {
                    let record = SentRecord {
                        number,
                        due,
                        delivery,
                    };
                    if sent.blocking_send(record).is_err() {
                        break;
                    }
                }
                Err(error) => {
                    if refused == 0 {
                        crate::report!("tidelog: cannot send a record: {error}");
                    }
                    refused += 1;
                }
            }
        }
        refused
    }
}

struct Collector {
    warmup: u64,
    latencies: Latencies,
    acknowledged: u64,
    timed: u64,
    failed: u64,
    began: Option<Instant>,
    progress: Progress,
}

impl Collector {
    fn new(warmup: u64, progress: Progress) -> Result<Self> {
        Ok(Self {
            warmup,
            latencies: Latencies::new()?,
            acknowledged: 0,
            timed: 0,
            failed: 0,
            began: None,
            progress,
        })
    }

    async fn collect(&mut self, mut sent: mpsc::Receiver<SentRecord>) {
        let mut running = FuturesUnordered::new();
        let mut open = true;
        while open || !running.is_empty() {
            tokio::select! {
                biased;
                Some((number, due, outcome)) = running.next() => self.note(number, due, outcome),
                next = sent.recv(), if open => match next {
                    Some(SentRecord { number, due, delivery }) => running.push(async move {
                        let outcome = delivery.await.map(|_| ());
                        (number, due, outcome)
                    }),
                    None => open = false,
                },
            }
        }
    }

    fn note(&mut self, number: u64, due: Instant, outcome: tidelog_client::Result<()>) {
        if let Err(error) = outcome {
            if self.failed == 0 {
                crate::report!("tidelog: a record was not acknowledged: {error}");
            }
            self.failed += 1;
            return;
        }
        self.acknowledged += 1;
        if number >= self.warmup {
            self.began.get_or_insert(due);
            self.timed += 1;
            self.progress.set(self.timed);
            self.latencies.record(due.elapsed());
        }
    }
}
