//! The calls that the roles of a queue make to each other, and their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_group::holds::{Disk, Needs};
use tidelog_group::progress::FirstRecord;
use tidelog_group::stale::StalePosition;
use tidelog_group::starts::{Reader, Start, TurnRequest};
use tidelog_record::{HeaderRef, NewRecord};
use tidelog_share::dispatch::Coverage;
use tidelog_share::scan::{Scan, ScanResult};
use tidelog_share::{Reply, Request, Span};
use tidelog_types::{
    BrokerId, ErrorCode, GroupId, LeaderEpoch, Offset, PartitionIndex, QueueId, RecordOffset, Refusal,
    SkipReason, TopicId, TopicIdPartition, UserName,
};

/// Memory that a record or a header takes beside its bytes. It also covers their encoding.
const ITEM_BYTES: usize = 64;
/// Size of the receipt and the topic's name that come with a record, at most.
const RECEIPT_BYTES: usize = 336;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Call {
    /// A request to the coordinator on this partition of the state topic.
    Decide(PartitionIndex, QueueId, Request),
    Scan(Scan),
    Read(Read),
    /// Appends a batch, and waits until it is replicated. A producer's batches keep their order.
    Publish(TopicIdPartition, Bytes),
    /// Like `Publish`, but leaves out the records whose message id is already stored.
    PublishOnce(TopicIdPartition, Bytes),
    Deliver(Parcel),
    /// Asks a group coordinator whether a consumer group has this id.
    HasGroup(GroupId),
    /// Asks the group coordinator on this partition whether one of its groups reads a topic.
    HasReader(PartitionIndex, TopicId),
    /// Asks a broker's group coordinators for the first offsets that their groups need at this
    /// time, in milliseconds since 1970.
    GroupNeeds(Vec<TopicIdPartition>, i64),
    /// Asks a broker for its notes of where readers have started in these partitions.
    Starts(BTreeSet<TopicIdPartition>),
    /// Asks a leader to note a reader's next starts with a group.
    Turn(TurnRequest),
    /// Reports a reader's positions in deleted topics. Its answer is an empty [`Answer::Starts`].
    Stale(Arc<Reader>, Vec<StalePosition>),
    /// Asks a leader for the first record from each offset on, and why its log start last rose.
    Waiting(Vec<(TopicIdPartition, Offset)>),
    /// Asks for the room on a broker's disk.
    Disk,
    /// Asks a leader to delete the records that are kept only by default, and for its log start.
    TrimFinished(TopicIdPartition),
    /// Asks for a broker's last count of stored bytes.
    StoredBytes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    Decision(Reply),
    Scan(ScanResult),
    Read(ReadResult),
    /// The base offset of the batch.
    Publish(Offset),
    PublishOnce(Vec<RecordOffset>),
    /// One entry for each of [`Parcel::mail`].
    Deliver(Vec<Reception>),
    HasGroup(bool),
    Offset(Offset),
    StoredBytes(UserBytes),
    /// The coordinators that have answered, and one entry for each partition of the call.
    GroupNeeds(Vec<PartitionIndex>, Vec<Needs>),
    Starts(Vec<Start>),
    HasTurn(bool),
    Waiting(Vec<Backlog>),
    Disk(Disk),
}

/// The reason why a log's start last rose, and the first waiting record if the leader could look.
pub(crate) type Backlog = (SkipReason, Option<FirstRecord>);

/// The size of each user's topics at one broker. Only users with a quota are counted.
pub(crate) type UserBytes = BTreeMap<UserName, u64>;

/// Messages for the memory queues of one broker. Its sender has one under way, and may repeat it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Parcel {
    pub(crate) sender: BrokerId,
    /// Random, and new after each start of the sender.
    pub(crate) series: u64,
    /// Grows within a series.
    pub(crate) number: u64,
    pub(crate) owner: BrokerIncarnation,
    /// Each message behind the tokens of its queues. `None` only asks whether they exist.
    pub(crate) mail: Vec<(Vec<u128>, Option<QueueRecord>)>,
}

/// A memory queue's answer to a message. Among several, the later variant wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reception {
    Gone,
    Taken,
    /// The queue is at its maximum length, and refuses further messages.
    Full,
}

