//! Fetch: a long poll over several partitions. Batches are sent without copying.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_broker::service::access::authorizer::Direction;
use tidelog_broker::service::log::fetch::PartitionRef;
use tidelog_broker::service::log::{FetchRequest as Fetch, PartitionData, PartitionFetch};
use tidelog_broker::service::{DecodeResult, TopicRef};
use tidelog_kafka::fetch_response::{self, FetchResponseData, FetchedPartition, FetchedTopic};
use tidelog_kafka::messages::FetchRequest;
use tidelog_kafka::messages::fetch_request::FetchPartition;
use tidelog_kafka::messages::fetch_response::{LeaderIdAndEpoch, NodeEndpoint};
use tidelog_kafka::{Request, messages};
use tidelog_types::{BrokerId, ErrorCode, Isolation, LeaderEpoch, Offset, Refusal};

use crate::call::{Call, Connection};
use crate::cluster::{node_id, nodes};
use crate::convert::{millis, partition_index, topic_ref};
use crate::empty_batches;
use crate::response::{PendingResponse, Response};

/// A requested topic and its partition indexes, to be echoed in the response.
struct TopicKey {
    name: messages::TopicName,
    id: uuid::Uuid,
    partitions: Vec<i32>,
}

/// Keeps the fetches ahead of a coordinator lookup from waiting for records.
///
/// librdkafka retries a commit after 100 ms. If it learns of its coordinator later than that, it
/// fails the commit and forgets the coordinator again, without end and without heartbeats.
pub(crate) fn ahead_of(connection: Arc<Connection>, lookup: PendingResponse) -> PendingResponse {
    connection.queued_lookups.send_modify(|count| *count += 1);
    Box::pin(async move {
        connection.queued_lookups.send_modify(|count| *count -= 1);
        lookup.await
    })
}

/// Handles a fetch, waiting until enough data is available or a lookup is queued behind it.
pub(crate) async fn handle(call: Call, request: Request) -> Response {
    let mut lookups = call.connection.queued_lookups.subscribe();
    let is_queued = async move { lookups.wait_for(|count| *count > 0).await.is_ok() };
    tokio::select! {
        biased;
        true = is_queued => {}
        response = read(&call, request.clone(), Duration::MAX) => return response,
    }
    Box::pin(read(&call, request, Duration::ZERO)).await
}

async fn read(call: &Call, request: Request, max_wait: Duration) -> Response {
    let message = match call.read::<FetchRequest>(request) {
        Ok(message) => message,
        Err(ended) => return ended,
    };
    // A session epoch of 0 or less means a full fetch, whatever the session id.
    if message.session_epoch > 0 {
        let none = FetchResponseData {
            error_code: call.code(ErrorCode::FetchSessionIdNotFound),
            ..FetchResponseData::default()
        };
        return Response::Frame {
            pieces: fetch_response::encode(&call.info, none),
            permit: None,
        };
    }
    let (keys, mut fetch) = decode(message);
    fetch.max_wait = fetch.max_wait.min(max_wait);
    let reading = call.api.log.fetch(&call.caller, fetch);
    let (partitions, permit) = match call.api.stop.run_until_cancelled(reading).await {
        Some(read) => (read.partitions, Some(read.permit)),
        None => (stopping(&keys), None),
    };
    Response::Frame {
        pieces: fetch_response::encode(&call.info, encode(call, keys, partitions)),
        permit,
    }
}

/// Returns the results for a fetch that is pending when the broker stops. The error makes the
/// client look up the new leaders.
fn stopping(keys: &[TopicKey]) -> Vec<Result<PartitionData, Refusal>> {
    let partitions = keys.iter().flat_map(|key| &key.partitions);
    partitions
        .map(|_| {
            Err(Refusal::new(
                ErrorCode::NotLeaderOrFollower,
                "the broker is stopping",
            ))
        })
        .collect()
}

