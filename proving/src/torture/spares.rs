//! Grows the cluster to five brokers and shrinks it again, so that one of five can be lost.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tidelog_client::Client;
use tidelog_client::admin::v1::Placement;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::links::ClientLinks;
use tidelog_tests::retry::insist;
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

use super::bucket::FaultyBucket;
use super::log_files::{REPLICATED, wait_replicated};
use super::security::Security;
use super::{BROKERS, reshape};

pub(super) const ALL_BROKERS: u32 = 5;
const SPARES: RangeInclusive<u32> = BROKERS + 1..=ALL_BROKERS;
/// Value of `cluster.replace_after`. Many other faults last longer, and find no broker to spare.
pub(super) const REPLACE_AFTER: Duration = Duration::from_secs(5);

/// Starts the spare brokers, and spreads the load's partitions over all five.
pub(super) async fn add(
    cluster: &mut Cluster,
    links: &mut ClientLinks,
    client: &Client,
    security: Security,
    bucket: Option<&FaultyBucket>,
) -> Result<()> {
    for id in SPARES {
        cluster.add_broker()?.serve_kafka()?;
        links.attach(cluster.broker(id))?;
        if let Some(bucket) = bucket {
            bucket.attach(cluster.broker(id));
        }
        security.prepare_spare(cluster, id)?;
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    reshape::spread_over(client, ALL_BROKERS).await?;
    wait_replicated(client).await
}

/// Waits until every partition has three in-sync replicas without the lost broker.
pub(super) async fn wait_replaced(client: &Client, lost: u32) -> Result<()> {
    let began = Instant::now();
    let is_whole = |one: &Placement| {
        !one.moving
            && one.isr.len() == BROKERS as usize
            && !one.isr.contains(&lost)
            && !one.to.contains(&lost)
    };
    eprintln!("broker {lost} is lost");
    wait::until(
        "a lost broker's replicas to be replaced",
        REPLICATED,
        async || {
            let placements = reshape::placements(client).await?.placements;
            let lacking = placements.iter().find(|one| !is_whole(one));
            ensure!(!placements.is_empty() && lacking.is_none(), "{lacking:?}");
            Ok(())
        },
    )
    .await?;
    eprintln!("its replicas were replaced in {:.0?}", began.elapsed());
    Ok(())
}

/// Moves all replicas back to the first three brokers, and removes the others.
pub(super) async fn remove(cluster: &mut Cluster, client: &Client) -> Result<()> {
    let admin = client.admin();
    for id in SPARES {
        insist("retiring a spare broker", || admin.tools().set_retiring(id, true)).await?;
    }
    reshape::restore(client).await?;
    for id in SPARES.rev() {
        reshape::wait_removed(cluster.broker(id), client).await?;
        cluster.remove_last_broker()?;
    }
    Ok(())
}
