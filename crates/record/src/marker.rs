//! Transaction markers. A marker is a control batch of one record, as Kafka's. Its value has the
//! transaction's number behind Kafka's fields, where Kafka's clients do not look.
//!
//! ```text
//! key     version i16 = 0 ‖ type i16 (0 abort, 1 commit)
//! value   version i16 = 0 ‖ coordinator epoch i32 = 0 ‖ number u64
//! ```

use tidelog_types::{Marker, ProducerIdentity, TransactionNumber, TransactionOutcome};

use crate::header::BatchHeader;
use crate::iter::RecordIter;

pub(crate) fn key(marker: Marker) -> [u8; 4] {
    [0, 0, 0, marker.outcome.is_commit().into()]
}

pub(crate) fn value(marker: Marker) -> [u8; 14] {
    let mut value = [0; 14];
    value[6..].copy_from_slice(&marker.number.0.to_be_bytes());
    value
}

/// Decodes the marker of a control batch. Returns `None` if it has another form.
pub(crate) fn read(header: &BatchHeader, payload: &[u8]) -> Option<Marker> {
    let record = RecordIter::new(header, payload).next()?.ok()?;
    let (&[0, 0, 0, commits @ (0 | 1)], 0) = (record.key?, header.last_offset_delta) else {
        return None;
    };
    let number = record.value?.get(6..)?.first_chunk()?;
    Some(Marker {
        producer: ProducerIdentity::from_wire(header.producer_id, header.producer_epoch)?,
        number: TransactionNumber(u64::from_be_bytes(*number)),
        outcome: TransactionOutcome::of(commits == 1),
    })
}
