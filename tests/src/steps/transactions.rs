//! Steps of the tests of transactions.

use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_client::transaction::TransactionalProducer;
use tidelog_client::{Client, ErrorCode, NewTopic, OffsetAt, Record};
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::program::Program;
use crate::wait;

pub const TIMEOUT: Duration = Duration::from_mins(2);
/// A transaction timeout that no test reaches.
pub const LONG: Duration = Duration::from_mins(30);

/// Starts brokers with these topics, each of one partition.
pub async fn start(brokers: u32, topics: &[&str]) -> Result<(Cluster, Client)> {
    let cluster = Cluster::start(brokers).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    create(&client, topics).await?;
    Ok((cluster, client))
}

pub async fn create(client: &Client, topics: &[&str]) -> Result<()> {
    for topic in topics {
        client
            .admin()
            .create_topic(NewTopic::new(*topic).partitions(1))
            .await?;
    }
    Ok(())
}

pub async fn instance(client: &Client, id: &str) -> Result<TransactionalProducer> {
    Ok(client.transactions(id).timeout(LONG).build().await?)
}

pub fn record(topic: &str, value: &str) -> Record {
    Record::to(topic).value(value.to_owned())
}

pub fn text(value: Option<&[u8]>) -> String {
    String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
}

/// Returns the values that a committed reader gets now.
pub async fn read(client: &Client, topic: &str) -> Result<Vec<String>> {
    read_with(client, topic, false).await
}

pub async fn read_with(client: &Client, topic: &str, uncommitted: bool) -> Result<Vec<String>> {
    let reader = client.consumer().topic(topic, OffsetAt::Earliest);
    let mut reader = reader.read_uncommitted(uncommitted).build().await?;
    let (ends, mut values) = (reader.end_offsets().await?, Vec::new());
    while let Some(record) = timeout(TIMEOUT, reader.recv_until(&ends)).await?? {
        values.push(text(record.value.as_deref()));
    }
    Ok(values)
}

/// Waits until a committed reader gets exactly these values.
pub async fn becomes(client: &Client, topic: &str, wanted: &[&str]) -> Result<()> {
    wait::until(topic, TIMEOUT, async || {
        let found = read(client, topic).await?;
        ensure!(found == wanted, "{found:?} in place of {wanted:?}");
        Ok(())
    })
    .await
}

pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

pub fn run(program: &Program, line: &str) -> Result<String> {
    tokio::task::block_in_place(|| program.ok(&words(line)))
}

pub fn code<T>(result: tidelog_client::Result<T>) -> Option<ErrorCode> {
    result.err().and_then(|error| error.code())
}
