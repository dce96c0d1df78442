//! Picks the records of a [`Read`] from batches.

use bytes::{Bytes, BytesMut};
use tidelog_record::Record;
use tidelog_share::Span;
use tidelog_share::dispatch::Coverage;
use tidelog_types::limits::MAX_FETCH_BYTES;
use tidelog_types::{Offset, Refusal};

use super::batches::{MARK_DISTANCE, OpenBatch};
use super::calls::{Content, QueueRecord, Read, ReadResult};

/// Sizes of a preview's key, value and headers, in bytes.
const PREVIEW_BYTES: (usize, usize, usize) = (4 * 1024, 64 * 1024, 16 * 1024);

/// Maximum size of an allocation that the small records of one read share, in bytes.
const CHUNK_BYTES: usize = 32 * 1024;

/// A read that is under way.
pub(super) struct Selection {
    read: Read,
    /// The lowest offset that has not been looked for.
    next: Offset,
    log_start: Offset,
    high_watermark: Offset,
    records: Vec<QueueRecord>,
    size_bytes: usize,
    is_full: bool,
    /// The unused rest of the latest shared allocation.
    chunk: BytesMut,
}

impl Selection {
    pub(super) fn new(read: Read, log_start: Offset, high_watermark: Offset) -> Self {
        Self {
            read,
            next: log_start,
            log_start,
            high_watermark,
            records: Vec::new(),
            size_bytes: 0,
            is_full: false,
            chunk: BytesMut::new(),
        }
    }

    /// Returns the next offsets to look for, or `None` if the read is complete.
    pub(super) fn wanted(&self) -> Option<Span> {
        if self.is_full || self.next >= self.high_watermark {
            return None;
        }
        let passed = self.read.spans.partition_point(|span| span.last < self.next);
        let rest = Span::new(self.next, self.high_watermark - 1);
        self.read.spans.get(passed)?.overlap(rest)
    }

    pub(super) fn room_bytes(&self) -> usize {
        self.read.max_bytes.saturating_sub(self.size_bytes)
    }

    /// Ends the read as if it were full, unless it has no record yet.
    pub(super) const fn hurry(&mut self) {
        self.is_full |= !self.records.is_empty();
    }

    /// Takes the wanted records of the log's next batch. Returns true if the batch has records
    /// after the last of them.
    pub(super) fn take(&mut self, batch: &OpenBatch) -> Result<bool, Refusal> {
        let mut has_more = false;
        let mut reader: Option<std::iter::Peekable<_>> = None;
        while let Some(span) = self.wanted().filter(|span| span.first < batch.end_offset) {
            // A reader goes on to a span nearby. For a distant one, a mark may be closer.
            let is_near = span.first.0 - self.next.0 < MARK_DISTANCE as u64 || !batch.has_marks();
            let mut records = reader
                .take()
                .filter(|_| is_near)
                .unwrap_or_else(|| batch.records(span.first).peekable());
            let is_in_reach =
                |record: &Result<Record, _>| !record.as_ref().is_ok_and(|one| one.offset > span.last);
            while let Some(record) = records.next_if(is_in_reach) {
                let record = record?;
                if record.offset >= span.first && !self.add(&record) {
                    return Ok(true);
                }
            }
            self.next = span.last.next().min(batch.end_offset);
            (has_more, reader) = (self.next < batch.end_offset, Some(records));
        }
        Ok(has_more)
    }

    /// Returns false if there is no room for the record.
    fn add(&mut self, record: &Record) -> bool {
        let record = convert(record, self.read.content, |bytes| self.copy(bytes));
        let size_bytes = record.size_bytes();
        let may_be_first =
            self.read.at_least_one && self.read.max_first_bytes.is_none_or(|max| size_bytes <= max);
        if size_bytes > self.room_bytes() && !(may_be_first && self.records.is_empty()) {
            (self.next, self.is_full) = (record.offset, true);
            return false;
        }
        self.size_bytes += size_bytes;
        self.records.push(record);
        true
    }

    /// A chunk is no larger than the records so far, so a short read wastes little.
    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if self.chunk.capacity() < bytes.len() {
            let chunk_bytes = self.size_bytes.min(CHUNK_BYTES);
            if bytes.len() > chunk_bytes / 4 {
                return Bytes::copy_from_slice(bytes);
            }
            self.chunk = BytesMut::with_capacity(chunk_bytes);
        }
        self.chunk.extend_from_slice(bytes);
        self.chunk.split().freeze()
    }

    pub(super) fn finish(self) -> ReadResult {
        ReadResult {
            records: self.records,
            coverage: Coverage {
                log_start: self.log_start,
                until: self.next.min(self.high_watermark),
                is_full: self.is_full,
            },
        }
    }
}

