//! Reads one partition in growing steps.
//!
//! A log can be fetched only forwards. So a step backwards picks an earlier offset, reads up to
//! what is already read, and keeps the last matches. If it does not get that far, it is repeated
//! over fewer offsets.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::sweep::{Match, Sweep};
use super::{Order, ReadError, Result, Selection, Source};

/// The sizes of one fetch, in bytes. Steps grow until they reach the larger one.
const FETCH_BYTES: Range<u64> = 16 * 1024..2 * 1024 * 1024;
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
    /// True if this request reads no further here, although there is more.
    pub(crate) is_delayed: bool,
    /// True if the filter is too slow for whole batches, so a step backwards may begin within one.
    splits_batches: bool,
    /// Number of offsets in the next step.
    span: u64,
    /// An estimate, from the last step.
    bytes_per_offset: u64,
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
            splits_batches: false,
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
    pub(crate) fn needs_step(&self) -> bool {
        self.found.is_empty() && !self.unread.is_empty() && !self.is_delayed
    }

    /// Reads on, and returns the number of bytes that it took. The matches may take `room_bytes`.
    pub(super) async fn step(
        &mut self,
        source: &impl Source,
        wanted: &Arc<Selection>,
        room_bytes: usize,
    ) -> Result<u64> {
        let stepped = match wanted.order {
            Order::OldestFirst => self.forwards(source, wanted, room_bytes).await,
            Order::NewestFirst => self.backwards(source, wanted, room_bytes).await,
        };
        self.is_delayed = matches!(stepped, Err(ReadError::Withheld));
        if self.is_delayed { Ok(0) } else { stepped }
    }

    async fn forwards(
        &mut self,
        source: &impl Source,
        wanted: &Arc<Selection>,
        room_bytes: usize,
    ) -> Result<u64> {
        let from = self.unread.start;
        let sweep = Sweep::new(wanted, self.unread.clone(), from, room_bytes);
        let sweep = source
            .read(self.partition, from, self.fetch_bytes(self.span), sweep)
            .await?;
        self.unread.start = sweep.seen.end;
        self.reached_ms = sweep.seen_ms.map(|(_, last_ms)| last_ms).or(self.reached_ms);
        self.found = sweep.found;
        self.grow(self.unread.start - from, sweep.read_bytes);
        Ok(sweep.read_bytes)
    }

    async fn backwards(
        &mut self,
        source: &impl Source,
        wanted: &Arc<Selection>,
        room_bytes: usize,
    ) -> Result<u64> {
        let Range { start, end } = self.unread;
        let from = end.saturating_sub(self.span).max(start);
        let lowest = if self.splits_batches { from } else { start };
        let mut sweep = Sweep::new(wanted, lowest..end, from, room_bytes);
        while !sweep.is_over() {
            let at = sweep.seen.end;
            sweep = source
                .read(self.partition, at, self.fetch_bytes(end - at), sweep)
                .await?;
        }
        if sweep.seen.end < end {
            self.splits_batches |= sweep.is_out_of_time();
            let lowest = if self.splits_batches {
                sweep.seen.start
            } else {
                from
            };
            self.span = ((sweep.seen.end - lowest) / GROWTH).max(1);
            return Ok(sweep.read_bytes);
        }
        let oldest_ms = sweep.seen_ms.map(|(first_ms, _)| first_ms);
        (self.unread.end, self.reached_ms) = match sweep.found.back() {
            Some(oldest) if sweep.has_dropped => (oldest.offset, Some(oldest.timestamp_ms)),
            _ => (sweep.seen.start, oldest_ms.or(self.reached_ms)),
        };
        self.found = sweep.found;
        // A batch from beyond a gap says nothing about the size of what lies in the gap.
        self.grow(end - sweep.seen.start, oldest_ms.map_or(0, |_| sweep.read_bytes));
        Ok(sweep.read_bytes)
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
