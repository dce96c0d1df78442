//! AlterPartitionReassignments, ListPartitionReassignments, UnregisterBroker, and the broker
//! configs with which Kafka's tools throttle a reassignment.

use std::collections::HashSet;

use tidelog_broker::service::access::Operation;
use tidelog_broker::service::moves::MoveRequest;
use tidelog_broker::service::{DecodeResult, MAX_CHANGE_WAIT};
use tidelog_kafka::StrBytes;
use tidelog_kafka::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use tidelog_kafka::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use tidelog_kafka::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use tidelog_types::{ErrorCode, Refusal};

use crate::call::Call;
use crate::cluster::node_id;
use crate::convert::{brokers, change_timeout, partition_index, text};

/// Kafka limits the sender and the receiver of a copy. Here both set the one rate of receivers.
const RATES: [&str; 2] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
];
/// Limits copies between the disks of one broker. A broker has one disk, so it has no effect.
const LOCAL_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

pub(crate) async fn alter(
    call: Call,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let allows_other_factor = request.allow_replication_factor_change;
    let all = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    let moves = all.map(|(topic, one)| {
        let replicas = one.replicas.as_deref().map(brokers);
        Ok(MoveRequest {
            topic: topic.name.to_string(),
            partition: partition_index(one.partition_index)?,
            replicas: replicas.transpose()?,
            keeps_factor: !allows_other_factor,
        })
    });
    let (moves, within) = (moves.collect(), change_timeout(request.timeout_ms));
    let mut answer = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(allows_other_factor)
        .with_error_message(None);
    let mut results: Box<dyn Iterator<Item = _>> =
        match call.api.moves.start(&call.caller, moves, within).await {
            Ok((results, _)) => Box::new(results.into_iter()),
            Err(refusal)
                if refusal.code == ErrorCode::ClusterAuthorizationFailed || refusal.code.is_retriable() =>
            {
                (answer.error_code, answer.error_message) = call.code_and_message(&refusal);
                return answer;
            }
            // The Java client shows only the messages of single partitions.
            Err(refusal) => Box::new(std::iter::repeat(Err(refusal))),
        };
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut results).map(|(one, result)| {
            let (code, message) =
                result.map_or_else(|refusal| call.code_and_message(&refusal), |()| (0, None));
            ReassignablePartitionResponse::default()
                .with_partition_index(one.partition_index)
                .with_error_code(code)
                .with_error_message(message)
        });
        ReassignableTopicResponse::default()
            .with_partitions(partitions.collect())
            .with_name(topic.name)
    });
    answer.with_responses(topics.collect())
}

