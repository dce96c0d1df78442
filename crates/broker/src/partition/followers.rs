//! The leader and follower sides of replication for one partition. The streams between brokers are
//! in `replication`.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use tidelog_fair::Party;
use tidelog_log::{Append, BatchToAppend, ReadBatches};
use tidelog_record::Batch;
use tidelog_replica::compaction::emptied;
use tidelog_replica::feed::FetchAttempt;
use tidelog_replica::link::{LinkQuery, LinkReply, LinkWork};
use tidelog_replica::retention::copied_ms;
use tidelog_replica::{FetchResult, FetchedFromLeader, FollowerDurable, FollowerFetch, LogRange, Progress};
use tidelog_types::advice::HasAdvice;
use tidelog_types::{BrokerId, LeaderEpoch, Offset, Refusal};

use super::context::DiskUse;
use super::partition::Partition;
use super::state::{FollowerWaker, State};

/// Maximum size of one partition's replication response, in bytes. A follower fetches only if it
/// has this much disk space. A single batch may be larger.
const RESPONSE_BYTES: usize = 1024 * 1024;
/// Free disk space that a paused follower needs beyond its threshold before it resumes fetching, in
/// bytes. It is the size of two responses, so that the follower does not pause again immediately.
pub(super) const RESUME_BYTES: usize = 2 * RESPONSE_BYTES;

/// Batches being copied from a leader's log to a follower's.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CopiedBatches {
    /// The batches as stored in the leader's log, in offset order.
    pub batches: Vec<Bytes>,
    /// Time at which the leader appended the last batch, in milliseconds since the Unix epoch.
    /// `None` if there is no batch or the leader sent no time.
    pub append_ms: Option<i64>,
}

impl CopiedBatches {
    /// Wraps the batches read for a follower whose log ends at `from`.
    pub(super) fn read(mut read: ReadBatches, from: Offset) -> Self {
        if let Some(first) = read.batches.first_mut()
            && let Some(rest) = rest_of(first, from)
        {
            *first = rest;
        }
        Self {
            batches: read.batches,
            append_ms: read.append_ms,
        }
    }
}

/// If `first` is a batch that compaction emptied and `from` lies inside it, returns the [part of
/// the batch](emptied::rest) from that offset on.
fn rest_of(first: &Bytes, from: Offset) -> Option<Bytes> {
    let batch = Batch::framed(first.clone()).ok()?;
    let rest = emptied::rest(&batch.info(), from).filter(|_| batch.header().record_count == 0)?;
    Some(Batch::header_only(rest.into()).ok()?.into_bytes())
}

/// The state of a replica that a move copies to this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    Copying,
    /// Other partitions are copied first.
    Queued,
    DiskFull,
}

impl Partition {
    /// Returns the state of this replica, which must be a copy.
    pub fn copy_state(&self) -> CopyState {
        if !self.context.hooks.disk().admits(DiskUse::Move, RESUME_BYTES) {
            CopyState::DiskFull
        } else if self.context.copies.is_queued(self.id()) {
            CopyState::Queued
        } else {
            CopyState::Copying
        }
    }

    /// Handles a follower's fetch. If there is no data yet, registers `waker` to be woken when data
    /// arrives.
    pub fn follower_fetch(
        self: &Arc<Self>,
        fetch: &FollowerFetch,
        max_bytes: usize,
        waker: &Weak<dyn FollowerWaker>,
    ) -> Result<FetchAttempt<CopiedBatches>, Refusal> {
        let mut state = self.state.lock();
        self.check_exists(&state)?;
        let (response, effects) = state.replica_mut().follower_fetch(fetch, self.context.now())?;
        let must_wait = fetch.must_wait(&response);
        if response.batches().is_some() {
            // Subscribe the follower's stream before performing the effects, because they may need
            // to wake that stream.
            state.subscribe(waker, must_wait);
        }
        self.perform(&mut state, effects);
        drop(state);
        let Some(&range) = response.batches() else {
            return Ok(FetchAttempt::PartitionResponse(
                response.map(|_| CopiedBatches::default()),
            ));
        };
        if must_wait {
            return Ok(FetchAttempt::Nothing);
        }
        if range.is_empty() {
            return Ok(FetchAttempt::PartitionResponse(
                response.map(|_| CopiedBatches::default()),
            ));
        }
        let store = &self.context.store;
        let cached = store.read_cached(self.local, range.from, range.until, max_bytes);
        Ok(match cached {
            Some(read) if !read.batches.is_empty() => {
                FetchAttempt::PartitionResponse(response.map(|range| CopiedBatches::read(read, range.from)))
            }
            _ => FetchAttempt::OnDisk { range, response },
        })
    }

