//! Tests the validation of produced records: every kind of batch that would block readers is
//! refused, and every accepted batch is readable.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use tidelog_record::{
    Batch, BatchBuilder, CheckProgress, Compression, DEFAULT_OPENED_BYTES, HeaderRef, MAX_OPENED_BYTES,
    MAX_REPORTED_RECORDS, NewRecord, ProducedError, RecordError,
};
use tidelog_types::{ErrorCode, Refusal};

use crate::craft::{self, Raw, around, codecs, compressed, framed, put, sealed, small, with};

const LIMIT: u32 = 16 << 20;

/// Validates a client's bytes as a broker does.
fn validate(bytes: Bytes) -> Result<Batch, Refusal> {
    Ok(Batch::from_producer(bytes, LIMIT)?.checked()?)
}

/// Builds a batch with a valid header around these records, whose timestamp is 1000.
fn of(records: &[Vec<u8>]) -> Bytes {
    around(Compression::None, &records.concat(), records.len() as u32)
}

/// Builds a batch of one record: three default fields, followed by the bytes that `fields` writes.
fn alone(fields: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut record = vec![0, 0, 0];
    fields(&mut record);
    of(&[framed(&record)])
}

struct Bad {
    what: &'static str,
    bytes: Bytes,
    code: ErrorCode,
    message: &'static str,
}

fn invalid(what: &'static str, bytes: Bytes, message: &'static str) -> Bad {
    Bad {
        what,
        bytes,
        code: ErrorCode::InvalidRecord,
        message,
    }
}

fn corrupt(what: &'static str, bytes: Bytes, message: &'static str) -> Bad {
    Bad {
        code: ErrorCode::CorruptMessage,
        ..invalid(what, bytes, message)
    }
}

/// Returns payloads that are not records, or whose record count differs from the header.
fn bad_payloads() -> Vec<Bad> {
    let good = |delta| Raw::at(delta).bytes();
    let cut = |bytes: Vec<u8>| bytes[..bytes.len() - 1].to_vec();
    vec![
        invalid("garbage", around(Compression::None, &[0xa5; 300], 3), "record 0"),
        invalid("zeros", around(Compression::None, &[0; 300], 3), "record 0"),
        invalid(
            "text",
            around(Compression::None, b"{\"order\": 17, \"state\": \"placed\"}", 1),
            "record 0",
        ),
        invalid(
            "one record counted as two",
            around(Compression::None, &[good(0), vec![0; 9]].concat(), 2),
            "record 1",
        ),
        invalid(
            "two records counted as three",
            around(Compression::None, &[good(0), good(1)].concat(), 3),
            "record 2",
        ),
        invalid(
            "three records counted as two",
            around(Compression::None, &[good(0), good(1), good(2)].concat(), 2),
            "15 trailing bytes after its last record",
        ),
        invalid(
            "a byte behind the last record",
            around(Compression::None, &[good(0), vec![0]].concat(), 1),
            "1 trailing bytes after its last record",
        ),
        invalid(
            "a last record that is cut",
            around(Compression::None, &[good(0), cut(good(1))].concat(), 2),
            "record 1",
        ),
        corrupt(
            "more records than fit",
            around(Compression::None, &good(0), 5),
            "5 records cannot fit in 15 bytes",
        ),
        corrupt(
            "no payload",
            around(Compression::None, &[], 1),
            "1 records cannot fit in 0 bytes",
        ),
    ]
}

/// Returns batches with invalid offsets or timestamps.
fn bad_numbers() -> Vec<Bad> {
    let good = |delta| Raw::at(delta).bytes();
    let timed = |timestamp_delta, delta| {
        Raw {
            timestamp_delta,
            ..Raw::at(delta)
        }
        .bytes()
    };
    vec![
        invalid(
            "offsets from 1 on",
            of(&[good(1), good(2)]),
            "record 0 of the batch has invalid offset delta 1",
        ),
        invalid(
            "an offset twice",
            of(&[good(0), good(0)]),
            "record 1 of the batch has invalid offset delta 0",
        ),
        invalid(
            "a gap between offsets",
            of(&[good(0), good(2), good(1)]),
            "record 1 of the batch has invalid offset delta 2",
        ),
        invalid(
            "offsets that fall",
            of(&[good(1), good(0)]),
            "record 0 of the batch has invalid offset delta 1",
        ),
        invalid(
            "a negative offset",
            of(&[good(-1)]),
            "record 0 of the batch has invalid offset delta -1",
        ),
        invalid(
            "an offset of 33 bits",
            of(&[good(1 << 33)]),
            "record 0 of the batch has a malformed offset",
        ),
        invalid(
            "a record before the year 1",
            of(&[good(0), timed(-70_000_000_001_000, 1)]),
            "record 1 of the batch has invalid timestamp -70000000000000",
        ),
        invalid(
            "a timestamp past the last one",
            of(&[good(0), timed(i64::MAX, 1)]),
            "record 1 of the batch has a malformed timestamp",
        ),
    ]
}

