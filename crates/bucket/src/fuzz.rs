//! The entry for fuzzers.

use bytes::Bytes;

use crate::keys::{Keys, checksum};
use crate::{names, segment};

/// Calls every decoder of the crate. It must not panic.
pub fn target(data: &[u8]) {
    let bytes = Bytes::copy_from_slice(data);
    let _ = segment::decode_footer(bytes.clone());
    let _ = segment::decode_footer(segment::with_trailer(data));
    let _ = segment::split_batches(bytes.clone());
    let _ = names::parse(&String::from_utf8_lossy(data));
    let keys = Keys::parse(&"01".repeat(32)).expect("the key has 32 bytes");
    let _ = keys.unseal("point", &[data, &checksum("point", data)].concat().into());
    if let Ok(producers) = segment::decode_producers(bytes) {
        assert_eq!(
            segment::decode_producers(segment::encode_producers(&producers)),
            Ok(producers)
        );
    }
}