fn decode(message: FetchRequest) -> (Vec<TopicKey>, Fetch<PartitionRef>) {
    let mut partitions = Vec::new();
    let keys = message.topics.into_iter().map(|topic| {
        let of = topic_ref(&topic.topic, topic.topic_id);
        partitions.extend(topic.partitions.iter().map(|fetch| decode_one(&of, fetch)));
        TopicKey {
            name: topic.topic,
            id: topic.topic_id,
            partitions: topic.partitions.iter().map(|fetch| fetch.partition).collect(),
        }
    });
    let keys = keys.collect();
    let fetch = Fetch {
        max_wait: millis(message.max_wait_ms),
        min_bytes: bytes(message.min_bytes),
        max_bytes: bytes(message.max_bytes),
        isolation: Isolation::of(message.isolation_level != 0),
        partitions,
    };
    (keys, fetch)
}

fn decode_one(topic: &TopicRef, fetch: &FetchPartition) -> DecodeResult<PartitionFetch<PartitionRef>> {
    let fetch_offset = u64::try_from(fetch.fetch_offset).map(Offset).map_err(|_| {
        let text = format!("invalid fetch offset {}", fetch.fetch_offset);
        Refusal::new(ErrorCode::OffsetOutOfRange, text).with_advice("offsets start at 0")
    })?;
    Ok(PartitionFetch {
        partition: (topic.clone(), partition_index(fetch.partition)?),
        leader_epoch: u32::try_from(fetch.current_leader_epoch).ok().map(LeaderEpoch),
        fetch_offset,
        // At least one batch is returned, however small the limit.
        max_bytes: bytes(fetch.partition_max_bytes).max(1),
    })
}

fn bytes(number: i32) -> usize {
    usize::try_from(number).unwrap_or_default()
}

fn encode(
    call: &Call,
    keys: Vec<TopicKey>,
    results: Vec<Result<PartitionData, Refusal>>,
) -> FetchResponseData {
    let mut results = results.into_iter();
    let mut leaders = BTreeSet::new();
    let topics = keys.into_iter().map(|key| {
        let partitions = key.partitions.into_iter().zip(results.by_ref());
        let partitions = partitions.map(|(index, result)| encode_one(call, index, result, &mut leaders));
        FetchedTopic {
            name: key.name,
            id: key.id,
            partitions: partitions.collect(),
        }
    });
    let topics = topics.collect();
    let endpoints = if leaders.is_empty() {
        Vec::new()
    } else {
        let mut nodes = nodes(call, &call.api.log.image());
        nodes.retain(|broker, _| leaders.contains(broker));
        let endpoint = |node: crate::cluster::Node| {
            NodeEndpoint::default()
                .with_node_id(node.id)
                .with_host(node.host)
                .with_port(node.port)
        };
        nodes.into_values().map(endpoint).collect()
    };
    FetchResponseData {
        throttle_time_ms: call.throttle_time_ms(Direction::Fetch),
        error_code: 0,
        topics,
        endpoints,
    }
}

fn encode_one(
    call: &Call,
    index: i32,
    result: Result<PartitionData, Refusal>,
    leaders: &mut BTreeSet<BrokerId>,
) -> FetchedPartition {
    match result {
        Ok(read) => FetchedPartition {
            index,
            error_code: 0,
            high_watermark: read.high_watermark.0.cast_signed(),
            last_stable_offset: read.stable_offset.0.cast_signed(),
            log_start_offset: read.log_start.0.cast_signed(),
            leader: None,
            batches: empty_batches::for_clients(read),
        },
        Err(refused) => {
            leaders.extend(refused.leader.map(|(leader, _)| leader));
            let leader = refused.leader.map(|(leader, epoch)| {
                LeaderIdAndEpoch::default()
                    .with_leader_id(node_id(leader))
                    .with_leader_epoch(epoch.0.cast_signed())
            });
            FetchedPartition {
                index,
                error_code: call.code(refused.code),
                high_watermark: -1,
                last_stable_offset: -1,
                log_start_offset: -1,
                leader,
                batches: Vec::new(),
            }
        }
    }
}