/// Builds a batch of two records, five milliseconds apart.
fn with_none() -> Batch {
    let mut builder = BatchBuilder::new(Compression::None);
    for timestamp_ms in [0, 5] {
        builder.append(NewRecord::new(timestamp_ms, None, None)).unwrap();
    }
    builder.build(None).unwrap()
}

/// Returns batches with invalid lengths or counts inside a record.
fn bad_fields() -> Vec<Bad> {
    let header = |count, bytes: &[u8]| {
        of(&[Raw {
            headers: (count, bytes),
            ..Raw::at(0)
        }
        .bytes()])
    };
    let field = |lengths: &[i64]| alone(|out| lengths.iter().for_each(|length| put(out, *length)));
    let raw = |bytes: &[u8]| around(Compression::None, bytes, 1);
    let at_length = "record 0 of the batch has a malformed length";
    vec![
        invalid("a record of no fields", raw(&[0; 7]), "malformed attributes"),
        invalid("a negative length", raw(&[0x01, 0, 0, 0, 0, 0, 0]), at_length),
        invalid("a length that does not end", raw(&[0xff; 20]), at_length),
        invalid(
            "a length of six bytes",
            raw(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x00, 0]),
            at_length,
        ),
        invalid(
            "a length past the payload",
            raw(&[0xfe, 0xff, 0xff, 0xff, 0x0f, 0, 0]),
            "is truncated: only",
        ),
        invalid(
            "a record longer than its fields",
            alone(|out| out.extend([0x01, 0x01, 0, 0])),
            "1 trailing bytes;",
        ),
        invalid("a key of length -2", field(&[-2, -1, 0]), "malformed key"),
        invalid("a key past the record", field(&[9, -1, 0]), "malformed key"),
        invalid("a value of length -2", field(&[-1, -2, 0]), "malformed value"),
        invalid(
            "a value past the record",
            field(&[-1, 1 << 30, 0]),
            "malformed value",
        ),
        invalid(
            "no header count",
            alone(|out| out.extend([2, b'k', 2, b'v'])),
            "malformed headers",
        ),
        invalid("a negative header count", header(-1, b""), "malformed headers"),
        invalid(
            "more headers than there are",
            header(2, &[2, b'k', 1]),
            "malformed headers",
        ),
        invalid(
            "fewer headers than there are",
            header(1, &[2, b'k', 1, 2, b'k', 1]),
            "3 trailing bytes;",
        ),
        invalid("a header without a key", header(1, &[1, 1]), "malformed headers"),
        invalid(
            "a header's key past the record",
            header(1, &[8, b'k', 1]),
            "malformed headers",
        ),
        invalid(
            "a header's value past the record",
            header(1, &[2, b'k', 8]),
            "malformed headers",
        ),
        invalid(
            "a header's value of length -2",
            header(1, &[2, b'k', 3]),
            "malformed headers",
        ),
    ]
}

