//! Fills in header fields after a batch is built, and creates header-only batches for removed
//! records.

use bytes::{Bytes, BytesMut};
use tidelog_types::{BatchInfo, LeaderEpoch, Offset, ProducerStamp};

use crate::header::{at, seal};
use crate::validate::NO_TIMESTAMP;
use crate::{Attributes, Batch, BatchHeader, BuildError, HEADER_BYTES};

impl Batch {
    /// Sets the base offset and leader epoch, which the leader assigns. The CRC does not cover them
    /// and stays valid.
    ///
    /// If the batch is the only owner of its buffer and fills at least half of it, twelve bytes are
    /// written in place. Otherwise the batch is copied, because others may be reading the bytes, or
    /// because a small cached batch would keep a large buffer alive. For example, a batch sliced
    /// from a gRPC frame that is still being read is copied. The frame can then be freed, so a 256
    /// KiB batch occupies 256 KiB in the tail cache instead of keeping the whole frame alive.
    ///
    /// # Panics
    /// If the last offset would exceed [`Offset::MAX`]. No log is that long.
    #[must_use]
    pub fn assign(self, base_offset: Offset, leader_epoch: LeaderEpoch) -> Self {
        let header = BatchHeader {
            base_offset,
            leader_epoch: Some(leader_epoch),
            ..*self.header()
        };
        assert!(
            header.last_offset() < Offset::MAX,
            "log offsets must be below {}",
            Offset::MAX
        );
        let mut bytes = writable(self.into_bytes());
        bytes[at::BASE_OFFSET..at::LENGTH].copy_from_slice(&base_offset.0.to_be_bytes());
        bytes[at::LEADER_EPOCH..at::MAGIC].copy_from_slice(&leader_epoch.0.to_be_bytes());
        Self::sealed(header, bytes.freeze())
    }

    /// Sets the producer id, epoch and sequence, which the producer assigns at send time. The CRC
    /// covers them, so this costs one pass over the batch, plus a copy if the buffer is shared (see
    /// [`Batch::assign`]).
    #[must_use]
    pub fn stamped(self, producer: Option<ProducerStamp>) -> Self {
        let header = self.header().with_producer(producer);
        self.with_header(header)
    }

    /// Like [`Batch::stamped`], and makes the batch part of its producer's transaction.
    #[must_use]
    pub fn stamped_in_transaction(self, producer: ProducerStamp) -> Self {
        let mut header = self.header().with_producer(Some(producer));
        header.attributes = header.attributes.with_transactional(true);
        self.with_header(header)
    }

    /// Makes a batch of a committed transaction a plain one, which needs no marker.
    #[must_use]
    pub fn without_transaction(self) -> Self {
        let mut header = *self.header();
        header.attributes = header.attributes.with_transactional(false);
        self.with_header(header)
    }

    /// Gives all records this time, in milliseconds since 1970. The base timestamp stays, because
    /// it may hold the expiry of message ids.
    #[must_use]
    pub fn with_append_time(self, now_ms: i64) -> Self {
        let header = BatchHeader {
            attributes: self.header().attributes.with_log_append_time(),
            max_timestamp_ms: now_ms,
            ..*self.header()
        };
        self.with_header(header)
    }

    pub(crate) fn with_header(self, header: BatchHeader) -> Self {
        let mut bytes = writable(self.into_bytes());
        let header = seal(&mut bytes, header);
        Self::sealed(header, bytes.freeze())
    }

    /// Sets the max timestamp, in milliseconds since 1970. Like [`Batch::stamped`], this costs a
    /// pass over the batch and possibly a copy.
    pub(crate) fn with_max_timestamp(self, max_timestamp_ms: i64) -> Self {
        let header = BatchHeader {
            max_timestamp_ms,
            ..*self.header()
        };
        self.with_header(header)
    }

    /// Returns a stored batch's bare header, without its producer. It moves a reader past offsets
    /// that it must not see.
    #[must_use]
    pub fn emptied(&self) -> Self {
        let range = EmptiedRange {
            producer: None,
            ..self.info().into()
        };
        Self::header_only(range).expect("a framed batch has valid offsets")
    }

    /// Builds a batch without records that covers a range of offsets. Compaction writes one where
    /// no record survives, so that a log has no gaps between batches.
    pub fn header_only(range: EmptiedRange) -> Result<Self, BuildError> {
        let delta = range.last_offset.distance_from(range.base_offset);
        let last_offset_delta = i32::try_from(delta)
            .ok()
            .filter(|_| range.base_offset <= range.last_offset && range.last_offset < Offset::MAX)
            .ok_or(BuildError::Range {
                base_offset: range.base_offset,
                last_offset: range.last_offset,
            })?;
        let header = BatchHeader {
            base_offset: range.base_offset,
            size_bytes: HEADER_BYTES as u32,
            leader_epoch: Some(range.leader_epoch),
            crc: 0,
            attributes: Attributes::default(),
            last_offset_delta: last_offset_delta as u32,
            // As in Kafka's empty batches, there is no base timestamp.
            first_timestamp_ms: NO_TIMESTAMP,
            max_timestamp_ms: range.max_timestamp_ms,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 0,
        }
        .with_producer(range.producer);
        let mut bytes = vec![0; HEADER_BYTES];
        let header = seal(&mut bytes, header);
        Ok(Self::sealed(header, bytes.into()))
    }
}

/// A range of offsets whose records were removed, with the metadata that must be kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EmptiedRange {
    /// The first offset of the range.
    pub base_offset: Offset,
    /// The last offset, at most `i32::MAX` above the first.
    pub last_offset: Offset,
    /// The leader epoch of the removed batches.
    pub leader_epoch: LeaderEpoch,
    /// The largest timestamp of the removed records, in milliseconds since 1970, or -1 for none.
    pub max_timestamp_ms: i64,
    /// The producer of the removed records. Compaction keeps the header of each producer's newest
    /// batch, so that the producer's sequence number is not lost.
    pub producer: Option<ProducerStamp>,
}

impl From<BatchInfo> for EmptiedRange {
    fn from(info: BatchInfo) -> Self {
        Self {
            base_offset: info.base_offset,
            last_offset: info.last_offset,
            leader_epoch: info.leader_epoch,
            max_timestamp_ms: info.max_timestamp_ms,
            producer: info.producer,
        }
    }
}

/// Returns the bytes in an exclusively owned buffer that is at most twice their size.
fn writable(bytes: Bytes) -> BytesMut {
    match bytes.try_into_mut() {
        Ok(own) if own.capacity() <= 2 * own.len() => own,
        Ok(roomy) => BytesMut::from(&roomy[..]),
        Err(shared) => BytesMut::from(&shared[..]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_batch_releases_large_buffer() {
        let small = [7; 100];
        let mut frame = BytesMut::with_capacity(8192);
        frame.extend_from_slice(&small);
        let alone = frame.freeze();
        let kept = writable(alone);
        assert_eq!(kept[..], small);
        assert!(kept.capacity() <= 200, "{} bytes", kept.capacity());
    }

    #[test]
    fn owned_buffer_is_reused_and_shared_is_copied() {
        let own = Bytes::from(vec![7; 1000]);
        let at = own.as_ptr();
        let mut written = writable(own);
        assert_eq!(written.as_ptr(), at);
        written[0] = 8;
        let shared = written.freeze();
        let other = writable(shared.clone());
        assert_ne!(other.as_ptr(), shared.as_ptr());
        assert_eq!(other[..], shared[..]);
    }
}
