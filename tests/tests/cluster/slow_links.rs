//! Brokers and clients behind 1 Mbit/s with 100 ms of delay finish, and get little twice.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_client::{Client, NewQueue, NewTopic, Record};
use tidelog_tests::cluster::{Cluster, Layout};
use tidelog_tests::links::{Bottleneck, ClientLinks, Links, Slowness, start_cluster};
use tidelog_tests::program::Program;
use tidelog_tests::{schemas, wait};

const TIMEOUT: Duration = Duration::from_mins(3);
const DATA_BYTES: usize = 2_400_000;

/// Starts broker 3 behind the slow link.
fn start_far_away(cluster: &mut Cluster, links: &Links) -> Result<Arc<Bottleneck>> {
    let ways = [(1, 3), (2, 3)];
    links.slow_down(ways, Duration::from_millis(100));
    let line = links.narrow(ways, 125_000);
    cluster.broker(3).start()?;
    Ok(line)
}

fn check_traffic(line: &Bottleneck) -> Result<()> {
    let carried = line.carried_bytes();
    eprintln!("the link carried {carried} bytes for {DATA_BYTES}");
    ensure!((DATA_BYTES..=DATA_BYTES * 3 / 2).contains(&carried));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_catches_up() -> Result<()> {
    let (mut cluster, links) = start_cluster(3, false).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new("far").partitions(1))
        .await?;
    cluster.broker(3).stop().await?;
    let producer = client.producer().build().await?;
    for _ in 0..3 {
        let value: Vec<u8> = rand::random_iter().take(DATA_BYTES / 3).collect();
        producer.send(Record::to("far").value(value)).await?;
    }
    let line = start_far_away(&mut cluster, &links)?;
    // It is marked as sick for its link, and so stays out of the ISR.
    wait::until("the follower to have the records", TIMEOUT, async || {
        ensure!(cluster.brokers()[2].metric("tidelog_log_size_bytes{topic=\"far\"")? >= DATA_BYTES as u64);
        Ok(())
    })
    .await?;
    check_traffic(&line)
}

/// The schemas reach the broker as log entries, or as a snapshot if it is new and the log was cut.
async fn broker_gets_large_metadata(is_new: bool) -> Result<()> {
    let (mut cluster, links) = start_cluster(3, false).await?;
    cluster.broker(3).stop().await?;
    let tidelog = Program::of(&cluster);
    for subject in ["a", "b", "c"] {
        schemas::register_large(&tidelog, cluster.folder(), subject, DATA_BYTES / 3)?;
    }
    if is_new {
        cluster.broker(3).empty_directory()?;
        schemas::cut_metadata_log(&cluster, &[1, 2]).await?;
    }
    let line = start_far_away(&mut cluster, &links)?;
    wait::until("the transfer to begin", TIMEOUT, async || {
        ensure!(line.carried_bytes() > DATA_BYTES / 4);
        Ok(())
    })
    .await?;
    // This cut must wait for the transfer.
    schemas::remove_one(&cluster)?;
    cluster.broker(3).wait_ready(TIMEOUT).await?;
    let lines = cluster.broker(3).log_lines()?;
    let has_snapshot = lines
        .iter()
        .any(|line| line.to_string().contains("installed a metadata snapshot"));
    ensure!(has_snapshot == is_new);
    check_traffic(&line)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_broker_gets_the_metadata_log() -> Result<()> {
    broker_gets_large_metadata(false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_broker_gets_a_snapshot() -> Result<()> {
    broker_gets_large_metadata(true).await
}

/// Each record travels for longer than the request's timeout, and then than its lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_outlasts_a_timeout_and_a_lock_on_its_way() -> Result<()> {
    let (mut cluster, mut links) = (Cluster::lay_out(&Layout::of(1))?, ClientLinks::default());
    links.attach(cluster.broker(1))?;
    let _cluster = cluster.started().await?;
    let client = Client::builder(links.bootstrap()).connect().await?;
    let queue = NewQueue::with_own_topic("far").config("share.delivery.count.limit", "1");
    client.admin().create_queue(queue).await?;
    links.slow_down(Slowness {
        delay: Duration::from_millis(100),
        bytes_per_second: Some(125_000),
        upload_bytes_per_second: Some(125_000),
    });
    let limit = Duration::from_secs(4);
    let producer = client.producer().request_timeout(limit).build().await?;
    for _ in 0..2 {
        let value: Vec<u8> = rand::random_iter().take(DATA_BYTES / 3).collect();
        producer.send(Record::to("far").value(value)).await?;
    }
    // The two share a connection, so one's message waits behind the other's.
    let work = async || {
        let worker = client.queue("far").lock(limit).prefetch(0).build().await?;
        let message = tokio::time::timeout(TIMEOUT, worker.recv()).await??;
        assert_eq!(message.delivery(), 1);
        anyhow::Ok(message.accept().await?)
    };
    tokio::try_join!(work(), work()).map(drop)
}
