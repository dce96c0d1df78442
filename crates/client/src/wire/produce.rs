//! The Log service as producers use it: produce streams and producer ids.

use std::time::Duration;

use bytes::Bytes;
use tidelog_api::v1;
use tidelog_producer::Identity;
use tidelog_types::{
    LeaderEpoch, Offset, ProducerStamp, RecordOffset, TopicId, TopicPartition, TransactionalId,
};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{RefusalWithHint, id_bytes, malformed, open_stream, refused, status_error, unary};
use crate::acks::Acks;
use crate::connection::Channel;
use crate::error::{Error, Result};
use crate::record::Record;

/// One partition's batch in a request.
#[derive(Debug, Clone)]
pub(crate) struct BatchToProduce {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: TopicId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) bytes: Bytes,
}

/// One message of the stream: ordered batches for any partitions that the broker leads.
#[derive(Debug, Clone)]
pub(crate) struct ProduceRequest {
    pub(crate) correlation_id: u64,
    pub(crate) acks: Acks,
    pub(crate) transactional_id: Option<TransactionalId>,
    pub(crate) timeout: Duration,
    pub(crate) batches: Vec<BatchToProduce>,
}

/// The response to one request: each batch's base offset or refusal, in request order.
#[derive(Debug, Clone)]
pub(crate) struct ProduceResponse {
    pub(crate) correlation_id: u64,
    pub(crate) outcomes: Vec<Result<u64, RefusalWithHint>>,
}

/// The response half of a produce stream.
#[derive(Debug)]
pub(crate) struct ProduceResponses(Streaming<v1::ProduceResponse>);

/// Opens a stream. When this returns, the broker has accepted the call and requests may be queued.
/// An error means that the broker saw no request. `on_sent` is called whenever a request leaves the
/// queue.
pub(crate) async fn open(
    channel: Channel,
    requests: mpsc::Receiver<ProduceRequest>,
    on_sent: impl Fn() + Send + 'static,
) -> Result<ProduceResponses> {
    let messages = ReceiverStream::new(requests).map(move |request| {
        on_sent();
        message(request)
    });
    Ok(ProduceResponses(open_stream(channel, messages).await?))
}

impl ProduceResponses {
    /// Returns the next response; responses arrive in no fixed order. An error ends the stream.
    pub(crate) async fn next(&mut self) -> Result<ProduceResponse> {
        let answer = self.0.message().await.map_err(|status| status_error(&status))?;
        let answer = answer.ok_or_else(|| {
            Error::new(
                crate::error::ErrorKind::Unreachable,
                "the broker closed the produce stream",
            )
        })?;
        Ok(ProduceResponse {
            correlation_id: answer.correlation_id,
            outcomes: answer.partitions.into_iter().map(outcome).collect(),
        })
    }
}

fn outcome(proto: v1::PartitionProduced) -> Result<u64, RefusalWithHint> {
    refused(proto.error).map(|()| proto.base_offset)
}

fn message(request: ProduceRequest) -> v1::ProduceRequest {
    let partition = |batch: BatchToProduce| v1::PartitionProduce {
        topic: batch.partition.topic.into(),
        partition: batch.partition.partition.0,
        topic_id: Some(id_bytes(batch.topic_id)),
        leader_epoch: Some(batch.leader_epoch.0),
        data: Some(v1::partition_produce::Data::Batch(batch.bytes)),
    };
    v1::ProduceRequest {
        correlation_id: request.correlation_id,
        acks: acks(request.acks).into(),
        timeout_ms: (request.timeout.as_millis() as u32).max(1),
        partitions: request.batches.into_iter().map(partition).collect(),
        transactional_id: request.transactional_id.map_or_default(String::from),
    }
}

const fn acks(acks: Acks) -> v1::Acks {
    match acks {
        Acks::All => v1::Acks::All,
        Acks::Leader => v1::Acks::Leader,
        Acks::None => v1::Acks::None,
    }
}

/// Records with message ids, for one partition.
#[derive(Debug)]
pub(crate) struct OnceRequest {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: TopicId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) acks: Acks,
    pub(crate) timeout: Duration,
    pub(crate) records: Vec<Record>,
}

