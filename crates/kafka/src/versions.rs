//! The ApiVersions API, which lists the served APIs and versions. Every client sends this request
//! first, before it authenticates, and possibly in a version newer than any known here.

use bytes::Bytes;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use tidelog_types::ErrorCode;

use crate::apis::{APIS, Api};
use crate::errors;
use crate::request::{self, ProtocolError};

/// The name and level of a Kafka feature version (KIP-584).
pub type Feature = (&'static str, i16);

const GROUP_VERSION: Feature = ("group.version", 1);
const SHARE_VERSION: Feature = ("share.version", 2);
/// Clients choose their dialect of transactions by this feature, not by the versions of APIs.
const TRANSACTION_VERSION: Feature = ("transaction.version", 2);

/// Returns a cluster's features. KIP-848 groups are always enabled. Share groups and transactions
/// come with the feature level that has queues.
pub const fn features(has_queues: bool) -> &'static [Feature] {
    if has_queues {
        &[GROUP_VERSION, SHARE_VERSION, TRANSACTION_VERSION]
    } else {
        &[GROUP_VERSION]
    }
}

/// Builds the ApiVersions response. From version 3 on, the client's software name and version must
/// consist of letters, digits, `-` and `.`. Otherwise the response is INVALID_REQUEST (KIP-511).
pub fn response(request: &ApiVersionsRequest, version: i16, has_queues: bool) -> ApiVersionsResponse {
    let names = [&request.client_software_name, &request.client_software_version];
    if version >= 3 && !names.into_iter().all(|name| is_name(name)) {
        let code = errors::code(ErrorCode::InvalidRequest, ApiKey::ApiVersions, version);
        return ApiVersionsResponse::default().with_error_code(code);
    }
    let supported = features(has_queues).iter().map(|&(name, level)| {
        SupportedFeatureKey::default()
            .with_name(name.into())
            .with_min_version(level)
            .with_max_version(level)
    });
    let finalized = features(has_queues).iter().map(|&(name, level)| {
        FinalizedFeatureKey::default()
            .with_name(name.into())
            .with_min_version_level(level)
            .with_max_version_level(level)
    });
    ApiVersionsResponse::default()
        .with_api_keys(APIS.iter().map(range).collect())
        .with_supported_features(supported.collect())
        // Clients keep the features of the highest epoch that any broker has sent.
        .with_finalized_features_epoch(has_queues.into())
        .with_finalized_features(finalized.collect())
}

/// Builds the response frame for an ApiVersions request of an unsupported version. It lists the
/// supported versions and is encoded in version 0, which every client can read (KIP-511). Returns
/// `None` for any other error.
pub fn unsupported_version_response(refused: &ProtocolError) -> Option<Bytes> {
    match *refused {
        ProtocolError::Unsupported {
            key,
            correlation_id,
            version,
        } if key == ApiKey::ApiVersions as i16 => {
            let own = APIS.iter().filter(|api| api.key == ApiKey::ApiVersions);
            let code = errors::code(ErrorCode::UnsupportedVersion, ApiKey::ApiVersions, version);
            let response = ApiVersionsResponse::default()
                .with_error_code(code)
                .with_api_keys(own.map(range).collect());
            request::encode_response(correlation_id, 0, &response).ok()
        }
        _ => None,
    }
}

fn range(api: &Api) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(api.key as i16)
        .with_min_version(api.announced_from)
        .with_max_version(api.until)
}

/// Kafka's rule: `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`.
fn is_name(text: &str) -> bool {
    let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    let ends = [text.bytes().next(), text.bytes().next_back()];
    text.bytes().all(is_inner)
        && ends
            .into_iter()
            .all(|end| end.is_some_and(|byte| byte.is_ascii_alphanumeric()))
}
