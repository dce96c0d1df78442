//! Removes records from a batch, for compaction.

use crate::compress::compress;
use crate::header::seal;
use crate::iter::Cursor;
use crate::{Batch, BatchHeader, Compression, HEADER_BYTES, OpenError, RecordView};

/// The result of filtering a batch's records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RetainOutcome {
    /// All records remain, so the batch is unchanged.
    All,
    /// A new batch with the remaining records.
    Some(Batch),
    /// No record remains. The caller can use a [`Batch::header_only`] batch to keep the offset
    /// range covered.
    None,
}

impl Batch {
    /// Removes every record for which `keep` returns false. The remaining records keep their
    /// offsets, timestamps and bytes. The batch keeps its offset range, epoch, producer and
    /// compression.
    ///
    /// Decompresses at most `limit_bytes`, like [`Batch::open`].
    pub fn retain(
        &self,
        limit_bytes: usize,
        mut keep: impl FnMut(&RecordView<'_>) -> bool,
    ) -> Result<RetainOutcome, OpenError> {
        if self.header().attributes.is_control() {
            return Ok(RetainOutcome::All);
        }
        let records = self.open(limit_bytes)?;
        let mut cursor = Cursor::new(self.header());
        let mut rest = &records.payload()[..];
        let mut kept = vec![0; HEADER_BYTES];
        let mut record_count = 0;
        loop {
            let from_here = rest;
            let Some(record) = cursor.advance(&mut rest) else {
                break;
            };
            if keep(&record?) {
                kept.extend_from_slice(&from_here[..from_here.len() - rest.len()]);
                record_count += 1;
            }
        }
        Ok(match record_count {
            count if count == records.record_count() => RetainOutcome::All,
            0 => RetainOutcome::None,
            _ => RetainOutcome::Some(self.with_records(kept, record_count)?),
        })
    }

    /// Rebuilds this batch with other records. `records` holds room for the header, followed by the
    /// uncompressed records.
    pub(crate) fn with_records(&self, records: Vec<u8>, record_count: u32) -> Result<Self, OpenError> {
        let mut bytes = match self.header().attributes.compression() {
            None | Some(Compression::None) => records,
            Some(codec) => compress(codec, &records[HEADER_BYTES..])?,
        };
        let header = BatchHeader {
            size_bytes: bytes.len() as u32,
            record_count,
            ..*self.header()
        };
        let header = seal(&mut bytes, header);
        Ok(Self::sealed(header, bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerStamp, Sequence};

    use super::*;
    use crate::{BatchBuilder, DEFAULT_OPENED_BYTES, HeaderRef, NewRecord, Record};

    /// Builds a batch of ten records at offset 1000, from an idempotent producer.
    fn stored(codec: Compression) -> Batch {
        let mut builder = BatchBuilder::new(codec);
        for number in 0..10_u8 {
            let (key, value) = ([number % 3], [number; 100]);
            let header = HeaderRef {
                key: "number",
                value: Some(&value[..1]),
            };
            let record = NewRecord::new(5000 + i64::from(number), Some(&key), Some(&value));
            builder.append(record.with_headers([header])).unwrap();
        }
        let stamp = ProducerStamp {
            id: ProducerId(7),
            epoch: ProducerEpoch(2),
            base_sequence: Sequence::ZERO.advanced_by(40),
        };
        let batch = builder.build(Some(stamp)).unwrap();
        batch.assign(Offset(1000), LeaderEpoch(3))
    }

    fn records(batch: &Batch) -> Vec<Record> {
        let records = batch.open(DEFAULT_OPENED_BYTES).unwrap();
        records.into_iter().map(Result::unwrap).collect()
    }

    #[test]
    fn retain_keeps_selected_records_unchanged() {
        for codec in Compression::ALL.into_iter().filter(|codec| codec.is_built_in()) {
            let batch = stored(codec);
            let is_third = |offset: Offset| offset.0.is_multiple_of(3);
            let retained = batch.retain(DEFAULT_OPENED_BYTES, |record| is_third(record.offset));
            let RetainOutcome::Some(fewer) = retained.unwrap() else {
                panic!("{codec}: some stay, and some do not");
            };
            let mut expected = records(&batch);
            expected.retain(|record| is_third(record.offset));
            assert_eq!(expected.len(), 3);
            assert_eq!(records(&fewer), expected, "{codec}");

            let (before, mut after) = (batch.info(), fewer.info());
            assert!(after.size_bytes < before.size_bytes, "{codec}");
            after.size_bytes = before.size_bytes;
            assert_eq!(after, before, "{codec}");
            assert_eq!(fewer.header().attributes, batch.header().attributes);
            assert_eq!(Batch::from_log(fewer.bytes().clone()), Ok(fewer));
        }
    }

    #[test]
    fn retaining_all_or_none_does_not_rebuild() {
        let batch = stored(Compression::None);
        let retain = |keep| batch.retain(DEFAULT_OPENED_BYTES, |_| keep).unwrap();
        assert_eq!(retain(true), RetainOutcome::All);
        assert_eq!(retain(false), RetainOutcome::None);
        let emptied = Batch::header_only(batch.info().into()).unwrap();
        let retained = emptied.retain(DEFAULT_OPENED_BYTES, |_| false);
        assert_eq!(retained, Ok(RetainOutcome::All), "there is nothing to take out");
    }
}
