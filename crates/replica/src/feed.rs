//! The leader's side of one follower's replication stream.
//!
//! 1. The feed stores one pending fetch per partition ([`Feed::fetch`]). The driver takes a fetch
//!    ([`Feed::next_fetch`]), runs it against the partition, and reports the result
//!    ([`Feed::tried`]).
//! 2. If there is nothing to send, the fetch waits until the partition signals new data
//!    ([`Feed::ready`]).
//! 3. Batches that are no longer in memory are read in the background, so that a partition that is
//!    catching up does not delay the others. Disk reads have a byte budget. A fetch that would
//!    exceed the budget is deferred until earlier responses have been sent.
//! 4. Responses are combined into one message ([`Feed::message`]), up to a size limit. High
//!    watermark updates are piggybacked on that message, or sent on their own after a short delay.
//!
//! A multi-threaded driver keeps the feed behind a mutex. It must not call a partition while
//! holding that mutex, because partitions call [`Feed::ready`] and [`Feed::progressed`] under their
//! own locks. Time is passed in as the duration since an arbitrary fixed moment.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tidelog_types::limits::{MAX_GRPC_MESSAGE_BYTES, MAX_MAX_MESSAGE_BYTES};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, LeaderEpoch, TopicIdPartition};

use crate::fetch_result::{FetchResult, LogRange};
use crate::messages::FollowerFetch;

/// Size and delay limits for one follower's stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of one partition's response, in bytes. At least one batch is always sent.
    pub partition_bytes: usize,
    /// Maximum size of a message, in bytes. The last partition's response may exceed it.
    pub message_bytes: usize,
    /// Maximum memory for disk reads that are in progress or whose responses are not sent yet, in
    /// bytes. At this limit, further fetches that need the disk are deferred.
    pub read_bytes: usize,
    /// Maximum time that a high watermark update waits for a response to piggyback on.
    pub progress_delay: Duration,
}

impl Limits {
    /// The limits that a broker uses.
    pub const DEFAULT: Self = Self {
        partition_bytes: 1024 * 1024,
        message_bytes: 8 * 1024 * 1024,
        read_bytes: 16 * 1024 * 1024,
        progress_delay: Duration::from_millis(20),
    };
}

const _: () = assert!(
    Limits::DEFAULT.message_bytes + 2 * MAX_MAX_MESSAGE_BYTES as usize <= MAX_GRPC_MESSAGE_BYTES,
    "a replication message must have room for a batch of the maximum size"
);

/// The result of running a follower's fetch against a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchAttempt<B> {
    /// A response that is ready to send, including its batches.
    PartitionResponse(FetchResult<B>),
    /// A response whose batches are no longer in memory and must be read from disk.
    OnDisk {
        /// The range to read.
        range: LogRange,
        /// The rest of the response.
        response: FetchResult<LogRange>,
    },
    /// No data yet. The partition signals when that changes.
    Nothing,
}

/// A disk read for the driver to perform. Report the result with [`Feed::read`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskRead {
    pub partition: TopicIdPartition,
    /// The range to read, up to [`Limits::partition_bytes`].
    pub range: LogRange,
    leader_epoch: LeaderEpoch,
    response: FetchResult<LogRange>,
}

/// The response to one partition's fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionResponse<B> {
    pub partition: TopicIdPartition,
    /// The leader epoch of the fetch.
    pub leader_epoch: LeaderEpoch,
    /// The fetch result, or the error code if the fetch is refused.
    pub result: Result<FetchResult<B>, ErrorCode>,
}

/// One message to the follower.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message<B> {
    /// Responses to fetches.
    pub responses: Vec<PartitionResponse<B>>,
    /// Partitions whose current high watermark the follower does not know yet. The driver looks up
    /// the current offsets of each. If that yields nothing and there are no responses either, it
    /// does not send the message.
    pub progressed: Vec<TopicIdPartition>,
}

