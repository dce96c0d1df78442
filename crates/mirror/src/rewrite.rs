//! Turns what a fetch returned into batches that cover each offset once. Markers, aborted
//! transactions and gaps become batches without records.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use tidelog_record::{Batch, BatchError, DEFAULT_OPENED_BYTES, HEADER_BYTES, split};
use tidelog_types::Offset;
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;

use crate::comparison::Digest;
use crate::source::FetchResult;

/// Position of the format's number, in all formats.
const MAGIC_AT: usize = 16;

/// Batches without gaps between them.
#[derive(Debug)]
pub(crate) struct Stretch {
    pub(crate) batches: Vec<Batch>,
    pub(crate) end: u64,
}

impl Stretch {
    pub(crate) const fn at(offset: u64) -> Self {
        Self {
            batches: Vec::new(),
            end: offset,
        }
    }

    /// Goes on to `end` without records.
    pub(crate) fn fill(&mut self, end: u64) {
        self.batches.extend(Batch::fillers(Offset(self.end), Offset(end)));
        self.end = self.end.max(end);
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        self.batches
            .iter()
            .map(|batch| &batch.bytes()[..])
            .collect::<Vec<_>>()
            .concat()
            .into()
    }

    /// Returns the digests of its records below `end`.
    pub(crate) fn digests(&self, end: u64) -> Result<Vec<Digest>> {
        let mut all = Vec::new();
        for batch in &self.batches {
            for record in &batch.open(DEFAULT_OPENED_BYTES)? {
                let one = record?;
                if one.offset.0 < end {
                    all.push(Digest::new(
                        one.offset.0,
                        one.timestamp_ms,
                        [one.key, one.value],
                        one.headers(),
                    ));
                }
            }
        }
        Ok(all)
    }
}

/// Returns the batches from `wanted.start` on that begin within `wanted`. A batch that cannot be
/// copied is an error once it is the first, so all before it arrive. With `repairs`, all records
/// are read, and mended where that is needed.
pub(crate) fn rewrite(mut fetched: FetchResult, wanted: &Range<u64>, repairs: bool) -> Result<Stretch> {
    // A message of an old format may be shorter than a batch's header, and would count as cut off.
    ensure!(
        fetched.batches.get(MAGIC_AT).is_none_or(|magic| *magic > 1),
        "the source's records at offset {} are older than Kafka 0.11, and cannot be copied",
        wanted.start
    );
    fetched.aborted.sort_unstable_by_key(|(_, first)| *first);
    let (mut later, mut aborted) = (fetched.aborted.into_iter().peekable(), BTreeSet::new());
    let (mut stretch, mut seen) = (Stretch::at(wanted.start), wanted.start);
    for batch in split(fetched.batches) {
        let next = match batch {
            Err(BatchError::Truncated { .. } | BatchError::HeaderTruncated { .. }) => break,
            Ok(batch) if batch.header().base_offset.0 >= wanted.end => {
                seen = seen.max(wanted.end.min(fetched.end));
                break;
            }
            other => other.map_err(Into::into).and_then(|batch| {
                let header = *batch.header();
                // The checksum of the copy would hide any damage.
                batch.view().check_crc()?;
                let end = header.last_offset().0 + 1;
                ensure!(end <= fetched.end, "it lies beyond the partition's end");
                ensure!(
                    seen == wanted.start || header.base_offset.0 >= seen,
                    "its offsets do not rise"
                );
                ensure!(
                    header.record_count > 0 || batch.bytes().len() == HEADER_BYTES,
                    "it counts no records, but has some"
                );
                while let Some((producer, _)) = later.next_if(|(_, first)| *first < end.cast_signed()) {
                    aborted.insert(producer);
                }
                let is_kept = if header.attributes.is_control() {
                    aborted.remove(&header.producer_id);
                    false
                } else {
                    !(header.attributes.is_transactional() && aborted.contains(&header.producer_id))
                };
                let is_kept = is_kept && header.record_count > 0 && end > seen;
                Ok((
                    if is_kept {
                        copy_of(batch, seen, repairs)?
                    } else {
                        None
                    },
                    end,
                ))
            }),
        };
        let (copy, end) = match next {
            Err(_) if seen > wanted.start => break,
            other => {
                other.with_context(|| format!("the source's batch at offset {seen} cannot be copied"))?
            }
        };
        if let Some(copy) = copy {
            stretch.fill(copy.header().base_offset.0);
            stretch.batches.push(copy);
            stretch.end = end;
        }
        seen = seen.max(end);
    }
    stretch.fill(seen);
    Ok(stretch)
}

