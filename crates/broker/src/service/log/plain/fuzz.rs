//! Fuzz targets for plain records and stored batches.

use bytes::Bytes;
use tidelog_types::Offset;

use super::{MAX_ITEMS, PlainRecords, Record, Room, build, open};

const MAX_BYTES: u32 = 1 << 20;

/// Decodes `data` as a stored batch.
pub(crate) fn target(data: &[u8]) {
    let _ = open(vec![Bytes::copy_from_slice(data)], Offset::ZERO, &room());
}

/// Builds a batch from the records, if possible, and decodes it again.
pub fn round_trip(plain: &PlainRecords) {
    let Ok(batch) = build(plain, MAX_BYTES, 0) else {
        return;
    };
    let opened = open(vec![batch.into_bytes()], Offset::ZERO, &room());
    let count = opened.map(|opened| opened.records.len());
    assert_eq!(
        count.ok(),
        Some(plain.records.len()),
        "an accepted batch can be decoded"
    );
}

fn room() -> Room<Record> {
    Room {
        max_bytes: MAX_BYTES as usize,
        max_items: MAX_ITEMS,
        at_least_one: true,
        encode: |record| {
            let bytes = record.value.as_ref().map_or(0, Bytes::len);
            (record, bytes)
        },
    }
}
