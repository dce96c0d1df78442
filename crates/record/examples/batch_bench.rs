//! Measures a broker's cost of validating a produced batch: the checksum and the record check. Also
//! measures compacting a batch that loses half of its records. Like a real compaction, that
//! benchmark hashes each key twice and rewrites the remaining records.
//!
//! ```text
//! cargo run --release -p tidelog-record --example batch_bench
//! ```

#![expect(clippy::disallowed_methods, reason = "it measures time")]

use std::fmt::Write as _;
use std::hash::{BuildHasher, RandomState};
use std::hint::black_box;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tidelog_record::{Batch, BatchBuilder, Compression, DEFAULT_OPENED_BYTES, NewRecord, RecordView};

/// Uncompressed batch size, equal to the client's usual batch size.
const BATCH_BYTES: usize = 256 * 1024;
/// Duration of each measurement.
const MEASURED: Duration = Duration::from_millis(500);

fn main() {
    println!(
        "batches of {} KiB of text; best of many, {} ms each",
        BATCH_BYTES / 1024,
        MEASURED.as_millis()
    );
    println!(
        "codec   record bytes   stored/opened   checksum ns/KiB   walk ns/KiB opened   walk ns/record   compaction MB/s stored"
    );
    for record_bytes in [100, 1024] {
        for codec in Compression::ALL.into_iter().filter(|codec| codec.is_built_in()) {
            measure(codec, record_bytes);
        }
    }
}

fn measure(codec: Compression, record_bytes: usize) {
    let batch = batch(codec, record_bytes);
    let records = f64::from(batch.header().record_count);
    let opened = batch
        .open(2 * BATCH_BYTES)
        .expect("it was just built")
        .payload()
        .len() as f64;
    let stored = batch.bytes().len() as f64;
    let bytes: Bytes = batch.bytes().clone();
    let framed = best(|| {
        black_box(Batch::from_producer(bytes.clone(), u32::MAX)).expect("it was just built");
    });
    let walked = best(|| {
        black_box(black_box(&batch).clone().checked()).expect("it was just built");
    });
    let compacted = best(|| compact(&batch));
    println!(
        "{:6}  {record_bytes:12}   {:13.2}   {:15.0}   {:18.0}   {:14.1}   {:22.0}",
        codec.name(),
        stored / opened,
        framed * 1024.0 / stored,
        walked * 1024.0 / opened,
        walked / records,
        stored * 1000.0 / compacted,
    );
}

/// Hashes all keys, then removes every second record.
fn compact(batch: &Batch) {
    let hashers = [RandomState::new(), RandomState::new()];
    let hash = |record: &RecordView<'_>| hashers.each_ref().map(|hasher| hasher.hash_one(record.key));
    let records = batch.open(DEFAULT_OPENED_BYTES).expect("it was just built");
    for record in &records {
        black_box(hash(&record.expect("it was just built")));
    }
    let stays = |record: &RecordView<'_>| {
        black_box(hash(record));
        record.offset.0.is_multiple_of(2)
    };
    black_box(batch.retain(DEFAULT_OPENED_BYTES, stays)).expect("it was just built");
}

/// Returns the time of the fastest run, in nanoseconds. Slower runs measure machine noise, not the
/// code.
fn best(mut run: impl FnMut()) -> f64 {
    let began = Instant::now();
    let mut best = Duration::MAX;
    while began.elapsed() < MEASURED {
        let start = Instant::now();
        run();
        best = best.min(start.elapsed());
    }
    best.as_nanos() as f64
}

/// Builds a batch of records with pseudo-random words. The text compresses to about a third.
fn batch(codec: Compression, record_bytes: usize) -> Batch {
    const WORDS: [&str; 16] = [
        "order",
        "placed",
        "payment",
        "carrier",
        "delayed",
        "flight",
        "arrival",
        "gate",
        "customer",
        "address",
        "invoice",
        "shipped",
        "quantity",
        "warehouse",
        "returned",
        "total",
    ];
    let mut builder = BatchBuilder::new(codec);
    let mut state = 1_u64;
    let mut value = String::new();
    while builder.size_estimate() < BATCH_BYTES {
        value.clear();
        while value.len() < record_bytes {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            value.push_str(WORDS[(state >> 60) as usize]);
            write!(value, "={} ", (state >> 32) % 1000).expect("a String takes everything");
        }
        value.truncate(record_bytes);
        let timestamp_ms = 1_767_225_600_000 + i64::from(builder.record_count());
        builder
            .append(NewRecord::new(
                timestamp_ms,
                Some(b"key-12345678"),
                Some(value.as_bytes()),
            ))
            .expect("the batch has room");
    }
    builder.build(None).expect("it holds records")
}
