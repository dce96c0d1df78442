//! Partitions that move to other brokers while clients work and brokers die.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidelog_client::{Client, ErrorCode, OffsetAt, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::Program;
use tidelog_tests::scenario::in_sync;
use tidelog_tests::steps::moves::{MARK, TIMEOUT, TOPIC, fill, move_to, start, start_with};
use tidelog_tests::wait;
use tidelog_toolkit::admin::{self, AdminExt as _, cancellation};
use tokio_util::sync::CancellationToken;

fn transfers(tidelog: &Program) -> Result<Value> {
    Ok(tidelog.json(&["cluster", "moves", "-o", "json"])?["transfers"].take())
}

async fn replicas(client: &Client) -> Result<Vec<u32>> {
    Ok(client
        .admin()
        .describe_topic(TOPIC)
        .await?
        .partitions
        .remove(0)
        .replicas)
}

fn has_records(folder: &Path) -> bool {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    // The ballast only holds space, and takes many seconds to search.
    let mut entries = entries.filter(|entry| entry.file_name() != "ballast");
    entries.any(|entry| match std::fs::read(entry.path()) {
        Ok(bytes) => bytes.windows(MARK.len()).any(|window| window == MARK.as_bytes()),
        Err(_) => has_records(&entry.path()),
    })
}

/// Sends numbered records until `stop`, and returns their number. Each must be acknowledged.
async fn produce(client: Client, stop: CancellationToken) -> Result<u64> {
    let (producer, mut count) = (client.producer().build().await?, 0);
    while !stop.is_cancelled() {
        producer
            .send(Record::to(TOPIC).key(count.to_string()).value(MARK))
            .await?;
        count += 1;
    }
    Ok(count)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_moves_under_load_while_each_broker_is_killed() -> Result<()> {
    let (mut cluster, client, tidelog) = start_with(Cluster::disable_sick_marks).await?;
    fill(&client).await?;
    ensure!(has_records(cluster.broker(1).data_dir()));
    let stop = CancellationToken::new();
    let load = tokio::spawn(produce(client.clone(), stop.clone()));
    tidelog.ok(&["cluster", "moves", "--rate", "1KiB"])?;
    move_to(&tidelog, "4,2,3")?;
    assert_eq!(tidelog.ok(&["cluster", "health"])?.trim(), "healthy");
    for id in [4, 1, 2, 3] {
        cluster.broker(id).kill()?;
        if id == 4 {
            wait::until("the reason", TIMEOUT, async || {
                let found = transfers(&tidelog)?;
                ensure!(found[0]["state"] == "broker_down", "{found}");
                Ok(())
            })
            .await?;
        }
        cluster.broker(id).start()?;
        cluster.wait_ready(READY).await?;
        in_sync(&client, TOPIC, 3, TIMEOUT).await?;
        // Each start of broker 4 lets one more response through.
        let found = transfers(&tidelog)?;
        assert_eq!(
            (&found[0]["from"], &found[0]["to"]),
            (&json!(1), &json!(4)),
            "{found}"
        );
    }
    tidelog.ok(&["cluster", "moves", "--rate", "default", "--wait"])?;
    stop.cancel();
    let sent = load.await??;
    assert_eq!(replicas(&client).await?, [4, 2, 3]);

    let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    let (ends, mut keys) = (consumer.end_offsets().await?, Vec::new());
    while let Some(record) = tokio::time::timeout(TIMEOUT, consumer.recv_until(&ends)).await?? {
        keys.push(record.key.map(|key| String::from_utf8_lossy(&key).into_owned()));
    }
    let expected = (0..16)
        .map(|_| None)
        .chain((0..sent).map(|number| Some(number.to_string())));
    assert_eq!(keys, expected.collect::<Vec<_>>());
    let old = cluster.broker(1).data_dir();
    wait::until("the erasure at broker 1", TIMEOUT, async || {
        ensure!(!has_records(old), "its files still have records");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn move_is_cancelled_repeated_or_refused() -> Result<()> {
    let (_cluster, client, tidelog) = start().await?;
    fill(&client).await?;
    tidelog.ok(&["cluster", "moves", "--rate", "1KiB"])?;
    move_to(&tidelog, "1,2,4")?;
    let listed = client.admin().list_topics(false).await?.topics;
    assert_eq!(listed[0].replication_factor, 3);
    tidelog.ok(&["cluster", "moves", "--cancel", TOPIC, "--rate", "1KiB", "--wait"])?;
    wait::until("the old replicas", TIMEOUT, async || {
        ensure!(replicas(&client).await? == [1, 2, 3]);
        Ok(())
    })
    .await?;
    // The command waits until broker 4 has deleted its copy.
    move_to(&tidelog, "1,2,4")?;
    tidelog.ok(&["cluster", "moves", "--rate", "default", "--wait"])?;

    let wrong = [
        admin::move_to(TOPIC, 0, [1, 2, 9]),
        admin::move_to(TOPIC, 0, [1, 2, 3]),
        admin::move_to(TOPIC, 0, [0]),
        cancellation("__consumer_offsets", 0),
        admin::move_to(TOPIC, 1, [1]),
    ];
    let results = client.admin().tools().move_partitions(&wrong[..4]).await?;
    let codes: Vec<_> = results.into_iter().map(|result| result.err()?.code()).collect();
    let expected = [
        ErrorCode::InvalidReplicaAssignment,
        ErrorCode::InvalidRequest,
        ErrorCode::InvalidReplicaAssignment,
        ErrorCode::NoReassignmentInProgress,
    ];
    assert_eq!(codes, expected.map(Some));
    let error = client
        .admin()
        .tools()
        .move_partitions(&wrong[4..])
        .await?
        .remove(0)
        .unwrap_err();
    assert!(error.to_string().contains("has no partition 1"), "{error}");
    Ok(())
}
