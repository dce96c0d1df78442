//! Handlers for Kafka features that Tidelog lacks. Requests to list something return an empty list,
//! and requests to change something are refused with a reason. Without these handlers, a tool would
//! only print that the node does not support the API.

use tidelog_kafka::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use tidelog_kafka::messages::update_features_response::UpdatableFeatureResult;
use tidelog_kafka::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ListTransactionsRequest,
    ListTransactionsResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use tidelog_kafka::versions::GROUP_VERSION;
use tidelog_types::ErrorCode;

use super::{Call, text};
use crate::service::access::Operation;

const NO_MOVES: &str = "reassignments are not offered: brokers place replicas when a partition is created";
const NO_FEATURES: &str =
    "feature versions cannot change: group.version is always 1, and there are no others";

/// Refuses each partition separately, because the Java client does not show a top-level error.
pub(super) async fn move_replicas(
    call: Call,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    if let Err(refused) = call.caller.authorize_cluster(Operation::Alter) {
        let (code, message) = call.code_and_message(&refused);
        return AlterPartitionReassignmentsResponse::default()
            .with_error_code(code)
            .with_error_message(message);
    }
    let refused = ReassignablePartitionResponse::default()
        .with_error_code(call.code(ErrorCode::InvalidReplicaAssignment))
        .with_error_message(Some(text(NO_MOVES)));
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter();
        let partitions = partitions.map(|one| refused.clone().with_partition_index(one.partition_index));
        ReassignableTopicResponse::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    AlterPartitionReassignmentsResponse::default()
        .with_error_message(None)
        .with_responses(topics.collect())
}

/// Handles UpdateFeatures. Features cannot change, but a request for the current level succeeds, as
/// in Kafka. Scripts send such a request to enable KIP-848.
pub(super) async fn update_features(call: Call, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let mut answer = UpdateFeaturesResponse::default().with_error_message(None);
    if let Err(refused) = call.caller.authorize_cluster(Operation::Alter) {
        (answer.error_code, answer.error_message) = call.code_and_message(&refused);
        return answer;
    }
    for update in request.feature_updates {
        if (update.feature.as_str(), update.max_version_level) != GROUP_VERSION {
            return UpdateFeaturesResponse::default()
                .with_error_code(call.code(ErrorCode::InvalidRequest))
                .with_error_message(Some(text(NO_FEATURES)));
        }
        if call.version() < 2 {
            answer.results.push(
                UpdatableFeatureResult::default()
                    .with_error_message(None)
                    .with_feature(update.feature),
            );
        }
    }
    answer
}

pub(super) async fn list_transactions(_: Call, _: ListTransactionsRequest) -> ListTransactionsResponse {
    ListTransactionsResponse::default()
}
