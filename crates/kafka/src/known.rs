//! Rewrites the requests whose newest versions the kafka-protocol crate lacks: 2 of ShareFetch and
//! ShareAcknowledge, and 1 of DescribeShareGroupOffsets.
//!
//! They are decoded in the version before. That drops two fields, which tell a broker nothing that
//! it needs: `MaxRecords` is strict in both acquire modes, and a fetch that only renews asks for no
//! records.

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;

use crate::apis::Api;
use crate::shape::{ShapeError, Walk};

/// Returns the version in which the kafka-protocol crate reads and writes this API's messages.
pub(crate) const fn known_version(key: ApiKey, version: i16) -> i16 {
    match key {
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge => 1,
        ApiKey::DescribeShareGroupOffsets => 0,
        _ => version,
    }
}

/// Rewrites a request's body for [`known_version`]. The newer fields are all at its top level.
pub(crate) fn known_body(api: &Api, version: i16, body: Bytes) -> Result<Bytes, ShapeError> {
    let known = known_version(api.key, version);
    if known == version {
        return Ok(body);
    }
    let (mut walk, mut kept) = (
        Walk::new(&body, version, api.shape),
        BytesMut::with_capacity(body.len()),
    );
    for field in api.shape.fields.iter().filter(|field| field.is_in(version)) {
        let before = walk.rest();
        walk.value(field)?;
        if field.is_in(known) {
            kept.put_slice(&before[..before.len() - walk.rest().len()]);
        }
    }
    kept.put_slice(walk.rest());
    Ok(kept.freeze())
}
