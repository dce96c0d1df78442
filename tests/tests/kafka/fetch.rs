//! Fetching records, and looking up their offsets.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FetchRequest, FindCoordinatorRequest, ListOffsetsRequest, MetadataRequest};
use tidelog_record::{Compression, split};
use tidelog_tests::cluster::READY;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::Program;
use tidelog_tests::steps::kafka::{TIMEOUT, batch, serve, store, topic};
use tidelog_tests::wait;
use uuid::Uuid;

/// Builds a fetch for partitions of `t`, each given as (partition, offset, maximum bytes).
pub(crate) fn fetch(partitions: &[(i32, i64, i32)]) -> FetchRequest {
    let partitions = partitions.iter().map(|(partition, from, max_bytes)| {
        FetchPartition::default()
            .with_partition(*partition)
            .with_fetch_offset(*from)
            .with_partition_max_bytes(*max_bytes)
    });
    let topic = FetchTopic::default()
        .with_topic(topic("t"))
        .with_partitions(partitions.collect());
    FetchRequest::default()
        .with_max_wait_ms(10_000)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic])
}

async fn read(client: &mut KafkaClient, request: &FetchRequest) -> Result<Vec<PartitionData>> {
    let mut answer = client.call(12, request).await?;
    ensure!(answer.error_code == 0 && answer.session_id == 0, "{answer:?}");
    Ok(answer.responses.remove(0).partitions)
}

