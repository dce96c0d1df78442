//! Builds test batches. Headers and checksums are valid. The payload is random, since no store
//! parses it.

use bytes::{BufMut, Bytes, BytesMut};
use tidelog_types::{BatchInfo, BatchKind, LeaderEpoch, Offset, ProducerStamp};

use crate::BatchToAppend;

/// Size of a batch without payload, in bytes.
pub(crate) const HEADER_BYTES: usize = 61;

/// Parameters of a test batch.
#[derive(Debug, Clone, Copy)]
pub struct BatchSpec {
    /// Offset of its first record.
    pub base: Offset,
    /// Record count in the header, at least 1.
    pub count: u32,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The largest timestamp, in milliseconds.
    pub timestamp_ms: i64,
    /// Producer id, epoch and sequence, if any.
    pub producer: Option<ProducerStamp>,
    /// Number of bytes after the header.
    pub payload_bytes: usize,
    /// Seed for the random payload.
    pub seed: u64,
}

impl BatchSpec {
    /// Describes a batch of one record at `base`, with epoch 0 and a 100-byte payload.
    pub fn at(base: Offset) -> Self {
        Self {
            base,
            count: 1,
            epoch: LeaderEpoch(0),
            timestamp_ms: 0,
            producer: None,
            payload_bytes: 100,
            seed: base.0,
        }
    }

    /// Encodes the batch with a valid header.
    pub fn build(&self) -> BatchToAppend {
        let bytes = self.encode();
        let info = BatchInfo {
            base_offset: self.base,
            last_offset: self.base + u64::from(self.count - 1),
            leader_epoch: self.epoch,
            max_timestamp_ms: self.timestamp_ms,
            size_bytes: bytes.len() as u32,
            producer: self.producer,
            kind: BatchKind::Plain,
        };
        BatchToAppend { info, bytes }
    }

    fn encode(&self) -> Bytes {
        let mut checked = BytesMut::with_capacity(HEADER_BYTES + self.payload_bytes);
        checked.put_i16(0);
        checked.put_u32(self.count - 1);
        checked.put_i64(self.timestamp_ms);
        checked.put_i64(self.timestamp_ms);
        checked.put_i64(self.producer.map_or(-1, |stamp| stamp.id.0 as i64));
        checked.put_i16(self.producer.map_or(-1, |stamp| stamp.epoch.0 as i16));
        checked.put_i32(self.producer.map_or(-1, |stamp| stamp.base_sequence.to_wire()));
        checked.put_u32(self.count);
        let mut noise = self.seed;
        let begin = checked.len();
        checked.resize(begin + self.payload_bytes.next_multiple_of(8), 0);
        // Without optimisation, an iterator would cost several calls for each word.
        let (mut rest, _) = checked[begin..].as_chunks_mut();
        while let [word, after @ ..] = rest {
            noise = noise
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            *word = (noise ^ (noise >> 32)).to_le_bytes();
            rest = after;
        }
        checked.truncate(begin + self.payload_bytes);
        let mut batch = BytesMut::with_capacity(21 + checked.len());
        batch.put_u64(self.base.0);
        batch.put_u32((checked.len() + 9) as u32);
        batch.put_u32(self.epoch.0);
        batch.put_u8(2);
        batch.put_u32(crc32c::crc32c(&checked));
        batch.put(checked);
        batch.freeze()
    }
}
