//! Looks through batches within bounds of memory and time.
//!
//! A batch of some kilobytes may hold millions of records, or one whose JSON has hundreds of
//! megabytes. So records are decoded one at a time, and JSON is kept only if it fits.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tidelog_client::{ConsumedRecord, Error};
use tidelog_toolkit::schemas::JsonParts;
use tokio_util::sync::CancellationToken;

use super::{Batch, Order, ReadError, Render, Result, Selection, Source, Visitor};

/// A sweep begins no further batch beyond this many bytes.
const MAX_BYTES: u64 = 16 * 1024 * 1024;
/// Time after which a sweep gives the filter no further record.
const MAX_TIME: Duration = Duration::from_secs(1);
/// Time after which the filter is interrupted within a record.
const MAX_RECORD_TIME: Duration = Duration::from_secs(10);
/// The memory that a match takes besides its JSON, in bytes.
const MATCH_BYTES: usize = 64;

/// A record that passes the filter.
pub(super) struct Match {
    pub(super) offset: u64,
    pub(super) timestamp_ms: i64,
    /// `None` if it was too large to keep.
    pub(super) json: Option<Vec<u8>>,
}

/// One step of a lane. Batches come oldest first, whatever the order of the request.
pub(super) struct Sweep {
    wanted: Arc<Selection>,
    /// The offsets whose records count.
    range: Range<u64>,
    /// The memory that the matches may take, and that they do take.
    room_bytes: usize,
    held_bytes: usize,
    /// The time that decoding and the filter have taken.
    spent: Duration,
    /// The offsets that have been looked at.
    pub(super) seen: Range<u64>,
    /// The timestamps of the first and the last record among them.
    pub(super) seen_ms: Option<(i64, i64)>,
    pub(super) read_bytes: u64,
    /// In the order of the request.
    pub(super) found: VecDeque<Match>,
    /// True if older matches had to make way for newer ones.
    pub(super) has_dropped: bool,
}

impl Sweep {
    /// Prepares for a fetch at `from`.
    pub(super) fn new(wanted: &Arc<Selection>, range: Range<u64>, from: u64, room_bytes: usize) -> Self {
        Self {
            wanted: Arc::clone(wanted),
            range,
            room_bytes,
            held_bytes: 0,
            spent: Duration::ZERO,
            seen: from..from,
            seen_ms: None,
            read_bytes: 0,
            found: VecDeque::new(),
            has_dropped: false,
        }
    }

    pub(super) fn is_out_of_time(&self) -> bool {
        self.spent > MAX_TIME
    }

    /// True if the sweep takes no further batch.
    pub(super) fn is_over(&self) -> bool {
        self.seen.end >= self.range.end || self.read_bytes > MAX_BYTES || self.is_out_of_time()
    }

    fn matches(&mut self, record: &ConsumedRecord, stop: &CancellationToken) -> Result<bool> {
        if self.wanted.filter.is_empty() {
            return Ok(true);
        }
        let began = Instant::now();
        let is_stopped = || stop.is_cancelled() || began.elapsed() > MAX_RECORD_TIME;
        let verdict = self
            .wanted
            .filter
            .matches_unless(record, &self.wanted.decode(record)?, &is_stopped);
        self.spent += began.elapsed();
        verdict.ok_or_else(|| interrupted(record))
    }

    /// Adds a match after the others. Returns false if no further one fits.
    fn push(&mut self, record: &ConsumedRecord) -> Result<bool> {
        let began = Instant::now();
        let parts = self.wanted.decode(record)?;
        self.spent += began.elapsed();
        let json = rendered(
            self.wanted.render,
            (record, &parts),
            self.room_bytes.saturating_sub(self.held_bytes),
        );
        let has_fitted = json.is_some();
        let one = Match {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            json,
        };
        self.held_bytes += one.bytes();
        self.found.push_back(one);
        Ok(has_fitted && self.found.len() < self.wanted.limit)
    }

    /// Puts the matches of a batch, the newest first, before those of the earlier batches.
    fn push_newer(&mut self, mut records: VecDeque<ConsumedRecord>) -> Result<()> {
        let mut older = std::mem::take(&mut self.found);
        let older_bytes = std::mem::take(&mut self.held_bytes);
        while let Some(record) = records.pop_back()
            && self.push(&record)?
        {}
        if !records.is_empty() {
            self.has_dropped = true;
            return Ok(());
        }
        while let Some(newer) = self.found.pop_back() {
            older.push_front(newer);
        }
        (self.found, self.held_bytes) = (older, self.held_bytes + older_bytes);
        while self.found.len() > self.wanted.limit
            || (self.held_bytes > self.room_bytes && self.found.len() > 1)
        {
            self.held_bytes -= self.found.pop_back().map_or(0, |oldest| oldest.bytes());
            self.has_dropped = true;
        }
        Ok(())
    }
}