/// One follower's pending fetches and the responses that are ready for it. `B` holds the batches of
/// a response.
#[derive(Debug)]
pub struct Feed<B> {
    limits: Limits,
    size_of: fn(&B) -> usize,
    /// Pending fetches, one per partition.
    pending: BTreeMap<TopicIdPartition, FollowerFetch>,
    /// Partitions whose fetch may be able to complete.
    ready: Queue,
    /// Partitions whose fetch needs the disk, deferred while the read budget is used up.
    deferred: Queue,
    /// Responses whose disk read has finished.
    finished: VecDeque<PartitionResponse<B>>,
    /// Total size of the responses in `finished`, plus the maximum size of the disk reads in
    /// progress.
    reading_bytes: usize,
    /// Responses for the next message.
    responses: Vec<PartitionResponse<B>>,
    response_bytes: usize,
    /// Partitions whose current high watermark the follower does not know.
    progressed: BTreeSet<TopicIdPartition>,
    /// Time at which `progressed` is sent even without a response to piggyback on.
    flush_at: Option<Duration>,
    /// True if the partition returned by the last `next_fetch` call was removed from `progressed`.
    /// The partition is put back unless its fetch yields a response with batches, because only such
    /// a response carries the high watermark.
    was_progressed: bool,
}

/// A FIFO queue of partitions without duplicates.
#[derive(Debug, Default)]
struct Queue {
    order: VecDeque<TopicIdPartition>,
    queued: BTreeSet<TopicIdPartition>,
}

impl<B> Feed<B> {
    /// Creates the feed of a newly opened stream. `size_of` returns the size that batches take in a
    /// message, in bytes.
    pub fn new(limits: Limits, size_of: fn(&B) -> usize) -> Self {
        Self {
            limits,
            size_of,
            pending: BTreeMap::new(),
            ready: Queue::default(),
            deferred: Queue::default(),
            finished: VecDeque::new(),
            reading_bytes: 0,
            responses: Vec::new(),
            response_bytes: 0,
            progressed: BTreeSet::new(),
            flush_at: None,
            was_progressed: false,
        }
    }

    /// Adds a fetch from the follower. It replaces any pending fetch of the same partition.
    pub fn fetch(&mut self, partition: TopicIdPartition, fetch: FollowerFetch) {
        self.pending.insert(partition, fetch);
        self.ready.push(partition);
    }

    /// Signals that the pending fetch of this partition can now complete.
    pub fn ready(&mut self, partition: TopicIdPartition) {
        self.ready.push(partition);
    }

    /// Signals that the partition's high watermark moved. Returns true if [`Self::next_wake`] may
    /// have changed.
    pub fn progressed(&mut self, partition: TopicIdPartition, now: Duration) -> bool {
        self.progressed.insert(partition);
        let is_first = self.flush_at.is_none();
        self.flush_at.get_or_insert(now + self.limits.progress_delay);
        is_first
    }

    /// Returns the next fetch to try, or `None` if no fetch is ready or the next message is full.
    /// The driver runs the fetch against its partition without holding the feed's lock, and then
    /// calls [`Self::tried`]. Once this returns `None`, the driver takes the message.
    pub fn next_fetch(&mut self) -> Option<(TopicIdPartition, FollowerFetch)> {
        while self.has_room()
            && let Some(response) = self.finished.pop_front()
        {
            self.reading_bytes -= self.size(&response);
            self.add(response);
        }
        if !self.has_room() {
            return None;
        }
        while let Some(partition) = self.next_ready() {
            if let Some(fetch) = self.pending.remove(&partition) {
                self.was_progressed = self.progressed.remove(&partition);
                return Some((partition, fetch));
            }
        }
        None
    }

