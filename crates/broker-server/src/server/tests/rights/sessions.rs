//! Fetch sessions of both protocols: their responses, their limits, and a removed right.

use kafka_protocol::messages::fetch_request::ForgottenTopic;
use tidelog_cluster::security::Operation::Read;
use tidelog_cluster::security::Resource;
use tidelog_proto::v1;
use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;
use tonic::Streaming;

use super::kafka_calls;
use super::rig::{Kafka, Rig, TOPIC, allow, fetch, named};
use super::streams::{code, next, requests};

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
