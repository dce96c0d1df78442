//! Refills and restores beside readers, transactions, deletions and further losses (R39).

use std::path::Path;
use std::time::Duration;

use tidelog_tests::clocks::WrongClocks;
use tidelog_tests::steps::backup::{consume, create, run_json};
use tidelog_toolkit::admin::AdminExt as _;

use super::*;

type Files = Vec<(Vec<u8>, PathBuf)>;

/// Gives each pack other contents for its size, and returns the former ones.
fn replace_packs(bucket: &Path, contents: fn(usize) -> Vec<u8>) -> Result<Files> {
    let packs = objects(bucket)
        .into_iter()
        .filter(|path| path.to_string_lossy().contains("/packs/"));
    let packs: Files = packs
        .filter_map(|path| Some((std::fs::read(&path).ok()?, path)))
        .collect();
    for (bytes, path) in &packs {
        std::fs::write(path, contents(bytes.len()))?;
    }
    Ok(packs)
}

fn put_back(files: Files) -> Result<()> {
    Ok(files
        .into_iter()
        .try_for_each(|(bytes, path)| std::fs::write(path, bytes))?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refill_with_cut_packs_is_refused_and_destroys_nothing() -> Result<()> {
    let mut site = Site::start_with(3, Cluster::disable_sick_marks).await?;
    let (cluster, client) = (&mut site.cluster, &site.client);
    for (topic, brokers) in [("alone", "3"), ("paired", "3,2")] {
        create(cluster, client, topic, brokers).await?;
        send(client, topic, 0..5).await?;
    }
    run(cluster, "topic alter paired -c min.insync.replicas=1")?;
    cluster.broker(2).stop().await?;
    send(client, "paired", 5..8).await?;
    wait_point(cluster)?;
    cluster.broker(3).kill()?;
    // Broker 2 must vote before the third voter forgets the metadata.
    cluster.broker(2).start()?;
    cluster.broker(2).wait_ready(READY).await?;
    cluster.broker(3).empty_directory()?;
    let client = &start(cluster).await?;
    wait_finding(cluster, "tidelog bucket refill").await?;
    let packs = replace_packs(site.bucket.path(), |_| vec![0])?;
    two_more_points(client).await?;

    for topic in ["alone", "paired"] {
        refused(
            &attempt(cluster, &format!("bucket refill {topic}"))?,
            1,
            &["--accept-loss"],
        )?;
    }
    run(cluster, "bucket refill paired --accept-loss")?;
    read_back(client, "paired", 0..5).await?;
    put_back(packs)?;
    run(cluster, "bucket refill alone")?;
    read_back(client, "alone", 0..5).await
}

/// Waits for a point that began after this call, whether it is whole or not.
async fn two_more_points(client: &Client) -> Result<()> {
    let count = async || anyhow::Ok(client.admin().tools().list_restore_points().await?.len());
    let wanted = count().await? + 2;
    wait::until("two more restore points", TIMEOUT, async || {
        ensure!(count().await? >= wanted);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refill_hides_no_new_record_and_commits_no_aborted_one() -> Result<()> {
    let mut site = Site::start_with(3, Cluster::disable_sick_marks).await?;
    let (cluster, client) = (&mut site.cluster, &site.client);
    for topic in ["audit", "ledger"] {
        create(cluster, client, topic, "3").await?;
    }
    send(client, "audit", 0..5).await?;
    let mut writer = transactions::instance(client, "writer").await?;
    let mut transaction = writer.begin().await?;
    transaction
        .send(transactions::record("ledger", "aborted"))
        .await?;
    wait_point(cluster)?;
    for topic in ["audit", "ledger"] {
        run(
            cluster,
            &format!("topic alter {topic} -c remote.log.copy.disable=true"),
        )?;
    }
    transaction.abort().await?;
    send(client, "audit", 5..10).await?;
    consume(client, "audit", 0..10).await?;
    cluster.broker(3).kill()?;
    cluster.broker(3).empty_directory()?;
    let client = &start(cluster).await?;
    wait_finding(cluster, "tidelog bucket refill").await?;
    assert_eq!(run_json(cluster, "bucket refill")?["end_offsets"]["audit-0"], 10);

    send(client, "audit", 10..20).await?;
    consume(client, "audit", 10..20).await?;
    let mut writer = transactions::instance(client, "writer").await?;
    let mut transaction = writer.begin().await?;
    transaction
        .send(transactions::record("ledger", "committed"))
        .await?;
    transaction.commit().await?;
    transactions::becomes(client, "ledger", &["committed"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_copy_keeps_its_point_and_outlasts_a_recovery() -> Result<()> {
    let mut site = Site::start(1).await?;
    let cluster = &mut site.cluster;
    run(cluster, "topic alter orders -c segment.ms=3600000")?;
    send(&site.client, ORDERS, 30..33).await?;
    let at = point_time(cluster)?;
    run(cluster, "topic trim orders --to 33")?;
    wait_point(cluster)?;
    // Damage shows only in the download, when the copy exists already.
    let packs = replace_packs(site.bucket.path(), |size| vec![0; size])?;
    let restore = format!("bucket restore orders --at {at} --as copy");
    refused(&attempt(cluster, &restore)?, 1, &["--accept-loss"])?;
    assert_eq!(
        run_json(cluster, &format!("{restore}-part --accept-loss"))?["incomplete_partitions"][0],
        0
    );
    put_back(packs)?;
    wait_finding(cluster, "its restore from the bucket has not finished").await?;
    let later = point_time(cluster)?;
    refused(&attempt(cluster, &restore.replace(&at, &later))?, 1, &[&at])?;

    cluster.destroy()?;
    site.store.recover(cluster, &[])?;
    without_history(cluster);
    let client = start(cluster).await?;
    wait::until("the history to pass", TIMEOUT, async || {
        let points = client.admin().tools().list_restore_points().await?;
        ensure!(points.iter().all(|one| format!("@{}", one.time_ms) != later));
        Ok(())
    })
    .await?;
    run(cluster, &restore)?;
    read_back(&client, "copy", 0..33).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_restore_purges_no_deleted_topic_until_retention_resumes() -> Result<()> {
    let mut site = Site::start(1).await?;
    let cluster = &mut site.cluster;
    run(cluster, "topic delete orders")?;
    wait_point(cluster)?;
    cluster.destroy()?;
    site.store.recover(cluster, &[])?;
    let clocks = WrongClocks::under(cluster)?;
    clocks.put_forward(cluster.broker(1), Duration::from_hours(48))?;
    let client = start(cluster).await?;
    wait_point(cluster)?;
    wait_point(cluster)?;
    assert_eq!(
        run_json(cluster, "bucket resume-retention")?["deleted_topics"][0],
        ORDERS
    );
    wait::until("the purge", TIMEOUT, async || {
        ensure!(client.admin().list_deleted_topics().await?.is_empty());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_first_segment_of_a_successor_leads_to_the_restored_ones_only() -> Result<()> {
    let mut site = Site::start(1).await?;
    let at = point_time(&site.cluster)?;
    send(&site.client, ORDERS, 100..101).await?;
    wait_evicted(&site.cluster, ORDERS).await?;
    wait_point(&site.cluster)?;
    site.cluster.destroy()?;
    site.store.recover(&site.cluster, &["--at", &at])?;
    let (old, client) = (site.segments(), start(&mut site.cluster).await?);
    send(&client, ORDERS, 30..33).await?;
    wait_evicted(&site.cluster, ORDERS).await?;
    site.cluster.broker(1).stop().await?;
    let mut new = site.segments().into_iter().filter(|path| !old.contains(path));
    new.try_for_each(std::fs::remove_file)?;

    let client = start(&mut site.cluster).await?;
    let mut reader = client
        .consumer()
        .topic(ORDERS, OffsetAt::Earliest)
        .build()
        .await?;
    for offset in 0..30 {
        assert_eq!(
            tokio::time::timeout(TIMEOUT, reader.recv()).await??.offset,
            offset
        );
    }
    tokio::select! {
        read = reader.recv() => anyhow::bail!("an undone record came back: {:?}", read.map(|one| one.key)),
        code = wait_finding(&site.cluster, "orders-0 cannot be read at offset 30") => code.map(drop),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refill_takes_a_replica_that_has_more_than_the_bucket() -> Result<()> {
    let mut site = Site::start_with(3, Cluster::disable_sick_marks).await?;
    let (cluster, client) = (&mut site.cluster, &site.client);
    create(cluster, client, "audit", "3,2").await?;
    send(client, "audit", 0..5).await?;
    wait_point(cluster)?;
    run(
        cluster,
        "topic alter audit -c remote.log.copy.disable=true -c min.insync.replicas=1",
    )?;
    send(client, "audit", 5..10).await?;
    cluster.broker(2).stop().await?;
    send(client, "audit", 10..11).await?;
    let mut reader = client.consumer().partition("audit", 0, 10).build().await?;
    assert_eq!(reader.recv().await?.offset, 10);
    let partitions = client.partitions("audit").await?;
    reader.pause(&partitions)?;
    cluster.broker(3).kill()?;
    cluster.broker(3).empty_directory()?;
    let client = &start(cluster).await?;
    wait_finding(cluster, "tidelog bucket refill").await?;
    run(cluster, "bucket refill")?;
    read_back(client, "audit", 0..10).await?;
    // The reader has passed an offset that now gets another record.
    send(client, "audit", 50..53).await?;
    reader.resume(&partitions)?;
    assert_eq!(
        tokio::time::timeout(TIMEOUT, reader.recv()).await??.key,
        record("audit", 50).key
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_broker_with_a_long_history_keeps_it_also_while_it_is_down() -> Result<()> {
    let mut site = Site::start_with(3, |cluster| {
        for id in [1, 2] {
            cluster.broker(id).set_env("TIDELOG__BUCKET__HISTORY", "off");
        }
    })
    .await?;
    let (at, admin) = (point_time(&site.cluster)?, site.client.admin());
    site.cluster.broker(3).stop().await?;
    let wanted = admin.tools().list_restore_points().await?.len() + 15;
    wait::until("more points than the shortest history has", TIMEOUT, async || {
        let points = admin.tools().list_restore_points().await?;
        ensure!(points.len() >= wanted && points.iter().any(|one| format!("@{}", one.time_ms) == at));
        Ok(())
    })
    .await
}
