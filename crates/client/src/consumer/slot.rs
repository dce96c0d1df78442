//! The state of one consumed partition, called a slot: its position, its prefetched batches, and
//! whether it may be delivered or fetched now.
//!
//! A slot lives from the partition's assignment to its revocation. If the partition is assigned
//! again, it gets a new slot, so that a late response for the old slot is ignored.

use tidelog_record::{Batch, Record};
use tidelog_types::{LeaderEpoch, Offset, TopicId, TopicPartition};
use tokio::time::Instant;

use super::buffer::Buffer;
use super::options::StartAt;
use super::throttled_error::ThrottledError;
use crate::error::{Error, ErrorKind};
use crate::grant::{Grant, Ticket};
use crate::offsets::OffsetAt;
use crate::record::ConsumedRecord;
use crate::wire::session::AssignedPartition;
use std::sync::Arc;

use tidelog_member::marks::Marks;

/// A partition counts as idle after this many consecutive fetch responses that had records only for
/// other partitions.
const IDLE_AFTER: u8 = 3;

/// Determines whether a partition's records may be delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadState {
    /// The partition's records are delivered.
    Reading,
    /// The partition was assigned, but the rebalance listener has not returned yet.
    Arriving,
    /// The partition is being revoked or was lost. No more of its records are delivered.
    Leaving,
}

/// Progress of the lookup of the start offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// The offset is known.
    Known,
    /// A lookup is needed and has not been sent yet.
    Needed(Lookup),
    /// A lookup is in flight.
    InFlight(Lookup),
}

/// The source of the start offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    /// The offset that the group committed.
    Committed,
    /// An offset that the leader looks up in its log.
    Log(OffsetAt),
}

/// A partition that is being consumed.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) partition: TopicPartition,
    /// The topic's id, which distinguishes it from a later topic of the same name.
    pub(super) topic_id: TopicId,
    /// The member's incarnation (which increases each time it must rejoin its group) when the
    /// partition was assigned. `None` without a group.
    pub(super) incarnation: Option<u64>,
    pub(super) read_state: ReadState,
    pub(super) paused: bool,
    /// True while it is not fetched, because it has reached the end of a `recv_until`.
    pub(super) is_parked: bool,
    pub(super) start: Start,
    /// The next record to deliver has at least this offset.
    pub(super) position: Offset,
    /// True if a leader has found or accepted the position. A committed or sought offset may lie
    /// beyond the end of the log.
    pub(super) is_confirmed: bool,
    /// The offset of the next fetch: the first offset that is not buffered.
    pub(super) fetch_offset: Offset,
    /// The newest leader epoch seen in a response (R6).
    pub(super) seen_epoch: Option<LeaderEpoch>,
    /// The epoch of the leader whose records led up to `fetch_offset`.
    pub(super) fetched_in: Option<LeaderEpoch>,
    pub(super) high_watermark: Option<Offset>,
    /// The id of the in-flight fetch for this partition.
    pub(super) in_flight: Option<u64>,
    /// The id of its latest fetch. Ids rise with time.
    pub(super) last_fetch: Option<u64>,
    /// The id of the latest fetch that returned records for it.
    pub(super) last_served: Option<u64>,
    /// Number of consecutive failures.
    pub(super) failures: u32,
    pub(super) not_before: Option<Instant>,
    /// The time at which brokers first reported the partition, or its epoch, as unknown.
    pub(super) unknown_since: Option<Instant>,
    pub(super) marks: Marks,
    /// True if the slot is in the queue of partitions that are ready to deliver.
    pub(super) queued: bool,
    /// True if a new start offset is being looked up because the position was out of range. In that
    /// case, records that were marked earlier stay marked.
    was_reset: bool,
    /// Set during a seek that may keep the marks. True if they wait for tasks.
    keeps_marks: Option<bool>,
    /// True if the log start offset is being looked up after `OFFSET_OUT_OF_RANGE`, to learn
    /// whether the position is before the start or past the end of the log.
    is_out_of_range: bool,
    /// True if the log end offset is being looked up because the group has no committed offset, or
    /// if its offset lies beyond the end of the log. The new position must be committed, so that
    /// any later owner of the partition starts at the same offset.
    pub(super) must_commit_start: bool,
    pub(super) grant: Arc<Grant>,
    /// True if a runner holds the partition on behalf of all its records.
    pub(super) is_for_handlers: bool,
    /// True while the handlers have no room for its records. It is still fetched.
    pub(super) is_held_back: bool,
    /// The metadata of the group's last commit.
    pub(super) committed_metadata: String,
    /// The offset from which to read after a failed transaction, if the group has committed none.
    pub(super) rewound_to: Option<Offset>,
    misses: u8,
    buffer: Buffer,
    /// The error to return after the buffered records. A non-retriable error stops reading.
    failure: Option<ThrottledError>,
}

