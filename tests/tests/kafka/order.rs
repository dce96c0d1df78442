//! The order of requests and responses on one connection.

use std::time::Instant;

use anyhow::{Result, ensure};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    ApiVersionsRequest, FetchRequest, MetadataRequest, OffsetCommitRequest, ProduceRequest,
};
use tidelog_record::Compression;
use tidelog_tests::kafka::KafkaClient;
use tidelog_tests::steps::kafka::{TIMEOUT, batch, produce, produce_to, serve, store, topic};
use tidelog_tests::wait;

use super::offsets::{commit, committed};

/// Builds a fetch of `t` from offset `from` that waits up to half a second for records.
pub(crate) fn long_poll(from: i64) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_fetch_offset(from)
        .with_partition_max_bytes(1000);
    let topic = FetchTopic::default()
        .with_topic(topic("t"))
        .with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(500)
        .with_min_bytes(1)
        .with_max_bytes(1000)
        .with_topics(vec![topic])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w6_responses_keep_request_order() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let fetch = client.send(12, &long_poll(0)).await?;
    let record = batch(Compression::None, &[b"v"])?;
    let produce = client.send(9, &produce_to("t", -1, record)).await?;
    let metadata = client.send(12, &MetadataRequest::default()).await?;
    let versions = client.send(0, &ApiVersionsRequest::default()).await?;

    // A produce request queued behind a long poll is appended at once, and completes the poll.
    let began = Instant::now();
    let fetched = client.response::<FetchRequest>(fetch).await?;
    let records = fetched.responses[0].partitions[0].records.as_ref();
    ensure!(records.is_some_and(|records| !records.is_empty()), "{fetched:?}");
    ensure!(began.elapsed().as_millis() < 450, "{:?}", began.elapsed());
    let produced = client.response::<ProduceRequest>(produce).await?;
    ensure!(produced.responses[0].partition_responses[0].error_code == 0);
    client.response::<MetadataRequest>(metadata).await?;
    client.response::<ApiVersionsRequest>(versions).await?;
    Ok(())
}

/// Java's consumer commits asynchronously after every poll, and its heartbeats queue behind those
/// commits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_do_not_wait_for_earlier_requests() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let mut other = KafkaClient::connect(&address).await?;
    wait::until("a coordinator", TIMEOUT, async || {
        let answer = other.call(8, &commit("g", 1)).await?;
        ensure!(answer.topics[0].partitions[0].error_code == 0, "{answer:?}");
        Ok(())
    })
    .await?;
    // This fetch would wait longer than the test's timeout.
    let fetch = client.send(12, &long_poll(0).with_max_wait_ms(60_000)).await?;
    let mut commits = Vec::new();
    for offset in 2..30 {
        commits.push(client.send(8, &commit("g", offset)).await?);
    }
    wait::until("the last commit", TIMEOUT, async || {
        let found = committed(&mut other, 7, "g", &[0]).await?;
        ensure!(found == [(29, 0)], "{found:?}");
        Ok(())
    })
    .await?;
    store(&mut other, batch(Compression::None, &[b"v"])?).await?;
    client.response::<FetchRequest>(fetch).await?;
    for sent in commits {
        let answer = client.response::<OffsetCommitRequest>(sent).await?;
        ensure!(answer.topics[0].partitions[0].error_code == 0, "{answer:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w7_acks_zero_gets_no_response() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let unanswered = produce_to("t", 0, batch(Compression::None, &[b"a", b"b"])?);
    client.send(9, &unanswered).await?;
    client.call(12, &MetadataRequest::default()).await?;
    let next = produce(&mut client, batch(Compression::None, &[b"c"])?).await?;
    ensure!(next == Ok(2), "{next:?}");

    // With acks=0, the broker can report an error only by closing the connection.
    client
        .send(9, &produce_to("missing", 0, batch(Compression::None, &[b"a"])?))
        .await?;
    ensure!(client.next().await?.is_none());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_request_closes_only_its_connection() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let mut other = KafkaClient::connect(&address).await?;
    let too_long = (200_i32 << 20).to_be_bytes();
    let metadata = b"\0\x03\0\x01\0\0\0\x01\xff\xff";
    let framed = |body: &[u8]| [&(body.len() as i32).to_be_bytes()[..], body].concat();
    for bytes in [
        [&too_long[..], metadata].concat(),
        // Three cases: more topics than there are bytes, an unknown API, and a version from before
        // 2014.
        framed(&[&metadata[..], b"\x7f\xff\xff\xff"].concat()),
        framed(b"\0\x63\0\0\0\0\0\x01\xff\xff"),
        framed(b"\0\0\0\x02\0\0\0\x01\xff\xff\0\x01\0\0\0\0\0\0\0\0"),
    ] {
        let mut client = KafkaClient::connect(&address).await?;
        client.send_raw(&bytes).await?;
        ensure!(client.next().await?.is_none(), "{bytes:?} was answered");
    }
    other.call(12, &MetadataRequest::default()).await?;
    let broker = &cluster.brokers()[0];
    wait::until("the broker to say so", TIMEOUT, async || {
        let log = serde_json::to_string(&broker.log_lines()?)?;
        ensure!(log.contains("Produce version 2 is not supported"), "{log}");
        Ok(())
    })
    .await
}
