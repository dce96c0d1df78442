//! A fake leader's partition: its log and its producer state.

use std::collections::BTreeMap;

use bytes::Bytes;
use tidelog_record::Batch;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, ProducerStamp};

/// A partition's leader and its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) by: u32,
    pub(crate) epoch: u32,
}

#[derive(Debug)]
pub(crate) struct Partition {
    pub(super) leadership: Leadership,
    /// The leader that metadata reports, if it differs from the real one.
    pub(super) reported: Option<Leadership>,
    pub(super) log_start: u64,
    pub(super) end: u64,
    /// Base offset and bytes of each batch, including corrupt ones.
    batches: Vec<(u64, Bytes)>,
    /// Producer state, by producer id and epoch.
    producers: BTreeMap<(u64, u16), Sequences>,
}

/// The sequence state of one producer in one epoch.
#[derive(Debug, Default)]
struct Sequences {
    next: i32,
    /// The base offset of each stored batch, keyed by the batch's first sequence number.
    stored: BTreeMap<i32, u64>,
}

impl Partition {
    pub(super) fn led_by(broker: u32) -> Self {
        Self {
            leadership: Leadership { by: broker, epoch: 1 },
            reported: None,
            log_start: 0,
            end: 0,
            batches: Vec::new(),
            producers: BTreeMap::new(),
        }
    }

    /// Returns the error code if `broker` must refuse a request with this leader epoch.
    pub(super) fn refusal(&self, broker: u32, leader_epoch: Option<u32>) -> Option<ErrorCode> {
        let requested = leader_epoch.unwrap_or(self.leadership.epoch);
        match requested.cmp(&self.leadership.epoch) {
            _ if self.leadership.by != broker => Some(ErrorCode::NotLeaderOrFollower),
            std::cmp::Ordering::Less => Some(ErrorCode::FencedLeaderEpoch),
            std::cmp::Ordering::Greater => Some(ErrorCode::UnknownLeaderEpoch),
            std::cmp::Ordering::Equal => None,
        }
    }

    /// Appends bytes to the log without validating them.
    pub(super) fn append(&mut self, base: u64, end: u64, bytes: Bytes) {
        self.batches.push((base, bytes));
        self.end = end;
    }

    /// Stores a producer's batch exactly once and in sequence order (R9). Returns its base offset.
    pub(super) fn store(&mut self, batch: Batch) -> Result<u64, ErrorCode> {
        let base = self.end;
        if let Some(stamp) = batch.info().producer {
            let count = batch.header().record_count as i32;
            if let Some(stored_at) = self.place(stamp, count)? {
                return Ok(stored_at);
            }
        }
        let batch = batch.assign(Offset(base), LeaderEpoch(self.leadership.epoch));
        let end = batch.header().last_offset().next().0;
        self.append(base, end, batch.into_bytes());
        Ok(base)
    }

    /// Checks a batch's sequence number. Returns the original offset if the batch is a duplicate,
    /// or `None` if it is the producer's next batch.
    fn place(&mut self, stamp: ProducerStamp, record_count: i32) -> Result<Option<u64>, ErrorCode> {
        let sequence = stamp.base_sequence.to_wire();
        let known = self.producers.entry((stamp.id.0, stamp.epoch.0)).or_default();
        if let Some(stored_at) = known.stored.get(&sequence) {
            return Ok(Some(*stored_at));
        }
        if sequence != known.next {
            return Err(ErrorCode::OutOfOrderSequenceNumber);
        }
        known.next += record_count;
        known.stored.insert(sequence, self.end);
        Ok(None)
    }

    /// Returns the batches from offset `from`, up to `max_bytes`. The first batch may exceed the
    /// limit.
    pub(super) fn read(&self, from: u64, max_bytes: u32) -> Vec<Bytes> {
        let mut room = max_bytes as usize;
        let mut found: Vec<Bytes> = Vec::new();
        for (at, (_, batch)) in self.batches.iter().enumerate() {
            let next = self.batches.get(at + 1).map_or(self.end, |(base, _)| *base);
            if next > from && (found.is_empty() || batch.len() <= room) {
                room = room.saturating_sub(batch.len());
                found.push(batch.clone());
            }
        }
        found
    }

    /// Returns the values of all records, as text.
    pub(super) fn values(&self) -> Vec<String> {
        let mut values = Vec::new();
        for (_, bytes) in &self.batches {
            let batch = Batch::from_log(bytes.clone()).unwrap();
            let records = batch.open(tidelog_record::DEFAULT_OPENED_BYTES).unwrap();
            let text = |value: Option<&[u8]>| String::from_utf8(value.unwrap_or_default().to_vec()).unwrap();
            values.extend(records.iter().map(|record| text(record.unwrap().value)));
        }
        values
    }
}