impl Slot {
    pub(super) fn new(read: AssignedPartition, incarnation: Option<u64>) -> Self {
        Self {
            partition: read.partition,
            topic_id: read.topic_id,
            incarnation,
            read_state: ReadState::Arriving,
            paused: false,
            is_parked: false,
            start: Start::Needed(Lookup::Committed),
            position: Offset::ZERO,
            is_confirmed: false,
            fetch_offset: Offset::ZERO,
            seen_epoch: None,
            fetched_in: None,
            high_watermark: None,
            in_flight: None,
            last_fetch: None,
            last_served: None,
            failures: 0,
            not_before: None,
            unknown_since: None,
            marks: Marks::from(Offset::ZERO),
            queued: false,
            was_reset: false,
            keeps_marks: None,
            is_out_of_range: false,
            must_commit_start: false,
            grant: Arc::default(),
            is_for_handlers: false,
            is_held_back: false,
            committed_metadata: String::new(),
            rewound_to: None,
            misses: 0,
            buffer: Buffer::default(),
            failure: None,
        }
    }

    /// Moves to another offset. Drops the buffered records, the in-flight fetch and any error.
    pub(super) fn seek(&mut self, to: StartAt) {
        (self.keeps_marks, self.must_commit_start) = (None, false);
        self.move_to(to);
    }

    /// Like [`Self::seek`], for the application. See [`Marks::go_back`].
    pub(super) fn seek_with_marks(&mut self, to: StartAt, waits_for_tasks: bool) {
        let has_marks = self.start == Start::Known || self.keeps_marks.is_some();
        self.keeps_marks = has_marks.then_some(waits_for_tasks);
        self.must_commit_start = self.marks.uncommitted_start().is_some();
        self.move_to(to);
    }

    fn move_to(&mut self, to: StartAt) {
        self.drop_buffer();
        self.failure = None;
        self.failures = 0;
        self.not_before = None;
        self.was_reset = false;
        self.is_out_of_range = false;
        match to {
            StartAt::Offset(offset) => self.begin_at(Offset(offset)),
            StartAt::At(at) => self.start = Start::Needed(Lookup::Log(at)),
        }
    }

    /// Goes back to the group's offset, because the delivered records' transaction has failed.
    pub(super) fn rewind(&mut self) {
        let start = self.marks.last_committed();
        self.seek(StartAt::Offset(start.0));
        self.start = Start::Needed(Lookup::Committed);
        self.rewound_to = Some(start);
    }

    /// Goes back because a new leader has other records from `start` on.
    pub(super) fn follow_truncation(&mut self, start: Offset) {
        tracing::warn!(partition = %self.partition, offset = %start, "the partition has lost its newest records; reading on from there");
        self.drop_buffer();
        self.high_watermark = None;
        if start < self.position {
            // A member must not commit past earlier records that it has not processed.
            let committed = self.incarnation.map(|_| self.marks.last_committed());
            self.must_commit_start = committed > Some(start);
            self.begin_at(committed.map_or(start, |committed| committed.min(start)));
        }
    }

    /// Begins to read at an offset.
    pub(super) fn begin_at(&mut self, offset: Offset) {
        self.start = Start::Known;
        (self.is_confirmed, self.fetched_in) = (false, None);
        (self.position, self.fetch_offset) = (offset, offset);
        let keeps_marks = self.keeps_marks.take();
        if self.was_reset && self.marks.begins_at_most(offset) {
            self.marks.skip_to(offset);
        } else if !keeps_marks.is_some_and(|waits_for_tasks| self.marks.go_back(offset, waits_for_tasks)) {
            if !self.marks.is_settled() {
                self.renew_grant();
            }
            self.marks = Marks::from(offset);
        }
        if std::mem::take(&mut self.must_commit_start) {
            self.marks.require_start_commit();
        }
        self.was_reset = false;
        self.recovered();
    }

