//! The set of partitions that a consumer reads. They take turns delivering records, round-robin.
//!
//! This module does no I/O. It takes in fetch responses and returns records. [`super::plan`]
//! decides what to fetch, and [`super::shared`] adds locking and task wake-ups.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

use tidelog_record::Batch;
use tidelog_types::{LeaderEpoch, Offset, TopicId, TopicPartition};
use tokio::time::Instant;

use super::Ends;
use super::options::{FetchOptions, StartAt};
use super::slot::{Lookup, ReadState, Slot, Start};
use crate::error::{Error, Result};
use crate::offsets::OffsetAt;
use crate::record::ConsumedRecord;
use crate::wire::session::AssignedPartition;
use tidelog_member::covers::Inputs;
use tidelog_member::marks::Committable;

/// Maximum size of [`Slots::left_unsettled`].
const MAX_LEFT_UNSETTLED: usize = 10_000;

/// Size at which no further record is handed out in the same call. Prefetching counts compressed
/// bytes, so it does not bound this.
const MANY_BYTES: usize = 4 * 1024 * 1024;

/// Identifies a slot. Ids are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SlotId(pub(super) u64);

/// A fetch response for one partition, with its checksums verified.
#[derive(Debug)]
pub(super) struct VerifiedFetch {
    pub(super) leader_epoch: LeaderEpoch,
    /// The offset at which that leader's records begin. Older brokers do not send it.
    pub(super) epoch_start: Option<Offset>,
    pub(super) high_watermark: Offset,
    pub(super) batches: Vec<Batch>,
    /// Offset and cause of the first corrupt batch. Later batches were dropped.
    pub(super) damaged: Option<(Offset, String)>,
}

/// The result of taking the next record from the partitions.
#[derive(Debug, Default)]
pub(super) struct NextRecord {
    /// A record, or a partition's error.
    pub(super) record: Option<Result<ConsumedRecord>>,
    /// True if taking the record made room for another fetch.
    pub(super) should_fetch: bool,
    /// If there is nothing to deliver, the time at which a throttled error is due again.
    pub(super) repeats_at: Option<Instant>,
}

/// The metadata of the commits that follow marks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitMetadata {
    Empty,
    /// The finished records beyond the offset. The partition's next owner skips them.
    Ranges,
    /// [`FROM_STORE`].
    FromStore,
}

/// Shows that an offset only mirrors the application's own, and so was not set by a reset.
pub(super) const FROM_STORE: &str = "tidelog:stored";

/// The partitions that a consumer reads.
#[derive(Debug)]
pub(super) struct Slots {
    pub(super) options: FetchOptions,
    pub(super) by_id: BTreeMap<SlotId, Slot>,
    by_name: HashMap<TopicPartition, SlotId>,
    next_id: u64,
    /// Round-robin queue of the partitions that have a record or an error to deliver. The first
    /// partition stays at the front until its current batch is fully delivered.
    ready: VecDeque<SlotId>,
    /// The partitions that may need a fetch or a lookup. The next call to `plan` looks only at
    /// these.
    pub(super) todo: BTreeSet<SlotId>,
    buffered_bytes: usize,
    /// Bytes reserved for the responses of in-flight fetches.
    pub(super) reserved_bytes: usize,
    /// True if a fetch was postponed because there was no room for its response.
    pub(super) starved: bool,
    /// The partitions that gave up their memory at their end offsets.
    parked: Vec<SlotId>,
    /// True if the application commits, or an offset beyond the end of a log must be replaced.
    pub(super) commits: bool,
    /// Set while the member is out of its group for lack of polls, if it left records uncommitted.
    pub(super) lost_marks: Option<Error>,
    /// The subscribed topics that existed when the member was built, if it starts at the log end.
    /// It reads any other topic from its beginning.
    pub(super) older_topics: Option<HashSet<TopicId>>,
    /// True if other tasks mark records, so that a poll does not show that earlier ones are done.
    pub(super) has_marker: bool,
    /// True if transactions commit the offsets.
    pub(super) is_transactional: bool,
    pub(super) inputs: Inputs,
    pub(super) metadata: CommitMetadata,
    /// The last failure of the application's lookup of start offsets.
    pub(super) store_failure: Option<String>,
    /// A subscribed topic that does not exist.
    pub(super) unknown_topic: Option<String>,
    /// The number of times that a partition began to leave, was removed or was rewound.
    pub(super) departures: u64,
    /// The topic id of each partition that was taken away while a record was unmarked.
    pub(super) left_unsettled: BTreeMap<TopicPartition, TopicId>,
}

