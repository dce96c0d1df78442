//! Splits a refused batch into new batches, so that valid records do not fail just because they
//! shared a batch with a bad or oversized record.

use tidelog_record::{
    Batch, BatchBuilder, Compression, HEADER_BYTES, HeaderRef, MAX_OPENED_BYTES, NewRecord, RecordView,
};
use tidelog_types::ErrorCode;

use crate::error::{Error, Result};
use crate::wire::RefusalWithHint;

/// One part of a split batch, with its records' indexes in the original batch.
#[derive(Debug)]
pub(crate) struct SplitBatch {
    pub(crate) builder: BatchBuilder,
    pub(crate) records: Vec<u32>,
}

/// The way in which a refused batch is split.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SplitStrategy<'a> {
    /// The batch is too large for its topic.
    BySize,
    /// The records at these indexes were refused and are left out.
    Without(&'a [u32]),
}

impl<'a> SplitStrategy<'a> {
    /// Returns how to split a refused batch, or `None` if splitting would not help.
    pub(crate) fn after(refusal: &'a RefusalWithHint, record_count: u32) -> Option<Self> {
        match refusal.error.code() {
            _ if record_count < 2 => None,
            Some(ErrorCode::MessageTooLarge) => Some(Self::BySize),
            Some(ErrorCode::InvalidRecord) if !refusal.records.is_empty() => {
                Some(Self::Without(&refusal.records))
            }
            _ => None,
        }
    }

    /// Splits `batch`. Returns the new batches in order, and a new size limit in bytes if the batch
    /// was too large.
    pub(crate) fn apply(
        self,
        batch: &Batch,
        compression: Compression,
    ) -> Result<(Vec<SplitBatch>, Option<usize>)> {
        let broken = |error: &dyn std::fmt::Display| Error::invalid(error.to_string());
        let records = batch.open(MAX_OPENED_BYTES).map_err(|error| broken(&error))?;
        let size_bytes = HEADER_BYTES + records.payload().len();
        let (limit, without) = match self {
            // The broker does not report the topic's limit, so try half of the refused size.
            Self::BySize => (Some(size_bytes / 2), &[][..]),
            Self::Without(without) => (None, without),
        };
        let mut shares: Vec<SplitBatch> = Vec::new();
        for (index, record) in (0..).zip(&records) {
            if without.contains(&index) {
                continue;
            }
            let record = record.map_err(|error| broken(&error))?;
            let record = to_new_record(&record);
            let full =
                |share: &SplitBatch| limit.is_some_and(|limit| !share.builder.would_fit(&record, limit));
            if shares.last().is_none_or(full) {
                shares.push(SplitBatch {
                    builder: BatchBuilder::new(compression),
                    records: Vec::new(),
                });
            }
            if let Some(share) = shares.last_mut() {
                share.builder.append(record).map_err(|error| broken(&error))?;
                share.records.push(index);
            }
        }
        Ok((shares, limit))
    }
}

/// Converts a record of a batch that this client built back into an appendable record.
fn to_new_record<'a>(
    record: &RecordView<'a>,
) -> NewRecord<'a, impl Iterator<Item = HeaderRef<'a>> + Clone + use<'a>> {
    let headers = record.headers().map(|header| HeaderRef {
        key: std::str::from_utf8(header.key).unwrap_or_default(),
        value: header.value,
    });
    NewRecord::new(record.timestamp_ms, record.key, record.value).with_headers(headers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    fn batch(sizes: &[usize]) -> Batch {
        let mut builder = BatchBuilder::new(Compression::None);
        for size in sizes {
            let value = vec![b'x'; *size];
            let headers = [HeaderRef {
                key: "h",
                value: None,
            }];
            let record = NewRecord::new(7, Some(b"k"), Some(&value)).with_headers(headers);
            builder.append(record).unwrap();
        }
        builder.build(None).unwrap()
    }

    fn shares(division: SplitStrategy<'_>, sizes: &[usize]) -> Vec<Vec<u32>> {
        let (shares, _) = division.apply(&batch(sizes), Compression::None).unwrap();
        shares.into_iter().map(|share| share.records).collect()
    }

    #[test]
    fn oversized_batch_is_split_in_order() {
        let halves = shares(SplitStrategy::BySize, &[100; 60]);
        assert_eq!(halves.iter().map(Vec::len).collect::<Vec<_>>(), [29, 29, 2]);
        assert_eq!(halves.concat(), (0..60).collect::<Vec<_>>());
        assert_eq!(shares(SplitStrategy::BySize, &[1, 1]), [[0], [1]]);
        // A record that is too large by itself ends up in its own batch.
        assert_eq!(
            shares(SplitStrategy::BySize, &[1, 1, 5_000, 1]),
            [vec![0, 1], vec![2], vec![3]]
        );
    }

    #[test]
    fn refused_records_are_removed_and_others_unchanged() {
        assert_eq!(shares(SplitStrategy::Without(&[1]), &[1, 2, 3]), [[0, 2]]);
        assert!(shares(SplitStrategy::Without(&[0, 1]), &[1, 2]).is_empty());
        let (mut shares, _) = SplitStrategy::Without(&[0])
            .apply(&batch(&[5, 3]), Compression::None)
            .unwrap();
        let rest = shares.remove(0).builder.build(None).unwrap();
        assert_eq!(rest.bytes(), batch(&[3]).bytes());
    }

    #[test]
    fn batch_is_split_only_when_useful() {
        let refused = |code, records| RefusalWithHint {
            records,
            ..RefusalWithHint::new(Error::new(ErrorKind::Refused(code), "no"))
        };
        let large = refused(ErrorCode::MessageTooLarge, vec![]);
        assert!(SplitStrategy::after(&large, 1).is_none() && SplitStrategy::after(&large, 2).is_some());
        assert!(SplitStrategy::after(&refused(ErrorCode::InvalidRecord, vec![]), 2).is_none());
        assert!(SplitStrategy::after(&refused(ErrorCode::InvalidRecord, vec![1]), 2).is_some());
    }
}