    /// Ends the delivered records' grant, because their offsets may now come again.
    fn renew_grant(&mut self) {
        let old = std::mem::take(&mut self.grant);
        old.ended.cancel();
        if old.is_leaving() {
            self.grant.leave();
        }
        (self.is_held_back, self.paused) = (false, self.paused && !self.is_held_back);
    }

    /// Requests a new position because the old one is out of range. Buffered records are delivered
    /// first.
    pub(super) fn reset_to(&mut self, at: OffsetAt) {
        self.start = Start::Needed(Lookup::Log(at));
        self.was_reset = true;
    }

    /// Requests the log start offset because the position is out of range.
    pub(super) fn find_log_start(&mut self) {
        self.reset_to(OffsetAt::Earliest);
        self.is_out_of_range = true;
    }

    /// Returns true if the finished lookup was started by `find_log_start`, and clears the flag.
    pub(super) fn take_out_of_range(&mut self) -> bool {
        std::mem::take(&mut self.is_out_of_range)
    }

    /// Drops the buffered records. The response to an in-flight fetch will be ignored.
    pub(super) fn drop_buffer(&mut self) {
        self.buffer = Buffer::default();
        self.in_flight = None;
        self.fetch_offset = self.position;
    }

    /// False if the buffered records are the last before an error or a reset.
    pub(super) fn can_fetch_again(&self) -> bool {
        self.start == Start::Known && !self.is_stopped()
    }

    /// Returns the partition with its topic id.
    pub(super) fn as_assigned(&self) -> AssignedPartition {
        AssignedPartition {
            partition: self.partition.clone(),
            topic_id: self.topic_id,
        }
    }

    pub(super) fn see_epoch(&mut self, epoch: LeaderEpoch) {
        self.seen_epoch = self.seen_epoch.max(Some(epoch));
    }

    /// Sets the error to return after the buffered records. A non-retriable error repeats until a
    /// seek, a retriable one until a fetch succeeds.
    pub(super) fn fail(&mut self, error: Error) {
        match &mut self.failure {
            Some(failure) => failure.renew(error),
            None => self.failure = Some(ThrottledError::new(error)),
        }
    }

    pub(super) fn failure(&self) -> Option<&Error> {
        self.failure.as_ref().map(ThrottledError::error)
    }

    /// Returns true if a non-retriable error has stopped reading.
    fn is_stopped(&self) -> bool {
        let failure = self.failure.as_ref();
        failure.is_some_and(|failure| !failure.error().is_retriable())
    }

    /// If the buffer is empty and the slot's error was reported recently, returns the time at which
    /// the error may be reported again.
    pub(super) fn repeats_at(&self, now: Instant) -> Option<Instant> {
        let failure = self.failure.as_ref().filter(|_| self.buffer.is_empty());
        failure?.waits_until(now)
    }

    pub(super) fn back_off(&mut self, now: Instant) {
        self.failures += 1;
        self.not_before = Some(now + crate::backoff::after(self.failures));
    }

    pub(super) fn succeeded(&mut self) {
        self.unknown_since = None;
        self.recovered();
    }

    /// Resets the backoff, and clears the error if it is retriable.
    fn recovered(&mut self) {
        self.failures = 0;
        self.not_before = None;
        self.failure.take_if(|failure| failure.error().is_retriable());
    }

    /// Returns true if recent fetches returned records. Such partitions are fetched separately from
    /// idle ones.
    pub(super) fn is_busy(&self) -> bool {
        self.misses < IDLE_AFTER
    }

    /// Records a fetch response without records for this partition. `waited` is true if the broker
    /// held the fetch for the full `max_wait`. It is false if the broker responded early because
    /// other partitions had records.
    pub(super) fn missed(&mut self, waited: bool) {
        self.misses = if waited {
            IDLE_AFTER
        } else {
            self.misses.saturating_add(1)
        };
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.buffer.size_bytes()
    }

    /// Returns true if the partition should be fetched now, given a buffer limit of `cap_bytes`.
    pub(super) fn wants_fetch(&self, cap_bytes: usize) -> bool {
        self.read_state == ReadState::Reading
            && self.start == Start::Known
            && !self.paused
            && !self.is_parked
            && !self.is_stopped()
            && self.in_flight.is_none()
            && self.buffer.size_bytes() < cap_bytes
    }

