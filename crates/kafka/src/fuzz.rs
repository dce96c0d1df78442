//! The crate's fuzz target: runs all request parsing on arbitrary bytes.
//!
//! The crate's tests also run it, on requests of every API and on corrupted variants of them.

use bytes::Bytes;
use kafka_protocol::messages::RequestKind;

use crate::known::{known_body, known_version};
use crate::request::Request;
use crate::shape::Walk;
use crate::versions;

/// Parses a frame without its length prefix, and decodes it if it passes validation. Returns true
/// if it was decoded.
pub fn target(data: &[u8]) -> bool {
    let request = match Request::read(Bytes::copy_from_slice(data)) {
        Ok(request) => request,
        Err(refused) => {
            let _ = versions::unsupported_version_response(&refused);
            return false;
        }
    };
    let (shape, version) = (request.info.api.shape, request.info.version);
    let body = request.body();
    if Walk::new(&body, version, shape).part(shape.fields).is_err() {
        return false;
    }
    let api = request.info.api;
    let mut body = known_body(api, version, body).expect("the body has passed the same walk");
    RequestKind::decode(api.key, &mut body, known_version(api.key, version)).is_ok()
}
