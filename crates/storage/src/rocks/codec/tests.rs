//! Tests against the encoded values of released versions. These fixtures never change: a new
//! version adds its own.

use std::collections::VecDeque;

use tidelog_types::TransactionTrace;
use uuid::Uuid;

use super::*;

const UUID: u128 = 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff;
const SPAN: Span = Span {
    offsets: Offset(5)..Offset(7),
    bytes: 300,
};

fn producer() -> ProducerState {
    let batch = |sequence, base, last| RememberedBatch {
        base_sequence: Sequence::from_wire(sequence).unwrap(),
        base_offset: Offset(base),
        last_offset: Offset(last),
        timestamp_ms: 1_700_000_000_000,
    };
    ProducerState {
        id: ProducerId(4001),
        epoch: ProducerEpoch(3),
        batches: VecDeque::from([batch(0, 100, 109), batch(10, 120, 120)]),
        last_timestamp_ms: 1_700_000_000_001,
        transaction: TransactionTrace::default(),
    }
}

fn time_entry(append_ms: Option<i64>) -> TimeEntry {
    TimeEntry {
        interval_bytes: 300_000,
        append_ms,
    }
}

/// Returns a named value of every kind, as version 1 encodes it. The fixture file has lines of
/// `name hex`.
fn values() -> Vec<(&'static str, Vec<u8>)> {
    let uuid = Uuid::from_u128(UUID);
    let identity = DirectoryIdentity {
        directory: DirectoryId(uuid),
        broker: BrokerId::new(3).unwrap(),
        cluster: Some(ClusterId(Uuid::from_u128(1))),
    };
    let partition = TopicIdPartition {
        topic_id: TopicId(uuid),
        partition: PartitionIndex(7),
    };
    vec![
        ("partition", encode_partition(partition)),
        ("offset", encode_offset(Offset(300))),
        ("offset-zero", encode_offset(Offset(0))),
        ("epoch", encode_epoch_start(Offset(70_000))),
        ("producer", encode_producer(&producer())),
        ("directory", encode_directory(&identity)),
        (
            "directory-unclustered",
            encode_directory(&DirectoryIdentity {
                cluster: None,
                ..identity
            }),
        ),
        ("next-local", encode_next_local(12)),
        ("clean-shutdown", encode_clean_shutdown(99)),
        ("time-entry", encode_time_entry(time_entry(None))),
        (
            "time-entry-appended",
            encode_time_entry(time_entry(Some(1_700_000_000_000))),
        ),
        ("log-position", encode_position(Position::first_in(2, 9))),
        ("span", encode_span(&SPAN)),
        ("replaced", encode_replaced(300)),
    ]
}

#[test]
fn values_are_written_as_released() {
    let written: Vec<_> = values()
        .iter()
        .map(|(name, value)| format!("{name} {}", hex::encode(value)))
        .collect();
    let fixture: Vec<_> = include_str!("fixtures/v1.txt").lines().collect();
    assert_eq!(written, fixture);
}

#[test]
fn released_values_are_read() {
    let fixture: std::collections::HashMap<_, _> = include_str!("fixtures/v1.txt")
        .lines()
        .map(|line| line.split_once(' ').unwrap())
        .map(|(name, value)| (name, hex::decode(value).unwrap()))
        .collect();
    let partition = decode_partition(&fixture["partition"]).unwrap();
    assert_eq!((partition.topic_id.0.as_u128(), partition.partition.0), (UUID, 7));
    assert_eq!(decode_offset("log start", &fixture["offset"]), Ok(Offset(300)));
    assert_eq!(decode_offset("log start", &fixture["offset-zero"]), Ok(Offset(0)));
    assert_eq!(decode_epoch_start(&fixture["epoch"]), Ok(Offset(70_000)));
    assert_eq!(
        decode_producer(ProducerId(4001), &fixture["producer"]),
        Ok(producer())
    );
    assert_eq!(
        decode_directory(&fixture["directory"]).unwrap().cluster,
        Some(ClusterId(Uuid::from_u128(1)))
    );
    assert_eq!(
        decode_directory(&fixture["directory-unclustered"])
            .unwrap()
            .cluster,
        None
    );
    assert_eq!(decode_next_local(&fixture["next-local"]), Ok(12));
    assert_eq!(
        decode_position(&fixture["log-position"]),
        Ok(Position::first_in(2, 9))
    );
    assert_eq!(decode_span(&fixture["span"]), Ok(SPAN));
    assert_eq!(decode_replaced(&fixture["replaced"]), Ok(300));
    assert_eq!(decode_time_entry(&fixture["time-entry"]), Ok(time_entry(None)));
    assert_eq!(
        decode_time_entry(&fixture["time-entry-appended"]),
        Ok(time_entry(Some(1_700_000_000_000)))
    );
}

#[test]
fn damaged_and_newer_values_are_refused() {
    for line in include_str!("fixtures/corrupt.txt").lines() {
        let (what, value) = line.split_once(' ').unwrap();
        let refused = decode_producer(ProducerId(4001), &hex::decode(value).unwrap());
        assert!(refused.is_err(), "{what}: {refused:?}");
    }
    let newer = DecodeError::Version {
        what: "log start",
        found: 2,
    };
    assert_eq!(decode_offset("log start", &[2, 8, 1]), Err(newer));
    assert_eq!(
        decode_offset("log start", &[]),
        Err(DecodeError::Empty { what: "log start" })
    );
    assert!(decode_partition(&[1]).is_err(), "a partition needs a topic id");
    assert!(decode_directory(&[1]).is_err(), "a directory needs an id");
}