    /// Returns the lookup that is needed before the partition can be fetched, if any.
    pub(super) fn wants_lookup(&self) -> Option<Lookup> {
        match self.start {
            Start::Needed(lookup)
                if self.read_state == ReadState::Reading && !self.is_stopped() && self.buffer.is_empty() =>
            {
                Some(lookup)
            }
            _ => None,
        }
    }

    /// Buffers fetched batches, which come in offset order. Batches that are buffered already are
    /// skipped.
    pub(super) fn append(&mut self, batches: Vec<Batch>) {
        for batch in batches {
            let next = batch.header().last_offset().next();
            if next <= self.fetch_offset {
                continue;
            }
            self.misses = 0;
            self.fetch_offset = next;
            self.buffer.push(batch);
        }
        self.pass_finished();
    }

    /// Returns true if there is a record or an error to deliver.
    pub(super) fn is_ready(&self) -> bool {
        self.read_state == ReadState::Reading
            && !self.paused
            && !self.is_held_back
            && !self.marks.is_full()
            && (!self.buffer.is_empty() || self.failure.is_some())
    }

    /// Returns the next record and advances the position. Once the buffer is empty, returns the
    /// slot's error instead, unless there is none or it was reported too recently.
    pub(super) fn next(&mut self, now: Instant) -> Option<Result<ConsumedRecord, Error>> {
        loop {
            let (record, epoch) = match self.buffer.next() {
                Some(Ok(next)) => next,
                Some(Err(unread)) if unread.lacks_codec => {
                    self.drop_buffer();
                    let place = format!("partition {} at offset {}", self.partition, self.position);
                    self.fail(Error::invalid(unread.cause).context(place));
                    return self.report_failure(now);
                }
                Some(Err(damage)) => {
                    self.corrupt(damage.at.unwrap_or(self.position), &damage.cause);
                    return self.report_failure(now);
                }
                None => {
                    self.pass_finished();
                    return self.report_failure(now);
                }
            };
            let is_new = record.offset >= self.position;
            let is_wanted = is_new && !self.marks.handed_out(record.offset, epoch);
            if is_new {
                self.position = record.offset.next();
            }
            self.pass_finished();
            if is_wanted {
                return Some(Ok(self.consumed(record, epoch)));
            }
        }
    }

    fn consumed(&self, record: Record, epoch: LeaderEpoch) -> ConsumedRecord {
        ConsumedRecord {
            topic: self.partition.topic.clone(),
            topic_id: self.topic_id,
            partition: self.partition.partition.0,
            offset: record.offset.0,
            leader_epoch: epoch.0,
            timestamp_ms: record.timestamp_ms,
            key: record.key,
            value: record.value,
            headers: record.headers,
            ticket: if self.is_for_handlers {
                Ticket::watching(Some(Arc::clone(&self.grant)))
            } else {
                Ticket::holding(&self.grant)
            },
        }
    }

    fn report_failure(&mut self, now: Instant) -> Option<Result<ConsumedRecord, Error>> {
        self.failure.as_mut()?.report(now).map(Err)
    }

    /// Returns true if the position is not known to be within the log, and lies beyond `end`.
    pub(super) fn may_be_beyond(&self, end: Offset) -> bool {
        !self.is_confirmed && self.position > end
    }

    /// Returns true if fetched records wait to be delivered.
    pub(super) fn has_records(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Returns true if a batch is partly read.
    pub(super) fn is_within_batch(&self) -> bool {
        self.buffer.is_within_batch()
    }

    /// Stops reading at damaged data. The error names the offset.
    fn corrupt(&mut self, at: Offset, cause: &str) {
        let error = damaged(&self.partition, at, cause);
        self.drop_buffer();
        self.fail(error);
    }

    /// Moves the position past fully read batches.
    fn pass_finished(&mut self) {
        if let Some(next) = self.buffer.take_finished()
            && next > self.position
        {
            self.position = next;
            self.marks.skip_to(next);
        }
    }
}

/// Returns the error for a batch that fails its checksum or does not parse.
pub(super) fn damaged(partition: &TopicPartition, at: Offset, cause: &str) -> Error {
    let message = format!(
        "partition {partition} is damaged at offset {at}: {cause}; report this to the cluster's operator, or \
         seek to a later offset to skip the damage"
    );
    Error::new(ErrorKind::Corrupt, message)
}

#[cfg(test)]
mod tests {
    use tidelog_record::EmptiedRange;

