//! A broker that stays down is replaced: its replicas without an operator, its machine by one.

use anyhow::{Result, ensure};
use tidelog_client::{Client, Record};
use tidelog_tests::cluster::http_get;
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::steps::shape::{TIMEOUT, in_racks, reshape, run, start};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

const RESERVE: &str = "TIDELOG__BROKER__RESERVE";

async fn health_says(tidelog: &Program, words: &[&str]) -> Result<()> {
    wait::until("the report", TIMEOUT, async || {
        let text = stderr(&tidelog.run(&["cluster", "health"])?);
        ensure!(words.iter().all(|part| text.contains(part)), "{text}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spare_broker_takes_dead_brokers_replicas_once_it_has_room() -> Result<()> {
    let (mut cluster, tidelog) = in_racks(4, 3)?;
    for id in 1..=4 {
        cluster
            .broker(id)
            .set_env("TIDELOG__CLUSTER__REPLACE_AFTER", "2s");
    }
    start(&mut cluster, 1..=3).await?;
    run(&tidelog, "topic create orders --partitions 1")?;
    let client = Client::builder([cluster.broker(2).client_address()])
        .connect()
        .await?;
    let producer = client.producer().build().await?;
    producer.send(Record::to("orders").value("first")).await?;

    cluster.broker(1).kill()?;
    health_says(&tidelog, &["of broker 1 cannot be replaced", "add a broker"]).await?;
    // Broker 4 stands in the rack of broker 1.
    cluster.broker(4).set_env(RESERVE, "1000TiB");
    start(&mut cluster, [4]).await?;
    health_says(&tidelog, &["no suitable broker has room"]).await?;
    wait::until("the metric", TIMEOUT, async || {
        let mut text = http_get(&cluster.broker(2).http_address(), "/metrics")?.1;
        text += &http_get(&cluster.broker(3).http_address(), "/metrics")?.1;
        let mut counts = text
            .lines()
            .filter_map(|line| line.strip_prefix("tidelog_unreplaced_replicas "));
        ensure!(counts.any(|count| count != "0"));
        Ok(())
    })
    .await?;

    cluster.broker(4).stop().await?;
    cluster.broker(4).remove_env(RESERVE);
    start(&mut cluster, [4]).await?;
    health_says(
        &tidelog,
        &[
            "all replicas of broker 1 are replaced",
            "`tidelog cluster decommission 1`",
        ],
    )
    .await?;
    let spare = cluster.broker(4).client_address();
    wait::until(
        "all replicas, also of the cluster's own topics",
        TIMEOUT,
        async || {
            for one in client
                .admin()
                .tools()
                .list_placements(&spare, false)
                .await?
                .placements
            {
                ensure!(one.isr.len() == 3 && !one.moving, "{one:?}");
                ensure!(one.topic != "orders" || one.size_bytes > Some(0), "{one:?}");
            }
            Ok(())
        },
    )
    .await?;
    assert_eq!(run(&tidelog, "cluster voters")?.trim(), "1,2,3");
    reshape(&tidelog, "cluster decommission 1")?;
    run(&tidelog, "cluster health --wait 2m")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn non_voter_is_replaced_at_a_new_address() -> Result<()> {
    let (mut cluster, tidelog) = in_racks(4, 3)?;
    start(&mut cluster, 1..=4).await?;
    run(&tidelog, "topic create old --partitions 1 --replication-factor 4")?;
    run(&tidelog, "topic delete old --yes")?;
    let (dir, aside) = (
        cluster.broker(4).data_dir().to_owned(),
        cluster.folder().join("aside"),
    );
    cluster.broker(4).kill()?;
    std::fs::rename(&dir, &aside)?;
    cluster.broker(4).move_peer()?;
    start(&mut cluster, [4]).await?;
    health_says(&tidelog, &["deleted topic old lacks a replica"]).await?;

    let broker = cluster.broker(4);
    broker.kill()?;
    std::fs::remove_dir_all(&dir)?;
    std::fs::rename(&aside, &dir)?;
    broker.start()?;
    assert_eq!(
        broker.wait_ended(TIMEOUT).await?,
        Some(7),
        "{}",
        broker.log_tail()
    );
    Ok(())
}
