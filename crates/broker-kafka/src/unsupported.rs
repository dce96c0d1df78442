//! Handlers for Kafka features that Tidelog lacks. A request is refused with a reason. Without a
//! handler, a tool would only print that the node does not support the API.

use tidelog_kafka::messages::update_features_response::UpdatableFeatureResult;
use tidelog_kafka::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use tidelog_kafka::versions;

use crate::call::Call;

/// Handles UpdateFeatures. Features cannot change, but a request for the current level succeeds, as
/// in Kafka. Scripts send such a request to enable KIP-848 or share groups.
pub(crate) async fn update_features(call: Call, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let mut answer = UpdateFeaturesResponse::default().with_error_message(None);
    let updates = request.feature_updates;
    let current = versions::features(call.api.cluster.has_queues());
    let names_current = updates
        .iter()
        .all(|update| current.contains(&(update.feature.as_str(), update.max_version_level)));
    if let Err(refused) = call.api.cluster.set_kafka_features(&call.caller, names_current) {
        (answer.error_code, answer.error_message) = call.code_and_message(&refused);
    } else if call.version() < 2 {
        let results = updates.into_iter().map(|update| {
            UpdatableFeatureResult::default()
                .with_error_message(None)
                .with_feature(update.feature)
        });
        answer.results = results.collect();
    }
    answer
}
