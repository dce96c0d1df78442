//! The crate's fuzz target: runs all batch parsing on arbitrary bytes.
//!
//! The crate's tests also run it, on the checked-in batches from this and other implementations and
//! on corrupted variants of them.

use bytes::Bytes;

use crate::{Batch, DEFAULT_OPENED_BYTES, HEADER_BYTES, RecordView, Records, RetainOutcome, split};

/// Decompression limit in bytes. It is small, so that a result that exceeds it is noticed.
const OPENED_BYTES: usize = 1 << 20;
/// The topic's max.message.bytes.
const MAX_BATCH_BYTES: u32 = 1 << 20;

/// Validates the input as a batch, checks its records, opens it and iterates over it. The input is
/// run twice: unchanged, and with its checksum and length corrected, so that a checksum error
/// cannot mask other bugs.
pub fn target(data: &[u8]) {
    read(&Bytes::copy_from_slice(data));
    if data.len() > HEADER_BYTES {
        let mut sealed = data.to_vec();
        let crc = crc32c::crc32c(&sealed[21..]);
        sealed[17..21].copy_from_slice(&crc.to_be_bytes());
        let length = i32::try_from(sealed.len() - 12).expect("inputs are small");
        sealed[8..12].copy_from_slice(&length.to_be_bytes());
        read(&sealed.into());
    }
}

fn read(bytes: &Bytes) {
    if let Ok(batch) = Batch::from_producer(bytes.clone(), MAX_BATCH_BYTES) {
        check_accepted(&batch);
    }
    let _ = Batch::from_log(bytes.clone());
    for batch in split(bytes.clone()) {
        let Ok(batch) = batch else { break };
        let _ = batch.info();
        let Ok(records) = batch.open(OPENED_BYTES) else {
            continue;
        };
        assert!(records.payload().len() <= OPENED_BYTES.max(bytes.len()));
        retain(&batch, &records);
        let borrowed = records
            .iter()
            .inspect(|record| {
                if let Ok(record) = record {
                    assert!(record.headers().count() <= records.payload().len());
                }
            })
            .count();
        assert_eq!(records.into_iter().count(), borrowed);
    }
}

/// Checks that after removing every second record, the remaining records read the same as before.
fn retain(batch: &Batch, records: &Records) {
    let keep = |record: &RecordView<'_>| record.offset.0.is_multiple_of(2);
    let Ok(RetainOutcome::Some(fewer)) = batch.retain(OPENED_BYTES, keep) else {
        return;
    };
    let fewer = fewer
        .open(OPENED_BYTES)
        .expect("a batch still decodes after records are removed");
    let all = records
        .iter()
        .map(|record| record.expect("every record was read"));
    let expected: Vec<_> = all.filter(keep).collect();
    let found: Vec<_> = fewer
        .iter()
        .map(|record| record.expect("the record was already decoded once"))
        .collect();
    assert_eq!(found, expected);
}

/// Checks that a batch accepted by the broker is fully readable.
fn check_accepted(batch: &Batch) {
    let Ok(batch) = batch.clone().checked() else {
        return;
    };
    let records = batch
        .open(DEFAULT_OPENED_BYTES)
        .expect("a validated batch can be decompressed");
    let mut next = 0;
    let mut max_timestamp_ms = -1;
    for record in &records {
        let record = record.expect("a validated batch can be decoded");
        assert_eq!(record.offset.0, next);
        next += 1;
        max_timestamp_ms = max_timestamp_ms.max(record.timestamp_ms);
    }
    assert_eq!(next, batch.info().offset_count());
    assert_eq!(max_timestamp_ms, batch.info().max_timestamp_ms);
}

#[cfg(test)]
#[path = "../../../fuzz/src/mutate.rs"]
mod mutate;

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "fixtures stand in files")]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn no_bytes_make_a_reader_panic() {
        let mut seeds = Vec::new();
        for folder in ["ours", "python"] {
            let folder = Path::new("tests/fixtures").join(folder);
            for file in std::fs::read_dir(folder).unwrap() {
                seeds.push(std::fs::read(file.unwrap().path()).unwrap());
            }
        }
        mutate::run(&seeds, 60_000, target);
    }
}
