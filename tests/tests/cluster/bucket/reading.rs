//! Readers and replicas of evicted records.

use tidelog_tests::scenario::in_sync;
use tidelog_tests::steps::backup::work;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_seeks_and_queues_are_served_from_the_bucket() -> Result<()> {
    let mut site = Site::start(1).await?;
    let client = &site.client;
    create_evicting(client, "ledger").await?;
    let mut writer = transactions::instance(client, "writer").await?;
    // Each transaction spans segments.
    for value in ["first", "aborted", "last"] {
        let mut transaction = writer.begin().await?;
        for _ in 0..3 {
            transaction
                .send(Record::to("ledger").key(vec![0; 40_000]).value(value))
                .await?;
        }
        match value {
            "aborted" => transaction.abort().await?,
            _ => transaction.commit().await?,
        }
    }
    create_evicting(client, "timed").await?;
    let producer = client.producer().build().await?;
    for number in 0..30 {
        producer
            .send(record("timed", number).timestamp_ms(10 * number.cast_signed()))
            .await?;
    }
    for topic in ["ledger", "timed"] {
        wait_evicted(&site.cluster, topic).await?;
    }
    // The restart empties the caches, and all that the broker knew of the aborts.
    site.cluster.kill_all()?;
    let client = start(&mut site.cluster).await?;

    assert_eq!(
        transactions::read(&client, "ledger").await?,
        [["first"; 3], ["last"; 3]].concat()
    );
    assert_eq!(transactions::read_with(&client, "ledger", true).await?.len(), 9);
    let timed = client.partitions("timed").await?.remove(0);
    for (time_ms, offset) in [(0, 0), (131, 14), (290, 29), (291, 30)] {
        let found = client
            .admin()
            .list_offsets([(timed.clone(), OffsetAt::Timestamp(time_ms))])
            .await?;
        assert_eq!(found[&timed].offset, offset, "at {time_ms}");
    }
    let queue = NewQueue::new(ORDERS, [ORDERS]).config("share.auto.offset.reset", "earliest");
    client.admin().create_queue(queue).await?;
    work(&client, ORDERS, 0..30).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_and_emptied_replicas_copy_only_the_tail() -> Result<()> {
    let mut site = Site::start_with(3, Cluster::disable_sick_marks).await?;
    let (cluster, client) = (&mut site.cluster, &site.client);
    let move_to = |cluster: &Cluster, brokers| {
        run(
            cluster,
            &format!("topic move orders --partition 0 --to {brokers}"),
        )?;
        run(cluster, "cluster moves --wait")
    };
    // From here on the leader keeps its records, so a follower could copy them.
    run(
        cluster,
        "topic alter orders --config local.retention.ms=-2 --config segment.ms=3600000",
    )?;
    move_to(cluster, "1,2")?;
    send(client, ORDERS, 30..90).await?;
    wait_point(cluster)?;
    assert!(local_bytes(cluster.broker(1), ORDERS)? >= 600_000);
    // The last segment may have taken all records, so each check sends one more.
    let has_only_the_tail = async |cluster: &Cluster, index: usize, next: u64| {
        in_sync(client, ORDERS, 3, TIMEOUT).await?;
        send(client, ORDERS, next..next + 1).await?;
        let bytes = local_bytes(&cluster.brokers()[index], ORDERS)?;
        ensure!(
            (10_000..200_000).contains(&bytes),
            "the replica has {bytes} bytes"
        );
        Ok(())
    };
    move_to(cluster, "1,2,3")?;
    has_only_the_tail(cluster, 2, 90).await.context("moved")?;

    cluster.broker(2).stop().await?;
    cluster.broker(2).empty_directory()?;
    start(cluster).await?;
    has_only_the_tail(cluster, 1, 91).await.context("emptied")?;

    move_to(cluster, "2,3")?;
    send(client, ORDERS, 92..95).await?;
    read_back(client, ORDERS, 0..95).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_segment_stops_readers_until_a_trim_passes_it() -> Result<()> {
    let site = Site::start(1).await?;
    let (cluster, client) = (&site.cluster, &site.client);
    std::fs::remove_file(&site.segments()[0])?;
    let mut reader = client
        .consumer()
        .topic(ORDERS, OffsetAt::Earliest)
        .build()
        .await?;
    let code = tokio::select! {
        read = reader.recv() => anyhow::bail!("the reader got {:?}", read.map(|record| record.offset)),
        code = wait_finding(cluster, "orders-0 cannot be read at offset 0") => code?,
    };
    assert_eq!(code, UNHEALTHY);
    let elsewhere = site.store.prepare(1, &[])?;
    wait::until("a restore to find the loss", TIMEOUT, async || {
        let losses = &site.store.recover(&elsewhere, &["--dry-run"])?["losses"];
        ensure!(
            losses["an object is missing from the bucket"][0] == "orders-0",
            "{losses}"
        );
        Ok(())
    })
    .await?;
    refused(
        &site.store.try_recover(&elsewhere, &["--trial"])?,
        1,
        &["--accept-loss"],
    )?;

    run(cluster, "topic trim orders --to 15")?;
    read_back(client, ORDERS, 15..30).await?;
    run(cluster, "cluster health --wait 1m").map(drop)
}