/// Copies the record's bytes, so that it does not keep its whole batch in memory.
fn convert(record: &Record, content: Content, mut copy: impl FnMut(&[u8]) -> Bytes) -> QueueRecord {
    let bare = QueueRecord {
        offset: record.offset,
        timestamp_ms: (record.timestamp_ms != -1).then_some(record.timestamp_ms),
        ..QueueRecord::default()
    };
    let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let sizes = record.headers.iter();
    let sizes = sizes.map(|header| QueueRecord::item_bytes(header.key_text().len() + len(header.value)));
    let mut copy = |bytes: Option<&[u8]>, max: usize| bytes.map(|all| copy(&all[..all.len().min(max)]));
    let mut headers = |skipped| {
        let headers = record.headers.iter().skip(skipped);
        headers
            .map(|header| (header.key_text().into_owned(), copy(header.value, usize::MAX)))
            .collect()
    };
    match content {
        Content::Nothing => bare,
        Content::Whole => {
            let size_bytes = len(record.key.as_deref()) + len(record.value.as_deref()) + sizes.sum::<usize>();
            if size_bytes > MAX_FETCH_BYTES as usize {
                return QueueRecord { is_cut: true, ..bare };
            }
            QueueRecord {
                headers: headers(0),
                key: copy(record.key.as_deref(), usize::MAX),
                value: copy(record.value.as_deref(), usize::MAX),
                ..bare
            }
        }
        Content::Preview => {
            let (key_bytes, value_bytes, header_bytes) = PREVIEW_BYTES;
            let mut rest: usize = sizes.clone().sum();
            let skipped = sizes.take_while(|size| {
                let is_over = rest > header_bytes;
                rest -= size;
                is_over
            });
            let skipped = skipped.count();
            QueueRecord {
                is_cut: skipped > 0
                    || len(record.key.as_deref()) > key_bytes
                    || len(record.value.as_deref()) > value_bytes,
                headers: headers(skipped),
                key: copy(record.key.as_deref(), key_bytes),
                value: copy(record.value.as_deref(), value_bytes),
                ..bare
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_record::{BatchBuilder, Compression, HeaderRef, NewRecord};
    use tidelog_types::{LeaderEpoch, PartitionIndex, TopicId, TopicIdPartition};

    use super::*;

    fn batch(base: u64, records: usize, headers: usize) -> OpenBatch {
        let mut builder = BatchBuilder::new(Compression::None);
        for _ in 0..records {
            let headers = (0..headers).map(|_| HeaderRef { key: "", value: None });
            builder
                .append(NewRecord::new(0, None, Some(b"x")).with_headers(headers))
                .unwrap();
        }
        let batch = builder.build(None).unwrap().assign(Offset(base), LeaderEpoch(0));
        OpenBatch::new(batch.into_bytes()).unwrap()
    }

    fn read(spans: &[(u64, u64)], max_bytes: usize) -> Read {
        let partition = TopicIdPartition {
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            partition: PartitionIndex(0),
        };
        let spans = spans
            .iter()
            .map(|(first, last)| Span::new(Offset(*first), Offset(*last)));
        Read::new(partition, spans.collect(), max_bytes)
    }

    /// Reads from a log with the offsets 5 to 9 and 20 to 119.
    fn select(read: Read) -> (Vec<u64>, u64, bool) {
        let mut selection = Selection::new(read, Offset(5), Offset(120));
        for batch in [batch(0, 10, 0), batch(20, 100, 0)] {
            selection.take(&batch).unwrap();
        }
        let found = selection.finish();
        let offsets = found.records.iter().map(|record| record.offset.0);
        (offsets.collect(), found.coverage.until.0, found.coverage.is_full)
    }

    #[test]
    fn read_covers_gaps_and_stops_at_the_high_watermark() {
        let spans = [(3, 5), (9, 21), (23, 23), (90, 90), (119, 130)];
        assert_eq!(
            select(read(&spans, usize::MAX)),
            (vec![5, 9, 20, 21, 23, 90, 119], 120, false)
        );
        assert_eq!(select(read(&[(12, 13)], usize::MAX)), (vec![], 14, false));
    }

    #[test]
    fn full_read_does_not_cover_what_it_left_out() {
        assert_eq!(select(read(&[(9, 21)], 0)), (vec![9], 20, true));
        let none = Read {
            at_least_one: false,
            ..read(&[(9, 21)], 0)
        };
        assert_eq!(select(none), (vec![], 9, true));
        let too_large = Read {
            max_first_bytes: Some(0),
            ..read(&[(9, 21)], 0)
        };
        assert_eq!(select(too_large), (vec![], 9, true));
    }

    #[test]
    fn record_with_a_million_headers_is_cut() {
        let batch = batch(0, 1, 1_000_000);
        let record = || batch.records(Offset(0)).next().unwrap().unwrap();
        let whole = convert(&record(), Content::Whole, Bytes::copy_from_slice);
        assert!(whole.is_cut && whole.headers.is_empty());
        let preview = convert(&record(), Content::Preview, Bytes::copy_from_slice);
        assert_eq!((preview.is_cut, preview.headers.len()), (true, 256));
    }
}
