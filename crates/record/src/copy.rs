//! The batches that a mirror copies from another cluster. They keep their offsets, with the holes
//! that compaction has left, and belong to no producer or transaction.

use bytes::Bytes;
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tidelog_types::{LeaderEpoch, Offset};

use crate::iter::Cursor;
use crate::validate::NO_TIMESTAMP;
use crate::varint::{put_i64, take_i64};
use crate::view::BatchView;
use crate::{Batch, BatchError, BatchHeader, DEFAULT_OPENED_BYTES, EmptiedRange, HEADER_BYTES, OpenError};

impl Batch {
    /// Validates the untrusted bytes of one copied batch. [`Batch::record_check`] checks its
    /// records, with [`RecordCheck::allowing_holes`](crate::RecordCheck::allowing_holes).
    pub fn from_mirror(bytes: Bytes) -> Result<Self, BatchError> {
        if bytes.len() > MAX_MAX_MESSAGE_BYTES as usize {
            return Err(BatchError::TooLarge {
                size_bytes: bytes.len(),
                max_bytes: MAX_MAX_MESSAGE_BYTES,
            });
        }
        let view = BatchView::new(&bytes)?;
        let header = *view.header();
        if header.attributes != header.attributes.plain() || header.producer_id != -1 {
            let what = "copies with a producer, or with the flags of transactions or compaction";
            return Err(BatchError::NotForProducers { what });
        }
        view.check_crc()?;
        Ok(Self::sealed(header, bytes))
    }

    /// Returns a batch of another cluster as a mirror appends it. Its producer's id would collide
    /// with those of this cluster.
    #[must_use]
    pub fn as_copy(self) -> Self {
        let mut header = *self.header();
        // Without a producer, the sequence may mark the expiry of message ids.
        if header.producer_id != -1 {
            header = header.with_producer(None);
        }
        header.attributes = header.attributes.plain();
        if header == *self.header() {
            return self;
        }
        self.with_header(header)
    }

    /// Returns batches without records that cover these offsets.
    pub fn fillers(first: Offset, end: Offset) -> impl Iterator<Item = Self> {
        const MOST: u64 = i32::MAX as u64;
        (first.0..end.0).step_by(MOST as usize).filter_map(move |base| {
            let range = EmptiedRange {
                base_offset: Offset(base),
                last_offset: Offset(end.0.min(base + MOST) - 1),
                leader_epoch: LeaderEpoch(0),
                max_timestamp_ms: NO_TIMESTAMP,
                producer: None,
            };
            Self::header_only(range).ok()
        })
    }

    /// Returns the part that begins at `first`, which lies within this batch. Returns `None` if
    /// that part has no records.
    pub fn beginning_at(&self, first: Offset) -> Result<Option<Self>, OpenError> {
        let (records, shift) = (
            self.open(DEFAULT_OPENED_BYTES)?,
            first.distance_from(self.header().base_offset),
        );
        let (mut cursor, mut rest) = (Cursor::new(self.header()), &records.payload()[..]);
        let (mut kept, mut count, mut fields) = (vec![0; HEADER_BYTES], 0, Vec::new());
        loop {
            let mut own = rest;
            let Some(record) = cursor.advance(&mut rest) else {
                break;
            };
            let offset = record?.offset;
            if offset < first {
                continue;
            }
            // The cursor has read these: length, attributes, timestamp delta and offset delta.
            own = &own[..own.len() - rest.len()];
            take_i64(&mut own);
            fields.clear();
            fields.extend(own.split_off_first());
            put_i64(&mut fields, take_i64(&mut own).unwrap_or_default());
            take_i64(&mut own);
            put_i64(&mut fields, offset.distance_from(first).cast_signed());
            put_i64(&mut kept, (fields.len() + own.len()) as i64);
            kept.extend_from_slice(&fields);
            kept.extend_from_slice(own);
            count += 1;
        }
        if count == 0 {
            return Ok(None);
        }
        let rest = self.with_records(kept, count)?;
        let header = BatchHeader {
            base_offset: first,
            last_offset_delta: rest.header().last_offset_delta - shift as u32,
            ..*rest.header()
        };
        Ok(Some(rest.with_header(header)))
    }
}
