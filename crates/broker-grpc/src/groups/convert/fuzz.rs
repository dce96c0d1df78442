//! Fuzz target for group requests.

use prost::Message as _;

use super::{group_id, join, member, offsets_to_commit, owned, subscription, v1};

/// Decodes `data` as each request type that carries more than an id.
pub(crate) fn target(data: &[u8]) {
    if let Ok(message) = v1::Join::decode(data) {
        let _ = join(message);
    }
    if let Ok(message) = v1::Subscribe::decode(data) {
        let _ = subscription(message);
    }
    if let Ok(message) = v1::OffsetsRequest::decode(data) {
        let _ = owned(message.partitions);
    }
    if let Ok(message) = v1::CommitRequest::decode(data) {
        let _ = group_id(&message.group_id);
        let _ = member(&message.member_id, message.member_epoch);
        let _ = offsets_to_commit(message.offsets);
    }
}
