//! Steps of the tests of moving partitions.

use std::time::Duration;

use anyhow::Result;
use tidelog_client::{Client, NewTopic, Record};

use crate::cluster::{Cluster, Layout, READY};
use crate::program::Program;

pub const TOPIC: &str = "orders";
/// Begins every value, so that the records can be found in a broker's files.
pub const MARK: &str = "a-record-that-moves-";
pub const TIMEOUT: Duration = Duration::from_mins(1);

/// Starts four brokers, with one partition on the first three.
pub async fn start() -> Result<(Cluster, Client, Program)> {
    start_with(|_| ()).await
}

/// Like [`start`], and configures the brokers first.
pub async fn start_with(configure: fn(&mut Cluster)) -> Result<(Cluster, Client, Program)> {
    let mut cluster = Cluster::lay_out(&Layout {
        voters: 3,
        ..Layout::of(4)
    })?;
    configure(&mut cluster);
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(1))
        .await?;
    let tidelog = Program::of(&cluster);
    move_to(&tidelog, "1,2,3")?;
    tidelog.ok(&["cluster", "moves", "--wait"])?;
    Ok((cluster, client, tidelog))
}

pub fn move_to(tidelog: &Program, brokers: &str) -> Result<String> {
    tidelog.ok(&["topic", "move", TOPIC, "--partition", "0", "--to", brokers])
}

/// Stores 4 MiB, which is more than a copy gets before the rate holds it back.
pub async fn fill(client: &Client) -> Result<()> {
    let producer = client.producer().build().await?;
    for _ in 0..16 {
        let value: Vec<u8> = MARK.bytes().chain(rand::random_iter().take(256 * 1024)).collect();
        producer.send(Record::to(TOPIC).value(value)).await?;
    }
    Ok(())
}