/// Returns compressed batches with invalid records, and batches with invalid compressed data.
fn bad_compression() -> Vec<Bad> {
    let mut all = Vec::new();
    let good = small(3).view().payload().to_vec();
    for codec in codecs() {
        let packed = |payload: &[u8], count| around(codec, &compressed(codec, payload), count);
        let whole = compressed(codec, &good);
        let name = match codec {
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            _ => "zstd",
        };
        all.extend([
            invalid("plain bytes under a codec's name", around(codec, &good, 3), name),
            invalid(
                "garbage under a codec's name",
                around(codec, &[0xa5; 300], 3),
                name,
            ),
            invalid("zeros under a codec's name", around(codec, &[0; 300], 3), ""),
            invalid(
                "compressed bytes named plain",
                around(Compression::None, &whole, 3),
                "record",
            ),
            invalid(
                "a stream that is cut",
                around(codec, &whole[..whole.len() - 1], 3),
                "",
            ),
            invalid(
                "bytes behind a stream",
                around(codec, &[&whole[..], &[7; 9]].concat(), 3),
                "",
            ),
            invalid("compressed garbage", packed(&[0xa5; 300], 3), "record 0"),
            invalid("compressed zeros", packed(&[0; 300], 3), "record 0"),
            invalid("fewer records than counted", packed(&good, 4), "record 3"),
            invalid(
                "more records than counted",
                packed(&good, 2),
                "trailing bytes after its last record",
            ),
            invalid("nothing compressed", packed(&[], 1), "record 0"),
            invalid(
                "offsets that fall",
                packed(&[Raw::at(1).bytes(), Raw::at(0).bytes()].concat(), 2),
                "offset delta 1",
            ),
        ]);
        for other in codecs().filter(|other| *other != codec) {
            all.push(invalid(
                "another codec's bytes",
                around(other, &whole, 3),
                other.name(),
            ));
        }
    }
    all
}

#[test]
fn bad_batches_are_refused_with_reason() {
    let all: Vec<Bad> = [bad_payloads(), bad_numbers(), bad_fields(), bad_compression()]
        .into_iter()
        .flatten()
        .collect();
    let mut wrong = Vec::new();
    for bad in &all {
        let what = format!("{} (compression {})", bad.what, bad.bytes[craft::ATTRIBUTES + 1]);
        match validate(bad.bytes.clone()) {
            Ok(_) => wrong.push(format!("{what} was taken")),
            Err(error) if error.code == bad.code && error.message.contains(bad.message) => {}
            Err(error) => wrong.push(format!("{what}: {error}")),
        }
    }
    assert_eq!(wrong, Vec::<String>::new());
    assert!(all.len() > 50);
}

/// The invalid batches in the tests above are built with the `craft` helpers. Those tests prove
/// nothing unless the same helpers can also build valid batches.
#[test]
fn helpers_also_build_valid_batches() {
    let timed = Raw {
        timestamp_delta: -1001,
        ..Raw::at(1)
    };
    let odd = Raw {
        attributes: 0xff,
        key: None,
        value: None,
        headers: (2, &[4, 0xff, 0xfe, 1, 0, 2, b'v']),
        ..Raw::at(0)
    };
    // As in Kafka, header keys need not be UTF-8, record attributes are ignored, and the timestamp
    // may be absent.
    validate(of(&[odd.bytes(), timed.bytes()])).unwrap();
    validate(alone(|out| out.extend([0x01, 0x01, 0]))).unwrap();
    let good = small(3).view().payload().to_vec();
    for codec in codecs() {
        let taken = validate(around(codec, &compressed(codec, &good), 3)).unwrap();
        assert_eq!(taken.info().max_timestamp_ms, 1002, "{codec}");
    }
}

#[test]
fn decompression_bomb_is_refused_only_above_limit() {
    for codec in codecs() {
        let bomb = |value_bytes| {
            let mut builder = BatchBuilder::new(codec);
            let value = vec![0; value_bytes];
            builder.append(NewRecord::new(1, None, Some(&value))).unwrap();
            builder.build(None).unwrap().into_bytes()
        };
        let max = DEFAULT_OPENED_BYTES - 20;
        validate(bomb(max)).unwrap_or_else(|error| panic!("{codec}: {error}"));
        for too_many in [DEFAULT_OPENED_BYTES, MAX_OPENED_BYTES - 100] {
            let error = validate(bomb(too_many)).unwrap_err();
            assert_eq!(error.code, ErrorCode::MessageTooLarge, "{codec}: {error}");
            assert!(error.message.contains("33554432"), "{codec}: {error}");
        }
    }
}

/// Other LZ4 implementations read exactly one frame, including its end mark. A decoder that stops
/// after the last record would not notice a missing end mark or trailing bytes.
#[cfg(feature = "lz4")]
#[test]
fn lz4_missing_end_mark_or_trailing_bytes_refused() {
    let payload = small(1).view().payload().to_vec();
    let frame = compressed(Compression::Lz4, &payload);
    validate(around(Compression::Lz4, &frame, 1)).unwrap();
    let without_end = &frame[..frame.len() - 4];
    let two = frame.repeat(2);
    for bad in [without_end, &two, &[&frame[..], &[0]].concat(), &frame[..7]] {
        let error = validate(around(Compression::Lz4, bad, 1)).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidRecord, "{error}");
        assert!(error.message.contains("payload is not valid lz4"), "{error}");
    }
}

