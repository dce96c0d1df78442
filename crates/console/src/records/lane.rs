//! Reads one partition in growing steps.
//!
//! A log can be fetched only forwards. So a step backwards picks an earlier offset, reads up to
//! what is already read, and keeps the last matches.

use std::collections::VecDeque;
use std::ops::Range;

use tidelog_client::{ConsumedRecord, ExcerptBatch};

use super::{Order, ReadError, Result, Selection, Source};

/// The sizes of one fetch, in bytes. Steps grow until they reach the larger one.
const FETCH_BYTES: Range<u64> = 16 * 1024..2 * 1024 * 1024;
/// A step backwards is given up beyond this many bytes, and repeated over fewer offsets.
const MAX_STEP_BYTES: u64 = 16 * 1024 * 1024;
/// Factor by which a step is larger than the one before.
const GROWTH: u64 = 4;

/// One partition in a merge.
pub(crate) struct Lane {
    pub(crate) partition: u32,
    /// The offsets that have not been looked at.
    pub(super) unread: Range<u64>,
    /// Matches that have not been returned, in the order of the request.
    pub(super) found: VecDeque<Match>,
    /// The timestamp up to which the partition has been read.
    pub(super) reached_ms: Option<i64>,
    /// True if the leader has held records back, so that this request reads no further here.
    pub(crate) is_delayed: bool,
    /// Number of offsets in the next step.
    span: u64,
    /// An estimate, from the last step.
    bytes_per_offset: u64,
}

/// A record that passes the filter.
pub(super) struct Match {
    pub(super) offset: u64,
    pub(super) timestamp_ms: i64,
    /// `None` if it was dropped to save memory.
    pub(super) json: Option<Vec<u8>>,
}

impl Lane {
    /// `span` is the number of records that this partition is expected to contribute.
    pub(crate) fn new(partition: u32, unread: Range<u64>, span: u64, bytes_per_offset: u64) -> Self {
        Self {
            partition,
            unread: unread.start.min(unread.end)..unread.end,
            found: VecDeque::new(),
            reached_ms: None,
            is_delayed: false,
            span: span.max(1),
            bytes_per_offset: bytes_per_offset.max(1),
        }
    }

    /// Returns the offsets that a further request would have to look at.
    pub(crate) fn rest(&self, order: Order) -> Range<u64> {
        let next = self.found.front().map(|next| next.offset);
        match order {
            Order::OldestFirst => next.unwrap_or(self.unread.start)..self.unread.end,
            Order::NewestFirst => self.unread.start..next.map_or(self.unread.end, |next| next + 1),
        }
    }

    /// Makes the next step a single fetch, so that a reader under a quota gets on.
    pub(crate) fn shorten(&mut self) {
        self.span = 1;
    }

    /// True if the lane has no match at hand, but may have more.
    pub(super) fn needs_step(&self) -> bool {
        self.found.is_empty() && !self.unread.is_empty() && !self.is_delayed
    }

    /// Reads on, and returns the number of bytes that it took.
    pub(super) async fn step(&mut self, source: &impl Source, wanted: &Selection) -> Result<u64> {
        let stepped = match wanted.order {
            Order::OldestFirst => self.forwards(source, wanted).await,
            Order::NewestFirst => self.backwards(source, wanted).await,
        };
        self.is_delayed = matches!(stepped, Err(ReadError::Withheld));
        if self.is_delayed { Ok(0) } else { stepped }
    }

