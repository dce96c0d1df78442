//! Restores that go differently than planned, and a bucket that was emptied.

use std::time::{Duration, SystemTime};

use tidelog_tests::clocks::WrongClocks;
use tidelog_tests::cluster::Broker;
use tidelog_tests::secure;
use tidelog_tests::steps::backup::count;
use tidelog_toolkit::admin::AdminExt as _;

use super::*;

async fn is_refused(broker: &mut Broker, words: &str) -> Result<()> {
    broker.start()?;
    assert_eq!(broker.wait_ended(TIMEOUT).await?, Some(1));
    assert!(broker.log_tail().contains(words), "{}", broker.log_tail());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_waits_for_a_late_broker_and_never_forms_an_empty_cluster() -> Result<()> {
    let mut site = Site::start_with(3, Cluster::disable_sick_marks).await?;
    let lost = wait_point(&site.cluster)?;
    site.cluster.kill_all()?;
    let mut new = site.store.prepare(3, &["--recover", &lost])?;
    (1..=2).try_for_each(|id| new.broker(id).start())?;
    wait::until("the others to miss broker 3", TIMEOUT, async || {
        let lines = new.brokers()[0].log_lines()?;
        let is_warning = |line: String| line.contains("WARN") && line.contains("logs of broker 3");
        ensure!(
            lines.iter().map(ToString::to_string).any(is_warning),
            "no warning yet"
        );
        Ok(())
    })
    .await?;
    read_back(&start(&mut new).await?, ORDERS, 0..30).await?;

    let restored = wait_point(&new)?;
    new.destroy()?;
    is_refused(new.broker(1), &format!("became cluster {restored}")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_cluster_keeps_its_bucket_from_a_mistaken_flag() -> Result<()> {
    let site = Site::start(1).await?;
    let living = wait_point(&site.cluster)?;
    let mut other = site.store.prepare(1, &["--recover", &living])?;
    let clocks = WrongClocks::under(&mut other)?;
    clocks.put_forward(other.broker(1), Duration::from_mins(3))?;
    // On a busy machine, two of the usual intervals may pass without a point.
    other.broker(1).set_env("TIDELOG__BUCKET__INTERVAL_MS", "20000");
    is_refused(other.broker(1), "is still running").await?;
    assert_eq!(wait_point(&site.cluster)?, living);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_of_an_emptied_bucket_uploads_whole_logs_again() -> Result<()> {
    let (bucket, aside) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let cluster = Store::directory(bucket.path()).start(1, &[]).await?;
    run(
        &cluster,
        "topic create orders --partitions 1 --config segment.ms=1",
    )?;
    let client = connect(&cluster).await?;
    send(&client, ORDERS, 0..1).await?;
    let has_segment = async || {
        let all = objects(bucket.path());
        ensure!(
            all.iter().any(|path| path.to_string_lossy().contains("/topics/")),
            "{all:?}"
        );
        Ok(())
    };
    wait::until("the first upload", TIMEOUT, has_segment).await?;
    let id = wait_point(&cluster)?;
    let folder = bucket.path().join(id);
    std::fs::rename(folder.join("topics"), aside.path().join("topics"))?;
    // A point that is under way would hide a single deletion.
    wait::until("the cluster to stop and be claimed", TIMEOUT, async || {
        let _ = std::fs::remove_dir_all(folder.join("points"));
        ensure!(client.admin().tools().claim_bucket().await?, "it has not stopped");
        Ok(())
    })
    .await?;
    wait::until("the second upload", TIMEOUT, has_segment).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn problems_name_only_the_topics_that_the_caller_may_know() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let store = Store::directory(&folder.path().join("bucket")).encrypted(folder.path())?;
    let mut cluster = store.prepare(1, &[])?;
    secure::configure(&mut cluster)?;
    let admin = start(&mut cluster).await?;
    run(
        &cluster,
        "topic create payroll --config remote.storage.enable=false",
    )?;
    run(
        &cluster,
        "topic create merger --config remote.log.copy.disable=true",
    )?;
    let password = secure::create_user(&cluster, "watcher", &[("describe", "cluster")])?;
    let address = &cluster.bootstrap()[0];
    let watcher = Client::builder([address]).password("watcher", password);
    let problems = async |client: &Client| {
        let report = client.admin().tools().broker_report(address).await?;
        anyhow::Ok(format!("{:?}", report.bucket.context("no bucket")?.problems))
    };
    wait::until("both topics to be named", TIMEOUT, async || {
        let text = problems(&admin).await?;
        ensure!(
            text.contains("such as payroll") && text.contains("merger-"),
            "{text}"
        );
        Ok(())
    })
    .await?;
    let watcher = watcher.connect().await?;
    // A topic's first point may list it for another reason, because no cut has covered it yet.
    wait::until("the watcher to see the reason", TIMEOUT, async || {
        let text = problems(&watcher).await?;
        assert!(!text.contains("payroll") && !text.contains("merger"), "{text}");
        ensure!(text.contains("remote.log.copy.disable"), "{text}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clock_that_was_behind_expires_no_evicted_record() -> Result<()> {
    let mut site = Site::start(1).await?;
    let cluster = &mut site.cluster;
    run(
        cluster,
        "topic alter orders --config remote.log.copy.disable=true",
    )?;
    cluster.kill_all()?;
    let clocks = WrongClocks::under(cluster)?;
    clocks.set(
        cluster.broker(1),
        SystemTime::now() - Duration::from_hours(30 * 24),
    )?;
    let client = start(cluster).await?;
    run(cluster, "topic create witness --partitions 1")?;
    for topic in ["witness", ORDERS] {
        send(&client, topic, 30..130).await?;
    }
    cluster.broker(1).stop().await?;
    clocks.put_forward(cluster.broker(1), Duration::ZERO)?;
    let client = start(cluster).await?;
    wait::until(
        "retention to take the records that look old",
        TIMEOUT,
        async || {
            ensure!(count(cluster, "witness")? < 100);
            Ok(())
        },
    )
    .await?;
    run(
        cluster,
        "topic alter orders --delete-config remote.log.copy.disable",
    )?;
    wait_evicted(cluster, ORDERS).await?;
    wait_point(cluster)?;
    read_back(&client, ORDERS, 0..130).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_after_a_claim_has_what_the_other_cluster_deleted() -> Result<()> {
    let site = Site::start(1).await?;
    let cluster = &site.cluster;
    run(
        cluster,
        "topic create table --partitions 1 -c cleanup.policy=compact -c segment.bytes=65536",
    )?;
    send(&site.client, "table", 0..30).await?;
    let id = site
        .client
        .admin()
        .describe_topic("table")
        .await?
        .topic_id
        .to_string();
    let until_segments = async |wanted: bool| {
        wait::until("the table's segments", TIMEOUT, async || {
            let all = objects(site.bucket.path());
            ensure!(all.iter().any(|path| path.to_string_lossy().contains(&id)) == wanted);
            Ok(())
        })
        .await
    };
    until_segments(true).await?;
    wait_point(cluster)?;
    let mut other = site.store.prepare(1, &[])?;
    site.store.recover(&other, &["--force"])?;
    start(&mut other)
        .await?
        .admin()
        .delete_topic_at_once("table")
        .await?;
    until_segments(false).await?;
    other.destroy()?;
    wait_finding(cluster, "claim the bucket").await?;
    run(cluster, "bucket claim")?;
    wait_point(cluster)?;
    site.store.recover(&other, &["--trial"])?;
    read_back(&start(&mut other).await?, "table", 0..30).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_segment_hides_no_earlier_record_and_stops_no_retention() -> Result<()> {
    let mut site = Site::start(1).await?;
    let old = site.segments();
    send(&site.client, ORDERS, 30..31).await?;
    wait_evicted(&site.cluster, ORDERS).await?;
    site.cluster.broker(1).stop().await?;
    let newest = site.segments().into_iter().filter(|path| !old.contains(path));
    assert_eq!(
        newest.filter_map(|path| std::fs::remove_file(path).ok()).count(),
        1
    );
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
    // The age of the lost records is unknown, so they go with the next ones.
    send(&client, ORDERS, 31..32).await?;
    run(&site.cluster, "topic alter orders --config retention.ms=1000")?;
    wait::until("retention", TIMEOUT, async || {
        let start = client.admin().describe_topic(ORDERS).await?.partitions[0].log_start;
        ensure!(start == Some(32), "{start:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_reports_that_it_lacks_the_key_of_the_points() -> Result<()> {
    let (bucket, keys) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let mut cluster = Store::directory(bucket.path()).prepare(3, &[])?;
    // Each broker's own key comes first, so the others cannot read what any leader writes.
    let write = |id: u32, own: bool| {
        let (file, draft) = (keys.path().join(id.to_string()), keys.path().join("draft"));
        let own = if own {
            id.to_string().repeat(64) + "\n"
        } else {
            String::new()
        };
        std::fs::write(&draft, own + &"a".repeat(64))?;
        std::fs::rename(draft, &file)?;
        anyhow::Ok(file)
    };
    for id in 1..=3 {
        let flag = format!("--bucket-key-file={}", write(id, false)?.display());
        cluster.broker(id).add_flags([flag]);
    }
    start(&mut cluster).await?;
    wait_point(&cluster)?;
    (1..=3).try_for_each(|id| write(id, true).map(drop))?;
    wait_finding(&cluster, "a key that this broker lacks")
        .await
        .map(drop)
}
