//! Steps of the tests of compaction.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::try_join_all;
use tidelog_client::admin::PartitionDescription;
use tidelog_client::{Client, NewTopic, Record};

use crate::cluster::Cluster;

pub const TOPIC: &str = "prices";
pub const KEYS: usize = 500;
pub const VALUE_BYTES: usize = 200;
/// Timeout for anything that must eventually happen.
pub const TIMEOUT: Duration = Duration::from_mins(1);

pub async fn start(configs: &[(&str, &str)]) -> Result<(Cluster, Client)> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC).partitions(1).replication_factor(3);
    let topic = topic
        .config("cleanup.policy", "compact")
        .config("min.compaction.lag.ms", "0");
    let with = |topic: NewTopic, (name, value): &(&str, &str)| topic.config(*name, *value);
    client
        .admin()
        .create_topic(configs.iter().fold(topic, with))
        .await?;
    Ok((cluster, client))
}

/// Writes one value for every key, all concurrently.
pub async fn write(client: &Client, round: usize) -> Result<()> {
    let producer = client.producer().build().await?;
    let value = format!("{round:VALUE_BYTES$}");
    let record = |key: usize| Record::to(TOPIC).key(key.to_string()).value(value.clone());
    try_join_all((0..KEYS).map(|key| producer.send(record(key)))).await?;
    Ok(())
}

pub async fn described(client: &Client) -> Result<PartitionDescription> {
    let topic = client.admin().describe_topic(TOPIC).await?;
    topic.partitions.into_iter().next().context("a partition")
}
