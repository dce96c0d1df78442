//! Brokers are killed with SIGKILL under load. No acknowledged record is lost or duplicated, and
//! the replicas are byte-identical.

use std::time::Duration;

use anyhow::{Context, Result};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::scenario::Run;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_and_follower_are_killed_under_load() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut run = Run::begin(cluster, 4, Duration::from_secs(8)).await?;
    run.until_acknowledged(run.total / 5).await?;
    let leader = run.leader_of_first().await?;
    run.cluster.broker(leader).kill()?;
    run.until_acknowledged(run.total / 2).await?;
    run.cluster.broker(leader).start()?;
    run.cluster.broker(leader).wait_ready(READY).await?;
    run.wait_in_sync().await?;

    let follower = (1..=3).find(|id| *id != leader).context("another broker")?;
    run.cluster.broker(follower).kill()?;
    run.until_acknowledged(run.total * 4 / 5).await?;
    run.cluster.broker(follower).start()?;
    run.wait_in_sync().await?;
    run.settle().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_brokers_are_killed_together_under_load() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut run = Run::begin(cluster, 3, Duration::from_secs(6)).await?;
    run.until_acknowledged(run.total / 3).await?;
    run.cluster.kill_all()?;
    run.cluster.start_all()?;
    run.cluster.wait_ready(READY).await?;
    run.wait_in_sync().await?;
    run.settle().await
}
