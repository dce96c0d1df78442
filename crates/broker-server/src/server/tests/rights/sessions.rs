//! Fetch sessions of both protocols: their responses, their limits, and a removed right.

use std::collections::BTreeSet;

use kafka_protocol::messages::fetch_request::ForgottenTopic;
use tidelog_cluster::security::Operation::Read;
use tidelog_cluster::security::Resource;
use tidelog_proto::v1;
use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;
use tonic::Streaming;

use super::kafka_calls;
use super::rig::{Kafka, Rig, TOPIC, allow, fetch, named, produce};
use super::streams::{code, next, requests};
use crate::server::tests::until_coordinated;

const OTHER: &str = "refunds";
/// Longer than any wait of a test.
const LONG_MS: u32 = 30_000;

/// Starts a broker with two readable topics of one record each.
async fn start() -> std::sync::Arc<Rig> {
    let rig = Rig::start().await;
    rig.create(OTHER).await;
    rig.set_rules([TOPIC, OTHER].map(|topic| allow(Read, Resource::Topic(topic))))
        .await;
    rig
}

fn naming(offsets: &[(&str, u64)], max_wait_ms: u32) -> v1::FetchRequest {
    v1::FetchRequest {
        in_session: true,
        min_bytes: 1,
        max_wait_ms,
        partitions: offsets
            .iter()
            .flat_map(|(topic, offset)| fetch(topic, *offset).partitions)
            .collect(),
        ..Default::default()
    }
}

fn describe(topic: &str, code: i32, has_records: bool) -> String {
    match (code, has_records) {
        (0, false) => topic.to_owned(),
        (0, true) => format!("{topic} records"),
        (_, false) => format!("{topic} error {code}"),
        (_, true) => panic!("{topic} has both records and error {code}"),
    }
}

async fn outcome(responses: &mut Streaming<v1::FetchResponse>) -> String {
    let response = next(responses).await;
    assert!(response.has_session);
    let all = response.partitions.iter();
    let mut all: Vec<_> = all
        .map(|one| describe(&one.topic, code(one.error.as_ref()), !one.batches.is_empty()))
        .collect();
    all.sort();
    all.join(", ")
}

#[tokio::test]
async fn stream_reports_only_changes_and_serves_each_naming_once() {
    let rig = start().await;
    let (sender, stream) = requests(naming(&[(TOPIC, 1), (OTHER, 1)], 0));
    let responses = &mut rig.user.log().fetch_stream(stream).await.unwrap().into_inner();
    assert_eq!(outcome(responses).await, "orders, refunds");
    for _ in 0..2 {
        sender.send(naming(&[], LONG_MS)).unwrap();
    }
    assert_eq!(outcome(responses).await, "", "the second request ends the first");
    rig.append(OTHER, 1).await;
    assert_eq!(outcome(responses).await, "refunds records");
    rig.append(OTHER, 1).await;
    sender.send(naming(&[], 1)).unwrap();
    assert_eq!(outcome(responses).await, "");
    sender.send(naming(&[(OTHER, 2), (TOPIC, 9)], LONG_MS)).unwrap();
    assert_eq!(outcome(responses).await, "orders error 1, refunds records");
}

#[tokio::test]
async fn min_bytes_counts_partitions_that_change_during_the_wait() {
    let rig = start().await;
    let (sender, stream) = requests(naming(&[(OTHER, 1)], 0));
    let responses = &mut rig.user.log().fetch_stream(stream).await.unwrap().into_inner();
    assert_eq!(outcome(responses).await, "refunds");
    sender
        .send(v1::FetchRequest {
            min_bytes: 1000,
            ..naming(&[(TOPIC, 0)], LONG_MS)
        })
        .unwrap();
    rig.append(OTHER, 1000).await;
    assert_eq!(outcome(responses).await, "orders records, refunds records");
}

#[tokio::test]
async fn sec3_session_gets_no_record_after_read_is_removed() {
    let rig = start().await;
    let (sender, stream) = requests(naming(&[(TOPIC, 1), (OTHER, 1)], 0));
    let responses = &mut rig.user.log().fetch_stream(stream).await.unwrap().into_inner();
    assert_eq!(outcome(responses).await, "orders, refunds");
    sender.send(naming(&[], LONG_MS)).unwrap();
    rig.set_rules([]).await;
    rig.append(TOPIC, 1).await;
    assert_eq!(outcome(responses).await, "orders error 29, refunds error 29");
}

