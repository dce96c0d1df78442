//! Producing records.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, InitProducerIdRequest};
use serde_json::Value;
use tidelog_client::Client;
use tidelog_record::{BatchBuilder, Compression, NewRecord, split};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::Program;
use tidelog_tests::scenario::in_sync;
use tidelog_tests::steps::kafka::{TIMEOUT, batch, produce, produce_to, serve, store, topic};
use tidelog_tests::wait;
use tidelog_types::{ProducerEpoch, ProducerId, ProducerStamp, Sequence};

const CORRUPT: i16 = 2;
const OUT_OF_ORDER: i16 = 45;
const UNKNOWN_PRODUCER: i16 = 59;

/// Returns the stored bytes of `t` from an offset on.
async fn stored(client: &mut KafkaClient, from: i64) -> Result<Bytes> {
    let partition = FetchPartition::default()
        .with_fetch_offset(from)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(topic("t"))
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic]);
    let mut answer = client.call(12, &request).await?;
    let partition = answer.responses.remove(0).partitions.remove(0);
    partition.records.context("records")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_are_stored_unchanged_with_every_codec() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    for (codec, offset) in Compression::ALL.into_iter().zip((0..).step_by(2)) {
        let sent = batch(codec, &[&[b'a'; 500], b"b"])?;
        let base = produce(&mut client, sent.clone()).await?;
        ensure!(base == Ok(offset), "{codec}: {base:?}");
        let kept = stored(&mut client, offset).await?;
        // Skip the offset and the epoch, which the leader fills in and the checksum does not cover.
        ensure!(kept[17..] == sent[17..], "{codec}: it was changed");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w1_missing_max_timestamp_is_filled_in() -> Result<()> {
    const MAX_TIMESTAMP: std::ops::Range<usize> = 35..43;
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let right = batch(Compression::None, &[b"a", b"b", b"c"])?;
    let mut sent = right.to_vec();
    sent[MAX_TIMESTAMP].fill(0xff);
    let checksum = crc32c::crc32c(&sent[21..]).to_be_bytes();
    sent[17..21].copy_from_slice(&checksum);
    let base = produce(&mut client, sent.into()).await?;
    ensure!(base == Ok(0), "{base:?}");
    let kept = stored(&mut client, 0).await?;
    ensure!(kept[17..] == right[17..], "it is as it should have been sent");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w33_refusals_use_kafka_error_codes() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    program.ok(&[
        "topic",
        "create",
        "small",
        "-p",
        "1",
        "-c",
        "max.message.bytes=500",
    ])?;
    program.ok(&[
        "topic",
        "create",
        "keys",
        "-p",
        "1",
        "-c",
        "cleanup.policy=compact",
    ])?;
    let mut client = KafkaClient::connect(&address).await?;
    let large = batch(Compression::None, &[&[b'a'; 600]])?;
    let small = batch(Compression::None, &[b"a"])?;
    let mut torn = small.to_vec();
    *torn.last_mut().context("a byte")? ^= 1;
    let two = [&small[..], &small].concat();
    for (name, acks, version, records, code) in [
        ("small", -1, 9, large, 10),
        ("keys", -1, 9, small.clone(), 87),
        ("t", -1, 9, torn.into(), 2),
        ("t", -1, 9, two.into(), 87),
        ("t", 2, 9, small.clone(), 21),
        ("__consumer_offsets", -1, 9, small, 17),
        ("t", -1, 6, batch(Compression::Zstd, &[&[b'a'; 600]])?, 76),
    ] {
        let answer = client.call(version, &produce_to(name, acks, records)).await?;
        let partition = &answer.responses[0].partition_responses[0];
        ensure!(
            (partition.error_code, partition.base_offset) == (code, -1),
            "{name}, {code}: {partition:?}"
        );
        ensure!(version < 8 || partition.error_message.is_some(), "{partition:?}");
        let at_fault = partition.record_errors.iter().map(|record| record.batch_index);
        let keyless = if name == "keys" { &[0][..] } else { &[] };
        ensure!(at_fault.eq(keyless.iter().copied()), "{partition:?}");
    }
    let next = produce(&mut client, batch(Compression::None, &[b"a"])?).await?;
    ensure!(next == Ok(0), "nothing of it was stored: {next:?}");
    Ok(())
}

/// Builds a batch of one record with this producer id and sequence.
fn numbered(id: i64, sequence: i32) -> Result<Bytes> {
    numbered_at(id, sequence, 1)
}

fn numbered_at(id: i64, sequence: i32, timestamp_ms: i64) -> Result<Bytes> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(NewRecord::new(timestamp_ms, None, Some(b"a")))?;
    let stamp = ProducerStamp {
        id: ProducerId(u64::try_from(id)?),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::from_wire(sequence).context("a sequence")?,
    };
    Ok(builder.build(Some(stamp))?.into_bytes())
}