pub(crate) async fn unregister(call: Call, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse {
    let mut answer = UnregisterBrokerResponse::default().with_error_message(None);
    let broker = brokers(&[request.broker_id]).map(|ids| ids[0]);
    if let Err(refusal) = call
        .api
        .moves
        .unregister(&call.caller, broker, MAX_CHANGE_WAIT)
        .await
    {
        (answer.error_code, answer.error_message) = call.code_and_message(&refusal);
    }
    answer
}

pub(crate) async fn list(
    call: Call,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let mut answer = ListPartitionReassignmentsResponse::default().with_error_message(None);
    // Kafka's tools take an empty list for the end of a reassignment.
    let current = |placements| call.api.moves.check_current().map(|()| placements);
    let placements = match call.api.moves.placements(&call.caller).and_then(current) {
        Ok(placements) => placements,
        Err(refusal) => {
            (answer.error_code, answer.error_message) = call.code_and_message(&refusal);
            return answer;
        }
    };
    let named: Option<HashSet<_>> = request.topics.as_ref().map(|topics| {
        let indexes = topics
            .iter()
            .flat_map(|topic| topic.partition_indexes.iter().map(move |index| (topic, *index)));
        indexes
            .map(|(topic, index)| (topic.name.as_str(), index))
            .collect()
    });
    let topics = placements.topics(None).map(|topic| {
        let is_named = |index| {
            named
                .as_ref()
                .is_none_or(|named| named.contains(&(topic.name.as_str(), index)))
        };
        let moving = topic.partitions.iter().zip(0..);
        let moving = moving.filter(|(known, index)| known.reassignment.is_some() && is_named(*index));
        let partitions = moving.map(|(known, index)| {
            OngoingPartitionReassignment::default()
                .with_partition_index(index)
                .with_replicas(known.replicas.iter().copied().map(node_id).collect())
                .with_adding_replicas(known.adding().map(node_id).collect())
                .with_removing_replicas(known.removing().map(node_id).collect())
        });
        OngoingTopicReassignment::default()
            .with_name(TopicName(text(topic.name.as_str())))
            .with_partitions(partitions.collect())
    });
    answer.with_topics(topics.filter(|topic| !topic.partitions.is_empty()).collect())
}

/// A change of a broker's configs that concerns at most the move rate.
pub(crate) enum Throttle {
    Unchanged,
    /// `None` is the default.
    Rate(DecodeResult<Option<u64>>),
}

impl Throttle {
    /// Returns `None` if another config is set. Deleting one succeeds, because none can be set.
    pub(crate) fn of<'a>(
        configs: impl Iterator<Item = (&'a StrBytes, Option<&'a StrBytes>)>,
    ) -> Option<Self> {
        let mut throttle = Self::Unchanged;
        for (name, value) in configs {
            if !RATES.contains(&name.as_str()) {
                (value.is_none() || name.as_str() == LOCAL_RATE).then_some(())?;
                continue;
            }
            let rate = value.map(|value| parse_rate(name, value)).transpose();
            throttle = Self::Rate(match (throttle, rate) {
                (Self::Unchanged, rate) => rate,
                // The lower of two limits is the one that counts in Kafka.
                (Self::Rate(old), new) => old.and_then(|old| Ok(new?.into_iter().chain(old).min())),
            });
        }
        Some(throttle)
    }

    pub(crate) async fn apply(self, call: &Call, validate_only: bool) -> Result<(), Refusal> {
        call.api
            .cluster
            .with_configs(&call.caller, Operation::AlterConfigs)?;
        match self {
            Self::Unchanged => Ok(()),
            Self::Rate(rate) if validate_only => rate.map(drop),
            Self::Rate(rate) => {
                call.api
                    .moves
                    .set_throttle(&call.caller, rate?, MAX_CHANGE_WAIT)
                    .await
            }
        }
    }
}

fn parse_rate(name: &str, value: &str) -> DecodeResult<u64> {
    value.trim().parse().ok().filter(|rate| *rate > 0).ok_or_else(|| {
        let text = format!("the value of {name} is invalid");
        Refusal::new(ErrorCode::InvalidConfig, text).with_advice("give a number of bytes per second above 0")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttle_takes_lower_rate_and_no_other_config() {
        let of = |configs: &[(&str, Option<&str>)]| {
            let owned: Vec<_> = configs
                .iter()
                .map(|(name, value)| (text(name), value.map(text)))
                .collect();
            Throttle::of(owned.iter().map(|(name, value)| (name, value.as_ref())))
        };
        let both = of(&[
            (RATES[0], Some("9")),
            (RATES[1], Some("7")),
            (LOCAL_RATE, Some("1")),
        ]);
        assert!(matches!(both, Some(Throttle::Rate(Ok(Some(7))))));
        assert!(matches!(of(&[(RATES[1], None)]), Some(Throttle::Rate(Ok(None)))));
        assert!(matches!(
            of(&[(RATES[1], Some("0"))]),
            Some(Throttle::Rate(Err(_)))
        ));
        assert!(matches!(of(&[("log.dirs", None)]), Some(Throttle::Unchanged)));
        assert!(of(&[("log.dirs", Some("x"))]).is_none());
    }
}