    use super::*;
    use crate::fake::{assigned, batch, value_at};

    fn slot(at: u64) -> Slot {
        let mut slot = Slot::new(assigned("t", 0), None);
        slot.read_state = ReadState::Reading;
        slot.begin_at(Offset(at));
        slot
    }

    fn drain(slot: &mut Slot) -> Vec<u64> {
        let mut offsets = Vec::new();
        while slot.is_ready()
            && let Some(record) = slot.next(Instant::now())
        {
            offsets.push(record.unwrap().offset);
        }
        offsets
    }

    #[test]
    fn reading_starts_mid_batch_at_position() {
        let mut slot = slot(7);
        slot.append(vec![batch(0, 5), batch(5, 5), batch(10, 2)]);
        assert_eq!(slot.fetch_offset, Offset(12));
        assert_eq!(drain(&mut slot), [7, 8, 9, 10, 11]);
        assert_eq!((slot.position, slot.buffered_bytes()), (Offset(12), 0));
    }

    #[test]
    fn emptied_batches_advance_position() {
        let emptied = |from, to| {
            Batch::header_only(EmptiedRange {
                base_offset: Offset(from),
                last_offset: Offset(to),
                leader_epoch: LeaderEpoch(1),
                max_timestamp_ms: -1,
                producer: None,
            })
            .unwrap()
        };
        let mut slot = slot(0);
        slot.append(vec![emptied(0, 9)]);
        assert_eq!(slot.position, Offset(10));
        slot.append(vec![batch(10, 1), emptied(11, 20)]);
        assert_eq!(drain(&mut slot), [10]);
        assert_eq!(slot.position, Offset(21));
        slot.marks.mark(Offset(10));
        assert_eq!(slot.marks.committable().unwrap().offset, Offset(21));
    }

    #[test]
    fn values_share_batch_buffer() {
        let whole = batch(0, 1);
        let range = whole.bytes().as_ptr_range();
        let mut slot = slot(0);
        slot.append(vec![whole.clone()]);
        let value = slot.next(Instant::now()).unwrap().unwrap().value.unwrap();
        assert!(range.contains(&value.as_ptr()));
        assert_eq!(value, value_at(0));
    }

    #[test]
    fn corruption_is_reported_until_seek() {
        let mut slot = slot(0);
        slot.append(vec![batch(0, 2)]);
        slot.corrupt(Offset(2), "bad");
        assert!(slot.is_ready() && !slot.wants_fetch(1));
        let mut now = Instant::now();
        let error = slot.next(now).unwrap().unwrap_err();
        assert!(
            error.message().contains("t-0") && error.message().contains("offset 2"),
            "{error}"
        );
        assert_eq!(slot.next(now), None, "told a moment ago");
        now = slot.repeats_at(now).unwrap();
        assert_eq!(slot.next(now), Some(Err(error)));
        slot.seek(StartAt::Offset(3));
        assert!(slot.wants_fetch(1) && !slot.is_ready());
    }

    #[test]
    fn retriable_error_repeats_while_fetching_continues() {
        let unknown = || {
            let code = tidelog_types::ErrorCode::UnknownTopicOrPartition;
            Error::new(ErrorKind::Refused(code), "nobody knows it")
        };
        let mut slot = slot(0);
        slot.append(vec![batch(0, 1)]);
        slot.fail(unknown());
        assert!(slot.wants_fetch(1 << 20), "it is tried again");
        let mut now = Instant::now();
        assert_eq!(slot.next(now).unwrap().unwrap().offset, 0);
        for _ in 0..3 {
            assert_eq!(slot.next(now), Some(Err(unknown())));
            slot.fail(unknown());
            assert_eq!(slot.next(now), None);
            now = slot.repeats_at(now).unwrap();
        }
        slot.succeeded();
        slot.append(vec![batch(1, 1)]);
        assert_eq!(drain(&mut slot), [1]);
        assert!(!slot.is_ready());
    }
}
