//! Steps of the tests of backups and recoveries.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_client::{Client, NewQueue, OffsetReset, Record};

use crate::cluster::{Cluster, READY};
use crate::program::Program;
use crate::secure::{self, ADMIN};
use crate::wait;

pub const TIMEOUT: Duration = Duration::from_mins(2);

pub fn is_secure(cluster: &Cluster) -> bool {
    secure::certs(cluster).exists()
}

pub fn program(cluster: &Cluster) -> Program {
    if is_secure(cluster) {
        secure::admin(cluster)
    } else {
        Program::of(cluster)
    }
}

pub fn attempt(cluster: &Cluster, line: &str) -> Result<std::process::Output> {
    let words: Vec<_> = line.split(' ').collect();
    tokio::task::block_in_place(|| program(cluster).run(&words))
}

pub fn run(cluster: &Cluster, line: &str) -> Result<String> {
    let words: Vec<_> = line.split(' ').collect();
    tokio::task::block_in_place(|| program(cluster).ok(&words))
}

pub fn run_json(cluster: &Cluster, line: &str) -> Result<Value> {
    Ok(serde_json::from_str(&run(cluster, &format!("{line} -o json"))?)?)
}

pub fn dir(cluster: &Cluster, id: usize) -> String {
    cluster.brokers()[id - 1].data_dir().display().to_string()
}

pub async fn connect(cluster: &Cluster) -> Result<Client> {
    let builder = if is_secure(cluster) {
        secure::client(cluster, ADMIN)
    } else {
        Client::builder(cluster.bootstrap())
    };
    Ok(builder.connect().await?)
}

/// The values are large enough to be stored in log files.
pub fn record(topic: &str, number: u64) -> Record {
    Record::to(topic).key(number.to_string()).value(vec![7; 10_000])
}

pub fn number(key: Option<&[u8]>) -> Result<u64> {
    Ok(str::from_utf8(key.context("a key")?)?.parse()?)
}

pub async fn send(client: &Client, topic: &str, numbers: std::ops::Range<u64>) -> Result<()> {
    let producer = client.producer().build().await?;
    for number in numbers {
        producer.send(record(topic, number)).await?;
    }
    Ok(())
}

/// Creates a topic of one partition on these brokers, and a queue of the same name.
pub async fn create(cluster: &Cluster, client: &Client, topic: &str, brokers: &str) -> Result<()> {
    run(cluster, &format!("topic create {topic} --partitions 1"))?;
    run(
        cluster,
        &format!("topic move {topic} --partition 0 --to {brokers}"),
    )?;
    run(cluster, "cluster moves --wait")?;
    client.admin().create_queue(NewQueue::new(topic, [topic])).await?;
    Ok(())
}

/// Requires that the topic's group gets exactly `numbers` next, and commits them.
pub async fn consume(client: &Client, topic: &str, numbers: impl IntoIterator<Item = u64>) -> Result<()> {
    let member = client.group(format!("{topic}-group")).topics([topic]);
    let mut member = member.auto_offset_reset(OffsetReset::Earliest).build().await?;
    for wanted in numbers {
        let record = tokio::time::timeout(TIMEOUT, member.recv()).await??;
        let got = number(record.key.as_deref())?;
        ensure!(
            got == wanted,
            "the group of {topic} got {got} in place of {wanted}"
        );
        member.mark(&record);
    }
    member.commit().await?;
    Ok(member.close(TIMEOUT).await?)
}

/// Requires that the topic's queue hands out exactly `numbers` next, and accepts them.
pub async fn work(client: &Client, topic: &str, numbers: impl IntoIterator<Item = u64>) -> Result<()> {
    let (worker, mut open) = (
        client.queue(topic).build().await?,
        numbers.into_iter().collect::<BTreeSet<_>>(),
    );
    while !open.is_empty() {
        let delivery = tokio::time::timeout(TIMEOUT, worker.recv()).await??;
        let got = number(delivery.key.as_deref())?;
        ensure!(
            open.remove(&got),
            "the queue {topic} handed out {got} in place of {open:?}"
        );
        delivery.accept().await?;
    }
    Ok(())
}

pub async fn take_both(
    client: &Client,
    topic: &str,
    numbers: impl IntoIterator<Item = u64> + Clone,
) -> Result<()> {
    consume(client, topic, numbers.clone()).await?;
    work(client, topic, numbers).await
}

pub fn count(cluster: &Cluster, topic: &str) -> Result<u64> {
    let keys = run(
        cluster,
        &format!("consume {topic} --from beginning --until-end -o json"),
    )?;
    Ok(keys.lines().count() as u64)
}

pub async fn start_recovered(cluster: &mut Cluster) -> Result<Client> {
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    run(cluster, "cluster health --wait 2m")?;
    wait::until("the old voters", TIMEOUT, async || {
        ensure!(run(cluster, "cluster voters")?.trim() == "1,2,3");
        Ok(())
    })
    .await?;
    connect(cluster).await
}