impl Slots {
    pub(super) fn new(options: FetchOptions) -> Self {
        Self {
            options,
            by_id: BTreeMap::new(),
            by_name: HashMap::new(),
            next_id: 0,
            ready: VecDeque::new(),
            todo: BTreeSet::new(),
            buffered_bytes: 0,
            reserved_bytes: 0,
            starved: false,
            parked: Vec::new(),
            commits: false,
            lost_marks: None,
            older_topics: None,
            has_marker: false,
            is_transactional: false,
            inputs: Inputs::default(),
            metadata: CommitMetadata::Empty,
            store_failure: None,
            unknown_topic: None,
            departures: 0,
            left_unsettled: BTreeMap::new(),
        }
    }

    /// Adds a partition. Its records are delivered after [`Self::begin`] is called.
    pub(super) fn add(&mut self, read: AssignedPartition, incarnation: Option<u64>) -> SlotId {
        let id = SlotId(self.next_id);
        self.next_id += 1;
        let partition = &read.partition;
        debug_assert!(
            !self.by_name.contains_key(partition),
            "partition {partition} is assigned twice"
        );
        self.by_name.insert(partition.clone(), id);
        self.by_id.insert(id, Slot::new(read, incarnation));
        id
    }

    /// Begins to read a partition: at `from`, or else at the offset that the group committed.
    pub(super) fn begin(&mut self, id: SlotId, from: Option<StartAt>) {
        if let Some(slot) = self.by_id.get_mut(&id)
            && slot.read_state == ReadState::Arriving
        {
            slot.read_state = ReadState::Reading;
            if let Some(from) = from {
                slot.seek(from);
            }
            self.todo.insert(id);
        }
    }

    /// Begins to read a partition at the application's own offset, and has that committed.
    pub(super) fn begin_stored(&mut self, id: SlotId, stored: Option<(u64, Option<LeaderEpoch>)>) {
        if self
            .by_id
            .get(&id)
            .is_some_and(|slot| slot.read_state == ReadState::Arriving)
        {
            let from = stored.map_or(StartAt::At(OffsetAt::Earliest), |(next, _)| next.into());
            self.begin(id, Some(from));
            self.with(id, |slot| match stored {
                Some((_, epoch)) => {
                    slot.fetched_in = epoch;
                    slot.marks.require_start_commit();
                }
                None => slot.must_commit_start = true,
            });
        }
    }

    /// Stops fetching a partition and delivering its records. Its marks are kept until it is
    /// removed.
    pub(super) fn leave(&mut self, id: SlotId) {
        self.departures += 1;
        self.with(id, |slot| {
            slot.read_state = ReadState::Leaving;
            slot.grant.leave();
            slot.drop_buffer();
        });
    }

    /// Stops delivering these partitions. They keep at most half of the memory for prefetching, so
    /// that the others go on. Their other records are fetched again.
    pub(super) fn pause(&mut self, ids: &[SlotId]) {
        let paused = self.by_id.values().filter(|slot| slot.paused);
        let mut held_bytes: usize = paused.map(Slot::buffered_bytes).sum();
        let most_bytes = self.options.budget_bytes() / 2;
        for id in ids {
            self.with(*id, |slot| {
                if !std::mem::replace(&mut slot.paused, true) {
                    slot.in_flight = None;
                    if held_bytes + slot.buffered_bytes() > most_bytes && slot.can_fetch_again() {
                        slot.drop_buffer();
                    }
                    held_bytes += slot.buffered_bytes();
                }
            });
        }
    }