#[derive(Debug, Clone)]
struct Content {
    timestamp_ms: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

prop_compose! {
    fn content()(
        timestamp_ms in -1..i64::MAX,
        key in any::<Option<Vec<u8>>>(),
        value in any::<Option<Vec<u8>>>(),
        repeats in 0_usize..40,
        headers in vec((any::<String>(), any::<Option<Vec<u8>>>()), 0..4),
    ) -> Content {
        Content { timestamp_ms, key, value: value.map(|value| value.repeat(repeats)), headers }
    }
}

fn codec() -> impl Strategy<Value = Compression> {
    let built_in = Compression::ALL.into_iter().filter(|codec| codec.is_built_in());
    select(built_in.collect::<Vec<_>>())
}

fn build(codec: Compression, contents: &[Content]) -> Batch {
    let mut builder = BatchBuilder::new(codec);
    for content in contents {
        let headers = content.headers.iter().map(|(key, value)| HeaderRef {
            key,
            value: value.as_deref(),
        });
        let record = NewRecord::new(
            content.timestamp_ms,
            content.key.as_deref(),
            content.value.as_deref(),
        );
        builder.append(record.with_headers(headers)).unwrap();
    }
    builder.build(None).unwrap()
}

/// Checks that an accepted batch is fully readable, with the offsets and max timestamp that its
/// header declares.
fn is_read_in_full(batch: &Batch) -> Result<(), TestCaseError> {
    let header = batch.header();
    let records = batch
        .open(DEFAULT_OPENED_BYTES)
        .map_err(|error| TestCaseError::fail(error.to_string()))?;
    let mut max_timestamp_ms = -1;
    let mut count = 0;
    for record in &records {
        let record = record.map_err(|error| TestCaseError::fail(error.to_string()))?;
        prop_assert_eq!(record.offset.0, count);
        prop_assert!(record.timestamp_ms >= -62_135_596_800_000);
        prop_assert!(record.headers().count() <= records.payload().len());
        max_timestamp_ms = max_timestamp_ms.max(record.timestamp_ms);
        count += 1;
    }
    prop_assert_eq!(count, u64::from(header.record_count));
    prop_assert_eq!(count, u64::from(header.last_offset_delta) + 1);
    prop_assert_eq!(max_timestamp_ms, header.max_timestamp_ms);
    Ok(())
}

#[test]
fn compacted_topic_requires_keys() {
    for codec in codecs() {
        let with_keys = |keys: &[Option<&[u8]>]| {
            let mut builder = BatchBuilder::new(codec);
            for key in keys {
                builder.append(NewRecord::new(1, *key, Some(b"value"))).unwrap();
            }
            builder.build(None).unwrap()
        };
        let walk = |batch: &Batch| {
            let mut check = batch.record_check()?.demanding_keys();
            while check.step(1)? == CheckProgress::Part {}
            Ok::<_, ProducedError>(())
        };
        walk(&with_keys(&[Some(b"a"), Some(b"")])).unwrap();
        let refused = walk(&with_keys(&[Some(b"a"), None, Some(b"b"), None])).unwrap_err();
        assert_eq!(refused, RecordError::NoKey { indices: vec![1, 3] }.into());
        let refused = Refusal::from(refused);
        assert_eq!(
            (refused.code, refused.records),
            (ErrorCode::InvalidRecord, vec![1, 3])
        );
        let many = walk(&with_keys(&[None; MAX_REPORTED_RECORDS + 1])).unwrap_err();
        assert_eq!(Refusal::from(many).records.len(), MAX_REPORTED_RECORDS);
    }
}

#[test]
fn kafka_w1_only_wrong_max_timestamp_is_corrected() {
    let claiming = |max_ms: i64| with(&small(3), craft::MAX_TIMESTAMP, &max_ms.to_be_bytes());
    // Older versions of sarama send every batch with a max timestamp of -1.
    let untimed = with(&with_none(), craft::MAX_TIMESTAMP, &(-1_i64).to_be_bytes());
    let moved = with(&small(3), craft::FIRST_TIMESTAMP, &999_i64.to_be_bytes());
    for (sent, max_ms) in [
        (claiming(i64::MAX), 1002),
        (claiming(1001), 1002),
        (claiming(-1), 1002),
        (moved, 1001),
        (untimed, 5),
    ] {
        let stored = validate(sent.clone()).unwrap();
        assert_eq!(stored.info().max_timestamp_ms, max_ms);
        let expected = with(
            &Batch::from_producer(sent, LIMIT).unwrap(),
            craft::MAX_TIMESTAMP,
            &max_ms.to_be_bytes(),
        );
        assert_eq!(stored.bytes(), &expected, "and its checksum fits");
    }
    let right = small(3);
    let at = right.bytes().as_ptr();
    assert_eq!(
        right.checked().unwrap().bytes().as_ptr(),
        at,
        "a right one is not touched"
    );
}

/// The result of the check must not depend on its step size.
fn agree(batch: &Batch, step_bytes: usize) -> Result<Option<Batch>, TestCaseError> {
    let at_once = batch.clone().checked();
    let in_steps = batch.record_check().and_then(|mut check| {
        while check.step(step_bytes)? == CheckProgress::Part {}
        Ok(check.corrected(batch.clone()))
    });
    prop_assert_eq!(&at_once, &in_steps);
    Ok(at_once.ok())
}

proptest! {
    #[test]
    fn built_batches_are_accepted(codec in codec(), contents in vec(content(), 1..20), step in 1_usize..5000) {
        let batch = build(codec, &contents);
        prop_assert!(agree(&batch, step)?.is_some(), "{:?}", batch.checked());
        let taken = validate(batch.into_bytes()).map_err(|error| TestCaseError::fail(error.to_string()))?;
        is_read_in_full(&taken)?;
    }

    /// Sets one byte to an arbitrary value and fixes the checksum, as a faulty or hostile producer
    /// might.
    #[test]
    fn accepted_batch_is_always_fully_readable(
        codec in codec(),
        contents in vec(content(), 1..6),
        at in any::<Index>(),
        byte in any::<u8>(),
        step in 1_usize..500,
    ) {
        let mut raw = build(codec, &contents).into_bytes().to_vec();
        let at = at.index(raw.len());
        raw[at] = byte;
        if let Ok(batch) = Batch::from_producer(sealed(raw), LIMIT)
            && let Some(batch) = agree(&batch, step)?
        {
            is_read_in_full(&batch)?;
        }
    }

    #[test]
    fn arbitrary_payload_is_refused_or_fully_readable(
        codec in codec(),
        payload in vec(any::<u8>(), 0..100),
        packed in any::<bool>(),
        count in 1_u32..4,
    ) {
        let payload = if packed { compressed(codec, &payload) } else { payload };
        if let Ok(batch) = validate(around(codec, &payload, count)) {
            is_read_in_full(&batch)?;
        }
    }
}

/// Exhaustively changes every byte of small batches, flipping each bit and trying the extreme
/// values.
#[test]
fn no_byte_change_yields_accepted_unreadable_batch() {
    for codec in Compression::ALL.into_iter().filter(|codec| codec.is_built_in()) {
        let mut builder = BatchBuilder::new(codec);
        for value in [&[b'a'; 40][..], &[b'a'; 30], b""] {
            let headers = [HeaderRef {
                key: "h",
                value: Some(b"aaaaaaaa"),
            }];
            builder
                .append(NewRecord::new(1000, Some(b"aaaa"), Some(value)).with_headers(headers))
                .unwrap();
        }
        let good = builder.build(None).unwrap().into_bytes();
        assert_eq!(Compression::from_number(good[craft::ATTRIBUTES + 1]), Some(codec));
        for at in 0..good.len() {
            let bits = (0..8).map(|bit| good[at] ^ (1 << bit));
            for byte in bits.chain([0, 0x7f, 0xff]) {
                let mut raw = good.to_vec();
                raw[at] = byte;
                if let Ok(batch) = validate(sealed(raw)) {
                    is_read_in_full(&batch).unwrap_or_else(|error| panic!("{codec} {at} {byte}: {error}"));
                }
            }
        }
    }
}