/// Appends the records that are no duplicates, and returns the place of each record.
pub(crate) async fn produce_once(
    channel: Channel,
    once: OnceRequest,
) -> Result<Vec<RecordOffset>, RefusalWithHint> {
    let count = once.records.len();
    let records = v1::PlainRecords {
        records: once.records.into_iter().map(record).collect(),
        producer: None,
    };
    let part = v1::PartitionProduce {
        topic: once.partition.topic.into(),
        partition: once.partition.partition.0,
        topic_id: Some(id_bytes(once.topic_id)),
        leader_epoch: Some(once.leader_epoch.0),
        data: Some(v1::partition_produce::Data::Once(records)),
    };
    let produced = produce_one(channel, part, once.acks, once.timeout).await?;
    let place = |(index, offset): (u32, &u64)| RecordOffset {
        offset: Offset(*offset),
        is_duplicate: produced.duplicates.binary_search(&index).is_ok(),
    };
    let places: Vec<_> = (0..).zip(&produced.offsets).map(place).collect();
    (places.len() == count)
        .then_some(places)
        .ok_or_else(lacks_offsets)
}

/// Records that must begin at an offset.
#[derive(Debug)]
pub(crate) struct ConditionalRequest {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: TopicId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) expected: u64,
    pub(crate) stamp: ProducerStamp,
    pub(crate) timeout: Duration,
    pub(crate) records: Vec<Record>,
}

/// Appends the records if the partition ends at the expected offset.
pub(crate) async fn produce_at(channel: Channel, at: ConditionalRequest) -> Result<(), RefusalWithHint> {
    let records = v1::PlainRecords {
        records: at.records.into_iter().map(record).collect(),
        producer: Some(v1::ProducerStamp {
            producer_id: at.stamp.id.0,
            producer_epoch: at.stamp.epoch.0.into(),
            base_sequence: at.stamp.base_sequence.to_wire().unsigned_abs(),
        }),
    };
    let part = v1::PartitionProduce {
        topic: at.partition.topic.into(),
        partition: at.partition.partition.0,
        topic_id: Some(id_bytes(at.topic_id)),
        leader_epoch: Some(at.leader_epoch.0),
        data: Some(v1::partition_produce::Data::At(v1::ConditionalAppend {
            expected_offset: at.expected,
            data: Some(v1::conditional_append::Data::Records(records)),
        })),
    };
    produce_one(channel, part, Acks::All, at.timeout).await.map(drop)
}

async fn produce_one(
    channel: Channel,
    part: v1::PartitionProduce,
    level: Acks,
    timeout: Duration,
) -> Result<v1::PartitionProduced, RefusalWithHint> {
    let message = v1::ProduceRequest {
        acks: acks(level).into(),
        // Nine tenths of the client's timeout, so that the leader can report its own timeout first.
        timeout_ms: u32::try_from(timeout.as_millis() / 10 * 9)
            .unwrap_or(u32::MAX)
            .max(1),
        partitions: vec![part],
        ..Default::default()
    };
    let mut response = unary(channel, message, timeout).await?;
    let mut produced = response.partitions.pop().ok_or_else(lacks_offsets)?;
    refused(produced.error.take())?;
    Ok(produced)
}

fn lacks_offsets() -> RefusalWithHint {
    RefusalWithHint::new(malformed("list of offsets").with_maybe_written(true))
}

fn record(record: Record) -> v1::Record {
    let headers = record.headers.into_iter().map(|header| v1::Header {
        key: header.key,
        value: header.value,
    });
    v1::Record {
        key: record.key,
        value: record.value,
        headers: headers.collect(),
        timestamp_ms: record.timestamp_ms,
        ..Default::default()
    }
}

/// Requests a new producer id, or the epoch after `current`.
pub(crate) async fn init_producer(
    channel: Channel,
    current: Option<Identity>,
    timeout: Duration,
) -> Result<Identity> {
    let message = v1::InitProducerRequest {
        producer_id: current.map(|identity| identity.id.0),
        producer_epoch: current.map(|identity| identity.epoch.0.into()),
    };
    let answer = unary(channel, message, timeout).await?;
    super::accepted(answer.error)?;
    identity(answer.producer_id, answer.producer_epoch)
}

pub(super) fn identity(id: u64, epoch: u32) -> Result<Identity> {
    let fields = || ProducerStamp::from_wire(i64::try_from(id).ok()?, i16::try_from(epoch).ok()?, 0);
    let stamp = fields().ok_or_else(|| malformed("producer id or epoch"))?;
    Ok(Identity {
        id: stamp.id,
        epoch: stamp.epoch,
    })
}