    /// Removes a partition and its buffered records.
    pub(super) fn remove(&mut self, id: SlotId) {
        if let Some(slot) = self.by_id.remove(&id) {
            self.buffered_bytes -= slot.buffered_bytes();
            self.by_name.remove(&slot.partition);
            self.todo.remove(&id);
            self.ready.retain(|ready| *ready != id);
            self.departures += 1;
            self.inputs.lost(&slot.marks);
            slot.grant.ended.cancel();
            if !slot.marks.is_settled() {
                if self.left_unsettled.len() >= MAX_LEFT_UNSETTLED {
                    self.left_unsettled.pop_first();
                }
                self.left_unsettled.insert(slot.partition, slot.topic_id);
            }
        }
    }

    pub(super) fn id(&self, partition: &TopicPartition) -> Option<SlotId> {
        self.by_name.get(partition).copied()
    }

    /// Returns a partition's slot id if the slot belongs to `topic_id`.
    pub(super) fn id_of(&self, partition: &TopicPartition, topic_id: TopicId) -> Option<SlotId> {
        let id = self.id(partition)?;
        (self.by_id.get(&id)?.topic_id == topic_id).then_some(id)
    }

    pub(super) fn get(&self, partition: &TopicPartition) -> Option<&Slot> {
        self.by_id.get(&self.id(partition)?)
    }

    #[cfg(test)]
    pub(super) fn get_mut(&mut self, partition: &TopicPartition) -> Option<&mut Slot> {
        self.by_id.get_mut(&self.by_name.get(partition).copied()?)
    }

    /// Returns the owned partitions that were assigned to the member in the given incarnation.
    pub(super) fn owned(&self, incarnation: u64) -> BTreeSet<AssignedPartition> {
        let of_incarnation = self
            .by_id
            .values()
            .filter(|slot| slot.incarnation == Some(incarnation));
        of_incarnation.map(Slot::as_assigned).collect()
    }

    /// Returns true if the slot still exists and was assigned to the member in the given
    /// incarnation.
    pub(super) fn is_of_incarnation(&self, id: SlotId, incarnation: u64) -> bool {
        let slot = self.by_id.get(&id);
        slot.is_some_and(|slot| slot.incarnation == Some(incarnation))
    }

    /// Changes a slot, then updates the buffered byte count, the ready queue and `todo`.
    pub(super) fn with<T>(&mut self, id: SlotId, change: impl FnOnce(&mut Slot) -> T) -> Option<T> {
        let slot = self.by_id.get_mut(&id)?;
        let before = slot.buffered_bytes();
        let value = change(slot);
        self.buffered_bytes = self.buffered_bytes - before + slot.buffered_bytes();
        if slot.is_ready() && !slot.queued {
            slot.queued = true;
            self.ready.push_back(id);
        }
        self.todo.insert(id);
        Some(value)
    }

    /// Returns the next record. Records come from one partition until its current batch ends, and
    /// then from the next partition. If `ends` is given, only records below those end offsets are
    /// returned.
    pub(super) fn hand_out(&mut self, ends: Option<&Ends>, now: Instant) -> NextRecord {
        let mut next = NextRecord {
            should_fetch: ends.is_none() && self.park(None),
            ..NextRecord::default()
        };
        while next.record.is_none() {
            match self.next_in_turn(ends, now) {
                Ok(id) => next.should_fetch |= self.read(id, |slot| next.record = slot.next(now)),
                Err(repeats_at) => {
                    next.should_fetch |= self.park(ends);
                    return NextRecord { repeats_at, ..next };
                }
            }
        }
        next
    }

    /// If the records beyond `ends` have taken the memory that other partitions need, drops them,
    /// and fetches those partitions no more while they are at their ends. Returns true if that has
    /// changed any partition.
    fn park(&mut self, ends: Option<&Ends>) -> bool {
        let is_active = |id: &mut SlotId| self.by_id.get(id).is_none_or(|slot| !is_at_end(slot, ends));
        let mut changed: Vec<_> = self.parked.extract_if(.., is_active).collect();
        if self.starved && ends.is_some() {
            let full = self
                .by_id
                .iter()
                .filter(|(_, slot)| slot.has_records() && slot.can_fetch_again() && is_at_end(slot, ends));
            let full: Vec<_> = full.map(|(id, _)| *id).collect();
            self.parked.extend(&full);
            changed.extend(full);
        }
        for id in &changed {
            self.with(*id, |slot| {
                slot.is_parked = is_at_end(slot, ends);
                if slot.is_parked {
                    slot.drop_buffer();
                }
            });
        }
        !changed.is_empty()
    }

