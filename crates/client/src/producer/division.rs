//! Splits a refused batch into new batches, so that records do not fail because of others in the
//! same batch.

use tidelog_record::{
    Batch, BatchBuilder, Compression, HEADER_BYTES, HeaderRef, MAX_OPENED_BYTES, NewRecord, RecordView,
};
use tidelog_types::ErrorCode;

use crate::error::{Error, Result};
use crate::wire::Refused;

/// One part of a split batch, with its records' indexes in the original batch.
#[derive(Debug)]
pub(crate) struct Share {
    pub(crate) builder: BatchBuilder,
    pub(crate) records: Vec<u32>,
}

/// The way in which a refused batch is split.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Division<'a> {
    /// The batch is too large for its topic.
    BySize,
    /// The records at these indexes were refused and are left out.
    Without(&'a [u32]),
}

impl<'a> Division<'a> {
    /// Returns how to split a refused batch, or `None` if splitting would not help.
    pub(crate) fn after(refusal: &'a Refused, record_count: u32) -> Option<Self> {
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
    pub(crate) fn of(self, batch: &Batch, compression: Compression) -> Result<(Vec<Share>, Option<usize>)> {
        let broken =
            |error: &dyn std::fmt::Display| Error::invalid(format!("a batch could not be divided: {error}"));
        let records = batch.open(MAX_OPENED_BYTES).map_err(|error| broken(&error))?;
        let size_bytes = HEADER_BYTES + records.payload().len();
        let (limit, without) = match self {
            // The broker does not report the topic's limit, so try half of the refused size.
            Self::BySize => (Some(size_bytes / 2), &[][..]),
            Self::Without(without) => (None, without),
        };
        let mut shares: Vec<Share> = Vec::new();
        for (index, record) in (0..).zip(&records) {
            if without.contains(&index) {
                continue;
            }
            let record = record.map_err(|error| broken(&error))?;
            let record = again(&record);
            let full = |share: &Share| limit.is_some_and(|limit| !share.builder.would_fit(&record, limit));
            if shares.last().is_none_or(full) {
                shares.push(Share {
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
fn again<'a>(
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

    fn shares(division: Division<'_>, sizes: &[usize]) -> Vec<Vec<u32>> {
        let (shares, _) = division.of(&batch(sizes), Compression::None).unwrap();
        shares.into_iter().map(|share| share.records).collect()
    }

    #[test]
    fn a_batch_that_is_too_large_becomes_at_least_two_in_order() {
        let halves = shares(Division::BySize, &[100; 60]);
        assert_eq!(halves.iter().map(Vec::len).collect::<Vec<_>>(), [29, 29, 2]);
        assert_eq!(halves.concat(), (0..60).collect::<Vec<_>>());
        assert_eq!(shares(Division::BySize, &[1, 1]), [[0], [1]]);
        // A record that is too large by itself ends up in its own batch.
        assert_eq!(
            shares(Division::BySize, &[1, 1, 5_000, 1]),
            [vec![0, 1], vec![2], vec![3]]
        );
    }

    #[test]
    fn records_at_fault_are_left_out_and_the_others_stay_as_they_are() {
        assert_eq!(shares(Division::Without(&[1]), &[1, 2, 3]), [[0, 2]]);
        assert!(shares(Division::Without(&[0, 1]), &[1, 2]).is_empty());
        let (mut shares, _) = Division::Without(&[0])
            .of(&batch(&[5, 3]), Compression::None)
            .unwrap();
        let rest = shares.remove(0).builder.build(None).unwrap();
        assert_eq!(rest.bytes(), batch(&[3]).bytes());
    }

    #[test]
    fn only_what_helps_is_done() {
        let refused = |code, records| Refused {
            records,
            ..Refused::new(Error::new(ErrorKind::Refused(code), "no"))
        };
        let large = refused(ErrorCode::MessageTooLarge, vec![]);
        assert!(Division::after(&large, 1).is_none() && Division::after(&large, 2).is_some());
        assert!(Division::after(&refused(ErrorCode::InvalidRecord, vec![]), 2).is_none());
        assert!(Division::after(&refused(ErrorCode::InvalidRecord, vec![1]), 2).is_some());
    }
}