    /// Reads batches for a follower that are no longer cached.
    pub async fn read_for_follower(
        &self,
        range: LogRange,
        max_bytes: usize,
    ) -> Result<CopiedBatches, Refusal> {
        let read = self
            .read_batches(&Party::Brokers, range.from, range.until, max_bytes)
            .await;
        read.map(|read| CopiedBatches::read(read, range.from))
            .map_err(|error| self.unreadable(&error))
    }

    /// Records a follower's durable offset. A stale report is silently ignored.
    pub fn follower_durable(self: &Arc<Self>, durable: &FollowerDurable) {
        let mut state = self.state.lock();
        if let Ok(effects) = state.replica_mut().follower_durable(durable, self.context.now()) {
            self.perform(&mut state, effects);
        }
    }

    /// Returns the leader epoch and the offsets that a leader reports to its followers, or `None`
    /// if this replica is not the leader.
    pub fn progress(&self) -> Option<Progress> {
        self.state.lock().replica().progress()
    }

    /// Answers a query from the replication link, which asks what this follower needs to send to
    /// `leader`.
    pub fn link_reply(&self, leader: BrokerId, query: LinkQuery) -> LinkReply {
        let mut state = self.state.lock();
        if state.is_deleted() {
            return LinkReply::default();
        }
        if query.is_new {
            state.set_subscribed(false);
            state.resume_fetching();
        }
        // The link to a former leader must not use up a copy's turn.
        let is_own_link = state.replica().follows() == Some(leader);
        let may_fetch = query.fetch && is_own_link && self.may_fetch(&mut state);
        let link_reply = state.replica().link_reply(query);
        LinkReply {
            fetch: link_reply.fetch.filter(|_| may_fetch),
            ..link_reply
        }
    }

    /// True if this follower may fetch now. It must wait while too much data is queued for writing,
    /// while the disk is full, or for its turn as a copy. The partition notifies the replication
    /// link when the wait is over. Even with a full disk, a follower fetches once from each new
    /// leader, so that the leader starts reporting deletions to it.
    fn may_fetch(&self, state: &mut State) -> bool {
        let log = state.replica().log();
        let has_unwritten = log.written_end() < log.log_end();
        let queued = self.context.store.queued_bytes();
        if has_unwritten && queued > self.context.limits.unwritten_fetched_bytes {
            state.defer_fetching();
            return false;
        }
        if state.is_subscribed() && !self.has_room_for(state, RESPONSE_BYTES) {
            self.pause_fetching(state, RESPONSE_BYTES);
            return false;
        }
        self.context.copies.may_fetch(self.id(), self.context.now())
    }

    /// True if the disk has space for `bytes` of replicated data.
    fn has_room_for(&self, state: &State, bytes: usize) -> bool {
        self.context.hooks.disk().admits(state.copies_as(), bytes)
    }

    /// Pauses fetching because the disk is full. The timer checks for free space.
    fn pause_fetching(&self, state: &mut State, bytes: usize) {
        state.await_room(bytes);
        self.context.fetching_paused.store(true, Ordering::Release);
    }