    /// Adds the records that [`Self::hand_out`] would return next, until there are `limit` or
    /// [`MANY_BYTES`], or a partition's error is next. Returns true if that made room for another
    /// fetch.
    pub(super) fn hand_out_more(
        &mut self,
        records: &mut Vec<ConsumedRecord>,
        limit: usize,
        ends: Option<&Ends>,
        now: Instant,
    ) -> bool {
        let mut should_fetch = false;
        let mut bytes: usize = records.iter().map(decoded_bytes).sum();
        let is_full = |count, bytes| count >= limit || bytes >= MANY_BYTES;
        while !is_full(records.len(), bytes)
            && let Ok(id) = self.next_in_turn(ends, now)
            && self.by_id[&id].has_records()
        {
            should_fetch |= self.read(id, |slot| {
                let end = ends.and_then(|ends| ends.get(&slot.partition));
                // The slot keeps an error that it meets here, and repeats it.
                while let Some(Ok(record)) = slot.next(now) {
                    bytes += decoded_bytes(&record);
                    records.push(record);
                    let has_ended = end.is_some_and(|end| has_reached(slot, *end));
                    if is_full(records.len(), bytes)
                        || has_ended
                        || !slot.is_within_batch()
                        || !slot.is_ready()
                    {
                        break;
                    }
                }
            });
        }
        should_fetch
    }

    /// Passes up to `limit` records to `take`. A partition is held back once that returns false.
    /// The result has no record, but may have a partition's error.
    pub(super) fn hand_out_each(
        &mut self,
        mut limit: usize,
        now: Instant,
        mut take: impl FnMut(SlotId, ConsumedRecord) -> bool,
    ) -> NextRecord {
        let mut next = NextRecord::default();
        while next.record.is_none() {
            let id = match self.next_in_turn(None, now) {
                Ok(_) if limit == 0 => Err(Some(now)),
                turn => turn,
            };
            let Ok(id) = id.inspect_err(|at| next.repeats_at = *at) else {
                break;
            };
            next.should_fetch |= self.read(id, |slot| {
                slot.is_for_handlers = true;
                while let Some(record) = slot.next(now) {
                    match record {
                        Ok(record) => slot.is_held_back = !take(id, record),
                        Err(error) => return next.record = Some(Err(error)),
                    }
                    limit -= 1;
                    if limit == 0 || slot.is_held_back || !slot.is_within_batch() {
                        return;
                    }
                }
            });
        }
        next
    }

    /// Moves a partition that has something to deliver to the front of the line. If there is none,
    /// returns the time at which a throttled error is due again.
    fn next_in_turn(&mut self, ends: Option<&Ends>, now: Instant) -> Result<SlotId, Option<Instant>> {
        let mut passed = 0;
        let mut repeats_at: Option<Instant> = None;
        while let Some(id) = self.ready.front().copied()
            && passed < self.ready.len()
        {
            let Some(slot) = self.by_id.get_mut(&id) else {
                self.ready.pop_front();
                continue;
            };
            if !slot.is_ready() {
                slot.queued = false;
                self.ready.pop_front();
                continue;
            }
            let repeats = slot.repeats_at(now);
            if repeats.is_none() && !is_at_end(slot, ends) {
                return Ok(id);
            }
            repeats_at = [repeats_at, repeats].into_iter().flatten().min();
            passed += 1;
            self.ready.rotate_left(1);
        }
        Err(repeats_at)
    }

