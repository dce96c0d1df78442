//! A light load over Kafka's protocol, without a library's batching delay. It is identical for both
//! systems.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{MetadataRequest, ProduceRequest, TopicName};
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType};
use tidelog_tests::kafka::KafkaClient;

use super::RECORD_BYTES;
use crate::payload::payload;

/// Time between two records.
const PACE: Duration = Duration::from_millis(1);
/// Number of records that fit into the largest batch that brokers accept by default.
const MAX_BATCH_RECORDS: u32 = 900;

/// Sends 1,000 records a second to a topic's first partition, one request at a time with all
/// records that are due. Returns each record's latency from its due time to its acknowledgement, in
/// milliseconds.
pub(crate) async fn run(bootstrap: &str, topic: &str, time: Duration) -> Result<Vec<f64>> {
    let any = bootstrap.split(',').next().context("a broker")?;
    let mut leader = KafkaClient::connect(&leaders(any, topic).await?[0]).await?;
    let value = payload(RECORD_BYTES as usize);
    let (began, mut sent, mut took) = (Instant::now(), 0, Vec::new());
    while PACE * sent < time {
        // The runtime's timers are too coarse for this.
        tokio::task::block_in_place(|| std::thread::sleep((PACE * sent).saturating_sub(began.elapsed())));
        let due = began.elapsed().div_duration_f64(PACE) as u32 + 1;
        let numbers = sent..due.clamp(sent + 1, sent + MAX_BATCH_RECORDS);
        let answer = leader.call(9, &request(topic, &value, numbers.len())?).await?;
        let mut outcomes = answer
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses);
        ensure!(
            outcomes.next().is_some_and(|outcome| outcome.error_code == 0),
            "{answer:?}"
        );
        let now = began.elapsed();
        sent = numbers.end;
        took.extend(numbers.map(|number| 1000.0 * now.saturating_sub(PACE * number).as_secs_f64()));
    }
    Ok(took)
}

/// Returns the leader address of each partition of a topic, according to one broker.
pub(super) async fn leaders(broker: &str, topic: &str) -> Result<Vec<String>> {
    let wanted = MetadataRequestTopic::default().with_name(Some(TopicName(topic.to_owned().into())));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![wanted]))
        .with_allow_auto_topic_creation(false);
    let mut answer = KafkaClient::connect(broker).await?.call(12, &request).await?;
    let mut partitions = answer.topics.pop().context("no topic")?.partitions;
    ensure!(!partitions.is_empty(), "{broker} does not know {topic}");
    partitions.sort_by_key(|partition| partition.partition_index);
    let address = |id| {
        let leader = answer.brokers.iter().find(|broker| broker.node_id == id);
        let leader = leader.context("a partition has no leader")?;
        Ok(format!("{}:{}", leader.host, leader.port))
    };
    partitions
        .iter()
        .map(|partition| address(partition.leader_id))
        .collect()
}

fn request(topic: &str, value: &Bytes, count: usize) -> Result<ProduceRequest> {
    let timestamp = SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as i64;
    let record = |offset| Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id: -1,
        producer_epoch: -1,
        timestamp_type: TimestampType::Creation,
        offset,
        // The encoder keeps records in one batch while their sequences follow their offsets.
        sequence: offset as i32 - 1,
        timestamp,
        key: None,
        value: Some(value.clone()),
        headers: std::iter::empty().collect(),
    };
    let records: Vec<Record> = (0..count as i64).map(record).collect();
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let mut batch = BytesMut::new();
    RecordBatchEncoder::encode(&mut batch, &records, &options)?;
    let partition = PartitionProduceData::default().with_records(Some(batch.freeze()));
    let topic = TopicProduceData::default()
        .with_name(TopicName(topic.to_owned().into()))
        .with_partition_data(vec![partition]);
    Ok(ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic]))
}
