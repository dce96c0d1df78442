//! Fuzz target for Log service requests.

use prost::Message as _;

use super::{plain_records, produce, v1};
use crate::service::log::plain::fuzz;

/// Decodes `data` as plain records and round-trips them through a batch. Also decodes it as a
/// produce request.
pub(crate) fn target(data: &[u8]) {
    if let Ok(message) = v1::PlainRecords::decode(data)
        && let Ok(records) = plain_records(message)
    {
        fuzz::round_trip(&records);
    }
    if let Ok(message) = v1::ProduceRequest::decode(data) {
        let _ = produce(message);
    }
}