#[tokio::test]
async fn stream_without_room_for_its_session_reads_what_is_named() {
    let rig = start().await;
    let (sender, stream) = requests(naming(&[(OTHER, 1)], 0));
    let responses = &mut rig.user.log().fetch_stream(stream).await.unwrap().into_inner();
    assert_eq!(outcome(responses).await, "refunds");
    let mut wide = naming(&vec![(TOPIC, 0); MAX_PARTITIONS_PER_REQUEST], 0);
    (0..)
        .zip(&mut wide.partitions)
        .for_each(|(index, one)| one.partition = index);
    for request in [wide, naming(&[(TOPIC, 0)], 0)] {
        sender.send(request).unwrap();
        let response = next(responses).await;
        assert_eq!(
            (response.has_session, response.partitions[0].batches.len()),
            (false, 1)
        );
    }
}

/// Appends a record to [`TOPIC`] in a transaction, and aborts that.
async fn append_aborted(rig: &Rig) {
    let transactional_id = "checkout".to_owned();
    let producer = until_coordinated(async || {
        let request = v1::InitTransactionsRequest {
            transactional_id: transactional_id.clone(),
            timeout_ms: 60_000,
        };
        let response = rig.admin.transactions().init(request).await.unwrap().into_inner();
        (response.producer, response.error)
    })
    .await;
    let mut request = produce(TOPIC, 1);
    request.transactional_id.clone_from(&transactional_id);
    request.partitions[0].data = Some(v1::partition_produce::Data::Records(v1::PlainRecords {
        records: vec![v1::Record::default()],
        producer: producer.map(|producer| v1::ProducerStamp {
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            base_sequence: 0,
        }),
    }));
    let produced = rig.admin.log().produce(request).await.unwrap().into_inner();
    assert_eq!(produced.partitions[0].error, None);
    let abort = v1::EndTransactionRequest {
        transactional_id,
        producer,
        commit: false,
    };
    let ended = rig.admin.transactions().end(abort).await.unwrap();
    assert_eq!(ended.into_inner().error, None);
}

#[tokio::test]
async fn session_of_plain_records_passes_an_aborted_transaction() {
    let rig = start().await;
    append_aborted(&rig).await;
    let plain = |offsets: &[(&str, u64)], max_wait_ms| v1::FetchRequest {
        plain_records: true,
        ..naming(offsets, max_wait_ms)
    };
    let (sender, stream) = requests(plain(&[(TOPIC, 1)], 0));
    let responses = &mut rig.user.log().fetch_stream(stream).await.unwrap().into_inner();
    // The marker may still be under way.
    while next(responses).await.partitions[0].next_offset < 3 {
        sender.send(plain(&[], LONG_MS)).unwrap();
    }
    sender.send(plain(&[], 1)).unwrap();
    assert_eq!(outcome(responses).await, "");
    rig.append(TOPIC, 1).await;
    sender.send(plain(&[], LONG_MS)).unwrap();
    assert_eq!(next(responses).await.partitions[0].records[0].offset, 3);
}

struct KafkaReader {
    connection: Kafka,
    id: i32,
    epoch: i32,
}

impl KafkaReader {
    async fn of(rig: &Rig) -> Self {
        Self {
            connection: rig.kafka().await,
            id: 0,
            epoch: 0,
        }
    }

    /// Fetches with room for one batch. A topic without an offset is forgotten.
    async fn fetch(&mut self, offsets: &[(&str, Option<i64>)]) -> String {
        let mut request = kafka_protocol::messages::FetchRequest::default()
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_max_bytes(1);
        for (name, offset) in offsets {
            if let Some(offset) = offset {
                let mut topic = kafka_calls::fetch(name, uuid::Uuid::nil()).topics.remove(0);
                topic.partitions[0].fetch_offset = *offset;
                request.topics.push(topic);
            } else {
                request.forgotten_topics_data.push(
                    ForgottenTopic::default()
                        .with_topic(named(name))
                        .with_partitions(vec![0]),
                );
            }
        }
        let response = self.connection.call(12, &request).await;
        if response.error_code != 0 {
            return format!("error {}", response.error_code);
        }
        (self.id, self.epoch) = (response.session_id, self.epoch + 1);
        let all = response.responses.iter().map(|topic| {
            let one = &topic.partitions[0];
            describe(
                &topic.topic,
                one.error_code.into(),
                one.records.as_ref().is_some_and(|bytes| !bytes.is_empty()),
            )
        });
        all.collect::<Vec<_>>().join(", ")
    }
}

