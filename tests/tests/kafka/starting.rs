//! The behaviour of a broker during startup.

use anyhow::{Result, ensure};
use kafka_protocol::messages::MetadataRequest;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::steps::kafka::TIMEOUT;
use tidelog_tests::wait;

/// A broker that has not caught up would report a topic created during its downtime as unknown, and
/// clients would treat that as final.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_withholds_topic_metadata_until_caught_up() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &[])?;
    (1..=3).try_for_each(|id| cluster.broker(id).serve_kafka())?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let address = kafka::address(cluster.broker(1))?;
    cluster.broker(1).kill()?;
    wait::until("the topic", TIMEOUT, async || {
        let made = Program::of(&cluster).run(&["topic", "create", "late", "-r", "2"])?;
        // An earlier attempt whose response was lost may have created the topic.
        let is_there = made.status.success() || stderr(&made).contains("already exists");
        ensure!(is_there, "{made:?}");
        Ok(())
    })
    .await?;
    cluster.kill_all()?;

    cluster.broker(1).start()?;
    let mut alone = wait::until("the listener", TIMEOUT, async || {
        KafkaClient::connect(&address).await
    })
    .await?;
    alone.send(12, &MetadataRequest::default()).await?;
    let said = alone.next().await?;
    ensure!(said.is_none(), "it does not know of the others' topics: {said:?}");

    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let told = KafkaClient::connect(&address)
        .await?
        .call(12, &MetadataRequest::default().with_topics(None))
        .await?;
    let names = told.topics.iter().filter_map(|topic| topic.name.as_ref());
    ensure!(names.into_iter().any(|name| &***name == "late"), "{told:?}");
    Ok(())
}
