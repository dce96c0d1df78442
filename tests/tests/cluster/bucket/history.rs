//! Mistakes and losses that the bucket's history undoes (R37, R39).

use tidelog_tests::steps::backup::{create, run_json};
use tidelog_toolkit::admin::AdminExt as _;

use super::*;

async fn until_empty(client: &Client) -> Result<()> {
    wait::until("retention", TIMEOUT, async || {
        read_back(client, ORDERS, 0..0).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_trim_and_wrong_retention_are_undone_in_the_living_cluster() -> Result<()> {
    let site = Site::start_with(3, Cluster::disable_sick_marks).await?;
    let (cluster, client) = (&site.cluster, &site.client);
    run(cluster, "topic alter orders --config segment.ms=3600000")?;
    let producer = client.producer().build().await?;
    for number in 30..33 {
        producer.send(record(ORDERS, number)).await?;
    }
    let whole = point_time(cluster)?;
    run(cluster, "topic trim orders --to 15")?;
    let trimmed = point_time(cluster)?;
    run(cluster, "topic alter orders --config retention.ms=1000")?;
    until_empty(client).await?;
    wait_point(cluster)?;

    for (at, name, first) in [(&whole, "whole", 0), (&trimmed, "trimmed", 15)] {
        // A repetition changes nothing.
        for _ in 0..2 {
            run(cluster, &format!("bucket restore orders --at {at} --as {name}"))?;
        }
        // The producer has used these sequences in the old topic.
        for number in 33..35 {
            producer.send(record(name, number)).await?;
        }
        read_back(client, name, first..35).await?;
        let mut reader = client.consumer().topic(name, OffsetAt::Earliest).build().await?;
        assert_eq!(reader.recv().await?.offset, first);
    }
    for (line, words) in [
        (format!("orders --at {trimmed} --as whole"), "exists"),
        ("orders --at -1d --as early".to_owned(), "bucket points"),
        (format!("whole --at {whole} --as again"), "did not exist"),
    ] {
        refused(&attempt(cluster, &format!("bucket restore {line}"))?, 1, &[words])?;
    }
    // The copy has objects of its own.
    client.admin().delete_topic_at_once(ORDERS).await?;
    wait::until("the erasure", TIMEOUT, async || {
        ensure!(site.segments().is_empty());
        Ok(())
    })
    .await?;
    run(cluster, "cluster health --wait 1m")?;
    wait_point(cluster)?;
    assert!(site.store.verify(cluster, &[])?.status.success());
    read_back(client, "whole", 0..35).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r39_partition_without_replicas_is_refilled() -> Result<()> {
    let mut site = Site::start_with(3, Cluster::disable_sick_marks).await?;
    let (cluster, client) = (&mut site.cluster, &site.client);
    for (topic, policy) in [("audit", "delete"), ("table", "compact"), ("hasty", "compact")] {
        create(cluster, client, topic, "3").await?;
        run(
            cluster,
            &format!("topic alter {topic} -c segment.bytes=65536 -c cleanup.policy={policy}"),
        )?;
        send(client, topic, 0..20).await?;
    }
    let whole = point_time(cluster)?;
    cluster.broker(3).kill()?;
    cluster.broker(3).empty_directory()?;
    cluster.start_all()?;
    assert_eq!(wait_finding(cluster, "tidelog bucket refill").await?, UNHEALTHY);
    run(
        cluster,
        "topic alter hasty -c unclean.leader.election.enable=true",
    )?;
    send(client, "hasty", 50..51).await?;
    assert_eq!(run_json(cluster, "bucket refill")?["end_offsets"]["audit-0"], 20);
    // The empty replica of the unclean election has not replaced the history's copy.
    wait_point(cluster)?;
    run(cluster, &format!("bucket restore hasty --at {whole} --as saved"))?;
    for topic in ["audit", "table", "saved"] {
        send(client, topic, 20..25).await?;
        read_back(client, topic, 0..25).await?;
    }
    run(cluster, "cluster health --wait 1m")?;
    wait_point(cluster).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_goes_back_and_forth_while_retention_rests() -> Result<()> {
    let mut site = Site::start(1).await?;
    let erasing =
        "-c cleanup.policy=compact -c min.compaction.lag.ms=86400000 -c max.compaction.lag.ms=864000000";
    run(
        &site.cluster,
        &format!("topic create table --partitions 1 {erasing}"),
    )?;
    let early = point_time(&site.cluster)?;
    send(&site.client, "table", 30..40).await?;
    send(&site.client, ORDERS, 30..40).await?;
    let late = point_time(&site.cluster)?;
    for (at, end) in [(early, 30), (late, 40)] {
        site.cluster.destroy()?;
        site.store.recover(&site.cluster, &["--at", &at])?;
        site.client = start(&mut site.cluster).await?;
        wait_point(&site.cluster)?;
        read_back(&site.client, ORDERS, 0..end).await?;
        read_back(&site.client, "table", 30..end).await?;
    }
    let cluster = &site.cluster;
    wait_finding(cluster, "resume-retention").await?;
    run(cluster, "topic alter orders --config retention.ms=1000")?;
    // The first preview must have them, although no check has run since the change.
    let shown = run_json(cluster, "bucket resume-retention --dry-run")?;
    ensure!(shown["expired"][ORDERS]["records"].as_u64() > Some(0), "{shown}");
    read_back(&site.client, ORDERS, 0..40).await?;
    run(cluster, "bucket resume-retention")?;
    until_empty(&site.client).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_names_the_whole_point_beside_a_broken_one() -> Result<()> {
    let mut site = Site::start(1).await?;
    let (early, old) = (point_time(&site.cluster)?, site.segments());
    send(&site.client, ORDERS, 30..40).await?;
    wait_evicted(&site.cluster, ORDERS).await?;
    wait_point(&site.cluster)?;
    site.cluster.destroy()?;
    let new = site.segments().into_iter().find(|path| !old.contains(path));
    std::fs::remove_file(new.context("a later segment")?)?;
    let (store, cluster) = (&site.store, &site.cluster);
    refused(&store.verify(cluster, &[])?, 1, &["fault"])?;
    assert!(store.verify(cluster, &["--at", &early])?.status.success());
    refused(
        &store.try_recover(cluster, &[])?,
        1,
        &["earlier whole one with --at"],
    )?;
    let named = format!(
        "@{}",
        store.recover(cluster, &["--dry-run"])?["earlier_whole_point_ms"]
    );
    assert!(store.verify(cluster, &["--at", &named])?.status.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_segment_is_uploaded_again_from_the_disk() -> Result<()> {
    let bucket = tempfile::tempdir()?;
    let store = Store::directory(bucket.path());
    let mut cluster = store.start(1, &[]).await?;
    run(
        &cluster,
        "topic create orders --partitions 1 --config segment.bytes=65536",
    )?;
    send(&connect(&cluster).await?, ORDERS, 0..30).await?;
    let first = wait::until("three segments", TIMEOUT, async || {
        let mut all = objects(bucket.path());
        all.retain(|path| path.to_string_lossy().contains("/topics/"));
        ensure!(all.len() >= 3);
        Ok(all.remove(0))
    })
    .await?;
    wait_point(&cluster)?;
    cluster.kill_all()?;
    std::fs::remove_file(first)?;
    refused(&store.verify(&cluster, &[])?, 1, &["1 fault"])?;
    start(&mut cluster).await?;
    wait::until("the upload", TIMEOUT, async || {
        let output = store.verify(&cluster, &[])?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    })
    .await?;
    wait_point(&cluster).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistaken_bucket_is_noticed() -> Result<()> {
    let mut site = Site::start(1).await?;
    let lost = wait_point(&site.cluster)?;
    site.cluster.kill_all()?;
    let empty = site.store.start(1, &[]).await?;
    assert_eq!(
        wait_finding(&empty, &format!("restore points of cluster {lost}")).await?,
        Some(0)
    );

    // A mistyped URL names a folder that can be written too.
    std::fs::rename(
        site.bucket.path().join(lost),
        site.bucket.path().join("elsewhere"),
    )?;
    start(&mut site.cluster).await?;
    refused(
        &attempt(&site.cluster, "bucket check")?,
        5,
        &["cannot use the bucket"],
    )?;
    wait_finding(&site.cluster, "correct bucket.url").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_transaction_is_aborted_in_a_restored_topic() -> Result<()> {
    let site = Site::start(1).await?;
    let (cluster, client) = (&site.cluster, &site.client);
    create_evicting(client, "ledger").await?;
    let mut writer = transactions::instance(client, "writer").await?;
    let mut transaction = writer.begin().await?;
    transaction.send(transactions::record("ledger", "open")).await?;
    client
        .producer()
        .build()
        .await?
        .send(transactions::record("ledger", "plain"))
        .await?;
    let at = point_time(cluster)?;
    transaction.commit().await?;
    run(cluster, &format!("bucket restore ledger --at {at} --as copy"))?;
    transactions::becomes(client, "copy", &["plain"]).await?;
    assert_eq!(
        transactions::read_with(client, "copy", true).await?,
        ["open", "plain"]
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_that_is_behind_hides_no_whole_one() -> Result<()> {
    let mut site = Site::start_with(3, Cluster::disable_sick_marks).await?;
    let (cluster, client) = (&mut site.cluster, &site.client);
    create(cluster, client, "audit", "3").await?;
    send(client, "audit", 0..5).await?;
    wait_point(cluster)?;
    cluster.broker(3).kill()?;
    wait::until("a point that is behind", TIMEOUT, async || {
        ensure!(
            client
                .admin()
                .tools()
                .list_restore_points()
                .await?
                .last()
                .is_some_and(|one| !one.is_whole)
        );
        Ok(())
    })
    .await?;
    cluster.destroy()?;
    refused(
        &site.store.try_recover(cluster, &[])?,
        1,
        &["earlier whole one with --at"],
    )?;
    let whole = format!(
        "@{}",
        site.store.recover(cluster, &["--dry-run"])?["earlier_whole_point_ms"]
    );
    site.store.recover(cluster, &["--at", &whole])?;
    read_back(&start(cluster).await?, "audit", 0..5).await
}
