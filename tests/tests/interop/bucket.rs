//! A broker whose bucket is on a real S3 server, or on Azure's emulator.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use tidelog_tests::bucket::{Azurite, Garage, Proxy, Store, StoreFault};
use tidelog_tests::cluster::READY;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::{Program, refused};
use tidelog_tests::steps::backup::{TIMEOUT, attempt, connect, run, send, start_recovered};
use tidelog_tests::steps::bucket::{
    create_evicting, point_time, read_back, wait_evicted, wait_finding, wait_point,
};
use tidelog_tests::steps::kafka::topic;
use tidelog_tests::wait;

const ORDERS: &str = "orders";
/// More than a running broker retries.
const REFUSALS: usize = 8;

async fn garage() -> Result<Garage> {
    Garage::start(Path::new(env!("CARGO_TARGET_TMPDIR"))).await
}

async fn from_check_to_restore(store: Store) -> Result<()> {
    let mut cluster = store.start(3, &[]).await?;
    run(&cluster, "cluster health --wait 1m")?;
    run(&cluster, "bucket check")?;
    let client = connect(&cluster).await?;
    create_evicting(&client, ORDERS).await?;
    send(&client, ORDERS, 0..30).await?;
    wait_evicted(&cluster, ORDERS).await?;
    let before = point_time(&cluster)?;
    run(&cluster, "topic trim orders --to 20")?;
    run(
        &cluster,
        &format!("bucket restore orders --at {before} --as copy"),
    )?;
    client.admin().delete_topic_at_once(ORDERS).await?;
    send(&client, "copy", 30..33).await?;
    wait_point(&cluster)?;
    let verified = store.verify(&cluster, &[])?;
    assert!(verified.status.success(), "{verified:?}");
    cluster.destroy()?;
    store.recover(&cluster, &[])?;
    read_back(&start_recovered(&mut cluster).await?, "copy", 0..33).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garage_serves_from_check_to_restore() -> Result<()> {
    let garage = garage().await?;
    let proxy = Proxy::before(garage.address())?;
    proxy.inject(StoreFault::DropCopy);
    let mut store = garage.store_at(proxy.address());
    store
        .flags
        .push("--bucket-option=checksum_algorithm=sha256".to_owned());
    from_check_to_restore(store).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn azurite_serves_from_check_to_restore() -> Result<()> {
    let azurite = Azurite::start(Path::new(env!("CARGO_TARGET_TMPDIR"))).await?;
    from_check_to_restore(azurite.store()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_outlasts_an_outage_of_the_store() -> Result<()> {
    let garage = garage().await?;
    let proxy = Proxy::before(garage.address())?;
    let store = garage.store_at(proxy.address());
    let mut cluster = store.start(1, &[]).await?;
    wait_point(&cluster)?;
    cluster.destroy()?;
    proxy.inject(StoreFault::Unavailable);
    let before = proxy.requests();
    let restore = tokio::task::spawn_blocking(move || store.recover(&cluster, &["--trial"]));
    wait::until("the restore's retries", TIMEOUT, async || {
        ensure!(proxy.requests() >= before + REFUSALS || restore.is_finished());
        Ok(())
    })
    .await?;
    proxy.heal();
    restore.await?.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_reports_a_deleted_point_instead_of_faults() -> Result<()> {
    let garage = garage().await?;
    let proxy = Proxy::before(garage.address())?;
    let store = garage.store_at(proxy.address());
    let mut cluster = store.start(1, &[]).await?;
    let client = connect(&cluster).await?;
    create_evicting(&client, ORDERS).await?;
    send(&client, ORDERS, 0..100).await?;
    wait_evicted(&cluster, ORDERS).await?;
    wait_point(&cluster)?;
    cluster.kill_all()?;

    // Reading all segments now takes about a minute.
    proxy.inject(StoreFault::Delay(Duration::from_secs(1)));
    let mut verify = Program::of(&cluster).command(&["bucket", "verify", "--from", &store.url])?;
    let mut verify = verify.args(&store.flags).stderr(Stdio::piped()).spawn()?;
    let reports = BufReader::new(verify.stderr.take().expect("it is piped"));
    let mut reports = reports.lines().map_while(Result::ok);
    assert!(reports.any(|line| line.starts_with("tidelog: read ")));
    proxy.inject(StoreFault::Hang);
    (garage.objects("")?.iter()).try_for_each(|object| garage.delete(object))?;
    proxy.heal();
    let last = reports.last().unwrap_or_default();
    assert!(last.contains("deleted while it was read"), "{last}");
    assert_eq!(verify.wait()?.code(), Some(1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failing_store_shows_in_health_while_producers_go_on() -> Result<()> {
    let garage = garage().await?;
    let proxy = Proxy::before(garage.address())?;
    let store = garage.store_at(proxy.address());
    let mut cluster = store.start(1, &[]).await?;
    let client = connect(&cluster).await?;
    create_evicting(&client, ORDERS).await?;
    wait_point(&cluster)?;
    proxy.inject(StoreFault::Full);
    send(&client, ORDERS, 0..10).await?;
    assert_eq!(wait_finding(&cluster, "enlarge the store").await?, Some(5));
    // A broker remembers a failure for a while, so the other faults begin with a new process.
    cluster.broker(1).stop().await?;
    proxy.heal();
    cluster = cluster.started().await?;
    let faults = [
        (StoreFault::Forbidden, "AccessDenied"),
        (StoreFault::Unavailable, "503"),
        (StoreFault::Down, "connection"),
    ];
    for ((fault, cause), first) in faults.into_iter().zip((10..).step_by(10)) {
        proxy.inject(fault);
        send(&client, ORDERS, first..first + 10).await?;
        assert_eq!(wait_finding(&cluster, cause).await?, Some(0), "{fault:?}");
    }
    refused(
        &attempt(&cluster, "bucket check")?,
        5,
        &["1 broker cannot use the bucket"],
    )?;

    // A broker also starts without its store.
    proxy.inject(StoreFault::Hang);
    cluster.broker(1).stop().await?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    send(&client, ORDERS, 40..50).await?;
    read_back(&client, ORDERS, 0..50).await?;
    wait_finding(&cluster, "the store is slow").await?;

    proxy.heal();
    wait_evicted(&cluster, ORDERS).await?;
    wait_point(&cluster)?;
    cluster.destroy()?;
    store.recover(&cluster, &[])?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    read_back(&connect(&cluster).await?, ORDERS, 0..50).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_key_is_replaced_without_a_restart() -> Result<()> {
    let mut garage = garage().await?;
    let cluster = garage.store_at(garage.address()).start(1, &[]).await?;
    let client = connect(&cluster).await?;
    create_evicting(&client, ORDERS).await?;
    run(&cluster, "bucket check")?;
    send(&client, ORDERS, 0..10).await?;
    wait_evicted(&cluster, ORDERS).await?;
    let revoked = garage.key.clone();
    garage.run(&format!("key delete --yes {}", revoked.id))?;
    send(&client, ORDERS, 10..20).await?;
    wait_finding(&cluster, "check bucket.credentials").await?;

    garage.replace_key()?;
    wait_evicted(&cluster, ORDERS).await?;
    wait_point(&cluster)?;
    read_back(&client, ORDERS, 0..20).await?;
    let log = serde_json::to_string(&cluster.brokers()[0].log_lines()?)?;
    assert!(!log.contains(&revoked.secret) && !log.contains(&garage.key.secret));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafkas_search_by_time_ends_at_its_timeout() -> Result<()> {
    let garage = garage().await?;
    let proxy = Proxy::before(garage.address())?;
    let mut cluster = garage.store_at(proxy.address()).prepare(1, &[])?;
    cluster.broker(1).serve_kafka()?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = connect(&cluster).await?;
    create_evicting(&client, ORDERS).await?;
    send(&client, ORDERS, 0..10).await?;
    wait_evicted(&cluster, ORDERS).await?;

    let mut kafka = KafkaClient::connect(&kafka::addresses(&cluster)?).await?;
    let mut search = async |timeout_ms| {
        let query = ListOffsetsTopic::default()
            .with_name(topic(ORDERS))
            .with_partitions(vec![ListOffsetsPartition::default().with_timestamp(0)]);
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_timeout_ms(timeout_ms)
            .with_topics(vec![query]);
        let found = kafka
            .call(10, &request)
            .await?
            .topics
            .remove(0)
            .partitions
            .remove(0);
        anyhow::Ok((found.error_code, found.offset))
    };
    proxy.inject(StoreFault::Hang);
    assert_eq!(search(1).await?, (ResponseError::RequestTimedOut.code(), -1));
    assert_eq!(search(0).await?, (ResponseError::KafkaStorageError.code(), -1));
    Ok(())
}