impl Visitor for Sweep {
    fn visit(
        &mut self,
        batch: Batch<impl Iterator<Item = Result<ConsumedRecord, Error>>>,
        stop: &CancellationToken,
    ) -> Result<ControlFlow<()>> {
        self.read_bytes += batch.size_bytes as u64;
        self.seen.start = self.seen.start.min(batch.offsets.start.max(self.range.start));
        let mut newest = VecDeque::new();
        for record in batch.records {
            let record = unless_stopped(record?, stop)?;
            if record.offset >= self.range.end {
                break;
            } else if record.offset < self.range.start {
                continue;
            } else if self.is_out_of_time() {
                self.seen.end = record.offset;
                return Ok(ControlFlow::Break(()));
            }
            let first_ms = self.seen_ms.map_or(record.timestamp_ms, |(first_ms, _)| first_ms);
            self.seen_ms = Some((first_ms, record.timestamp_ms));
            if !self.matches(&record, stop)? {
                continue;
            }
            if self.wanted.order == Order::NewestFirst {
                self.has_dropped |= newest.len() == self.wanted.limit && newest.pop_front().is_some();
                newest.push_back(record);
            } else if !self.push(&record)? {
                self.seen.end = record.offset + 1;
                return Ok(ControlFlow::Break(()));
            }
        }
        if !newest.is_empty() {
            self.push_newer(newest)?;
        }
        self.seen.end = batch.offsets.end.clamp(self.seen.end, self.range.end);
        Ok(if self.is_over() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    }
}

impl Match {
    fn bytes(&self) -> usize {
        MATCH_BYTES + self.json.as_ref().map_or(0, Vec::len)
    }
}

/// Reads the batch at an offset, and passes its first record from there on to `take`, with the size
/// of the batch.
pub(crate) async fn first_from<T: Send + 'static>(
    source: &impl Source,
    (partition, offset): (u32, u64),
    take: impl FnMut(ConsumedRecord, usize) -> Option<T> + Send + 'static,
) -> Result<Option<T>> {
    let pick = Pick {
        offset,
        take,
        result: None,
    };
    Ok(source.read(partition, offset, 1, pick).await?.result)
}

struct Pick<F, T> {
    offset: u64,
    take: F,
    result: Option<T>,
}

impl<T: Send + 'static, F: FnMut(ConsumedRecord, usize) -> Option<T> + Send + 'static> Visitor
    for Pick<F, T>
{
    fn visit(
        &mut self,
        batch: Batch<impl Iterator<Item = Result<ConsumedRecord, Error>>>,
        stop: &CancellationToken,
    ) -> Result<ControlFlow<()>> {
        for record in batch.records {
            let record = unless_stopped(record?, stop)?;
            if record.offset >= self.offset {
                self.result = (self.take)(record, batch.size_bytes);
                break;
            }
        }
        Ok(ControlFlow::Break(()))
    }
}

fn unless_stopped(record: ConsumedRecord, stop: &CancellationToken) -> Result<ConsumedRecord> {
    if stop.is_cancelled() {
        return Err(interrupted(&record));
    }
    Ok(record)
}

const fn interrupted(record: &ConsumedRecord) -> ReadError {
    ReadError::Interrupted {
        partition: record.partition,
        offset: record.offset,
    }
}

/// Returns a record's JSON, unless that exceeds `max_bytes`.
pub(crate) fn rendered(
    render: Render,
    (record, json): (&ConsumedRecord, &JsonParts),
    max_bytes: usize,
) -> Option<Vec<u8>> {
    let parts = [&record.key, &record.value].into_iter().flatten();
    if parts.map(bytes::Bytes::len).sum::<usize>() > max_bytes {
        // Only a preview can fit. Finding that out takes no memory.
        render(record, json, &mut BoundedWriter(io::sink(), max_bytes)).ok()?;
    }
    let mut out = BoundedWriter(Vec::new(), max_bytes);
    render(record, json, &mut out).ok()?;
    out.0.shrink_to_fit();
    Some(out.0)
}

/// A writer, and the number of bytes that it still takes.
struct BoundedWriter<W>(W, usize);

impl<W: Write> Write for BoundedWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1 = self.1.checked_sub(bytes.len()).ok_or(io::ErrorKind::WriteZero)?;
        self.0.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
