//! DescribeProducers: the idempotent producers of partitions (KIP-664).

use std::collections::{HashMap, HashSet};

use tidelog_broker::service::TopicRef;
use tidelog_kafka::messages::describe_producers_response::{
    PartitionResponse, ProducerState as DescribedProducer, TopicResponse,
};
use tidelog_kafka::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};
use tidelog_types::ProducerState;

use crate::call::Call;
use crate::convert::partition_index;
use crate::draft::Draft;

pub(crate) async fn describe(call: Call, request: DescribeProducersRequest) -> DescribeProducersResponse {
    // Skip duplicate partitions, because a partition's list of producers in the response is far
    // larger than its index in the request.
    let mut seen: HashMap<_, HashSet<i32>> = HashMap::new();
    let (mut draft, mut topics) = (Draft::of(&call), Vec::new());
    for topic in request.topics {
        let name = TopicRef::named(topic.name.as_str());
        let seen = seen.entry(topic.name.clone()).or_default();
        let mut result = TopicResponse::default().with_name(topic.name);
        for index in topic.partition_indexes {
            if seen.insert(index) {
                let partition = of_partition(&call, &name, index);
                draft.push(&mut result.partitions, partition).await;
            }
        }
        topics.push(result);
    }
    DescribeProducersResponse::default().with_topics(topics)
}

fn of_partition(call: &Call, topic: &TopicRef, index: i32) -> PartitionResponse {
    let mut answer = PartitionResponse::default().with_partition_index(index);
    match partition_index(index).and_then(|index| call.api.log.producers(&call.caller, topic, index)) {
        Ok(producers) => answer.active_producers = producers.iter().map(described).collect(),
        Err(refused) => (answer.error_code, answer.error_message) = call.code_and_message(&refused),
    }
    answer
}

fn described(producer: &ProducerState) -> DescribedProducer {
    let last = producer.batches.back();
    DescribedProducer::default()
        .with_producer_id(ProducerId(producer.id.0.cast_signed()))
        .with_producer_epoch(producer.epoch.0.into())
        .with_last_sequence(last.map_or(-1, |batch| batch.last_sequence().to_wire()))
        .with_last_timestamp(producer.last_timestamp_ms)
        .with_coordinator_epoch(-1)
        .with_current_txn_start_offset(
            producer
                .transaction
                .open_from()
                .map_or(-1, |from| from.0.cast_signed()),
        )
}