    /// Lets `read` take records from the partition at the front of the line. Returns true if that
    /// made room for another fetch.
    fn read(&mut self, id: SlotId, read: impl FnOnce(&mut Slot)) -> bool {
        let Some(slot) = self.by_id.get_mut(&id) else {
            return false;
        };
        let before = slot.buffered_bytes();
        read(slot);
        let freed = before - slot.buffered_bytes();
        self.buffered_bytes -= freed;
        let cap = self.options.max_partition_bytes as usize;
        let has_room = before >= cap && slot.buffered_bytes() < cap;
        let should_fetch = freed > 0 && (has_room || self.starved || slot.wants_lookup().is_some());
        if should_fetch {
            self.todo.insert(id);
        }
        if !slot.is_within_batch() {
            self.ready.rotate_left(1);
        }
        should_fetch
    }

    /// Returns true if every partition has reached its offset in `ends`.
    pub(super) fn have_reached(&self, ends: &Ends) -> bool {
        ends.iter()
            .all(|(partition, end)| self.get(partition).is_none_or(|slot| has_reached(slot, *end)))
    }

    /// Buffers one partition's fetch response, unless that fetch has been superseded. Returns
    /// false in that case, and if the response showed a truncation.
    pub(super) fn fetched(&mut self, id: SlotId, fetch_id: u64, fetched: VerifiedFetch) -> bool {
        let reset = |slot: &mut Slot| {
            if slot.in_flight != Some(fetch_id) {
                return false;
            }
            slot.in_flight = None;
            slot.see_epoch(fetched.leader_epoch);
            if let Some(start) = fetched.epoch_start.filter(|start| *start < slot.fetch_offset)
                && slot.fetched_in.is_some_and(|epoch| epoch < fetched.leader_epoch)
            {
                slot.follow_truncation(start);
                return false;
            }
            slot.high_watermark = slot.high_watermark.max(Some(fetched.high_watermark));
            slot.is_confirmed = true;
            slot.succeeded();
            if fetched.batches.is_empty() {
                slot.missed(true);
            } else {
                (slot.last_served, slot.fetched_in) = (Some(fetch_id), Some(fetched.leader_epoch));
            }
            slot.append(fetched.batches);
            if let Some((at, cause)) = fetched.damaged {
                slot.fail(super::slot::damaged(&slot.partition, at, &cause));
            }
            true
        };
        self.with(id, reset) == Some(true)
    }

    /// Clears the partition's in-flight fetch so that it can be fetched again. Used when the
    /// response omitted the partition, or will never arrive.
    pub(super) fn release_fetch(&mut self, id: SlotId, fetch_id: u64, answered: bool) {
        self.with(id, |slot| {
            if slot.in_flight == Some(fetch_id) {
                slot.in_flight = None;
                if answered {
                    slot.missed(false);
                }
            }
        });
    }

    /// Handles a refused fetch for one partition. `retry_now` is true if the refusal named another
    /// leader.
    pub(super) fn refused(&mut self, id: SlotId, fetch_id: u64, error: Error, now: Instant, retry_now: bool) {
        let options = self.options.clone();
        self.with(id, |slot| {
            if slot.in_flight == Some(fetch_id) {
                slot.in_flight = None;
                super::errors::handle_refusal(slot, error, &options, now, retry_now);
            }
        });
    }

    /// Fails each partition for which `gone` returns an error, meaning that its topic was deleted.
    /// Buffered records are delivered before the error. Partitions of a group member are skipped,
    /// because the coordinator revokes them instead.
    pub(super) fn fail_deleted_topics(&mut self, gone: impl Fn(&Slot) -> Option<Error>) {
        let ids: Vec<SlotId> = self.by_id.keys().copied().collect();
        for id in ids {
            let why = self
                .by_id
                .get(&id)
                .filter(|slot| slot.incarnation.is_none())
                .and_then(&gone);
            if let Some(why) = why {
                self.with(id, |slot| slot.fail(why));
            }
        }
    }

