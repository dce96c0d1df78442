//! ApiVersions: which versions of what are served. Every client asks this first, before it
//! authenticates, and in a version that may be newer than any that is known here.

use bytes::Bytes;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use tidelog_types::ErrorCode;

use crate::apis::{APIS, Api};
use crate::errors;
use crate::request::{self, Refused};

/// The one feature version of Kafka (KIP-584) that applies here, and its level: groups by KIP-848
/// are always on.
pub const GROUP_VERSION: (&str, i16) = ("group.version", 1);

/// What is served. A client of version 3 and newer that does not name its software in letters,
/// digits, `-` and `.` gets INVALID_REQUEST (KIP-511).
pub fn answer(request: &ApiVersionsRequest, version: i16) -> ApiVersionsResponse {
    let names = [&request.client_software_name, &request.client_software_version];
    if version >= 3 && !names.into_iter().all(|name| is_name(name)) {
        let code = errors::code(ErrorCode::InvalidRequest, ApiKey::ApiVersions, version);
        return ApiVersionsResponse::default().with_error_code(code);
    }
    let (name, level) = GROUP_VERSION;
    let supported = SupportedFeatureKey::default()
        .with_name(name.into())
        .with_min_version(level)
        .with_max_version(level);
    let finalized = FinalizedFeatureKey::default()
        .with_name(name.into())
        .with_min_version_level(level)
        .with_max_version_level(level);
    ApiVersionsResponse::default()
        .with_api_keys(APIS.iter().map(range).collect())
        .with_supported_features(vec![supported])
        .with_finalized_features_epoch(0)
        .with_finalized_features(vec![finalized])
}

/// The frame of the answer to an ApiVersions request of a version that is not served: it says which
/// are, in the oldest version, which every client reads (KIP-511). `None` for what other requests
/// are refused for.
pub fn of_other_version(refused: &Refused) -> Option<Bytes> {
    match *refused {
        Refused::Unsupported {
            key,
            correlation_id,
            version,
        } if key == ApiKey::ApiVersions as i16 => {
            let own = APIS.iter().filter(|api| api.key == ApiKey::ApiVersions);
            let code = errors::code(ErrorCode::UnsupportedVersion, ApiKey::ApiVersions, version);
            let answer = ApiVersionsResponse::default()
                .with_error_code(code)
                .with_api_keys(own.map(range).collect());
            request::answer(correlation_id, 0, &answer).ok()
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
