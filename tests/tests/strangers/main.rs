//! Hostile clients: anyone who can reach a broker's ports can connect and send arbitrary bytes.
//! Each attack must cost its sender the connection or the request, while a well-behaved client
//! keeps working.
//!
//! - `flood`: more connections than a broker may hold
//! - `slow`: clients that send slowly or not at all
//! - `frames`: abusive HTTP/2
//! - `peers`: callers that impersonate another broker
//! - `requests`: abusive HTTP/1
//! - `secure`: floods of a secure broker, and secrets in plain text

#![allow(clippy::unwrap_used, reason = "a test fails by it")]

mod flood;
mod frames;
mod peers;
mod requests;
mod secure;
mod slow;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidelog_client::{Client, NewTopic, Record};
use tidelog_tests::cluster::{Broker, Cluster};
use tokio::task::JoinHandle;

const TOPIC: &str = "t";
/// Timeout for anything that must happen, on a machine that is busy with attacks.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Minimum number of records that the honest client sends, and the deadline for each
/// acknowledgement.
const RECORDS: u64 = 20;
const ACK_TIMEOUT: Duration = Duration::from_secs(10);

/// A well-behaved client that produces one record after another during an attack.
struct HonestClient {
    stop: Arc<AtomicBool>,
    producing: JoinHandle<Result<(u64, Duration)>>,
}

impl HonestClient {
    /// Creates a topic, and starts producing to it.
    async fn first(cluster: &Cluster) -> Result<Self> {
        Self::first_of(cluster, Client::builder(cluster.bootstrap()).connect().await?).await
    }

    async fn first_of(cluster: &Cluster, client: Client) -> Result<Self> {
        let replicas = cluster.brokers().len() as u32;
        let topic = NewTopic::new(TOPIC).partitions(replicas);
        client
            .admin()
            .create_topic(topic.replication_factor(replicas))
            .await?;
        Self::with(&client).await
    }

    async fn with(client: &Client) -> Result<Self> {
        let producer = client.producer().build().await?;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let producing = tokio::spawn(async move {
            let (mut count, mut longest) = (0, Duration::ZERO);
            while count < RECORDS || !stopped.load(Ordering::Relaxed) {
                let began = Instant::now();
                producer.send(Record::to(TOPIC).value("honest")).await?;
                longest = longest.max(began.elapsed());
                count += 1;
            }
            Ok((count, longest))
        });
        Ok(Self { stop, producing })
    }

    /// Stops the client, and checks that it was never blocked.
    async fn finish(self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let (count, longest) = self.producing.await?.context("an honest client fails")?;
        println!("{count} records of an honest client, the slowest within {longest:?}");
        ensure!(
            count > 10 && longest < ACK_TIMEOUT,
            "{count} records, {longest:?}"
        );
        Ok(())
    }
}

/// Returns the peak memory of a broker's process so far, in MiB.
fn peak_memory(broker: &Broker) -> Result<u64> {
    let pid = broker.pid().context("the broker does not run")?;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib: u64 = peak.context("no VmHWM")?.trim().trim_end_matches(" kB").parse()?;
    Ok(kib / 1024)
}
