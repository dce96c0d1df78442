//! Steps of the tests of Kafka's protocol.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use kafka_protocol::protocol::StrBytes;
use tidelog_record::{BatchBuilder, Compression, NewRecord};

use crate::cluster::{Cluster, READY};
use crate::kafka::{self, KafkaClient};
use crate::program::Program;

/// Timeout for anything that the broker has no reason to delay.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts one broker with a topic `t` of one partition.
pub async fn serve(extra: &[&str]) -> Result<(Cluster, String)> {
    let extra = [&kafka::LISTEN[..], extra].concat();
    let mut cluster = Cluster::prepare(1, false, &extra)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Program::of(&cluster).ok(&["topic", "create", "t", "-p", "1"])?;
    let address = kafka::address(cluster.broker(1))?;
    Ok((cluster, address))
}

pub fn topic(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// Builds a batch as a producer would send it, with these values and timestamps counting from 1.
pub fn batch(compression: Compression, values: &[&[u8]]) -> Result<Bytes> {
    let mut builder = BatchBuilder::new(compression);
    for (value, timestamp_ms) in values.iter().zip(1..) {
        builder.append(NewRecord::new(timestamp_ms, None, Some(value)))?;
    }
    Ok(builder.build(None)?.into_bytes())
}

pub fn produce_to(name: &str, acks: i16, records: Bytes) -> ProduceRequest {
    let data = PartitionProduceData::default().with_records(Some(records));
    let topic = TopicProduceData::default()
        .with_name(topic(name))
        .with_partition_data(vec![data]);
    ProduceRequest::default()
        .with_acks(acks)
        .with_timeout_ms(10_000)
        .with_topic_data(vec![topic])
}

/// Appends a batch to `t`.
pub async fn store(client: &mut KafkaClient, records: Bytes) -> Result<()> {
    let base = produce(client, records).await?;
    ensure!(base.is_ok(), "{base:?}");
    Ok(())
}

/// Appends a batch to `t`. Returns its base offset, or the error code.
pub async fn produce(client: &mut KafkaClient, records: Bytes) -> Result<Result<i64, i16>> {
    let answer = client.call(9, &produce_to("t", -1, records)).await?;
    let topic = answer.responses.first().context("an answer for the topic")?;
    let partition = topic
        .partition_responses
        .first()
        .context("and for its partition")?;
    Ok(match partition.error_code {
        0 => Ok(partition.base_offset),
        code => Err(code),
    })
}
