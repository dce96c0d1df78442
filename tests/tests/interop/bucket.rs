//! A broker whose bucket is on a real S3 server.

use std::path::Path;

use anyhow::Result;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use tidelog_tests::bucket::{Garage, Proxy, StoreFault};
use tidelog_tests::cluster::READY;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::refused;
use tidelog_tests::steps::backup::{attempt, connect, run, send};
use tidelog_tests::steps::bucket::{create_evicting, read_back, wait_evicted, wait_finding, wait_point};
use tidelog_tests::steps::kafka::topic;

const ORDERS: &str = "orders";

async fn garage() -> Result<Garage> {
    Garage::start(Path::new(env!("CARGO_TARGET_TMPDIR"))).await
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
    let faults = [
        (StoreFault::Full, "507"),
        (StoreFault::Forbidden, "AccessDenied"),
        (StoreFault::Unavailable, "503"),
        (StoreFault::Down, "connection"),
    ];
    for ((fault, cause), first) in faults.into_iter().zip((0..).step_by(10)) {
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