    /// Reports the result for the fetch that [`Self::next_fetch`] returned. Returns a disk read if
    /// one is needed.
    pub fn tried(
        &mut self,
        partition: TopicIdPartition,
        fetch: FollowerFetch,
        attempt: Result<FetchAttempt<B>, ErrorCode>,
    ) -> Option<DiskRead> {
        let leader_epoch = fetch.leader_epoch;
        let carries_progress =
            matches!(&attempt, Ok(FetchAttempt::PartitionResponse(response)) if response.batches().is_some());
        if std::mem::take(&mut self.was_progressed) && !carries_progress {
            self.progressed.insert(partition);
        }
        let result = match attempt {
            Ok(FetchAttempt::Nothing) => {
                self.keep(partition, fetch);
                return None;
            }
            Ok(FetchAttempt::OnDisk { range, response }) if self.may_read() => {
                self.reading_bytes += self.limits.partition_bytes;
                return Some(DiskRead {
                    partition,
                    range,
                    leader_epoch,
                    response,
                });
            }
            Ok(FetchAttempt::OnDisk { .. }) => {
                if !mutant::is_on(Mutant::DropDeferredFetch) {
                    self.keep(partition, fetch);
                    self.deferred.push(partition);
                }
                return None;
            }
            Ok(FetchAttempt::PartitionResponse(response)) => Ok(response),
            Err(code) => Err(code),
        };
        self.add(PartitionResponse {
            partition,
            leader_epoch,
            result,
        });
        None
    }

    /// Reports the result of a disk read.
    pub fn read(&mut self, read: DiskRead, batches: Result<B, ErrorCode>) {
        let response = PartitionResponse {
            partition: read.partition,
            leader_epoch: read.leader_epoch,
            result: batches.map(|batches| read.response.map(|_| batches)),
        };
        self.reading_bytes = self.reading_bytes - self.limits.partition_bytes + self.size(&response);
        self.finished.push_back(response);
    }

    /// Returns the next message, if there are responses or if high watermark updates have waited
    /// long enough.
    pub fn message(&mut self, now: Duration) -> Option<Message<B>> {
        let is_due = self.flush_at.take_if(|at| *at <= now).is_some();
        if self.responses.is_empty() && (self.progressed.is_empty() || !is_due) {
            return None;
        }
        self.flush_at = None;
        self.response_bytes = 0;
        Some(Message {
            responses: std::mem::take(&mut self.responses),
            progressed: std::mem::take(&mut self.progressed).into_iter().collect(),
        })
    }

    /// Returns the time at which the driver must next call the feed. Zero means now, and `None`
    /// means that nothing is scheduled.
    pub fn next_wake(&self) -> Option<Duration> {
        let has_work = !self.responses.is_empty()
            || !self.finished.is_empty()
            || !self.ready.is_empty()
            || (!self.deferred.is_empty() && self.may_read());
        if has_work {
            Some(Duration::ZERO)
        } else {
            self.flush_at
        }
    }

    fn next_ready(&mut self) -> Option<TopicIdPartition> {
        match self.ready.pop() {
            None if self.may_read() => self.deferred.pop(),
            ready => ready,
        }
    }

    /// Keeps a fetch pending, unless the follower has sent a newer one in the meantime.
    fn keep(&mut self, partition: TopicIdPartition, fetch: FollowerFetch) {
        self.pending.entry(partition).or_insert(fetch);
    }

    fn may_read(&self) -> bool {
        self.reading_bytes + self.limits.partition_bytes <= self.limits.read_bytes
    }

    fn has_room(&self) -> bool {
        self.response_bytes < self.limits.message_bytes
    }

    fn add(&mut self, response: PartitionResponse<B>) {
        self.response_bytes += self.size(&response);
        self.responses.push(response);
    }

    fn size(&self, response: &PartitionResponse<B>) -> usize {
        let fetched = response.result.as_ref().ok();
        fetched.and_then(FetchResult::batches).map_or(0, self.size_of)
    }
}

impl Queue {
    fn push(&mut self, partition: TopicIdPartition) {
        if self.queued.insert(partition) {
            self.order.push_back(partition);
        }
    }

    fn pop(&mut self) -> Option<TopicIdPartition> {
        let partition = self.order.pop_front()?;
        self.queued.remove(&partition);
        Some(partition)
    }

    fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

#[cfg(test)]
mod tests;
