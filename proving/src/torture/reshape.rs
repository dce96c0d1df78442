//! Changes the cluster's shape and changes it back, so that a broker can be killed in between.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::Client;
use tidelog_client::admin::v1::{ListPlacementsResponse, Placement};
use tidelog_tests::cluster::Broker;
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, move_to};

use super::log_files::{REPLICATED, UNUSABLE, wait_replicated};
use super::{BROKERS, TOPIC, keys};

const TIMEOUT: Duration = Duration::from_mins(5);

pub(super) async fn placements(client: &Client) -> Result<ListPlacementsResponse> {
    let cluster = client.admin().tools().describe_cluster().await?;
    let broker = cluster.brokers.iter().find(|broker| broker.alive);
    let address = &broker.context("no broker is alive")?.address;
    Ok(client.admin().tools().list_placements(address, false).await?)
}

fn is_loaded(one: &Placement) -> bool {
    one.internal || [TOPIC, keys::TOPIC].contains(&one.topic.as_str())
}

fn all_except(broker: Option<u32>) -> Vec<u32> {
    (1..=BROKERS).filter(|id| Some(*id) != broker).collect()
}

/// Begins to move the chosen partitions to these brokers, each to at most three.
async fn move_chosen(client: &Client, brokers: &[u32], is_chosen: fn(&Placement) -> bool) -> Result<()> {
    wait::until("the moves to be accepted", TIMEOUT, async || {
        let all = placements(client).await?.placements.into_iter();
        let moves = all.filter(is_chosen).map(|one| {
            let mut replicas = brokers.to_vec();
            replicas.rotate_left(one.partition as usize % brokers.len());
            replicas.truncate(BROKERS as usize);
            move_to(one.topic, one.partition, replicas)
        });
        let results = client
            .admin()
            .tools()
            .move_partitions(&moves.collect::<Vec<_>>())
            .await?;
        Ok(results.into_iter().collect::<Result<(), _>>()?)
    })
    .await
}

/// Takes its replicas from a broker, and begins to copy them back.
pub(super) async fn move_away_and_back(client: &Client, broker: u32) -> Result<()> {
    move_chosen(client, &all_except(Some(broker)), is_loaded).await?;
    wait_settled(client).await?;
    move_chosen(client, &all_except(None), is_loaded).await
}

/// Spreads the load's partitions over this many brokers.
pub(super) async fn spread_over(client: &Client, brokers: u32) -> Result<()> {
    move_chosen(client, &(1..=brokers).collect::<Vec<_>>(), is_loaded).await?;
    wait_settled(client).await
}

/// Begins to remove a broker from the cluster, as `tidelog cluster decommission` does.
pub(super) async fn retire(client: &Client, broker: u32) -> Result<()> {
    wait_replicated(client).await?;
    let others = all_except(Some(broker));
    choose_voters(client, &others[..1]).await?;
    let mark = async || Ok(client.admin().tools().set_retiring(broker, true).await?);
    wait::until("a broker to be retired", TIMEOUT, mark).await?;
    move_chosen(client, &others, |_| true).await
}

/// Waits until a retired broker has exited, and is missing from the cluster.
pub(super) async fn wait_removed(broker: &mut Broker, client: &Client) -> Result<()> {
    let code = broker.wait_ended(REPLICATED).await.context("a retired broker")?;
    let log = broker.log_tail();
    ensure!(
        code == Some(UNUSABLE) && log.contains("was removed from the cluster"),
        "broker {} ended with {code:?}: {log}",
        broker.id
    );
    wait::until("the removal", TIMEOUT, async || {
        let brokers = placements(client).await?.brokers;
        ensure!(brokers.iter().all(|listed| listed.broker_id != broker.id));
        Ok(())
    })
    .await
}

/// Begins to give every broker its replicas and its vote back.
pub(super) async fn restore(client: &Client) -> Result<()> {
    move_chosen(client, &all_except(None), |_| true).await?;
    choose_voters(client, &all_except(None)).await
}

pub(super) async fn choose_voters(client: &Client, voters: &[u32]) -> Result<()> {
    let set = async || Ok(client.admin().tools().set_voters(voters).await?);
    wait::until("the voters to be chosen", TIMEOUT, set).await
}

/// Waits until nothing moves, and the chosen voters vote.
pub(super) async fn wait_settled(client: &Client) -> Result<()> {
    wait::until("the cluster's shape to settle", REPLICATED, async || {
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
