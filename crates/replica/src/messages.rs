//! Input and output types of a replica.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::{
    Abort, BatchInfo, BatchKind, BrokerEpoch, BrokerId, EpochEntry, LeaderEpoch, Offset,
    PartitionRegistration, ProducerStamp, ProducerState,
};

use crate::fetch_result::{FetchResult, LeaderProgress, LogRange};
use crate::producers::IfForgotten;
use crate::transactions::Conditions;

/// A partition's registration (replicas, leader and ISR), together with the other cluster metadata
/// that a replica needs.
#[derive(Debug, Clone, Copy)]
pub struct Assignment<'a> {
    /// The partition's metadata: replicas, leader, ISR and epochs.
    pub registration: &'a PartitionRegistration,
    /// This broker's current epoch: the metadata-log index of its registration.
    pub broker_epoch: BrokerEpoch,
    /// Index of the last metadata log entry applied to the image.
    pub metadata_index: u64,
    /// The brokers that are registered and unfenced, with their epochs.
    pub alive: &'a BTreeMap<BrokerId, BrokerEpoch>,
    /// The broker that is marked as slow or as sick, if any. It may join an ISR only while that
    /// ISR is smaller than `min.insync.replicas`.
    pub slow: Option<BrokerId>,
}

/// A batch that a client wants to append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewBatch {
    /// Number of offsets that the batch covers, at least 1.
    pub offset_count: u64,
    /// Largest record timestamp, in milliseconds since 1970.
    pub max_timestamp_ms: i64,
    /// Size of the batch, in bytes.
    pub size_bytes: u32,
    /// The producer's id, epoch and sequence number, if the producer is idempotent.
    pub producer: Option<ProducerStamp>,
    pub kind: BatchKind,
}

impl From<&BatchInfo> for NewBatch {
    fn from(info: &BatchInfo) -> Self {
        Self {
            offset_count: info.offset_count(),
            max_timestamp_ms: info.max_timestamp_ms,
            size_bytes: info.size_bytes,
            producer: info.producer,
            kind: info.kind,
        }
    }
}

/// A client's append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendRequest {
    /// The leader epoch that the client expects. `None` skips the check (R6).
    pub leader_epoch: Option<LeaderEpoch>,
    /// The batch to append.
    pub batch: NewBatch,
    /// True for `acks=all`, which requires a large enough ISR (R2).
    pub acks_all: bool,
    /// Determines how the batch is treated if the log has no sequence state for its producer (R9).
    pub if_forgotten: IfForgotten,
    pub conditions: Conditions,
}

/// The outcome of an append.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub enum AppendOutcome {
    /// The batch was assigned its offsets. The driver must set its base offset and leader epoch,
    /// and write it together with the epoch and producer changes.
    New {
        /// The batch's header as stored in the log.
        info: BatchInfo,
        /// The leader epoch that this batch starts, if any.
        epoch: Option<EpochEntry>,
        /// The producer's state after this batch.
        producer: Option<ProducerState>,
        /// The note to store, if the batch is a marker that aborts batches.
        abort: Option<Abort>,
    },
    /// The batch is already in the log. It is acknowledged like the original, when the high
    /// watermark (or the durable end for `acks=1`) reaches `end` (R9).
    Duplicate {
        /// The base offset of the original batch.
        base_offset: Offset,
        /// The offset after the original batch's last record.
        end: Offset,
        /// This leader's current epoch.
        leader_epoch: LeaderEpoch,
    },
}

/// The range that a consumer may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerRead {
    /// The offset at which this leader's records begin.
    pub epoch_start: Offset,
    /// The requested offset.
    pub from: Offset,
    /// The high watermark (R10), or the stable offset for a committed reader (R22). The range is
    /// empty if this is not past `from`.
    pub until: Offset,
    pub high_watermark: Offset,
    pub stable_offset: Offset,
    /// True if the reader must not see aborted batches, and the range may have some.
    pub has_aborts: bool,
    /// The log start offset.
    pub log_start: Offset,
    /// Epoch of the responding leader.
    pub leader_epoch: LeaderEpoch,
}

/// A follower's fetch, as its leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerFetch {
    pub broker: BrokerId,
    /// The follower's broker epoch. A fetch with a stale broker epoch is refused (R7).
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch that the follower is in.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end.
    pub fetch_offset: Offset,
    /// Epoch of the follower's last batch, or `None` if it never had one.
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// The follower's durable end.
    pub durable_end: Offset,
    /// The follower's log start, or `None` if its broker does not report it.
    pub log_start: Option<Offset>,
    /// The follower's durable log start, or `None` if its broker does not report it.
    pub durable_start: Option<Offset>,
    /// The follower needs no tombstones below this offset: see [`crate::Replica::cleaned_to`].
    pub clean_end: Offset,
    /// True if the leader has already confirmed in this leader epoch that the follower's log is a
    /// prefix of its own. The confirmation stays valid even if the follower's broker has registered
    /// again since.
    pub is_prefix: bool,
}

