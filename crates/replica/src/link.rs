//! The follower's side of one replication stream to a leader.
//!
//! 1. A partition that has something to send to its leader is queued ([`Link::queue`]). It is
//!    queued only once, however much it has to send.
//! 2. While any partition follows the leader, the driver keeps a stream open ([`Link::advance`]).
//! 3. When the stream has room for a message, [`Link::take_queries`] lists the partitions to query,
//!    and [`Link::request`] builds the message from their replies. Work that accumulates while the
//!    stream is busy goes out as one message.
//! 4. Each response is passed to its partition, and the outcome is reported to the link
//!    ([`Link::fetch_outcome`]). The partition then fetches again at once, pauses, or retries after
//!    a delay.
//!
//! A partition that no longer follows the leader is removed from the link the next time it is
//! queried.
//!
//! A multi-threaded driver keeps the link behind a mutex. It must not call a partition while
//! holding that mutex, because partitions queue themselves under their own locks. Time is passed in
//! as the duration since an arbitrary fixed moment.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BrokerEpoch, BrokerId, TopicIdPartition};

use crate::messages::{FetchPosition, InvalidFetch};

/// Interval between heartbeats.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// Delay before refused fetches are retried, counted from the first refusal. The usual cause of a
/// refusal is that the leader has not yet learned that it was elected.
const RETRY: Duration = Duration::from_millis(50);
/// Minimum and maximum pause before reopening a stream.
const RECONNECT: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));
/// Maximum wait for a stream to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of partitions in one message. The rest go into the next message.
pub const MESSAGE_PARTITIONS: usize = 10_000;
const _: () = assert!(
    2 * 64 * MESSAGE_PARTITIONS <= MAX_GRPC_MESSAGE_BYTES,
    "a fetch or durable-end entry must take less than 64 bytes of a message"
);

/// The reason why a follower partition needs to send a message to its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkWork {
    /// The partition is ready to fetch.
    Fetch,
    /// The partition's durable end moved.
    Durable,
}

/// The next action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Check which of these partitions still follow the leader, and pass those that do not to
    /// [`Link::gone`].
    CheckMembers(Vec<TopicIdPartition>),
    /// Open a stream with this broker epoch, then call [`Link::opened`] or [`Link::closed`].
    Open(BrokerEpoch),
    /// Close the stream, then call [`Link::closed`].
    Close(CloseReason),
    /// Send an empty message as a heartbeat. It may be skipped while the stream is full, because
    /// the queued messages serve the same purpose.
    Heartbeat,
}

/// The reason why the follower closes a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// The stream did not open in time.
    NotOpened,
    /// The stream was opened with a broker epoch that is no longer current.
    Reregistered,
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotOpened => "the replication stream could not be opened",
            Self::Reregistered => "this broker has registered again",
        })
    }
}

/// The link's query to a partition. The reply always names the partition's leader, and also
/// contains the items that are flagged here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkQuery {
    pub partition: TopicIdPartition,
    /// True to request the next fetch ([`crate::Replica::next_fetch`]).
    pub fetch: bool,
    /// True to request the durable offsets ([`crate::Replica::durable_report`]).
    pub durable: bool,
    /// True for the partition's first query on this stream. The leader sends nothing for a
    /// partition on a new stream until it has received a fetch for that partition.
    pub is_new: bool,
}

/// A partition's reply to a [`LinkQuery`]. All fields are `None` if the partition is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LinkReply {
    /// The leader that the partition follows.
    pub follows: Option<BrokerId>,
    /// The next fetch, if it was requested and the partition may fetch.
    pub fetch: Option<FetchPosition>,
    /// The durable offsets, if they were requested and may be reported.
    pub durable: Option<FetchPosition>,
}

/// One message to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Request {
    /// The fetches, by partition.
    pub fetches: Vec<(TopicIdPartition, FetchPosition)>,
    /// The reports of durable offsets, by partition.
    pub durable: Vec<(TopicIdPartition, FetchPosition)>,
}

impl Request {
    /// True if there are no fetches and no reports.
    pub fn is_empty(&self) -> bool {
        self.fetches.is_empty() && self.durable.is_empty()
    }
}

/// The outcome of applying a leader's response to a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchOutcome {
    /// The partition may fetch again immediately.
    FetchOn,
    /// Nothing to do for now. Either the partition will queue itself when it may fetch, or the
    /// response was stale.
    Silent,
    /// The leader refused the fetch, or the partition refused the response.
    Refused,
}

impl From<Result<bool, &InvalidFetch>> for FetchOutcome {
    /// Converts the result of applying a response. `Ok(true)` means that the follower may fetch
    /// again immediately.
    fn from(fetch_outcome: Result<bool, &InvalidFetch>) -> Self {
        match fetch_outcome {
            Ok(true) => Self::FetchOn,
            Ok(false) | Err(InvalidFetch::Stale { .. }) => Self::Silent,
            Err(
                InvalidFetch::UnknownArchive
                | InvalidFetch::Gap { .. }
                | InvalidFetch::EpochOutOfOrder { .. },
            ) => Self::Refused,
        }
    }
}

