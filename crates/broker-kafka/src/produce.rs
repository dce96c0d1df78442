//! Produce and InitProducerId. Batches are appended on arrival and acknowledged in request order.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tidelog_broker::service::access::authorizer::Direction;
use tidelog_broker::service::log::init_producer;
use tidelog_broker::service::log::produce::{
    InTransaction, PartitionProduce, ProduceData, ProduceRequest as Produce,
};
use tidelog_broker::service::log::producer_ids::UNSET_ID;
use tidelog_broker::service::log::{Acks, AppendInfo};
use tidelog_broker::service::transactions::MAX_WAIT;
use tidelog_broker::service::{DecodeResult, TopicRef};
use tidelog_kafka::Request;
use tidelog_kafka::errors::is_new_dialect;
use tidelog_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use tidelog_kafka::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use tidelog_kafka::messages::{
    ApiKey, InitProducerIdResponse, ProduceRequest, ProduceResponse, ProducerId as KafkaId, TopicName,
};
use tidelog_record::{BatchHeader, Compression};
use tidelog_types::{ErrorCode, ProducerIdentity, Refusal, TransactionalId};

use crate::call::Call;
use crate::cluster::{as_final, node_id, nodes};
use crate::convert::{millis, partition_index};
use crate::overtaking::SentBatch;
use crate::response::{PendingResponse, Response, immediate};
use crate::retry::retry_until_ready;

/// First Produce version that may carry zstd batches.
const ZSTD_FROM: i16 = 7;

/// The topics and partitions of a request, in the order of their results.
type TopicKeys = Vec<(TopicName, Vec<i32>)>;

/// Appends a request's batches. Returns a future that waits for their acknowledgement, and the
/// memory of the refusals that it holds.
pub(crate) async fn begin(call: Call, request: Request) -> (PendingResponse, usize) {
    let (keys, mut produce) = match read(&call, request) {
        Ok(decoded) => decoded,
        Err(ended) => return (immediate(ended), 0),
    };
    let acks = produce.acks;
    produce.delays_members = call.connection.serves_member.load(Ordering::Relaxed);
    let sent = sent(&keys, &produce.partitions);
    let refused = &call.connection.refused;
    for (sent, produce) in sent.iter().zip(&mut produce.partitions) {
        if let (Some(sent), Ok(produce)) = (sent, produce)
            && refused.refusal_before(sent).is_some()
        {
            produce.follows_refusal = true;
        }
    }
    let accepted = call.api.log.append(&call.caller, produce).await;
    for (sent, was_refused) in sent.iter().zip(accepted.were_refused()) {
        if let Some(sent) = sent {
            refused.record(sent.clone(), was_refused.then_some(()));
        }
    }
    let refused_bytes = accepted.refused_bytes();
    let pending: PendingResponse = Box::pin(async move {
        let mut results = accepted.acknowledged().await;
        for (sent, result) in sent.into_iter().zip(&mut results) {
            if let Some(sent) = sent {
                call.connection.failed.finish(sent, result);
            }
        }
        if acks == Acks::None {
            // With acks=0, closing the connection is the only way to report an error.
            let is_refused = results.iter().any(Result::is_err);
            return if is_refused {
                Response::Close
            } else {
                Response::Nothing
            };
        }
        call.respond::<ProduceRequest>(&encode(&call, keys, results))
    });
    (pending, refused_bytes)
}

fn read(call: &Call, request: Request) -> Result<(TopicKeys, Produce), Response> {
    let frame_bytes = request.size_bytes();
    let message = call.read::<ProduceRequest>(request)?;
    Ok(decode(call.version(), frame_bytes, acks(message.acks), message))
}

/// `acks=1` waits for the replicas too. It is the default of sarama and aiokafka, and a record that
/// only its leader has is lost in any change of leader.
fn acks(number: i16) -> Result<Acks, Refusal> {
    match number {
        -1 | 1 => Ok(Acks::All),
        0 => Ok(Acks::None),
        _ => {
            let text = format!("invalid acks = {number}");
            Err(Refusal::new(ErrorCode::InvalidRequiredAcks, text).with_advice("use all (-1), 1 or 0"))
        }
    }
}

