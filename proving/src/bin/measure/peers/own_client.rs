//! The load program for Tidelog's client. It does as `tests/clients/peers` does for other clients.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use clap::Args;
use futures::future::try_join_all;
use tidelog_client::producer::DeliveryFuture;
use tidelog_client::{Client, Producer, Record};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::load::{Figures, Load, RECORD_BYTES};
use crate::payload::payload;

const PACE: Duration = Duration::from_millis(1);

#[derive(Args)]
pub(crate) struct Options {
    #[arg(long, value_delimiter = ',')]
    servers: Vec<String>,
    #[arg(long)]
    log: String,
    #[arg(long)]
    seconds: u64,
    #[command(flatten)]
    load: Load,
}

/// A client with connections of its own, whose first record is acknowledged.
struct Sender {
    producer: Producer,
    topic: String,
    value: Bytes,
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let (duration, window) = (Duration::from_secs(options.seconds), options.load.window);
    let logs = options.load.logs(&options.log);
    let mut senders = try_join_all(logs.map(|topic| Sender::connect(&options.servers, topic))).await?;
    let figures = if window == 0 {
        senders.remove(0).paced(&options.servers, duration).await?
    } else {
        let end = await_start()? + duration;
        let tasks = senders
            .into_iter()
            .map(|sender| tokio::spawn(sender.saturate(window, end)));
        Figures {
            records: try_join_all(tasks).await?.into_iter().sum::<Result<_>>()?,
            ..Figures::default()
        }
    };
    println!("{}", serde_json::to_string(&figures)?);
    Ok(())
}

fn await_start() -> Result<Instant> {
    println!("ready");
    std::io::stdin().read_line(&mut String::new())?;
    Ok(Instant::now())
}

impl Sender {
    async fn connect(servers: &[String], topic: String) -> Result<Self> {
        let client = Client::builder(servers).connect().await?;
        let sender = Self {
            producer: client.producer().build().await?,
            topic,
            value: payload(RECORD_BYTES),
        };
        sender.send().await?.await?;
        Ok(sender)
    }

    async fn send(&self) -> Result<DeliveryFuture> {
        let record = Record::to(&self.topic).value(self.value.clone());
        Ok(self.producer.enqueue(record).await?)
    }

    /// Returns the number of records that were acknowledged before `end`.
    async fn saturate(self, window: usize, end: Instant) -> Result<u64> {
        let (mut pending, mut count) = (VecDeque::new(), 0);
        loop {
            pending.push_back(self.send().await?);
            if pending.len() == window
                && let Some(oldest) = pending.pop_front()
            {
                oldest.await?;
                if Instant::now() >= end {
                    return Ok(count);
                }
                count += 1;
            }
        }
    }

    async fn paced(self, servers: &[String], duration: Duration) -> Result<Figures> {
        let count = duration.div_duration_f64(PACE) as usize;
        let reader = Client::builder(servers).connect().await?;
        let mut consumer = reader.consumer().topic(&self.topic, 0).build().await?;
        consumer.recv().await?;
        let consuming = tokio::spawn(async move {
            let mut times = Vec::with_capacity(count);
            for _ in 0..count {
                consumer.recv().await?;
                times.push(Instant::now());
            }
            anyhow::Ok(times)
        });
        let (deliveries, mut pending) = mpsc::channel::<DeliveryFuture>(count);
        let acknowledging = tokio::spawn(async move {
            let mut times = Vec::with_capacity(count);
            while let Some(delivery) = pending.recv().await {
                delivery.await?;
                times.push(Instant::now());
            }
            anyhow::Ok(times)
        });
        let (began, runtime) = (await_start()?, Handle::current());
        // The runtime's timers are too coarse for this. The producer must outlive its deliveries.
        let sending = tokio::task::spawn_blocking(move || {
            let send = |number| {
                std::thread::sleep((PACE * number).saturating_sub(began.elapsed()));
                let sent = Instant::now();
                deliveries.blocking_send(runtime.block_on(self.send())?)?;
                Ok(sent)
            };
            ((0..count as u32).map(send).collect::<Result<Vec<_>>>(), self)
        });
        let (sent, _sender) = sending.await?;
        let sent = sent?;
        let since_sent = |times: Vec<Instant>| {
            let took = times
                .into_iter()
                .zip(&sent)
                .map(|(time, sent)| time.duration_since(*sent));
            took.map(|took| 1000.0 * took.as_secs_f64()).collect()
        };
        Ok(Figures {
            records: count as u64,
            acknowledged_ms: since_sent(acknowledging.await??),
            delivered_ms: since_sent(consuming.await??),
        })
    }
}
