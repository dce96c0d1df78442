//! Makes ten million commits in 500 groups, kills the coordinator of some of them, and measures how
//! soon all groups are served again.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::stream::{StreamExt, TryStreamExt, iter};
use tidelog_client::{Client, NewTopic, TopicPartition};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::wait;

const TOPIC: &str = "loading";
const GROUPS: usize = 500;
const PARTITIONS: u32 = 20;
const ROUNDS: u64 = 1_000;
/// Number of groups that commit concurrently.
const CONCURRENCY: usize = 100;
/// Timeout for fetching a group's offsets.
const TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) async fn measure() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication_factor(3);
    client.admin().create_topic(topic).await?;
    let partitions = client.partitions(TOPIC).await?;
    let began = Instant::now();
    iter(0..GROUPS)
        .map(|group| commit(&client, group, &partitions))
        .buffer_unordered(CONCURRENCY)
        .try_collect::<()>()
        .await?;
    println!(
        "{} commits of {GROUPS} groups in {:.0} s",
        GROUPS as u64 * u64::from(PARTITIONS) * ROUNDS,
        began.elapsed().as_secs_f64()
    );

    let coordinator = client.admin().group_coordinator(&name(0)).await?.broker_id;
    cluster.broker(coordinator).kill()?;
    let began = Instant::now();
    let mut took: Vec<_> = iter(0..GROUPS)
        .map(async |group| {
            wait_for_offsets(&client, group).await?;
            anyhow::Ok(began.elapsed().as_secs_f64())
        })
        .buffer_unordered(GROUPS)
        .try_collect()
        .await?;
    took.sort_by(f64::total_cmp);
    println!(
        "after the coordinator of a third of them was killed, half of the groups are answered within {:.2} s, all within {:.2} s",
        took[GROUPS / 2],
        took[GROUPS - 1]
    );
    Ok(())
}

fn name(group: usize) -> String {
    format!("loading-{group}")
}

async fn commit(client: &Client, group: usize, partitions: &[TopicPartition]) -> Result<()> {
    for round in 1..=ROUNDS {
        let offsets = partitions.iter().map(|partition| (partition.clone(), round));
        client
            .admin()
            .commit_group_offsets(&name(group), offsets)
            .await
            .context("committing")?;
    }
    Ok(())
}

async fn wait_for_offsets(client: &Client, group: usize) -> Result<()> {
    let admin = client.admin().timeout(Duration::from_secs(1));
    let offsets = wait::until("the group's offsets", TIMEOUT, async || {
        Ok(admin.group_offsets(&name(group)).await?)
    })
    .await?;
    ensure!(
        offsets.len() == PARTITIONS as usize && offsets.iter().all(|offset| offset.offset == ROUNDS),
        "not everything is there again"
    );
    Ok(())
}