/// The state of the stream to one leader, and the work queued for it.
#[derive(Debug)]
pub struct Link {
    leader: BrokerId,
    message_partitions: usize,
    /// This broker's newest epoch, as last passed to [`Self::advance`].
    registration: Option<BrokerEpoch>,
    /// Partitions that follow the leader, as far as known.
    members: BTreeMap<TopicIdPartition, Member>,
    /// Partitions waiting to be queried, without duplicates.
    queue: VecDeque<TopicIdPartition>,
    refused: Vec<TopicIdPartition>,
    /// Time at which the refused partitions are fetched again.
    retry_at: Option<Duration>,
    /// The pause before the latest attempt to open a stream, without jitter.
    pause: Duration,
    phase: Phase,
}

/// The pending query of one partition.
#[derive(Debug, Default)]
struct Member {
    is_queued: bool,
    fetch: bool,
    durable: bool,
    /// True if the partition has not been queried on this stream yet.
    is_new: bool,
}

#[derive(Debug)]
enum Phase {
    Closed {
        /// Earliest time at which to open a stream.
        open_at: Duration,
        /// True if `Step::CheckMembers` has been issued since the last stream closed.
        has_checked: bool,
    },
    Opening {
        since: Duration,
        epoch: BrokerEpoch,
    },
    Open {
        since: Duration,
        epoch: BrokerEpoch,
        beat_at: Duration,
    },
}

impl Link {
    /// Creates a link to a leader, with no partitions yet. A message covers at most
    /// `message_partitions` partitions.
    pub fn new(leader: BrokerId, message_partitions: usize) -> Self {
        Self {
            leader,
            message_partitions,
            registration: None,
            members: BTreeMap::new(),
            queue: VecDeque::new(),
            refused: Vec::new(),
            retry_at: None,
            pause: Duration::ZERO,
            phase: Phase::Closed {
                open_at: Duration::ZERO,
                has_checked: false,
            },
        }
    }

    /// Queues work for a partition that follows this leader.
    pub fn queue(&mut self, partition: TopicIdPartition, work: LinkWork) {
        let member = self.members.entry(partition).or_default();
        match work {
            LinkWork::Fetch => member.fetch = true,
            LinkWork::Durable => member.durable = true,
        }
        member.enqueue(partition, &mut self.queue);
    }