fn decode(
    version: i16,
    frame_bytes: usize,
    acks: Result<Acks, Refusal>,
    message: ProduceRequest,
) -> (TopicKeys, Produce) {
    // Parsing copies the id, so that it does not keep the request's frame shared.
    let id = message.transactional_id.map(|id| id.parse::<TransactionalId>());
    let id = id.transpose().map_err(Refusal::from);
    let refused = acks.as_ref().err().or(id.as_ref().err()).cloned();
    let mut keys = Vec::with_capacity(message.topic_data.len());
    let mut partitions = Vec::new();
    for topic in message.topic_data {
        let named = TopicRef::named(topic.name.as_str());
        let mut numbers = Vec::with_capacity(topic.partition_data.len());
        for data in topic.partition_data {
            numbers.push(data.index);
            partitions.push(match &refused {
                Some(refused) => Err(refused.clone()),
                None => decode_one(version, frame_bytes, &named, data.index, data.records),
            });
        }
        // Copy the topic name so that it no longer refers to the request frame. The frame's records
        // can be modified in place only if the frame is not shared.
        let name = TopicName(crate::convert::text(topic.name.as_str()));
        keys.push((name, numbers));
    }
    let produce = Produce {
        acks: acks.unwrap_or(Acks::All),
        timeout: Some(millis(message.timeout_ms)),
        partitions,
        delays_members: false,
        transaction: id.ok().flatten().map(|id| InTransaction {
            id,
            adds: is_new_dialect(ApiKey::Produce, version),
        }),
    };
    (keys, produce)
}

/// Returns one entry per partition of the request: a `SentBatch` if the batch is from an idempotent
/// producer, otherwise `None`.
fn sent(keys: &TopicKeys, partitions: &[DecodeResult<PartitionProduce>]) -> Vec<Option<SentBatch>> {
    let keys = keys
        .iter()
        .flat_map(|(topic, numbers)| numbers.iter().map(move |number| (topic, *number)));
    let sent = keys.zip(partitions).map(|((topic, number), produce)| {
        let ProduceData::Batch(batch) = &produce.as_ref().ok()?.data else {
            return None;
        };
        SentBatch::new(topic, number, &BatchHeader::read(batch).ok()?)
    });
    sent.collect()
}

fn decode_one(
    version: i16,
    frame_bytes: usize,
    topic: &TopicRef,
    index: i32,
    records: Option<Bytes>,
) -> DecodeResult<PartitionProduce> {
    let mut records = records.unwrap_or_default();
    if records.len() < frame_bytes / 2 {
        // Copy a batch that is small relative to its request frame. Otherwise the batch would keep
        // the whole frame in memory for as long as it is cached.
        records = Bytes::copy_from_slice(&records);
    }
    if let Ok(header) = BatchHeader::read(&records)
        && header.attributes.compression() == Some(Compression::Zstd)
        && version < ZSTD_FROM
    {
        let text = "zstd requires a client for Kafka 2.1 or later";
        return Err(Refusal::new(ErrorCode::UnsupportedCompressionType, text)
            .with_advice("use another compression type, or upgrade the client"));
    }
    Ok(PartitionProduce {
        topic: topic.clone(),
        partition: partition_index(index)?,
        leader_epoch: None,
        continues_sequence: true,
        follows_refusal: false,
        expected_offset: None,
        data: ProduceData::Batch(records),
    })
}

fn encode(call: &Call, keys: TopicKeys, results: Vec<Result<AppendInfo, Refusal>>) -> ProduceResponse {
    let mut results = results.into_iter();
    let mut leaders = Vec::new();
    let topics = keys.into_iter().map(|(name, numbers)| {
        let partitions = numbers.into_iter().zip(results.by_ref());
        let topic = TopicRef::named(name.as_str());
        let partitions = partitions.map(|(index, result)| {
            if let Err(Refusal {
                leader: Some((leader, _)),
                ..
            }) = &result
            {
                leaders.push(*leader);
            }
            encode_one(call, &topic, index, result)
        });
        TopicProduceResponse::default()
            .with_name(name)
            .with_partition_responses(partitions.collect())
    });
    let topics = topics.collect();
    let answer = ProduceResponse::default()
        .with_responses(topics)
        .with_throttle_time_ms(call.throttle_time_ms(Direction::Produce));
    if call.version() < LEADERS_FROM || leaders.is_empty() {
        return answer;
    }
    let mut nodes = nodes(call, &call.api.log.image());
    nodes.retain(|broker, _| leaders.contains(broker));
    let endpoints = nodes.into_values().map(|node| {
        NodeEndpoint::default()
            .with_node_id(node.id)
            .with_host(node.host)
            .with_port(node.port)
    });
    answer.with_node_endpoints(endpoints.collect())
}

/// First Produce version whose response names the current leader (KIP-951).
const LEADERS_FROM: i16 = 10;