#[tokio::test]
async fn kafka_session_rotates_and_repeats_until_the_offset_moves() {
    let rig = start().await;
    let mut reader = KafkaReader::of(&rig).await;
    assert_eq!(
        reader.fetch(&[(TOPIC, Some(0)), (OTHER, Some(0))]).await,
        "orders records, refunds"
    );
    assert_eq!(reader.fetch(&[]).await, "refunds records, orders");
    assert_eq!(reader.fetch(&[(OTHER, Some(1))]).await, "orders records");
    assert_eq!(reader.fetch(&[(TOPIC, Some(1))]).await, "");
    for topic in [TOPIC, OTHER] {
        rig.append(topic, 1).await;
    }
    assert_eq!(reader.fetch(&[(TOPIC, None)]).await, "refunds records");
    rig.set_rules([]).await;
    assert_eq!(reader.fetch(&[]).await, "refunds error 29");
}

#[tokio::test]
async fn kafka_session_needs_its_connection_and_next_epoch() {
    let rig = start().await;
    let mut reader = KafkaReader::of(&rig).await;
    assert_eq!(reader.fetch(&[(TOPIC, Some(1))]).await, "orders");
    let (id, epoch) = (reader.id, reader.epoch);
    let mut stranger = KafkaReader {
        connection: rig.kafka().await,
        id,
        epoch,
    };
    assert_eq!(stranger.fetch(&[]).await, "error 70");
    for (epoch, expected) in [(2, "error 71"), (1, ""), (-1, ""), (2, "error 70")] {
        (reader.id, reader.epoch) = (id, epoch);
        assert_eq!(reader.fetch(&[]).await, expected, "epoch {epoch}");
    }
}

#[tokio::test]
async fn kafka_session_by_names_refuses_a_fetch_by_ids() {
    let rig = start().await;
    let mut reader = KafkaReader::of(&rig).await;
    assert_eq!(reader.fetch(&[(TOPIC, Some(0))]).await, "orders records");
    let request = kafka_protocol::messages::FetchRequest::default()
        .with_session_id(reader.id)
        .with_session_epoch(reader.epoch);
    assert_eq!(reader.connection.call(13, &request).await.error_code, 70);
}

#[tokio::test]
async fn partitions_without_room_keep_their_turns_in_a_wide_session() {
    // A response has 1,024 partitions beyond those that its request names.
    const PARTITIONS: u32 = 1026;
    let rig = start().await;
    let create = v1::CreateTopicRequest {
        name: "wide".to_owned(),
        partitions: PARTITIONS,
        ..Default::default()
    };
    let created = rig.admin.admin().create_topic(create).await.unwrap();
    assert_eq!(created.into_inner().error, None);
    rig.set_rules([allow(Read, Resource::Topic("wide"))]).await;
    let (mut records, mut request) = (produce("wide", 1), kafka_calls::fetch("wide", uuid::Uuid::nil()));
    let (record, one) = (
        records.partitions.remove(0),
        request.topics[0].partitions.remove(0),
    );
    for partition in 0..PARTITIONS {
        records.partitions.push(v1::PartitionProduce {
            partition,
            ..record.clone()
        });
        let one = one.clone().with_partition(partition.cast_signed());
        request.topics[0].partitions.push(one);
    }
    let produced = rig.admin.log().produce(records).await.unwrap().into_inner();
    assert!(produced.partitions.iter().all(|one| one.error.is_none()));

    let (mut connection, mut served) = (rig.kafka().await, BTreeSet::new());
    request.max_bytes = 1;
    for epoch in 0..5 {
        request.session_epoch = epoch;
        let response = connection.call(12, &request).await;
        (request.session_id, request.topics) = (response.session_id, Vec::new());
        let all = response.responses.iter().flat_map(|topic| &topic.partitions);
        let read = all.filter(|one| one.records.as_ref().is_some_and(|bytes| !bytes.is_empty()));
        served.extend(read.map(|one| one.partition_index));
    }
    assert_eq!(served, (0..5).collect());
}
