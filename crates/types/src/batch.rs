//! Batch metadata that the broker can read without parsing the payload.

use crate::{LeaderEpoch, Marker, Offset, ProducerEpoch, ProducerId, ProducerIdentity, Sequence};

/// The header of a record batch (RecordBatch v2), in domain types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchInfo {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Offset of the last record: base offset + last offset delta. In a compacted batch the record
    /// itself may be gone.
    pub last_offset: Offset,
    /// Epoch of the leader that appended the batch.
    pub leader_epoch: LeaderEpoch,
    /// Largest record timestamp, in milliseconds since 1970, or -1 for none.
    pub max_timestamp_ms: i64,
    /// Size of the whole batch on disk and on the wire, in bytes, including the header.
    pub size_bytes: u32,
    /// The producer stamp, if the batch is from an idempotent producer.
    pub producer: Option<ProducerStamp>,
    /// The batch's part in a transaction.
    pub kind: BatchKind,
}

/// A batch's part in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BatchKind {
    /// Its records count as soon as they are replicated.
    #[default]
    Plain,
    /// Its records count once its producer's next marker commits them.
    Transactional,
    /// It ends a transaction. It has no producer stamp, because it has no sequence.
    Marker(Marker),
}

impl BatchInfo {
    /// Returns the producer whose state the batch changes.
    pub fn producer_id(&self) -> Option<ProducerId> {
        match self.kind {
            BatchKind::Marker(marker) => Some(marker.producer.id),
            BatchKind::Plain | BatchKind::Transactional => self.producer.map(|stamp| stamp.id),
        }
    }

    /// True if the batch is a marker.
    pub const fn is_marker(&self) -> bool {
        matches!(self.kind, BatchKind::Marker(_))
    }

    /// Returns the offset after the batch's last offset.
    pub const fn end_offset(&self) -> Offset {
        self.last_offset.next()
    }

    /// True if the batch can be appended to a log with these bounds. Either the batch starts at the
    /// log end, or the log is empty and its start offset lies inside the batch. The second case
    /// happens on a follower when the leader deleted records up to an offset in the middle of a
    /// batch.
    pub fn continues(&self, log_start: Offset, log_end: Offset) -> bool {
        let holds_the_end = self.base_offset <= log_end && log_end <= self.last_offset;
        holds_the_end && (self.base_offset == log_end || log_start == log_end)
    }

    /// Returns the number of offsets that the batch covers, at least 1.
    pub const fn offset_count(&self) -> u64 {
        self.last_offset.0 - self.base_offset.0 + 1
    }
}

/// Identifies a batch's producer and its position in that producer's sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerStamp {
    /// The producer's id.
    pub id: ProducerId,
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
    /// Sequence of the batch's first record. The following records count up from it, wrapping after
    /// `i32::MAX`.
    pub base_sequence: Sequence,
}

impl ProducerStamp {
    /// Returns the producer's id and epoch.
    pub const fn identity(self) -> ProducerIdentity {
        ProducerIdentity {
            id: self.id,
            epoch: self.epoch,
        }
    }

    /// Creates a stamp from the three header fields. Returns `None` if any is negative.
    pub fn from_wire(id: i64, epoch: i16, base_sequence: i32) -> Option<Self> {
        Some(Self {
            id: ProducerId(u64::try_from(id).ok()?),
            epoch: ProducerEpoch(u16::try_from(epoch).ok()?),
            base_sequence: Sequence::from_wire(base_sequence)?,
        })
    }

    /// Returns the three header fields, or `None` if the id or epoch does not fit in a header.
    pub fn to_wire(self) -> Option<(i64, i16, i32)> {
        let id = i64::try_from(self.id.0).ok()?;
        let epoch = i16::try_from(self.epoch.0).ok()?;
        Some((id, epoch, self.base_sequence.to_wire()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamp_is_limited_to_header_ranges() {
        for fields in [(0, 0, 0), (i64::MAX, i16::MAX, i32::MAX)] {
            let (id, epoch, sequence) = fields;
            let stamp = ProducerStamp::from_wire(id, epoch, sequence).unwrap();
            assert_eq!(stamp.to_wire(), Some(fields));
        }
        for (id, epoch, sequence) in [(-1, 0, 0), (i64::MIN, 0, 0), (0, -1, 0), (0, 0, -1)] {
            assert_eq!(ProducerStamp::from_wire(id, epoch, sequence), None);
        }
        let zero = ProducerStamp::from_wire(0, 0, 0).unwrap();
        let beyond = ProducerId(i64::MAX as u64 + 1);
        assert_eq!(ProducerStamp { id: beyond, ..zero }.to_wire(), None);
        let beyond = ProducerEpoch(i16::MAX as u16 + 1);
        assert_eq!(
            ProducerStamp {
                epoch: beyond,
                ..zero
            }
            .to_wire(),
            None
        );
    }
}
