//! Changes the cluster's shape and changes it back, so that a broker can be killed in between.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::{BrokerPlacements, Client, PartitionMove};

use super::{BROKERS, TOPIC, keys};
use crate::wait;

const TIMEOUT: Duration = Duration::from_mins(5);

async fn placements(client: &Client) -> Result<BrokerPlacements> {
    let cluster = client.admin().describe_cluster().await?;
    let broker = cluster.brokers.iter().find(|broker| broker.alive);
    let address = &broker.context("no broker is alive")?.address;
    Ok(client.admin().list_placements(address, false).await?)
}

/// Begins to move the loaded topics and the cluster's own to these brokers.
async fn move_to(client: &Client, brokers: &[u32]) -> Result<()> {
    wait::until("the moves to be accepted", TIMEOUT, async || {
        let all = placements(client).await?.placements.into_iter();
        let chosen = all.filter(|one| one.internal || [TOPIC, keys::TOPIC].contains(&one.topic.as_str()));
        let moves = chosen.map(|one| {
            let mut replicas = brokers.to_vec();
            replicas.rotate_left(one.partition as usize % brokers.len());
            PartitionMove::to(one.topic, one.partition, replicas)
        });
        let results = client.admin().move_partitions(&moves.collect::<Vec<_>>()).await?;
        Ok(results.into_iter().collect::<Result<(), _>>()?)
    })
    .await
}

/// Takes its replicas from a broker, and begins to copy them back.
pub(super) async fn move_away_and_back(client: &Client, broker: u32) -> Result<()> {
    let all: Vec<_> = (1..=BROKERS).collect();
    let others: Vec<_> = all.iter().copied().filter(|id| *id != broker).collect();
    move_to(client, &others).await?;
    wait_settled(client).await?;
    move_to(client, &all).await
}

pub(super) async fn choose_voters(client: &Client, voters: &[u32]) -> Result<()> {
    let set = async || Ok(client.admin().set_voters(voters).await?);
    wait::until("the voters to be chosen", TIMEOUT, set).await
}

/// Waits until nothing moves, and the chosen voters vote.
pub(super) async fn wait_settled(client: &Client) -> Result<()> {
    wait::until("the cluster's shape to settle", TIMEOUT, async || {
        let now = placements(client).await?;
        let moving: Vec<_> = now.placements.iter().filter(|one| one.moving).collect();
        ensure!(moving.is_empty(), "{moving:?}");
        let brokers = now.brokers;
        ensure!(
            brokers.iter().all(|broker| broker.votes == broker.shall_vote),
            "{brokers:?}"
        );
        Ok(())
    })
    .await
}