/// Requests a new producer id.
async fn new_producer(client: &mut KafkaClient) -> Result<i64> {
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let given = client.call(4, &request).await?;
    ensure!(given.error_code == 0, "{given:?}");
    Ok(given.producer_id.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w20_last_five_batches_are_deduplicated() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let id = new_producer(&mut client).await?;
    for sequence in 0..7 {
        let base = produce(&mut client, numbered(id, sequence)?).await?;
        ensure!(base == Ok(sequence.into()), "{sequence}: {base:?}");
    }
    for sequence in 2..7 {
        let again = produce(&mut client, numbered(id, sequence)?).await?;
        ensure!(again == Ok(sequence.into()), "{sequence}: {again:?}");
    }
    let next = produce(&mut client, numbered(id, 7)?).await?;
    ensure!(next == Ok(7), "nothing was stored twice: {next:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_batch_is_no_duplicate_of_one_under_former_name() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    let mut client = KafkaClient::connect(&address).await?;
    let (early, late) = (new_producer(&mut client).await?, new_producer(&mut client).await?);
    for (kind, old, new) in [("CreateTime", "a", "b"), ("LogAppendTime", "c", "d")] {
        let config = format!("message.timestamp.type={kind}");
        program.ok(&["topic", "create", old, "-p", "1", "-c", &config])?;
        let mut send = async |name, id, timestamp_ms, expected: (i16, i64)| {
            let request = produce_to(name, -1, numbered_at(id, 0, timestamp_ms)?);
            wait::until("the expected response", TIMEOUT, async || {
                let response = client.call(9, &request).await?;
                let partition = &response.responses[0].partition_responses[0];
                ensure!(
                    (partition.error_code, partition.base_offset) == expected,
                    "{partition:?}"
                );
                Ok(())
            })
            .await
        };
        send(old, early, 1, (0, 0)).await?;
        program.ok(&["topic", "delete", old, "--yes"])?;
        program.ok(&["topic", "restore", old, "--as", new])?;
        send(new, early, 2, (UNKNOWN_PRODUCER, -1)).await?;
        for _retry in 0..2 {
            send(new, late, 3, (0, 1)).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_batch_gets_the_time_of_its_append() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let config = "message.timestamp.type=LogAppendTime";
    Program::of(&cluster).ok(&["topic", "create", "timed", "-p", "1", "-c", config])?;
    let mut client = KafkaClient::connect(&address).await?;
    let request = produce_to(
        "timed",
        -1,
        numbered_at(new_producer(&mut client).await?, 0, -5000)?,
    );
    let mut times = Vec::new();
    for _ in 0..2 {
        let response = client.call(9, &request).await?;
        times.push(response.responses[0].partition_responses[0].log_append_time_ms);
    }
    ensure!(times[0] > 0 && times[0] == times[1], "{times:?}");
    Ok(())
}

/// Kafka's clients continue their sequence, and some treat a refusal as fatal for the producer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w18_producer_unknown_to_leader_continues() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &kafka::LISTEN)?;
    cluster.disable_sick_marks();
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let program = Program::of(&cluster);
    program.ok(&[
        "topic",
        "create",
        "t",
        "-p",
        "1",
        "-r",
        "2",
        "-c",
        "min.insync.replicas=1",
    ])?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    in_sync(&client, "t", 2, TIMEOUT).await?;
    let described = program.json(&["topic", "describe", "t", "-o", "json"])?;
    let partition = &described["partitions"][0];
    let leader = partition["leader"].as_u64().context("a leader")?;
    let replicas = partition["replicas"].as_array().context("replicas")?;
    let mut replicas = replicas.iter().filter_map(Value::as_u64);
    let other = replicas.find(|id| *id != leader).context("a follower")?;
    let (leader, other) = (u32::try_from(leader)?, u32::try_from(other)?);

    let mut at_leader = KafkaClient::connect(&kafka::address(cluster.broker(leader))?).await?;
    let id = new_producer(&mut at_leader).await?;
    for sequence in 0..3 {
        store(&mut at_leader, numbered(id, sequence)?).await?;
    }
    let gap = produce(&mut at_leader, numbered(id + 1, 3)?).await?;
    ensure!(
        gap == Err(OUT_OF_ORDER),
        "this leader has forgotten nobody: {gap:?}"
    );
    program.ok(&["topic", "trim", "t", "--to", "end", "--yes"])?;

    // The producer's records are deleted, and the other replica starts after them.
    cluster.broker(other).stop().await?;
    std::fs::remove_dir_all(cluster.broker(other).data_dir())?;
    cluster.broker(other).start()?;
    cluster.broker(other).wait_ready(READY).await?;
    in_sync(&client, "t", 2, TIMEOUT).await?;
    cluster.broker(leader).kill()?;
    let mut at_other = KafkaClient::connect(&kafka::address(cluster.broker(other))?).await?;
    wait::until("the next batch", TIMEOUT, async || {
        let next = produce(&mut at_other, numbered(id, 4)?).await?;
        ensure!(next == Ok(3), "{next:?}");
        Ok(())
    })
    .await?;
    let before = produce(&mut at_other, numbered(id, 3)?).await?;
    ensure!(
        before == Err(OUT_OF_ORDER),
        "nobody may say that it is stored: {before:?}"
    );
    store(&mut at_other, numbered(id, 5)?).await
}

/// After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka would resend stored batches in a new epoch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c4_batch_behind_retriable_error_is_not_out_of_order() -> Result<()> {
    const UNKNOWN_TOPIC: i16 = 3;
    let (cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let id = new_producer(&mut client).await?;
    store(&mut client, numbered(id, 0)?).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "delete", "t", "--yes"])?;
    let first = produce(&mut client, numbered(id, 1)?).await?;
    ensure!(first == Err(UNKNOWN_TOPIC), "{first:?}");
    program.ok(&["topic", "restore", "t"])?;
    // Waits on another connection until the partition is served again.
    let mut other = KafkaClient::connect(&address).await?;
    wait::until("the restored topic", TIMEOUT, async || {
        store(&mut other, numbered(id, 0)?).await
    })
    .await?;
    let second = produce(&mut client, numbered(id, 2)?).await?;
    ensure!(second == Err(UNKNOWN_TOPIC), "{second:?}");
    for sequence in 1..3 {
        let base = produce(&mut client, numbered(id, sequence)?).await?;
        ensure!(base == Ok(sequence.into()), "{sequence}: {base:?}");
    }
    Ok(())
}

/// Kafka's clients track sequences by topic name, and librdkafka treats a refusal here as fatal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w18_producer_continues_in_recreated_topic() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let id = new_producer(&mut client).await?;
    for sequence in 0..3 {
        store(&mut client, numbered(id, sequence)?).await?;
    }
    let program = Program::of(&cluster);
    program.ok(&["topic", "delete", "t", "--yes"])?;
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    // The first batch is corrupted in transit, and the next one must not take its place.
    let mut torn = numbered(id, 3)?.to_vec();
    *torn.last_mut().context("a byte")? ^= 1;
    wait::until("the new topic", TIMEOUT, async || {
        let refused = produce(&mut client, torn.clone().into()).await?;
        ensure!(refused == Err(CORRUPT), "{refused:?}");
        Ok(())
    })
    .await?;
    let next = produce(&mut client, numbered(id, 4)?).await?;
    ensure!(next == Err(OUT_OF_ORDER), "{next:?}");
    for sequence in 3..6 {
        let base = produce(&mut client, numbered(id, sequence)?).await?;
        ensure!(base == Ok(i64::from(sequence) - 3), "{sequence}: {base:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w37_throttle_time_is_always_zero() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let records = batch(Compression::None, &[&[b'a'; 1000][..]; 100])?;
    for _ in 0..20 {
        let produced = client.call(9, &produce_to("t", -1, records.clone())).await?;
        ensure!(produced.throttle_time_ms == 0, "{produced:?}");
    }
    let fetched = client.call(12, &FetchRequest::default()).await?;
    ensure!(fetched.throttle_time_ms == 0, "{fetched:?}");
    Ok(())
}

/// Some clients always send id 0 and epoch 0, and Kafka's broker ignores both. If two producers
/// shared an id, both would be acknowledged but only the first one's records stored.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_gets_unique_id_regardless_of_request() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let owner = new_producer(&mut client).await?;
    let init_request = |id, epoch| {
        InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_producer_id(kafka_protocol::messages::ProducerId(id))
            .with_producer_epoch(epoch)
    };
    let mut ids = vec![owner];
    for (id, epoch) in [
        (0, 0),
        (0, 0),
        (owner, 0),
        (owner, i16::MAX),
        (1 << 40, 3),
        (-5, -7),
    ] {
        let given = client.call(4, &init_request(id, epoch)).await?;
        ensure!(
            (given.error_code, given.producer_epoch) == (0, 0),
            "{id}, {epoch}: {given:?}"
        );
        ensure!(!ids.contains(&given.producer_id.0), "{ids:?}: {given:?}");
        ids.push(given.producer_id.0);
    }
    for (offset, id) in (0..).zip(ids) {
        let base = produce(&mut client, numbered(id, 0)?).await?;
        ensure!(base == Ok(offset), "producer {id}: {base:?}");
    }
    for (id, epoch) in [(-1, 0), (owner, -1)] {
        let refused = client.call(4, &init_request(id, epoch)).await?;
        ensure!(refused.error_code == 42, "{id}, {epoch}: {refused:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_protocol_reads_records_of_other() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    let mut client = KafkaClient::connect(&address).await?;
    store(&mut client, batch(Compression::Lz4, &[b"from Kafka's client"])?).await?;
    let sent = program.run_with_input(&["produce", "t"], "from ours\n")?;
    ensure!(sent.status.success());
    let read = program.ok(&["consume", "t", "--from", "beginning", "--until-end"])?;
    ensure!(
        read.contains("from Kafka's client") && read.contains("from ours"),
        "{read}"
    );
    let stored = stored(&mut client, 0).await?;
    let batches = split(stored).collect::<Result<Vec<_>, _>>()?;
    ensure!(batches.len() == 2, "{batches:?}");
    Ok(())
}