impl FollowerFetch {
    /// True if the response should be held back because it has nothing new for the follower. That
    /// requires all of the following:
    ///
    /// - The response has no batches.
    /// - The follower already knows the leader's log start. Otherwise it would keep deleted
    ///   records.
    /// - The follower already knows that its log is a prefix of the leader's. Otherwise it would
    ///   ignore progress updates.
    pub fn must_wait(&self, response: &FetchResult<LogRange>) -> bool {
        let FetchResult::Batches {
            batches,
            progress: offsets,
        } = response
        else {
            return false;
        };
        let knows = |own: Offset| self.is_prefix && own >= offsets.log_start;
        batches.is_empty() && self.log_start.is_none_or(knows)
    }
}

/// A follower's report of its durable offsets, sent separately from a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerDurable {
    pub broker: BrokerId,
    /// The follower's broker epoch. A report with a stale broker epoch is refused (R7).
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch that the follower is in.
    pub leader_epoch: LeaderEpoch,
    /// The follower's durable log start. Records below it stay deleted even after a crash.
    pub durable_start: Offset,
    /// The follower's durable end.
    pub durable_end: Offset,
    /// The follower needs no tombstones below this offset: see [`crate::Replica::cleaned_to`].
    pub clean_end: Offset,
}

/// The parameters of a follower's next fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPosition {
    pub leader: BrokerId,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end.
    pub fetch_offset: Offset,
    /// The epoch of the last batch.
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// The follower's durable end.
    pub durable_end: Offset,
    /// The follower's log start.
    pub log_start: Offset,
    /// The follower's durable log start.
    pub durable_start: Offset,
    /// The follower needs no tombstones below this offset: see [`crate::Replica::cleaned_to`].
    pub clean_end: Offset,
    /// True if the leader has already confirmed in this leader epoch that the follower's log is a
    /// prefix of its own. The confirmation stays valid even if the follower's broker has registered
    /// again since.
    pub is_prefix: bool,
}

/// A leader's response, as received by the follower.
#[derive(Debug, Clone, Copy)]
pub struct FetchedFromLeader<'a> {
    /// The leader epoch of the corresponding fetch.
    pub leader_epoch: LeaderEpoch,
    /// The response, with the headers of its batches.
    pub response: FetchResult<&'a [BatchInfo]>,
    /// The time of arrival.
    pub now: Duration,
}

/// A leader's progress update, sent to followers separately from fetch responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The leader's current offsets.
    pub offsets: LeaderProgress,
}

impl<B> From<Progress> for FetchResult<B> {
    fn from(progress: Progress) -> Self {
        Self::Progress(progress.offsets)
    }
}

/// The result of accepting a leader's response. The batches must be written atomically with these
/// epoch and producer changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AcceptedFetch {
    /// Leader epochs that begin with these batches.
    pub epochs: Vec<EpochEntry>,
    /// State of the changed producers after these batches, sorted by id.
    pub producers: Vec<ProducerState>,
    /// The notes of these batches' abort markers.
    pub aborts: Vec<Abort>,
    /// Further effects, to perform after the batches are enqueued.
    pub effects: Vec<crate::Effect>,
    /// True if the follower may fetch again immediately. Otherwise a later effect signals when it
    /// may.
    pub may_fetch_on: bool,
}

/// The reason why a leader's response was rejected. The follower's log is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFetch {
    /// The response is for another leader epoch, or arrived while a truncation is pending. Drop it.
    #[error("the fetch response is for stale leader epoch {answered}")]
    Stale {
        /// The leader epoch of the corresponding fetch.
        answered: LeaderEpoch,
    },
    /// The follower must wait for newer metadata.
    #[error("the leader has evicted records, but this broker's metadata shows no tiered storage yet")]
    UnknownArchive,
    /// The response's batches do not continue the log.
    #[error(
        "the fetched batch begins at offset {base_offset}, but the follower's log ends at offset {log_end}"
    )]
    Gap {
        /// The batch's base offset.
        base_offset: Offset,
        /// The expected base offset, which is the log end.
        log_end: Offset,
    },
    /// A batch's leader epoch is lower than the one before it, or higher than the leader's (P21).
    #[error(
        "the fetched batch at offset {base_offset} has leader epoch {epoch}, which is {}",
        epoch_fault(*.epoch, *.after)
    )]
    EpochOutOfOrder {
        /// The batch's base offset.
        base_offset: Offset,
        /// The batch's leader epoch.
        epoch: LeaderEpoch,
        /// The epoch of the preceding batch.
        after: Option<LeaderEpoch>,
    },
}

/// Says why a fetched batch cannot have `epoch`, if the batch before it has the epoch `after`.
fn epoch_fault(epoch: LeaderEpoch, after: Option<LeaderEpoch>) -> String {
    match after {
        Some(previous) if epoch < previous => format!("older than the previous batch's epoch {previous}"),
        _ => "newer than the current leader epoch".to_owned(),
    }
}