    /// Begins to read at the offset that a lookup found.
    pub(super) fn on_lookup_result(
        &mut self,
        id: SlotId,
        lookup: Lookup,
        offset: Offset,
        epoch: Option<LeaderEpoch>,
    ) {
        let options = self.options.clone();
        let mut replaces_commit = false;
        self.with(id, |slot| {
            if slot.start != Start::InFlight(lookup) {
                return;
            }
            if let Some(epoch) = epoch {
                slot.see_epoch(epoch);
            }
            if slot.take_out_of_range() {
                replaces_commit = slot.incarnation.is_some() && slot.fetch_offset >= offset;
                super::errors::reset_out_of_range(slot, offset, &options);
            } else {
                slot.begin_at(offset);
                slot.is_confirmed = lookup != Lookup::Committed;
            }
        });
        self.commits |= replaces_commit;
    }

    /// Returns the offsets to commit for the partitions in `of`, or for all partitions if it is
    /// `None`. Uncommitted start offsets are included only if the application has ever marked a
    /// record, or if it commits. There are none if transactions commit the offsets.
    pub(super) fn committable(
        &self,
        of: Option<&BTreeSet<SlotId>>,
    ) -> Vec<(SlotId, AssignedPartition, Committable)> {
        if self.is_transactional {
            return Vec::new();
        }
        let commits = self.uses_commits();
        let of_slot = |slot: &Slot| {
            let start = || slot.marks.uncommitted_start().filter(|_| commits);
            let ranges = || {
                let at = (self.metadata == CommitMetadata::Ranges).then(|| slot.marks.at_frontier());
                at.filter(|at| self.metadata_at(slot, at.offset) != slot.committed_metadata)
            };
            slot.marks.committable().or_else(start).or_else(ranges)
        };
        let wanted = |id: &SlotId| of.is_none_or(|of| of.contains(id));
        self.by_id
            .iter()
            .filter(|(id, _)| wanted(id))
            .filter_map(|(id, slot)| Some((*id, slot.as_assigned(), of_slot(slot)?)))
            .collect()
    }

    /// Returns the metadata with which to commit an offset.
    pub(super) fn metadata_at(&self, slot: &Slot, offset: Offset) -> String {
        match self.metadata {
            CommitMetadata::Empty => String::new(),
            CommitMetadata::Ranges => slot.marks.metadata_at(offset),
            CommitMetadata::FromStore => FROM_STORE.to_owned(),
        }
    }

    /// Returns the start offsets that the group lacks, unless the application never commits.
    pub(super) fn uncommitted_starts(&self) -> Vec<(SlotId, AssignedPartition, Committable)> {
        let start = |(id, slot): (&SlotId, &Slot)| {
            slot.marks.uncommitted_start()?;
            let start = Committable {
                offset: slot.marks.last_committed(),
                leader_epoch: None,
            };
            Some((*id, slot.as_assigned(), start))
        };
        let commits = self.is_transactional || self.uses_commits();
        self.by_id.iter().filter(|_| commits).filter_map(start).collect()
    }

    fn uses_commits(&self) -> bool {
        self.commits || self.by_id.values().any(|slot| slot.marks.any())
    }

    /// Returns the number of bytes available for new fetches.
    pub(super) fn room_bytes(&self) -> usize {
        let taken = self.buffered_bytes + self.reserved_bytes;
        self.options.budget_bytes().saturating_sub(taken)
    }

    #[cfg(test)]
    pub(super) fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }
}

/// A position beyond `end` counts once a fetch has confirmed it. A paused partition is not fetched.
fn has_reached(slot: &Slot, end: u64) -> bool {
    slot.start == Start::Known && slot.position.0 >= end && (slot.paused || !slot.may_be_beyond(Offset(end)))
}

pub(crate) fn decoded_bytes(record: &ConsumedRecord) -> usize {
    let headers = record.headers.iter();
    let headers = headers.map(|header| 2 + header.key.len() + header.value.map_or(0, <[u8]>::len));
    let length = |part: &Option<bytes::Bytes>| part.as_ref().map_or(0, bytes::Bytes::len);
    size_of::<ConsumedRecord>() + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

fn is_at_end(slot: &Slot, ends: Option<&Ends>) -> bool {
    ends.and_then(|ends| ends.get(&slot.partition))
        .is_some_and(|end| has_reached(slot, *end))
}

#[cfg(test)]
mod tests;
