//! Files that vanish or cannot be read under running brokers.

use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use tidelog_tests::disks::SlowDisks;
use tidelog_tests::steps::health::health;

use super::*;

pub(super) async fn read(client: &Client, numbers: std::ops::Range<u64>) -> Result<()> {
    let mut consumer = client
        .consumer()
        .partition(TOPIC, 0, numbers.start)
        .build()
        .await?;
    for number in numbers {
        let record = tokio::time::timeout(TIMEOUT, consumer.recv()).await??;
        ensure!(
            record.value.as_deref() == Some(&value(number)[..]),
            "record {number}"
        );
    }
    Ok(())
}

async fn leader(client: &Client) -> Result<u32> {
    let topic = client.admin().describe_topic(TOPIC).await?;
    topic.partitions[0].leader.context("the partition has a leader")
}

async fn start_in_sync(broker: &mut Broker, client: &Client) -> Result<()> {
    broker.start()?;
    broker.wait_ready(READY).await?;
    wait_isr(client, 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clean_up_job_stops_broker_and_loses_nothing() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let client = connect(&cluster).await?;
    client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(1))
        .await?;
    send(&client, 0..5).await?;
    let broker = cluster.broker(1);
    let file = broker.data_dir().join("batches/00000001.log");
    wait::until("a spare link, which needs 4 GiB free", TIMEOUT, async || {
        ensure!(file.metadata()?.nlink() == 2);
        Ok(())
    })
    .await?;

    // This also deletes the write-ahead logs of both databases.
    let mut find = Command::new("find");
    find.arg(broker.data_dir()).args(["-name", "*.log", "-delete"]);
    ensure!(find.status()?.success());
    let code = broker.wait_ended(TIMEOUT).await?;
    let log = broker.log_tail();
    ensure!(
        code == Some(1) && log.contains("deleted by another program"),
        "{code:?}: {log}"
    );

    broker.start()?;
    broker.wait_ready(READY).await?;
    read(&connect(&cluster).await?, 0..5).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_cannot_read_hands_over_and_is_named() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &[])?;
    cluster.disable_sick_marks();
    let disks = SlowDisks::under(&mut cluster)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = connect(&cluster).await?;
    let topic = NewTopic::new(TOPIC).partitions(1).replication_factor(3);
    client.admin().create_topic(topic).await?;
    send(&client, 0..5).await?;
    let damaged = leader(&client).await?;
    disks.spoil_log_files(cluster.broker(damaged)).await?;
    // Without room, the broker cannot repair. It leads only if the others have none either.
    for id in 1..=3 {
        cluster.broker(id).set_env("TIDELOG__BROKER__RESERVE", "1000TiB");
    }
    // The only broker without room leaves the ISR.
    cluster.broker(damaged).start()?;
    cluster.wait_ready(READY).await?;
    for id in (1..=3).filter(|id| *id != damaged) {
        cluster.broker(id).stop().await?;
        start_in_sync(cluster.broker(id), &client).await?;
    }
    for _ in 0..6 {
        let successor = leader(&client).await?;
        if successor != damaged {
            cluster.broker(successor).stop().await?;
            start_in_sync(cluster.broker(successor), &client).await?;
        }
    }
    ensure!(leader(&client).await? == damaged);

    read(&client, 0..5).await?;
    ensure!(leader(&client).await? != damaged);
    let text = health(&cluster, 5).await?;
    let named =
        format!("broker {damaged}: damaged data in {TOPIC}-0 at offset 0 (00000001.log cannot be read");
    ensure!(text.contains(&named), "{text}");
    wait_isr(&client, 3).await?;

    let scrub = "TIDELOG__STORAGE__SCRUB_INTERVAL_MS";
    cluster.broker(damaged).set_env(scrub, "500");
    for id in (1..=3).filter(|id| *id != damaged).chain([damaged]) {
        let broker = cluster.broker(id);
        broker.stop().await?;
        broker.remove_env("TIDELOG__BROKER__RESERVE");
        broker.start()?;
        broker.wait_ready(READY).await?;
        wait::until("it to be in sync", TIMEOUT, async || {
            let isr = client
                .admin()
                .describe_topic(TOPIC)
                .await?
                .partitions
                .remove(0)
                .isr;
            ensure!(isr.contains(&id), "{isr:?}");
            Ok(())
        })
        .await?;
    }
    wait_isr(&client, 3).await?;
    let broker = cluster.broker(damaged);
    wait::until("the repair", TIMEOUT, async || {
        ensure!(metric(broker, repair::REPAIRED)? == 5);
        Ok(())
    })
    .await?;
    health(&cluster, 0).await.map(drop)
}
