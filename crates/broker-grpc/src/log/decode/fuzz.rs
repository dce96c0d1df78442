//! Fuzz target for Log service requests.

use prost::Message as _;
use tidelog_broker::fuzz;

use super::{plain_records, produce, v1};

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
