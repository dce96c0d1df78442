//! Moves a large topic to another broker under load. Measures the speed, and the effect on other
//! producers. A plain writer of the same rate shows how much of that effect any copy would have.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tidelog_client::{Client, NewTopic};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, move_to};

use super::{MIB, at_rest, load, topic_bytes_on};
use crate::{machine, pace};

pub(crate) const TOPIC: &str = "large";
pub(crate) const PARTITIONS: u32 = 6;
/// Time for which producer latency is measured before the move.
const LATENCY_WINDOW: Duration = Duration::from_mins(1);

pub(crate) async fn measure(gib: u64, rate_mib: u64) -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication_factor(1);
    client.admin().create_topic(topic).await?;
    pace::prepare(&client, 3).await?;
    move_all(&client, &cluster, 1, LATENCY_WINDOW).await?;
    load(&client, &[TOPIC], 1024 * MIB * gib).await?;
    at_rest(&cluster).await?;
    client.admin().tools().set_move_rate(Some(rate_mib * MIB)).await?;
    let before = pace::run(client.clone(), LATENCY_WINDOW).await?;
    let writing = tokio::task::spawn_blocking(move || machine::write_paced(rate_mib, LATENCY_WINDOW));
    let control = pace::p99(&pace::run(client.clone(), LATENCY_WINDOW).await?);
    let _written = writing.await??;

    let mib = topic_bytes_on(&cluster.brokers()[0], TOPIC)? / MIB;
    let planned = Duration::from_secs_f64(mib as f64 / rate_mib as f64);
    let during = tokio::spawn(pace::run(client.clone(), planned));
    let began = Instant::now();
    move_all(&client, &cluster, 2, 10 * planned).await?;
    let took = began.elapsed().as_secs_f64();
    let (before, during) = (pace::p99(&before), pace::p99(&during.await??));
    println!(
        "{mib} MiB moved in {took:.0} s: {:.1} MiB/s at a rate of {rate_mib}; p99 of 1,000 records a second: \
         {before:.1} ms before, {control:.1} ms beside a plain writer of that rate ({:.2} times), {during:.1} ms \
         beside the move ({:.2} times)",
        mib as f64 / took,
        control / before,
        during / before
    );
    Ok(())
}

pub(crate) async fn move_all(
    client: &Client,
    cluster: &Cluster,
    broker: u32,
    timeout: Duration,
) -> Result<()> {
    let moves: Vec<_> = (0..PARTITIONS)
        .map(|index| move_to(TOPIC, index, [broker]))
        .collect();
    let results = client.admin().tools().move_partitions(&moves).await?;
    results.into_iter().collect::<Result<(), _>>()?;
    let address = cluster.brokers()[0].client_address();
    wait::until("the moves to end", timeout, async || {
        let all = client
            .admin()
            .tools()
            .list_placements(&address, false)
            .await?
            .placements;
        let mut own = all.iter().filter(|one| one.topic == TOPIC);
        ensure!(
            own.all(|one| one.from == [broker] && !one.moving),
            "some partitions are moving"
        );
        Ok(())
    })
    .await
}
