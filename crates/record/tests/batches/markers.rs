//! Markers, and the transactional bit.

use std::assert_matches;

use tidelog_record::{Batch, BatchBuilder, BatchError, Compression, NewRecord};
use tidelog_types::{
    BatchKind, LeaderEpoch, Marker, Offset, ProducerIdentity, ProducerStamp, TransactionNumber,
    TransactionOutcome,
};

fn marker(commits: bool) -> Marker {
    Marker {
        producer: ProducerIdentity::from_wire(7, 3).unwrap(),
        number: TransactionNumber(0x0102),
        outcome: TransactionOutcome::of(commits),
    }
}

#[test]
fn stored_marker_is_recognised_and_has_no_records() {
    for marker in [marker(true), marker(false)] {
        let built = Batch::marker(marker, 5)
            .unwrap()
            .assign(Offset(9), LeaderEpoch(2));
        let stored = Batch::from_log(built.into_bytes()).unwrap();
        let info = stored.info();
        assert_eq!((info.kind, info.producer), (BatchKind::Marker(marker), None));
        assert_eq!(stored.open(1000).unwrap().iter().count(), 0);
        let emptied = stored.emptied().info();
        assert_eq!((emptied.kind, emptied.last_offset), (BatchKind::Plain, Offset(9)));
    }
}

#[test]
fn marker_keeps_its_stored_form() {
    let batch = Batch::marker(marker(true), 5).unwrap();
    assert_eq!(batch.header().attributes.0, 0x30);
    assert_eq!(batch.header().base_sequence, -1);
    let record = batch.view().records().unwrap().next().unwrap().unwrap();
    assert_eq!(record.key, Some(&[0, 0, 0, 1][..]));
    assert_eq!(
        record.value,
        Some(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2][..])
    );
}

#[test]
fn producers_cannot_send_markers() {
    let bytes = Batch::marker(marker(true), 5).unwrap().into_bytes();
    let refused = Batch::from_producer(bytes, 1000);
    assert_matches!(refused, Err(BatchError::NotForProducers { .. }));
}

#[test]
fn transactional_bit_is_set_and_cleared_with_valid_checksum() {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(NewRecord::new(5, None, Some(b"v"))).unwrap();
    let stamp = ProducerStamp::from_wire(7, 3, 0).unwrap();
    let sent = builder.build(None).unwrap().stamped_in_transaction(stamp);
    let taken = Batch::from_producer(sent.into_bytes(), 1000).unwrap();
    assert_eq!(taken.info().kind, BatchKind::Transactional);
    let plain = Batch::from_producer(taken.without_transaction().into_bytes(), 1000).unwrap();
    assert_eq!(
        (plain.info().kind, plain.info().producer),
        (BatchKind::Plain, Some(stamp))
    );
}
