//! Validates produced and stored batches. Validation takes one pass for the CRC, does not allocate,
//! and does not parse the payload.

use bytes::Bytes;
use tidelog_types::Offset;

use crate::view::BatchView;
use crate::{Batch, BatchError, BatchHeader};

/// The timestamp of a batch that has none.
pub(crate) const NO_TIMESTAMP: i64 = -1;
/// The start of the year 1, which is the zero time of Go and .NET. Ages from here cannot overflow.
pub(crate) const MIN_TIMESTAMP: i64 = -62_135_596_800_000;

impl Batch {
    /// Validates the untrusted bytes of a produce request, as a Kafka broker does. They must be
    /// exactly one batch of at most `max_bytes` (the topic's max.message.bytes).
    ///
    /// The checks run cheapest first: size, framing, base offset 0, record count (equal to last
    /// offset delta + 1, positive, and plausible for the payload), attribute bits, first timestamp,
    /// producer fields, CRC. Control records and the flags that only a broker sets are refused.
    /// The payload is not parsed:
    /// [`Batch::record_check`] does that.
    pub fn from_producer(bytes: Bytes, max_bytes: u32) -> Result<Self, BatchError> {
        if bytes.len() > max_bytes as usize {
            return Err(BatchError::TooLarge {
                size_bytes: bytes.len(),
                max_bytes,
            });
        }
        let view = BatchView::new(&bytes)?;
        check_produced(view.header())?;
        view.check_crc()?;
        let header = *view.header();
        Ok(Self::sealed(header, bytes))
    }

    /// Validates a stored batch, read from disk or received from another broker. The bytes must be
    /// exactly one batch with a leader epoch and a valid CRC. Compacted and header-only batches are
    /// accepted.
    pub fn from_log(bytes: Bytes) -> Result<Self, BatchError> {
        let view = BatchView::new(&bytes)?;
        check_stored(&view)?;
        view.check_crc()?;
        let header = *view.header();
        Ok(Self::sealed(header, bytes))
    }
}

fn check_produced(header: &BatchHeader) -> Result<(), BatchError> {
    let offsets = u64::from(header.last_offset_delta) + 1;
    if u64::from(header.record_count) != offsets {
        return Err(BatchError::CountDiffers {
            record_count: header.record_count,
            offsets,
        });
    }
    if header.base_offset != Offset::ZERO {
        return Err(BatchError::BaseOffset {
            base_offset: header.base_offset,
        });
    }
    check_attributes(header)?;
    let attributes = header.attributes;
    let refused = [
        (attributes.is_control(), "control records"),
        (
            attributes.is_transactional() && header.producer_id == -1,
            "transactions without a producer id",
        ),
        (attributes.is_log_append_time(), "the log-append-time flag"),
        (attributes.has_delete_horizon(), "the delete-horizon flag"),
    ];
    if let Some((_, what)) = refused.into_iter().find(|(set, _)| *set) {
        return Err(BatchError::NotForProducers { what });
    }
    let first_ms = header.first_timestamp_ms;
    if first_ms < MIN_TIMESTAMP {
        return Err(BatchError::FirstTimestamp { first_ms });
    }
    check_producer(header)
}

fn check_stored(view: &BatchView<'_>) -> Result<(), BatchError> {
    let header = view.header();
    if header.leader_epoch.is_none() {
        return Err(BatchError::NoLeaderEpoch {
            base_offset: header.base_offset,
        });
    }
    check_attributes(header)?;
    if view.info().is_marker() {
        return Ok(());
    }
    check_producer(header)
}

fn check_attributes(header: &BatchHeader) -> Result<(), BatchError> {
    let attributes = header.attributes;
    if attributes.compression().is_none() {
        return Err(BatchError::Compression {
            number: attributes.compression_number(),
        });
    }
    if attributes.unknown_bits() != 0 {
        return Err(BatchError::Attributes {
            bits: attributes.unknown_bits(),
        });
    }
    Ok(())
}

/// Checks the producer fields. Without a producer id, epoch and sequence are meaningless and
/// clients write arbitrary values.
fn check_producer(header: &BatchHeader) -> Result<(), BatchError> {
    if header.producer_id == -1 || header.producer().is_some() {
        return Ok(());
    }
    Err(BatchError::Producer {
        id: header.producer_id,
        epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
    })
}
