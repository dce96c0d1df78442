//! `acks=1`, the default of sarama and aiokafka, is as safe as `acks=all`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tidelog_client::Client;
use tidelog_record::Compression;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::Program;
use tidelog_tests::scenario::in_sync;
use tidelog_tests::steps::kafka::{TIMEOUT, batch, produce_to};
use tidelog_tests::wait;

/// Starts three brokers, and returns the leader of `t`, which has a replica on each.
async fn start() -> Result<(Cluster, u32)> {
    let mut cluster = Cluster::prepare(3, false, &kafka::LISTEN)?;
    cluster.disable_sick_marks();
    let cluster = cluster.started().await?;
    Program::of(&cluster).ok(&["topic", "create", "t", "-p", "1", "-r", "3"])?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    in_sync(&client, "t", 3, TIMEOUT).await?;
    let leader = client.admin().describe_topic("t").await?.partitions[0].leader;
    Ok((cluster, leader.context("no leader")?))
}

/// Returns true if the value is acknowledged in time.
async fn send(client: &mut KafkaClient, value: &str, timeout_ms: i32) -> Result<bool> {
    let request = produce_to("t", 1, batch(Compression::None, &[value.as_bytes()])?);
    let response = client.call(9, &request.with_timeout_ms(timeout_ms)).await?;
    Ok(response.responses[0].partition_responses[0].error_code == 0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_only_its_leader_has_is_not_acknowledged() -> Result<()> {
    let (mut cluster, leader) = start().await?;
    let mut client = KafkaClient::connect(&kafka::address(cluster.broker(leader))?).await?;
    ensure!(send(&mut client, "replicated", 10_000).await?);
    for follower in cluster.brokers().iter().filter(|broker| broker.id != leader) {
        follower.signal(Signal::STOP)?;
    }
    ensure!(!send(&mut client, "alone", 500).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_records_survive_an_orderly_restart() -> Result<()> {
    let (mut cluster, leader) = start().await?;
    let (count, mut senders) = (Arc::new(AtomicUsize::new(0)), Vec::new());
    for sender in 0..8 {
        let mut client = KafkaClient::connect(&kafka::address(cluster.broker(leader))?).await?;
        let count = Arc::clone(&count);
        senders.push(tokio::spawn(async move {
            let mut acknowledged = Vec::new();
            for value in (0..100_000).map(|number| format!("{sender}-{number}")) {
                if !send(&mut client, &value, 10_000).await.unwrap_or(false) {
                    break;
                }
                count.fetch_add(1, Ordering::Relaxed);
                acknowledged.push(value);
            }
            acknowledged
        }));
    }
    wait::until("some records", TIMEOUT, async || {
        ensure!(count.load(Ordering::Relaxed) >= 100);
        Ok(())
    })
    .await?;
    cluster.broker(leader).stop().await?;
    cluster.broker(leader).start()?;
    cluster.wait_ready(READY).await?;
    let read = Program::of(&cluster).ok(&["consume", "t", "--from", "beginning", "--until-end"])?;
    let read: BTreeSet<_> = read.lines().collect();
    for sender in senders {
        let mut lost = sender.await?;
        lost.retain(|value| !read.contains(value.as_str()));
        ensure!(lost.is_empty(), "{lost:?}");
    }
    Ok(())
}