fn encode_one(
    call: &Call,
    topic: &TopicRef,
    index: i32,
    result: Result<AppendInfo, Refusal>,
) -> PartitionProduceResponse {
    let answer = PartitionProduceResponse::default().with_index(index);
    match result {
        Ok(produced) => answer
            .with_base_offset(produced.base_offset.0.cast_signed())
            .with_log_append_time_ms(produced.append_time_ms.unwrap_or(-1))
            .with_log_start_offset(produced.log_start.0.cast_signed()),
        Err(refused) => {
            let (code, message) = call.code_and_message(&refused);
            let at_fault = refused.records.iter();
            let at_fault = at_fault
                .map(|&record| BatchIndexAndErrorMessage::default().with_batch_index(record.cast_signed()));
            let mut answer = answer
                .with_error_code(code)
                .with_record_errors(at_fault.collect())
                .with_error_message(message)
                .with_base_offset(-1)
                .with_log_append_time_ms(-1)
                .with_log_start_offset(log_start(call, topic, index, &refused));
            if let Some((leader, epoch)) = refused.leader
                && call.version() >= LEADERS_FROM
            {
                answer.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(node_id(leader))
                    .with_leader_epoch(epoch.0.cast_signed());
            }
            answer
        }
    }
}

/// Returns the log start offset if the error is OUT_OF_ORDER_SEQUENCE_NUMBER, otherwise -1. A
/// client uses the offset to check whether its earlier records were deleted. If they were, it
/// continues with a new producer epoch.
fn log_start(call: &Call, topic: &TopicRef, index: i32, refused: &Refusal) -> i64 {
    if refused.code != ErrorCode::OutOfOrderSequenceNumber {
        return -1;
    }
    let start = partition_index(index).and_then(|index| call.api.log.log_start(&call.caller, topic, index));
    start.map_or(-1, |start| start.0.cast_signed())
}

pub(crate) async fn init_producer(call: Call, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let given = match (producer_of(&request), &request.transactional_id) {
        (Err(refused), _) => Err(refused),
        // Like Kafka's broker, Tidelog does not reuse the id and epoch in a request without a
        // transactional id. Some clients always send id 0 and epoch 0, and would otherwise be
        // given another producer's id.
        (Ok(_), None) => new_identity(&call).await,
        (Ok(has), Some(id)) => {
            init_transactions(&call, id, (millis(request.transaction_timeout_ms), has)).await
        }
    };
    if let Err(refused) = &given
        && !refused.code.is_retriable()
    {
        // Log the reason, because the InitProducerId response has no field for an error message.
        tracing::warn!(caller = %call.caller, error = %refused, "rejected a producer's request");
    }
    match given {
        Ok(producer) => InitProducerIdResponse::default()
            .with_producer_id(KafkaId(producer.id.0.cast_signed()))
            .with_producer_epoch(producer.epoch.0.cast_signed()),
        Err(refused) => InitProducerIdResponse::default()
            .with_error_code(call.code(refused.code))
            .with_producer_id(KafkaId(-1))
            .with_producer_epoch(-1),
    }
}

/// Allocates a new producer id. Transient errors are retried. If they persist, they are reported as
/// COORDINATOR_LOAD_IN_PROGRESS, the only InitProducerId error that no client treats as fatal.
async fn new_identity(call: &Call) -> Result<ProducerIdentity, Refusal> {
    const NOT_YET: ErrorCode = ErrorCode::CoordinatorLoadInProgress;
    let attempt = async |within| {
        let given = call.api.log.init_producer(&call.caller, None, within);
        given.await.map_err(|refused| match refused.code {
            // The broker is not registered, or the metadata leader is missing or has changed.
            ErrorCode::LeaderNotAvailable
            | ErrorCode::NotController
            | ErrorCode::RequestTimedOut
            | ErrorCode::StaleBrokerEpoch => Refusal::new(NOT_YET, refused.message),
            _ => refused,
        })
    };
    retry_until_ready(init_producer::TIMEOUT, NOT_YET, attempt).await
}

async fn init_transactions(
    call: &Call,
    id: &str,
    (timeout, has): (Duration, Option<ProducerIdentity>),
) -> Result<ProducerIdentity, Refusal> {
    // Id 0 is never given out, so a client that sends it has none.
    let has = has.filter(|has| has.id != UNSET_ID);
    let (service, id) = (&call.api.transactions, id.parse()?);
    service
        .init(&call.caller, &id, (timeout, has), MAX_WAIT)
        .await
        .map_err(as_final)
}

/// Returns the producer that the client says it has.
fn producer_of(request: &InitProducerIdRequest) -> Result<Option<ProducerIdentity>, Refusal> {
    if (request.producer_id.0 == -1) != (request.producer_epoch == -1) {
        let text = "producer id and producer epoch must be set together";
        return Err(Refusal::new(ErrorCode::InvalidRequest, text));
    }
    Ok(ProducerIdentity::from_wire(
        request.producer_id.0,
        request.producer_epoch,
    ))
}