/// A request to a leader for records by their offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    pub partition: TopicIdPartition,
    /// Set by the caller's broker, from its metadata.
    pub leader_epoch: LeaderEpoch,
    /// In offset order, without overlaps.
    pub spans: Vec<Span>,
    /// Limit of the sum of [`QueueRecord::size_bytes`].
    pub max_bytes: usize,
    /// True if a first record is returned even if it is larger.
    pub at_least_one: bool,
    /// Limit of such a first record.
    pub max_first_bytes: Option<usize>,
    pub content: Content,
    /// True if the leader first forgets which records its queues allowed it to delete (Q12).
    pub discards_holds: bool,
    /// True to return no records. The read is *full* if its first span may have a committed record,
    /// even behind an open transaction.
    pub seeks_committed: bool,
    /// The epoch in which a queue scanned these records. If set, the read waits a moment for those
    /// that still replicate, and covers none that a later leader wrote (W13).
    pub scan_epoch: Option<LeaderEpoch>,
}

impl Read {
    /// Returns a read of whole records that returns at least one.
    pub fn new(partition: TopicIdPartition, spans: Vec<Span>, max_bytes: usize) -> Self {
        Self {
            partition,
            leader_epoch: LeaderEpoch(0),
            spans,
            max_bytes,
            at_least_one: true,
            max_first_bytes: None,
            content: Content::Whole,
            discards_holds: false,
            seeks_committed: false,
            scan_epoch: None,
        }
    }
}

/// The parts of a record that a read returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// All of it. A record that no response could carry comes as with `Nothing`, marked as cut.
    Whole,
    /// The beginning of key and value, and the last headers.
    Preview,
    /// Only offset and timestamp.
    Nothing,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadResult {
    pub records: Vec<QueueRecord>,
    pub coverage: Coverage,
}

/// A record outside its batch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueRecord {
    pub offset: Offset,
    /// Milliseconds since 1970.
    pub timestamp_ms: Option<i64>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(String, Option<Bytes>)>,
    /// True if a part that was asked for is missing, because it is too large.
    pub is_cut: bool,
}

impl QueueRecord {
    /// Returns the memory that the record takes, which is more than its size in any response.
    pub fn size_bytes(&self) -> usize {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter();
        let headers = headers.map(|(name, value)| Self::item_bytes(name.len() + len(value)));
        Self::item_bytes(len(&self.key) + len(&self.value) + RECEIPT_BYTES) + headers.sum::<usize>()
    }

    /// Returns the size of key, value and headers, which counts against a quota.
    pub fn content_bytes(&self) -> usize {
        self.size_bytes() - Self::item_bytes(RECEIPT_BYTES) - self.headers.len() * ITEM_BYTES
    }

    pub(super) const fn item_bytes(content_bytes: usize) -> usize {
        ITEM_BYTES + content_bytes
    }

    /// Returns the headers as a queue's filter takes them.
    pub fn header_pairs(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> + Clone {
        let headers = self.headers.iter();
        headers.map(|(name, value)| (name.as_str(), value.as_deref()))
    }

    /// Returns the record as a batch takes it.
    pub(crate) fn with_time(
        &self,
        timestamp_ms: i64,
    ) -> NewRecord<'_, impl Iterator<Item = HeaderRef<'_>> + Clone> {
        let headers = self.header_pairs().map(|(key, value)| HeaderRef { key, value });
        NewRecord::new(timestamp_ms, self.key.as_deref(), self.value.as_deref()).with_headers(headers)
    }

    /// Renames the headers that only brokers may write, in a record from a client.
    pub fn disown(&mut self) {
        for (name, value) in &mut self.headers {
            if let Some(copied) = tidelog_record::copied_name(name.as_bytes(), value.as_deref()) {
                copied.clone_into(name);
            }
        }
    }

    /// Returns the value of the last header with this name, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().rfind(|(own, _)| own == name)?;
        str::from_utf8(value.as_ref()?).ok()
    }
}

/// Returns the error for an answer that does not belong to its call.
pub(crate) fn unexpected() -> Refusal {
    let text = "another broker sent an unexpected response to a queue request";
    Refusal::new(ErrorCode::UnknownServerError, text)
        .with_advice("check that all brokers run the same version")
}