    /// Returns the next step that is due. Call it until it returns `None`. `registration` is this
    /// broker's newest epoch, if it is registered.
    pub fn advance(&mut self, now: Duration, registration: Option<BrokerEpoch>) -> Option<Step> {
        self.registration = registration;
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = None;
            for partition in std::mem::take(&mut self.refused) {
                if self.has(partition) {
                    self.queue(partition, LinkWork::Fetch);
                }
            }
        }
        match &mut self.phase {
            Phase::Closed { open_at, has_checked } => {
                let epoch = registration?;
                if self.members.is_empty() || *open_at > now {
                    return None;
                }
                if !std::mem::replace(has_checked, true) {
                    return Some(Step::CheckMembers(self.dequeue_all()));
                }
                self.phase = Phase::Opening { since: now, epoch };
                Some(Step::Open(epoch))
            }
            Phase::Opening { epoch, .. } | Phase::Open { epoch, .. } if registration != Some(*epoch) => {
                Some(Step::Close(CloseReason::Reregistered))
            }
            Phase::Opening { since, .. } => {
                (*since + OPEN_TIMEOUT <= now).then_some(Step::Close(CloseReason::NotOpened))
            }
            Phase::Open { beat_at, .. } if *beat_at <= now => {
                *beat_at = now + HEARTBEAT;
                Some(Step::Heartbeat)
            }
            Phase::Open { .. } => None,
        }
    }

    /// Returns the time of the next timer, if any.
    pub fn next_wake(&self) -> Option<Duration> {
        let phase = match &self.phase {
            Phase::Closed { open_at, .. } => {
                return (self.registration.is_some() && !self.members.is_empty()).then_some(*open_at);
            }
            Phase::Opening { since, .. } => *since + OPEN_TIMEOUT,
            Phase::Open { beat_at, .. } => *beat_at,
        };
        Some(self.retry_at.map_or(phase, |at| at.min(phase)))
    }

    /// Reports that the stream is open. The leader keeps no state from earlier streams, so every
    /// partition fetches again.
    pub fn opened(&mut self, now: Duration) {
        let Phase::Opening { epoch, .. } = self.phase else {
            return;
        };
        self.phase = Phase::Open {
            since: now,
            epoch,
            beat_at: now,
        };
        self.refused.clear();
        self.retry_at = None;
        if mutant::is_on(Mutant::ResumeStreamSilently) {
            return;
        }
        for (partition, member) in &mut self.members {
            (member.fetch, member.is_new) = (true, true);
            member.enqueue(*partition, &mut self.queue);
        }
    }

    /// Reports that the stream closed or failed to open. The pause before the next attempt doubles
    /// with each short-lived stream. The driver passes a random `jitter_per_mille`, which lengthens
    /// the pause by that many thousandths.
    pub fn closed(&mut self, now: Duration, jitter_per_mille: u32) {
        let has_lasted = match &self.phase {
            Phase::Closed { .. } => return,
            Phase::Opening { .. } => false,
            Phase::Open { since, .. } => now.saturating_sub(*since) > RECONNECT.1,
        };
        let (shortest, longest) = RECONNECT;
        self.pause = if has_lasted {
            shortest
        } else {
            (self.pause * 2).clamp(shortest, longest)
        };
        self.phase = Phase::Closed {
            open_at: now + self.pause * (1000 + jitter_per_mille) / 1000,
            has_checked: false,
        };
    }

    /// Removes partitions that no longer follow the leader. A partition that has been queued since
    /// it was queried is kept, because it has started following the leader again.
    pub fn gone(&mut self, partitions: &[TopicIdPartition]) {
        for partition in partitions {
            let member = self.members.get(partition);
            if member.is_some_and(|member| !member.is_queued) {
                self.members.remove(partition);
            }
        }
    }

    /// True if the stream is open and partitions are queued.
    pub fn has_pending(&self) -> bool {
        matches!(self.phase, Phase::Open { .. }) && !self.queue.is_empty()
    }

    /// Dequeues as many partitions as fit in one message. The driver queries each without holding
    /// the link's lock, and passes the replies to [`Self::request`].
    pub fn take_queries(&mut self) -> Vec<LinkQuery> {
        if !self.has_pending() {
            return Vec::new();
        }
        let count = self.queue.len().min(self.message_partitions);
        let members = &mut self.members;
        let take_queries = |partition| Some(members.get_mut(&partition)?.dequeue(partition));
        self.queue.drain(..count).filter_map(take_queries).collect()
    }

    /// Builds the message from the partitions' replies. The message is empty if no partition has
    /// anything to send. Partitions that no longer follow this leader are removed from the link.
    pub fn request(&mut self, replies: Vec<(TopicIdPartition, LinkReply)>) -> Request {
        let leader = self.leader;
        let mut request = Request::default();
        for (partition, reply) in replies {
            if reply.follows != Some(leader) {
                self.gone(&[partition]);
                continue;
            }
            let with_id = |position| (partition, position);
            request.fetches.extend(reply.fetch.map(with_id));
            request.durable.extend(reply.durable.map(with_id));
        }
        request
    }

    /// True if the partition is replicated over this link. Responses for other partitions are
    /// ignored.
    pub fn has(&self, partition: TopicIdPartition) -> bool {
        self.members.contains_key(&partition)
    }

    /// Reports the outcome of applying a fetch response to a partition.
    pub fn fetch_outcome(&mut self, partition: TopicIdPartition, fetch_outcome: FetchOutcome, now: Duration) {
        match fetch_outcome {
            FetchOutcome::FetchOn => self.queue(partition, LinkWork::Fetch),
            // Queue the partition for one more query, which removes it from the link if it has
            // stopped following. Nothing else would remove it.
            FetchOutcome::Silent => {
                if let Some(member) = self.members.get_mut(&partition) {
                    member.enqueue(partition, &mut self.queue);
                }
            }
            FetchOutcome::Refused if mutant::is_on(Mutant::ForgetRefusedFetch) => {}
            FetchOutcome::Refused => {
                self.refused.push(partition);
                self.retry_at.get_or_insert(now + RETRY);
            }
        }
    }

    /// Empties the queue and returns all partitions of this link. Each partition's pending work
    /// flags are kept.
    fn dequeue_all(&mut self) -> Vec<TopicIdPartition> {
        self.queue.clear();
        for member in self.members.values_mut() {
            member.is_queued = false;
        }
        self.members.keys().copied().collect()
    }
}

impl Member {
    fn enqueue(&mut self, partition: TopicIdPartition, queue: &mut VecDeque<TopicIdPartition>) {
        if !std::mem::replace(&mut self.is_queued, true) {
            queue.push_back(partition);
        }
    }

    fn dequeue(&mut self, partition: TopicIdPartition) -> LinkQuery {
        self.is_queued = false;
        LinkQuery {
            partition,
            fetch: std::mem::take(&mut self.fetch),
            durable: std::mem::take(&mut self.durable),
            is_new: std::mem::take(&mut self.is_new),
        }
    }
}

#[cfg(test)]
mod tests;
