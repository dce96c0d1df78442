//! A tiered topic, as the HTTP API, the command line and Kafka's protocol describe it.

use anyhow::{Result, ensure};
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use serde_json::json;
use tidelog_tests::bucket::Store;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::steps::backup::{TIMEOUT, connect, run, run_json, send};
use tidelog_tests::steps::bucket::{create_evicting, wait_evicted, wait_point};
use tidelog_tests::wait;

use super::calls::conforms;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evicted_topic_keeps_its_size_at_every_broker() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let cluster = Store::directory(folder.path()).start(3, &[]).await?;
    let client = connect(&cluster).await?;
    create_evicting(&client, "t").await?;
    send(&client, "t", 0..20).await?;
    wait_evicted(&cluster, "t").await?;

    let described = run_json(&cluster, "topic describe t")?;
    let size = &described["size_bytes"];
    ensure!(size.as_u64() > Some(0), "{described}");
    let tiers = json!({"local_start": 20, "local_bytes": 0, "archived_bytes": size});
    assert_eq!(described["partitions"][0]["tiers"], tiers);
    for api in cluster.brokers().iter().map(Api::of) {
        let file = api.get("openapi.json")?;
        wait::until("all figures to arrive", TIMEOUT, async || {
            let (topic, list, overview) = (api.get("topics/t")?, api.get("topics")?, api.get("overview")?);
            ensure!(topic["partitions"][0]["tiers"] == tiers, "{topic}");
            ensure!(list["topics"][0]["size_bytes"] == *size, "{list}");
            ensure!(overview["bucket"]["point_age_ms"].is_u64(), "{overview}");
            conforms(&topic, &file["components"]["schemas"]["Topic"], &file)?;
            conforms(&overview, &file["components"]["schemas"]["Overview"], &file)
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configs_of_tiering_count_as_effective_with_a_bucket() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let cluster = Store::directory(folder.path()).start(1, &kafka::LISTEN).await?;
    wait_point(&cluster)?;
    let created = run_json(&cluster, "topic create t -c local.retention.ms=1h -c flush.ms=1")?;
    assert_eq!(created["without_effect"], json!(["flush.ms"]));
    let table = run(&cluster, "topic describe t")?;
    assert_eq!(table.matches("without effect").count(), 1, "{table}");
    assert!(table.contains("remote.storage.enable"), "{table}");

    let topic = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name("t".into())
        .with_configuration_keys(Some(vec!["remote.storage.enable".into()]));
    let request = DescribeConfigsRequest::default().with_resources(vec![topic]);
    let mut client = KafkaClient::connect(&kafka::address(&cluster.brokers()[0])?).await?;
    let response = client.call(4, &request).await?;
    assert_eq!(response.results[0].configs[0].value.as_deref(), Some("true"));
    Ok(())
}
