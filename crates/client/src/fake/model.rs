//! The fake brokers' shared state, the requests they received, and the injected faults.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tidelog_proto::v1;
use tidelog_types::{ErrorCode, ProducerStamp, TopicId};
use tokio::sync::watch;

use super::partition::{Leadership, Partition};

/// The cluster state that the fake brokers and the test share. Each change wakes the tasks that are
/// waiting on it.
#[derive(Debug, Clone)]
pub(crate) struct SharedModel(Arc<watch::Sender<Model>>);

impl SharedModel {
    pub(super) fn new(model: Model) -> Self {
        Self(Arc::new(watch::Sender::new(model)))
    }

    pub(super) fn read(&self) -> watch::Ref<'_, Model> {
        self.0.borrow()
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Model) -> T) -> T {
        let mut value = None;
        self.0.send_modify(|model| value = Some(change(model)));
        value.expect("send_modify calls its closure")
    }

    pub(super) fn changes(&self) -> watch::Receiver<Model> {
        self.0.subscribe()
    }

    pub(super) async fn until(&self, holds: impl FnMut(&Model) -> bool) {
        let mut changes = self.changes();
        let found = changes.wait_for(holds).await;
        drop(found.expect("this handle keeps the model"));
    }

    /// Records an event, so that a test can check the order of events.
    pub(crate) fn note(&self, event: impl Into<String>) {
        self.change(|model| model.events.push(event.into()));
    }
}

/// A topic's name and a partition's number.
pub(crate) type Key = (String, u32);

/// The cluster's state.
#[derive(Debug, Default)]
pub(crate) struct Model {
    /// The advertised address of each broker.
    pub(super) addresses: BTreeMap<u32, String>,
    pub(super) partitions: BTreeMap<Key, Partition>,
    /// The broker that coordinates groups.
    pub(super) coordinator: u32,
    pub(super) committed: BTreeMap<Key, u64>,
    /// Partitions of the default topic that were added after the group was created.
    pub(super) added: Vec<u32>,
    pub(super) last_producer_id: u64,
    /// Commits and test notes, in order.
    pub(super) events: Vec<String>,
    pub(crate) received: RequestLog,
    pub(super) faults: Faults,
}

/// The requests received from clients, oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct RequestLog {
    /// Number of metadata requests.
    pub(crate) metadata: usize,
    /// Number of requests for a page of a list, including metadata requests.
    pub(crate) pages: usize,
    /// Number of produce requests. Each may carry several batches.
    pub(crate) produces: usize,
    pub(crate) batches: Vec<ReceivedBatch>,
    /// Each partition's part of a fetch, with the broker that received it.
    pub(crate) fetches: Vec<(u32, v1::PartitionFetch)>,
    pub(crate) offsets: Vec<v1::PartitionOffsetQuery>,
    pub(crate) commits: Vec<v1::CommitRequest>,
}

/// A batch that a producer sent, whether it was stored or not.
#[derive(Debug, Clone)]
pub(crate) struct ReceivedBatch {
    pub(crate) broker: u32,
    pub(crate) correlation_id: u64,
    pub(crate) acks: i32,
    pub(crate) partition: u32,
    pub(crate) stamp: Option<ProducerStamp>,
    pub(crate) record_count: u32,
}

/// A leader's handling of a produce request.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reply {
    /// Stores the batches and responds.
    #[default]
    Store,
    /// Stores the batches, and responds once the test calls `release`.
    Hold,
    Refuse(ErrorCode),
    /// Stores the batches, then ends the stream without a response.
    StoreThenBreak,
    /// Ends the stream.
    Break,
    /// Stores nothing and never responds.
    Silence,
}

/// The faults that a test has injected.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    /// The broker that holds its requests for metadata, records, commits and coordinators.
    pub(super) frozen: Option<u32>,
    /// The broker that metadata responses mark as sick.
    pub(super) sick: Option<u32>,
    /// Replies to the next produce requests, one each. Later requests get `produces`.
    pub(super) next_produces: VecDeque<Reply>,
    pub(super) produces: Reply,
    /// Maximum accepted batch size, in bytes.
    pub(super) max_message_bytes: Option<usize>,
    /// Whether records without a key are refused.
    pub(super) needs_keys: bool,
    /// True once held responses may be sent.
    pub(super) is_released: bool,
    /// True while InitProducer is refused for a missing right.
    pub(super) denies_producer_ids: bool,
    /// Error codes for the next commits.
    pub(super) next_commits: VecDeque<ErrorCode>,
    /// Commits of an older member epoch are refused as stale, however often they are tried.
    pub(super) commit_epoch: u32,
    /// The brokers that report stale metadata, each with the milliseconds since its last contact
    /// with the metadata leader.
    pub(super) cut_off_ms: BTreeMap<u32, u64>,
    /// Maximum number of list entries per response; 0 means no limit.
    pub(super) page_size: usize,
    /// The ids that the next topic descriptions report instead of the real one.
    pub(super) described_as: VecDeque<TopicId>,
}

impl Model {
    pub(super) fn reply_to_produce(&mut self) -> Reply {
        let next = self.faults.next_produces.pop_front();
        next.unwrap_or(self.faults.produces)
    }

    /// Returns the requested page of a list and the next page's token, which is empty after the
    /// last page.
    pub(super) fn page<T>(&mut self, list: Vec<T>, received: Option<v1::PageRequest>) -> (Vec<T>, String) {
        self.received.pages += 1;
        let size = match self.faults.page_size {
            0 => list.len(),
            size => size,
        };
        let first: usize = received.map_or(0, |received| received.token.parse().unwrap());
        let next = first + size;
        let token = if next < list.len() {
            next.to_string()
        } else {
            String::new()
        };
        (list.into_iter().skip(first).take(size).collect(), token)
    }

    pub(super) fn leader(&self, led: Leadership) -> v1::Leader {
        v1::Leader {
            broker_id: led.by,
            leader_epoch: led.epoch,
            address: self.addresses.get(&led.by).cloned().unwrap_or_default(),
        }
    }

    /// Returns a refusal for a partition, with its leader as a hint.
    pub(super) fn refusal_of(&self, partition: &Partition, code: ErrorCode) -> v1::Error {
        v1::Error {
            leader: Some(self.leader(partition.leadership)),
            ..refusal(code)
        }
    }
}

pub(super) fn refusal(code: ErrorCode) -> v1::Error {
    v1::Error {
        code: code.number(),
        message: "as the test requires".to_owned(),
        ..Default::default()
    }
}
