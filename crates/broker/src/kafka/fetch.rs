//! Fetch: a long poll over several partitions. Batches are sent without copying.

use std::collections::BTreeSet;

use tidelog_kafka::fetched::{self, Fetched, FetchedPartition, FetchedTopic};
use tidelog_kafka::messages::FetchRequest;
use tidelog_kafka::messages::fetch_request::FetchPartition;
use tidelog_kafka::messages::fetch_response::{LeaderIdAndEpoch, NodeEndpoint};
use tidelog_kafka::{Request, messages};
use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, Refusal};

use super::cluster::{node_id, nodes};
use super::said::Said;
use super::{Call, millis, partition_index, topic_ref};
use crate::partition::{FetchRequest as Fetch, PartitionData, PartitionFetch};
use crate::service::fetch::PartitionRef;
use crate::service::{Decoded, TopicRef};

/// A requested topic and its partition indexes, to be echoed in the response.
struct Place {
    name: messages::TopicName,
    id: uuid::Uuid,
    partitions: Vec<i32>,
}

/// Handles a fetch, waiting until enough data is available.
pub(super) async fn answer(call: Call, request: Request) -> Said {
    let message = match call.read::<FetchRequest>(request) {
        Ok(message) => message,
        Err(ended) => return ended,
    };
    // A session epoch of 0 or less means a full fetch, whatever the session id.
    if message.session_epoch > 0 {
        let none = Fetched {
            error_code: call.code(ErrorCode::FetchSessionIdNotFound),
            ..Fetched::default()
        };
        return Said::Answer {
            pieces: fetched::answer(&call.asked, none),
            permit: None,
        };
    }
    let (places, fetch) = decode(message);
    let reading = call.api.log.fetch(&call.caller, fetch);
    let (partitions, permit) = match call.api.stop.run_until_cancelled(reading).await {
        Some(read) => (read.partitions, Some(read.permit)),
        None => (stopping(&places), None),
    };
    Said::Answer {
        pieces: fetched::answer(&call.asked, encode(&call, places, partitions)),
        permit,
    }
}

/// Returns the results for a fetch that is pending when the broker stops. The error makes the
/// client look up the new leaders.
fn stopping(places: &[Place]) -> Vec<Result<PartitionData, Refusal>> {
    let partitions = places.iter().flat_map(|place| &place.partitions);
    partitions
        .map(|_| {
            Err(Refusal::new(
                ErrorCode::NotLeaderOrFollower,
                "the broker is stopping",
            ))
        })
        .collect()
}

fn decode(message: FetchRequest) -> (Vec<Place>, Fetch<PartitionRef>) {
    let mut partitions = Vec::new();
    let places = message.topics.into_iter().map(|topic| {
        let of = topic_ref(&topic.topic, topic.topic_id);
        partitions.extend(topic.partitions.iter().map(|fetch| decode_one(&of, fetch)));
        Place {
            name: topic.topic,
            id: topic.topic_id,
            partitions: topic.partitions.iter().map(|fetch| fetch.partition).collect(),
        }
    });
    let places = places.collect();
    let fetch = Fetch {
        max_wait: millis(message.max_wait_ms),
        min_bytes: bytes(message.min_bytes),
        max_bytes: bytes(message.max_bytes),
        partitions,
    };
    (places, fetch)
}

fn decode_one(topic: &TopicRef, fetch: &FetchPartition) -> Decoded<PartitionFetch<PartitionRef>> {
    let fetch_offset = u64::try_from(fetch.fetch_offset).map(Offset).map_err(|_| {
        let text = format!("there is no offset {}: they begin at 0", fetch.fetch_offset);
        Refusal::new(ErrorCode::OffsetOutOfRange, text)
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

fn encode(call: &Call, places: Vec<Place>, results: Vec<Result<PartitionData, Refusal>>) -> Fetched {
    let mut results = results.into_iter();
    let mut leaders = BTreeSet::new();
    let topics = places.into_iter().map(|place| {
        let partitions = place.partitions.into_iter().zip(results.by_ref());
        let partitions = partitions.map(|(index, result)| encode_one(call, index, result, &mut leaders));
        FetchedTopic {
            name: place.name,
            id: place.id,
            partitions: partitions.collect(),
        }
    });
    let topics = topics.collect();
    let endpoints = if leaders.is_empty() {
        Vec::new()
    } else {
        let mut nodes = nodes(call, &call.api.log.image());
        nodes.retain(|broker, _| leaders.contains(broker));
        let endpoint = |node: super::cluster::Node| {
            NodeEndpoint::default()
                .with_node_id(node.id)
                .with_host(node.host)
                .with_port(node.port)
        };
        nodes.into_values().map(endpoint).collect()
    };
    Fetched {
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
            log_start_offset: read.log_start.0.cast_signed(),
            leader: None,
            batches: read.batches,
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
                log_start_offset: -1,
                leader,
                batches: Vec::new(),
            }
        }
    }
}