/// Returns the base offsets of the batches in a response.
fn offsets(partition: &PartitionData) -> Result<Vec<u64>> {
    let records = partition
        .records
        .clone()
        .context("no records are empty, not null")?;
    split(records)
        .map(|batch| Ok(batch?.info().base_offset.0))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w8_w9_w10_w12_fetch_returns_whole_batches() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let large = batch(Compression::None, &[&vec![b'a'; 20_000], b"b", b"c"])?;
    for _ in 0..3 {
        store(&mut client, large.clone()).await?;
    }
    // The first batch exceeds every limit, and is still returned.
    let found = read(&mut client, &fetch(&[(0, 0, 1)]).with_max_bytes(1)).await?;
    ensure!((found[0].error_code, offsets(&found[0])?) == (0, vec![0]));
    // A partition that is listed twice is read twice, and both results together stay within the
    // limit.
    let found = read(
        &mut client,
        &fetch(&[(0, 0, 1 << 20), (0, 0, 1 << 20)]).with_max_bytes(45_000),
    )
    .await?;
    ensure!(
        offsets(&found[0])? == [0, 3] && offsets(&found[1])?.is_empty(),
        "{found:?}"
    );
    // The fetch returns the batch that contains the offset, not the next one. Clients skip the
    // earlier records.
    let found = read(&mut client, &fetch(&[(0, 4, 100)])).await?;
    ensure!(offsets(&found[0])? == [3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w11_w13_long_poll_times_out_listing_partitions() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    Program::of(&cluster).ok(&["topic", "add-partitions", "t", "--to", "3"])?;
    let mut client = KafkaClient::connect(&address).await?;
    let all = [(0, 0, 1000), (1, 0, 1000), (2, 0, 1000)];
    let began = Instant::now();
    let found = read(&mut client, &fetch(&all).with_max_wait_ms(300)).await?;
    ensure!(
        (300..3000).contains(&began.elapsed().as_millis()),
        "{:?}",
        began.elapsed()
    );
    let named: Vec<_> = found.iter().map(|partition| partition.partition_index).collect();
    ensure!(named == [0, 1, 2] && offsets(&found[1])?.is_empty());

    // The fetch does not wait for a partition that has reached its byte limit, or that is refused.
    store(&mut client, batch(Compression::None, &[&[b'a'; 2000]])?).await?;
    let began = Instant::now();
    read(&mut client, &fetch(&all).with_min_bytes(1 << 20)).await?;
    let found = read(&mut client, &fetch(&[(0, 99, 1000), (7, 0, 1000), (1, 0, 1000)])).await?;
    let codes: Vec<_> = found.iter().map(|partition| partition.error_code).collect();
    ensure!(codes == [1, 3, 0], "{codes:?}");
    ensure!(began.elapsed().as_secs() < 5, "{:?}", began.elapsed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinator_lookup_ends_the_wait_of_the_fetch_before_it() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let (idle, began) = (fetch(&[(0, 0, 1000)]), Instant::now());
    let fetching = client.send(12, &idle.clone().with_max_wait_ms(30_000)).await?;
    let lookup = FindCoordinatorRequest::default().with_key("group".into());
    let looking = client.send(2, &lookup).await?;
    let fetched = client.response::<FetchRequest>(fetching).await?;
    let partition = &fetched.responses[0].partitions[0];
    ensure!(partition.error_code == 0 && offsets(partition)?.is_empty());
    ensure!(began.elapsed().as_secs() < 30);
    client.response::<FindCoordinatorRequest>(looking).await?;

    let began = Instant::now();
    read(&mut client, &idle.with_max_wait_ms(300)).await?;
    ensure!(began.elapsed().as_millis() >= 300, "later fetches wait again");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w17_timestamp_lookup_finds_record_not_batch() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    for codec in [Compression::None, Compression::Zstd] {
        // Timestamps 1, 2 and 3.
        store(&mut client, batch(codec, &[b"a", b"b", b"c"])?).await?;
    }
    store(&mut client, batch(Compression::None, &[b"old"])?).await?;
    let mut at = async |timestamp| {
        let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(topic("t"))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_topics(vec![topic]);
        let answer = client.call(8, &request).await?;
        let found = &answer.topics[0].partitions[0];
        Ok::<_, anyhow::Error>((found.error_code, found.offset, found.timestamp))
    };
    ensure!(at(2).await? == (0, 1, 2));
    ensure!(at(4).await? == (0, -1, -1), "no record is as new");
    ensure!(at(-1).await? == (0, 7, -1));
    ensure!(at(-2).await? == (0, 0, -1));
    ensure!(at(-3).await? == (0, 2, 3), "the first of the newest");
    ensure!(at(-4).await? == (0, 0, -1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listed_offset_has_its_records_epoch() -> Result<()> {
    let (mut cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    store(&mut client, batch(Compression::None, &[b"a", b"b"])?).await?;
    let epoch_at = async |address: &str, timestamp| {
        let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(topic("t"))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_topics(vec![topic]);
        let answer = KafkaClient::connect(address).await?.call(8, &request).await?;
        let found = &answer.topics[0].partitions[0];
        ensure!(found.error_code == 0, "{found:?}");
        Ok(found.leader_epoch)
    };
    let first = epoch_at(&address, -1).await?;
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let address = kafka::address(cluster.broker(1))?;
    wait::until("a new epoch", TIMEOUT, async || {
        ensure!(epoch_at(&address, -1).await? > first);
        Ok(())
    })
    .await?;
    for timestamp in [2, -2, -3] {
        assert_eq!(epoch_at(&address, timestamp).await?, first);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w14_w31_w34_w38_epoch_and_id_checks() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let none = MetadataRequest::default().with_topics(Some(Vec::new()));
    ensure!(client.call(12, &none).await?.topics.is_empty());
    let named = MetadataRequestTopic::default().with_name(Some(topic("t")));
    let known = client
        .call(12, &none.clone().with_topics(Some(vec![named.clone()])))
        .await?;
    ensure!(
        known.controller_id.0 == 1 && known.brokers.len() == 1,
        "{known:?}"
    );
    let known = &known.topics[0];
    ensure!(
        known.partitions[0].leader_epoch >= 0 && !known.topic_id.is_nil(),
        "{known:?}"
    );

    let by_id = |id: Uuid, epoch: i32| {
        let mut request = fetch(&[(0, 0, 1000)]).with_max_wait_ms(0);
        request.topics[0].topic_id = id;
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        request
    };
    let mut read = async |id, epoch| {
        let answer = client.call(16, &by_id(id, epoch)).await?;
        Ok::<_, anyhow::Error>(answer.responses[0].partitions[0].error_code)
    };
    let (id, epoch) = (known.topic_id, known.partitions[0].leader_epoch);
    ensure!(read(id, epoch).await? == 0);
    ensure!(read(id, epoch + 1).await? == 75, "an epoch that is yet to come");
    // Recreate the topic under the same name.
    let program = Program::of(&cluster);
    program.ok(&["topic", "delete", "t", "--yes"])?;
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    ensure!(read(id, -1).await? == 100);
    let anew = client.call(12, &none.with_topics(Some(vec![named]))).await?;
    ensure!(anew.topics[0].topic_id != id);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w36_sessions_begin_only_on_request() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let base_request = fetch(&[(0, 0, 1000)]).with_max_wait_ms(0);
    let answer = client
        .call(12, &base_request.clone().with_session_epoch(0))
        .await?;
    ensure!(answer.error_code == 0 && answer.session_id != 0);
    let answer = client
        .call(12, &base_request.with_session_id(7).with_session_epoch(1))
        .await?;
    ensure!(answer.error_code == 70 && answer.responses.is_empty());
    // kafka-go never uses a session, and sends id -1 and epoch -1.
    store(&mut client, batch(Compression::None, &[b"v"])?).await?;
    let of_none = fetch(&[(0, 0, 1000)]).with_session_id(-1).with_session_epoch(-1);
    let found = read(&mut client, &of_none).await?;
    ensure!(offsets(&found[0])? == [0], "{found:?}");
    // Java's consumer closes its session with an empty fetch, and waits for the response.
    let close_session = fetch(&[]).with_topics(Vec::new()).with_session_epoch(-1);
    let answer = client.call(12, &close_session.with_max_wait_ms(60_000)).await?;
    ensure!(answer.error_code == 0 && answer.responses.is_empty());
    Ok(())
}

/// Unread responses fill the memory that all responses share.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_not_reading_responses_blocks_no_others() -> Result<()> {
    const BATCH_BYTES: usize = 900_000;
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    for _ in 0..32 {
        store(
            &mut client,
            batch(Compression::None, &[&vec![b'a'; BATCH_BYTES]])?,
        )
        .await?;
    }
    let mut all = fetch(&[(0, 0, 32 << 20)]);
    all.max_bytes = 32 << 20;
    let mut others = Vec::new();
    for _ in 0..40 {
        let mut other = KafkaClient::connect(&address).await?;
        other.send(12, &all).await?;
        others.push(other);
    }
    let mut some = fetch(&[(0, 0, 4 << 20)]);
    some.max_bytes = 4 << 20;
    wait::until("an answer of several batches", TIMEOUT, async || {
        let found = read(&mut client, &some).await?;
        let batches = offsets(&found[0])?.len();
        ensure!(batches == 4, "{batches}");
        Ok(())
    })
    .await
}