fn copy_of(batch: Batch, first: u64, repairs: bool) -> Result<Option<Batch>> {
    let size_bytes = batch.bytes().len();
    ensure!(
        size_bytes <= MAX_MAX_MESSAGE_BYTES as usize,
        "it has {size_bytes} bytes, and Tidelog stores at most 16 MiB"
    );
    let copy = batch.as_copy();
    if copy.header().base_offset.0 < first {
        return Ok(copy.repaired()?.beginning_at(Offset(first))?);
    }
    Ok(Some(if repairs { copy.repaired()? } else { copy }))
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;
    use tidelog_record::{BatchBuilder, Compression, NewRecord};

    use super::*;

    const TRANSACTIONAL: u16 = 0x10;
    const MARKER: u16 = 0x30;

    /// Returns a batch of three offsets whose middle one is compacted. Each value is its offset.
    pub(crate) fn batch(base: u64, attributes: u16, producer: i64) -> Vec<u8> {
        let records = [0, 2]
            .map(|delta| [14, 0, 0, 2 * delta, 1, 2, base as u8 + delta, 0])
            .concat();
        let fields: [&[u8]; 7] = [
            &attributes.to_be_bytes(),
            &[0, 0, 0, 2],
            &[0; 16],
            &producer.to_be_bytes(),
            &[0; 6],
            &[0, 0, 0, 2],
            &records,
        ];
        let body = fields.concat();
        let (length, crc) = (body.len() as u32 + 9, crc32c::crc32c(&body));
        [
            &base.to_be_bytes()[..],
            &length.to_be_bytes(),
            &[0, 0, 0, 0, 2],
            &crc.to_be_bytes(),
            &body,
        ]
        .concat()
    }

    fn log() -> FetchResult {
        let all = [
            (0, 0, 7),
            (10, TRANSACTIONAL, 8),
            (13, TRANSACTIONAL, 9),
            (16, MARKER, 8),
            (19, TRANSACTIONAL, 8),
            (30, MARKER, 9),
        ];
        let batches = all.map(|(base, attributes, producer)| batch(base, attributes, producer));
        FetchResult {
            end: 33,
            stable: 33,
            aborted: vec![(8, 10)],
            batches: batches.concat().into(),
        }
    }

    fn offsets(stretch: &Stretch, mut next: u64) -> Vec<u64> {
        let mut all = Vec::new();
        for batch in &stretch.batches {
            let batch = Batch::from_mirror(batch.bytes().clone()).unwrap();
            assert_eq!(batch.header().base_offset.0, next);
            next = batch.header().last_offset().0 + 1;
            for record in &batch.open(1000).unwrap() {
                let record = record.unwrap();
                assert_eq!(record.value, Some(&[record.offset.0 as u8][..]));
                all.push(record.offset.0);
            }
        }
        assert_eq!(next, stretch.end);
        all
    }

    proptest! {
        #[test]
        fn committed_records_keep_their_offsets(first in 0..33_u64, cut in 0..500_usize) {
            let mut fetched = log();
            let is_whole = cut >= fetched.batches.len();
            fetched.batches.truncate(cut);
            let stretch = rewrite(fetched, &(first..u64::MAX), false).unwrap();
            let wanted = [0, 2, 13, 15, 19, 21].into_iter().filter(|offset| (first..stretch.end).contains(offset));
            prop_assert_eq!(offsets(&stretch, first), wanted.collect::<Vec<_>>());
            prop_assert!(!is_whole || stretch.end == 33);
        }
    }

    /// Returns three records of 1969 as Kafka stores them after `spoil`.
    fn odd(codec: Compression, spoil: impl FnOnce(&mut Vec<u8>)) -> FetchResult {
        let mut builder = BatchBuilder::new(codec);
        // Records that do not shrink would stay uncompressed.
        let key = (codec != Compression::None).then_some(&[0; 200][..]);
        for value in 0..3 {
            builder
                .append(NewRecord::new(-5000, key, Some(&[value])))
                .unwrap();
        }
        let mut bytes = builder.build(None).unwrap().bytes().to_vec();
        spoil(&mut bytes);
        let (length, crc) = (bytes.len() as u32 - 12, crc32c::crc32c(&bytes[21..]));
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        FetchResult {
            end: 3,
            stable: 3,
            aborted: Vec::new(),
            batches: bytes.into(),
        }
    }

    #[test]
    fn odd_batches_that_kafka_stores_are_repaired() {
        let codecs = Compression::ALL
            .into_iter()
            .filter(|codec| codec.is_built_in() && *codec != Compression::None);
        let padded = codecs.map(|codec| odd(codec, |bytes| bytes.extend([7; 3])));
        // Each record has eight bytes, and its fourth is the offset delta.
        let misnumbered = odd(Compression::None, |bytes| {
            bytes[HEADER_BYTES + 3..]
                .iter_mut()
                .step_by(8)
                .for_each(|delta| *delta = 0);
        });
        for fetched in padded.chain([misnumbered]) {
            assert_eq!(
                offsets(&rewrite(fetched.clone(), &(1..3), false).unwrap(), 1),
                [1, 2]
            );
            let whole = rewrite(fetched, &(0..3), true).unwrap();
            assert_eq!(offsets(&whole, 0), [0, 1, 2]);
            whole.batches[0].clone().checked().unwrap();
        }
        let cut = odd(Compression::None, |bytes| bytes.truncate(bytes.len() - 1));
        assert!(rewrite(cut, &(0..3), true).is_err());
    }

    #[test]
    fn damaged_batch_stops_the_copy_just_before_it() {
        let mut second = batch(3, 0, 7);
        *second.last_mut().unwrap() ^= 1;
        let fetched = |batches: Vec<u8>| FetchResult {
            end: 9,
            stable: 9,
            aborted: Vec::new(),
            batches: batches.into(),
        };
        let all = [batch(0, 0, 7), second.clone(), batch(6, 0, 7)].concat();
        assert_eq!(rewrite(fetched(all), &(0..9), false).unwrap().end, 3);
        let mut uncounted = batch(3, 0, 7);
        uncounted[60] = 0;
        let crc = crc32c::crc32c(&uncounted[21..]);
        uncounted[17..21].copy_from_slice(&crc.to_be_bytes());
        let short_of_magic_1 = [&[0; 16][..], &[1; 20]].concat();
        for wrong in [second, batch(100, 0, 7), uncounted, short_of_magic_1] {
            assert!(
                rewrite(fetched(wrong), &(3..u64::MAX), false)
                    .unwrap_err()
                    .to_string()
                    .contains("offset 3")
            );
        }
    }
}
