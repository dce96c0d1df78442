//! Handlers for Kafka features that Tidelog lacks. Requests to list something return an empty list,
//! and requests to change something are refused with a reason. Without these handlers, a tool would
//! only print that the node does not support the API.

use std::collections::BTreeSet;

use tidelog_kafka::messages::alter_client_quotas_response::{EntityData, EntryData};
use tidelog_kafka::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use tidelog_kafka::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use tidelog_kafka::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use tidelog_kafka::messages::update_features_response::UpdatableFeatureResult;
use tidelog_kafka::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ListTransactionsRequest,
    ListTransactionsResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use tidelog_kafka::versions::GROUP_VERSION;
use tidelog_types::ErrorCode;

use super::{Call, text};
use crate::service::access::Operation;

/// Kafka error codes that only this module uses.
const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
const RESOURCE_NOT_FOUND: i16 = 91;

const NO_MOVES: &str = "reassignments are not offered: brokers place replicas when a partition is created";
const NO_QUOTAS: &str = "quotas are not offered: limit the rate in the client";
const NO_USERS: &str = "SCRAM users are not offered: clients connect without authentication";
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
    AlterPartitionReassignmentsResponse::default().with_responses(topics.collect())
}

pub(super) async fn alter_quotas(call: Call, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let refused = EntryData::default()
        .with_error_code(call.code(ErrorCode::InvalidRequest))
        .with_error_message(Some(text(NO_QUOTAS)));
    let entries = request.entries.into_iter().map(|entry| {
        let entity = entry.entity.into_iter().map(|part| {
            EntityData::default()
                .with_entity_type(part.entity_type)
                .with_entity_name(part.entity_name)
        });
        refused.clone().with_entity(entity.collect())
    });
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

pub(super) async fn describe_users(
    _: Call,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let missing = DescribeUserScramCredentialsResult::default()
        .with_error_code(RESOURCE_NOT_FOUND)
        .with_error_message(Some(text(NO_USERS)));
    let users = request.users.into_iter().flatten();
    let results = users.map(|user| missing.clone().with_user(user.name));
    DescribeUserScramCredentialsResponse::default().with_results(results.collect())
}

pub(super) async fn alter_users(
    _: Call,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let refused = AlterUserScramCredentialsResult::default()
        .with_error_code(UNSUPPORTED_SASL_MECHANISM)
        .with_error_message(Some(text(NO_USERS)));
    let deleted = request.deletions.into_iter().map(|user| user.name);
    let upserted = request.upsertions.into_iter().map(|user| user.name);
    let users: BTreeSet<_> = deleted.chain(upserted).collect();
    let results = users.into_iter().map(|user| refused.clone().with_user(user));
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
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
            answer
                .results
                .push(UpdatableFeatureResult::default().with_feature(update.feature));
        }
    }
    answer
}

pub(super) async fn list_transactions(_: Call, _: ListTransactionsRequest) -> ListTransactionsResponse {
    ListTransactionsResponse::default()
}