    async fn forwards(&mut self, source: &impl Source, wanted: &Selection) -> Result<u64> {
        let (from, mut bytes) = (self.unread.start, 0);
        'batches: for batch in source
            .read(self.partition, from, self.fetch_bytes(self.span))
            .await?
        {
            let batch = batch?;
            bytes += weight(&batch);
            let unread = self.unread.clone();
            for record in batch
                .records
                .iter()
                .filter(|record| unread.contains(&record.offset))
            {
                (self.unread.start, self.reached_ms) = (record.offset + 1, Some(record.timestamp_ms));
                if wanted.filter.matches(record) {
                    self.found.push_back(Match::of(record, wanted));
                }
                if self.found.len() == wanted.limit {
                    break 'batches;
                }
            }
            self.unread.start = batch.offsets.end.clamp(self.unread.start, self.unread.end);
            if self.unread.is_empty() || bytes > MAX_STEP_BYTES {
                break;
            }
        }
        self.grow(self.unread.start - from, bytes);
        Ok(bytes)
    }

    async fn backwards(&mut self, source: &impl Source, wanted: &Selection) -> Result<u64> {
        let Range { start, end } = self.unread;
        let from = end.saturating_sub(self.span).max(start);
        let (mut at, mut lowest, mut bytes) = (from, from, 0);
        let (mut kept, mut oldest_ms, mut has_dropped) = (VecDeque::new(), None, false);
        while at < end {
            for batch in source
                .read(self.partition, at, self.fetch_bytes(end - at))
                .await?
            {
                if bytes > MAX_STEP_BYTES {
                    self.span = ((at - from) / GROWTH).max(1);
                    return Ok(bytes);
                }
                let batch = batch?;
                bytes += weight(&batch);
                (lowest, at) = (
                    lowest.min(batch.offsets.start.max(start)),
                    at.max(batch.offsets.end),
                );
                for record in batch
                    .records
                    .into_iter()
                    .filter(|record| (start..end).contains(&record.offset))
                {
                    oldest_ms.get_or_insert(record.timestamp_ms);
                    if wanted.filter.matches(&record) {
                        has_dropped |= kept.len() == wanted.limit && kept.pop_front().is_some();
                        kept.push_back(record);
                    }
                }
                if at >= end {
                    break;
                }
            }
        }
        (self.unread.end, self.reached_ms) = match kept.front() {
            Some(first) if has_dropped => (first.offset, Some(first.timestamp_ms)),
            _ => (lowest, oldest_ms.or(self.reached_ms)),
        };
        self.found
            .extend(kept.iter().rev().map(|record| Match::of(record, wanted)));
        // A batch from beyond a gap says nothing about the size of what lies in the gap.
        self.grow(end - lowest, if oldest_ms.is_some() { bytes } else { 0 });
        Ok(bytes)
    }

    fn grow(&mut self, offsets: u64, bytes: u64) {
        self.bytes_per_offset = bytes / offsets.max(1);
        let most = FETCH_BYTES
            .end
            .checked_div(self.bytes_per_offset)
            .unwrap_or(u64::MAX);
        self.span = self.span.max(offsets).saturating_mul(GROWTH).min(most).max(1);
    }

    fn fetch_bytes(&self, offsets: u64) -> u32 {
        offsets
            .saturating_mul(self.bytes_per_offset + 1)
            .clamp(FETCH_BYTES.start, FETCH_BYTES.end) as u32
    }
}

impl Match {
    fn of(record: &ConsumedRecord, wanted: &Selection) -> Self {
        Self {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            json: Some((wanted.render)(record)),
        }
    }
}

/// Returns a batch's size, or that of its keys and values if they were compressed.
fn weight(batch: &ExcerptBatch) -> u64 {
    let parts = batch
        .records
        .iter()
        .flat_map(|record| [&record.key, &record.value])
        .flatten();
    parts.map(bytes::Bytes::len).sum::<usize>().max(batch.size_bytes) as u64
}

/// Reads the record at one offset, if there is one.
pub(crate) async fn record_at(
    source: &impl Source,
    partition: u32,
    offset: u64,
) -> Result<Option<ConsumedRecord>> {
    let batch = source.read(partition, offset, 1).await?.next().transpose()?;
    Ok(batch.and_then(|batch| batch.records.into_iter().find(|record| record.offset == offset)))
}