    /// Resumes a follower that paused for lack of disk space, if there is now enough space.
    /// `promised_bytes` is the space already set aside for other resumed followers. Returns the
    /// number of bytes set aside for this follower.
    pub(crate) fn resume_fetching(self: &Arc<Self>, promised_bytes: usize) -> usize {
        let mut state = self.state.lock();
        if !state.resume_fetching() {
            return 0;
        }
        let awaited_bytes = state.awaited_bytes();
        let needed_bytes = awaited_bytes.max(RESUME_BYTES);
        if self.has_room_for(&state, promised_bytes + needed_bytes) {
            self.notify_leader(&state, LinkWork::Fetch);
            needed_bytes
        } else {
            self.pause_fetching(&mut state, awaited_bytes);
            0
        }
    }

    /// True if this replica follows `leader`.
    pub fn follows(&self, leader: BrokerId) -> bool {
        self.state.lock().follows() == Some(leader)
    }

    /// Applies a fetch response from the leader by appending its batches or truncating the log.
    /// Returns true if the follower may fetch again immediately. If it returns false, the partition
    /// notifies the replication link when the next fetch is allowed. After an error, the caller
    /// must fetch again later.
    pub fn append_fetched(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        response: FetchResult<CopiedBatches>,
    ) -> Result<bool, FetchResponseError> {
        let leader_ms = response.batches().and_then(|copied| copied.append_ms);
        let mut response = response.try_map(parse)?;
        let mut state = self.state.lock();
        if state.is_deleted() {
            return Ok(false);
        }
        let size = |batches: &Vec<BatchToAppend>| batches.iter().map(|batch| batch.bytes.len()).sum();
        let bytes: usize = response.batches().map_or(0, size);
        // Check the disk space again, because other partitions may have used it up since this fetch
        // was sent. If there is no room, drop the batches, which will be fetched again, but apply
        // the rest of the response.
        let has_room = bytes == 0 || self.has_room_for(&state, bytes);
        if !has_room {
            response = response.map(|_| Vec::new());
        }
        let has_batches = response.batches().is_some();
        let headers = response
            .as_ref()
            .map(|batches| batches.iter().map(|batch| batch.info).collect::<Vec<_>>());
        let outcome = state.replica_mut().fetched(FetchedFromLeader {
            leader_epoch,
            response: headers.as_ref().map(Vec::as_slice),
            now: self.context.now(),
        })?;
        if has_batches {
            state.set_subscribed(true);
        }
        if let FetchResult::Batches { progress, .. } = &response {
            let (lag, now) = (state.replica().log().lag_behind(*progress), self.context.now());
            let copied_bytes = if has_room { bytes } else { 0 };
            self.context
                .copies
                .fetched(self.id(), copied_bytes as u64, lag, now);
        }
        let batches = response.into_batches().unwrap_or_default();
        if !batches.is_empty() {
            let (epochs, producers) = (outcome.epochs, outcome.producers);
            self.context.hooks.disk().consume(bytes);
            self.context.store.append(Append {
                partition: self.local,
                batches,
                epochs,
                producers,
                aborts: outcome.aborts,
                append_ms: copied_ms(leader_ms, self.context.hooks.clock().append_ms()),
            });
        }
        self.perform(&mut state, outcome.effects);
        if !has_room {
            self.pause_fetching(&mut state, bytes);
        }
        Ok(outcome.may_fetch_on && has_room)
    }
}

/// Reason why a follower rejects a leader's response. Nothing was appended.
#[derive(Debug, thiserror::Error)]
pub enum FetchResponseError {
    /// A batch is corrupt, or is not in the form in which a log stores it.
    #[error("a batch from the leader is invalid: {}", .0.fact())]
    Batch(#[from] tidelog_record::BatchError),
    /// The response does not match the follower's log or epoch.
    #[error(transparent)]
    Invalid(#[from] tidelog_replica::InvalidFetch),
}

fn parse(copied: CopiedBatches) -> Result<Vec<BatchToAppend>, FetchResponseError> {
    let one = |bytes| {
        let batch = Batch::from_log(bytes)?;
        Ok(BatchToAppend {
            info: batch.info(),
            bytes: batch.into_bytes(),
        })
    };
    copied.batches.into_iter().map(one).collect()
}
