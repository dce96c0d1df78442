//! Fuzz target for `__consumer_offsets` records.

use super::{decode, encode};

/// Input format: key length, key, value. An empty value is a tombstone.
pub(crate) fn target(data: &[u8]) {
    let Some((&length, rest)) = data.split_first() else {
        return;
    };
    let Some((key, value)) = rest.split_at_checked(length.into()) else {
        return;
    };
    let value = (!value.is_empty()).then_some(value);
    if let Ok(Some(record)) = decode(key, value) {
        let (key, value) = encode(&record);
        assert_eq!(
            decode(&key, value.as_deref()),
            Ok(Some(record)),
            "a decoded record must survive encoding and decoding"
        );
    }
}
