//! The prefetched batches of one partition, read record by record.

use std::collections::VecDeque;

use tidelog_record::{Batch, DEFAULT_OPENED_BYTES, IntoRecords, Record};
use tidelog_types::advice::HasAdvice;
use tidelog_types::{LeaderEpoch, Offset};

/// Batches in offset order. The first may be partly read.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    waiting: VecDeque<Batch>,
    open: Option<OpenBatch>,
    size_bytes: usize,
    /// The end offset of the last fully read batch, kept until [`Buffer::take_finished`] is called.
    finished: Option<Offset>,
}

#[derive(Debug)]
struct OpenBatch {
    records: IntoRecords,
    left: u32,
    next_offset: Offset,
    epoch: LeaderEpoch,
    size_bytes: usize,
}

/// Error for a batch that does not parse.
#[derive(Debug)]
pub(super) struct CorruptBatch {
    /// The batch's base offset, if the whole batch is unreadable. `None` if only one of its records
    /// is.
    pub(super) at: Option<Offset>,
    pub(super) cause: String,
    /// True if the batch is not damaged, but this program was built without its codec.
    pub(super) lacks_codec: bool,
}

impl Buffer {
    pub(super) fn push(&mut self, batch: Batch) {
        self.size_bytes += batch.bytes().len();
        self.waiting.push_back(batch);
        self.drop_finished();
    }

    /// Returns the next record and its leader epoch, or `None` if the buffer is empty. After an
    /// error the buffer must be dropped.
    pub(super) fn next(&mut self) -> Option<Result<(Record, LeaderEpoch), CorruptBatch>> {
        loop {
            if self.open.is_none() {
                match OpenBatch::new(self.waiting.pop_front()?) {
                    Ok(open) => self.open = Some(open),
                    Err(damage) => return Some(Err(damage)),
                }
            }
            let open = self.open.as_mut()?;
            let epoch = open.epoch;
            let next = open.records.next();
            open.left = next.as_ref().map_or(0, |_| open.left.saturating_sub(1));
            self.drop_finished();
            if let Some(record) = next {
                let damage = |error: tidelog_record::RecordError| CorruptBatch {
                    at: None,
                    cause: error.fact(),
                    lacks_codec: false,
                };
                return Some(record.map(|record| (record, epoch)).map_err(damage));
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_none() && self.waiting.is_empty()
    }

    /// Returns true if a batch is partly read.
    pub(super) fn is_within_batch(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the total size of the batches that are not fully read.
    pub(super) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Returns the offset after the last fully read batch, if a batch was finished since the last
    /// call.
    pub(super) fn take_finished(&mut self) -> Option<Offset> {
        self.finished.take()
    }

    /// Drops the open batch if it is fully read, and then any empty or control batches that follow
    /// it. Otherwise such batches at the end of the log would keep the consumer's position short of
    /// the log end.
    fn drop_finished(&mut self) {
        if let Some(open) = self.open.take_if(|open| open.left == 0) {
            self.size_bytes -= open.size_bytes;
            self.finished = Some(open.next_offset);
        }
        while self.open.is_none()
            && let Some(batch) = self.waiting.pop_front_if(|batch| is_empty(batch))
        {
            self.size_bytes -= batch.bytes().len();
            self.finished = Some(batch.header().last_offset().next());
        }
    }
}

impl OpenBatch {
    fn new(batch: Batch) -> Result<Self, CorruptBatch> {
        let header = batch.header();
        let records = batch.open(DEFAULT_OPENED_BYTES).map_err(|error| CorruptBatch {
            at: Some(header.base_offset),
            cause: error.fact(),
            lacks_codec: header
                .attributes
                .compression()
                .is_some_and(|codec| !codec.is_built_in()),
        })?;
        Ok(Self {
            records: records.into_iter(),
            left: header.record_count,
            next_offset: header.last_offset().next(),
            epoch: header.leader_epoch.unwrap_or_default(),
            size_bytes: batch.bytes().len(),
        })
    }
}

fn is_empty(batch: &Batch) -> bool {
    batch.header().record_count == 0 || batch.header().attributes.is_control()
}
