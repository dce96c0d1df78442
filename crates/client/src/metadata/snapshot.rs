//! The client's view of the cluster, merged from broker responses. Some brokers lag behind others,
//! but the view never goes back to an older state.
//!
//! Each response carries the metadata log index that its broker had reached. For each topic, the
//! response with the highest index wins, so a lagging broker can neither remove a topic nor bring a
//! deleted topic back. A topic counts as deleted when its name disappears or gets a different topic
//! id. If a newer response contains the old id again, under any name, the topic was restored.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::Duration;

use tidelog_types::{
    BrokerId, ClusterId, ErrorCode, LeaderEpoch, PartitionIndex, TopicId, TopicName, TopicPartition, plural,
};
use tokio::time::Instant;

use crate::error::{Error, ErrorKind, Result};

/// Maximum number of deleted topic ids to remember. In-flight requests and records may still refer
/// to them.
const MAX_DELETED_IDS: usize = 1_000;

/// The current leader, as reported in a broker's error response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaderHint {
    pub(crate) broker: BrokerId,
    pub(crate) epoch: LeaderEpoch,
    /// The leader's `host:port`; empty if the refusing broker does not know it.
    pub(crate) address: String,
}

/// A partition's last known leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct PartitionLeader {
    pub(crate) leader: Option<BrokerId>,
    pub(crate) epoch: LeaderEpoch,
}

/// A topic according to the newest metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TopicEntry {
    pub(crate) topic_id: TopicId,
    pub(crate) partitions: Vec<PartitionLeader>,
    /// The topic's `message.id.window.ms`, or zero.
    pub(crate) id_window: Duration,
}

/// An Admin.Metadata response, in domain types.
#[derive(Debug, Clone, Default)]
pub(crate) struct MetadataResponse {
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) index: u64,
    /// Address of every broker that is alive.
    pub(crate) brokers: BTreeMap<BrokerId, String>,
    /// Addresses of the live brokers that are marked as sick.
    pub(crate) sick: Vec<String>,
    pub(crate) topics: Vec<TopicUpdate>,
}

/// One topic in a metadata response.
#[derive(Debug, Clone)]
pub(crate) struct TopicUpdate {
    pub(crate) name: TopicName,
    /// The metadata index of this entry. It may differ between the pages of one response.
    pub(crate) index: u64,
    pub(crate) entry: Result<TopicEntry>,
}

/// An immutable view of the cluster's metadata at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) index: u64,
    /// Number of metadata responses received so far. A task can compare it to detect that a
    /// response arrived while it waited.
    pub(crate) answers: u64,
    /// The sequence number of the newest metadata request that got a response; 0 before the first
    /// response.
    pub(crate) request_number: u64,
    pub(crate) brokers: BTreeMap<BrokerId, String>,
    /// Set while only brokers of a different cluster respond, and once the runtime has ended. All
    /// calls then fail with this error.
    pub(crate) final_error: Option<Error>,
    /// Addresses of the sick brokers, each with the time at which this client learned of its mark.
    sick: BTreeMap<String, Instant>,
    topics: HashMap<TopicName, CachedTopic>,
    /// Ids of known topics that were deleted, newest last.
    gone: VecDeque<TopicId>,
}

/// The cached state of one topic name.
#[derive(Debug, Clone)]
struct CachedTopic {
    entry: Result<TopicEntry>,
    /// The metadata index of this entry.
    index: u64,
    /// If the topic is unknown, the time at which it was first reported as unknown.
    unknown_since: Option<Instant>,
}

impl Snapshot {
    /// Returns a topic's entry or error, or `None` if no response has mentioned it yet.
    pub(crate) fn topic(&self, name: &TopicName) -> Option<&Result<TopicEntry>> {
        self.topics.get(name).map(|info| &info.entry)
    }

    /// Returns the error if the brokers refuse to describe the topic to this client.
    pub(crate) fn denial(&self, name: &TopicName) -> Option<&Error> {
        let error = self.topic(name)?.as_ref().err()?;
        error.is_denied().then_some(error)
    }

    /// Returns the topic `name` if it has this id.
    pub(crate) fn entry(&self, name: &TopicName, id: TopicId) -> Option<&TopicEntry> {
        let entry = self.topic(name)?.as_ref().ok()?;
        (entry.topic_id == id).then_some(entry)
    }

    /// Returns the id of the topic that has this name now.
    pub(crate) fn id(&self, name: &TopicName) -> Option<TopicId> {
        Some(self.topic(name)?.as_ref().ok()?.topic_id)
    }

    /// Returns true if the topic is known to be deleted. Returns false for a topic that this client
    /// has never seen.
    pub(crate) fn is_deleted(&self, id: TopicId) -> bool {
        self.gone.contains(&id)
    }

    /// Returns the time since which brokers have reported the topic as unknown.
    pub(crate) fn unknown_since(&self, name: &TopicName) -> Option<Instant> {
        self.topics.get(name)?.unknown_since
    }

    /// Returns a partition's leader, epoch and address, if the topic has this id and they are
    /// known.
    pub(crate) fn leader(
        &self,
        name: &TopicName,
        id: TopicId,
        index: PartitionIndex,
    ) -> Option<(BrokerId, LeaderEpoch, &str)> {
        let entry = self.entry(name, id)?;
        let PartitionLeader { leader, epoch } = *entry.partitions.get(index.0 as usize)?;
        let broker = leader?;
        Some((broker, epoch, self.brokers.get(&broker)?))
    }

    /// True if the partition has a leader, and not at `address`.
    pub(crate) fn has_left(&self, partition: &TopicPartition, id: TopicId, address: &str) -> bool {
        self.leader(&partition.topic, id, partition.partition)
            .is_some_and(|(_, _, led_at)| led_at != address)
    }

    /// Returns since when the broker at `address` is known to be sick. An address that no broker
    /// advertises, such as a load balancer's, may lead to any of them.
    pub(crate) fn sick_since(&self, address: &str) -> Option<Instant> {
        let latest = self.sick.values().max().copied()?;
        if self.brokers.values().any(|known| known == address) {
            self.sick.get(address).copied()
        } else {
            Some(latest)
        }
    }

    pub(crate) fn merge(&mut self, answer: MetadataResponse) {
        self.answers += 1;
        self.final_error = None;
        self.cluster_id = answer.cluster_id.or(self.cluster_id);
        // Take the broker addresses only from a response that is at least as new as the snapshot.
        // Topics are merged even from an older response, because it may contain topics that the
        // client does not know yet.
        if answer.index >= self.index || self.brokers.is_empty() {
            self.index = answer.index;
            self.brokers = answer.brokers;
            self.sick.retain(|address, _| answer.sick.contains(address));
            for address in answer.sick {
                self.sick.entry(address).or_insert_with(Instant::now);
            }
        }
        for TopicUpdate { name, index, entry } in answer.topics {
            match self.topics.get_mut(&name) {
                Some(info) => {
                    let lost = info.merge(entry, index);
                    self.gone.extend(lost);
                }
                None => {
                    self.topics.insert(name, CachedTopic::new(entry, index));
                }
            }
        }
        if !self.gone.is_empty() {
            let known = self.topics.values().filter_map(|info| info.entry.as_ref().ok());
            let there: HashSet<TopicId> = known.map(|entry| entry.topic_id).collect();
            self.gone.retain(|id| !there.contains(id));
        }
        while self.gone.len() > MAX_DELETED_IDS {
            self.gone.pop_front();
        }
    }

    /// Records that this client deleted or created the topic `name`, at `index` in the metadata
    /// log. From now on, responses with a lower index are ignored for that name. Until a newer
    /// response arrives, lookups of the topic return `interim_error`.
    pub(crate) fn supersede(
        &mut self,
        name: &TopicName,
        index: u64,
        now: Option<TopicId>,
        interim_error: Error,
    ) {
        if now.is_some() && self.id(name) == now {
            return;
        }
        let lost = match self.topics.get_mut(name) {
            Some(info) => info.merge(Err(interim_error), index),
            None => {
                self.topics
                    .insert(name.clone(), CachedTopic::new(Err(interim_error), index));
                None
            }
        };
        self.gone.extend(lost);
    }

    /// Adopts the leader named in a refusal if its epoch is newer than the cached epoch. `id` is
    /// the topic id of the refused request, if any. Returns true if the leader was adopted and its
    /// address is known.
    pub(crate) fn apply_hint(
        &mut self,
        partition: &TopicPartition,
        id: Option<TopicId>,
        hint: &LeaderHint,
    ) -> bool {
        if !hint.address.is_empty() {
            self.brokers.insert(hint.broker, hint.address.clone());
        }
        let Some(Ok(entry)) = self.topics.get_mut(&partition.topic).map(|info| &mut info.entry) else {
            return false;
        };
        if id.is_some_and(|id| id != entry.topic_id) {
            return false;
        }
        let Some(known) = entry.partitions.get_mut(partition.partition.0 as usize) else {
            return false;
        };
        let is_newer = hint.epoch > known.epoch || (hint.epoch == known.epoch && known.leader.is_none());
        if is_newer {
            *known = PartitionLeader {
                leader: Some(hint.broker),
                epoch: hint.epoch,
            };
        }
        is_newer && self.brokers.contains_key(&hint.broker)
    }
}

impl CachedTopic {
    fn new(entry: Result<TopicEntry>, index: u64) -> Self {
        let unknown = entry.as_ref().is_err_and(Error::is_unknown_topic);
        Self {
            entry,
            index,
            unknown_since: unknown.then(Instant::now),
        }
    }

    /// Merges the entry from another response. Returns the old topic id if the response shows that
    /// the topic was deleted.
    fn merge(&mut self, info: Result<TopicEntry>, index: u64) -> Option<TopicId> {
        match (&mut self.entry, info) {
            (Ok(known), Ok(info)) if known.topic_id == info.topic_id => {
                if index >= self.index {
                    known.id_window = info.id_window;
                }
                known.advance(info);
                self.index = self.index.max(index);
                None
            }
            _ if index < self.index => None,
            // A missing right is no sign of a deletion. The entry stays, so that requests still
            // reach the leaders, which name the right that each request needs.
            (Ok(_), Err(error)) if error.is_denied() => None,
            (_, info) => {
                let since = self.unknown_since;
                let before = std::mem::replace(self, Self::new(info, index));
                self.unknown_since = self.unknown_since.map(|now| since.unwrap_or(now));
                before.entry.ok().map(|entry| entry.topic_id)
            }
        }
    }
}

impl TopicEntry {
    fn advance(&mut self, info: Self) {
        for (index, info) in info.partitions.into_iter().enumerate() {
            match self.partitions.get_mut(index) {
                Some(known) if info.epoch >= known.epoch => *known = info,
                Some(_) => {}
                None => self.partitions.push(info),
            }
        }
    }
}

/// Returns the error for a partition index that the topic does not have. The error is not
/// retriable, because partitions are rarely added and the index is more likely just wrong.
pub(crate) fn no_such_partition(topic: &TopicName, partition: PartitionIndex, count: usize) -> Error {
    let message = format!(
        "topic {topic} has no partition {partition}; it has {}, numbered from 0",
        plural(count, "partition")
    );
    Error::new(ErrorKind::Refused(ErrorCode::UnknownTopicOrPartition), message).into_final()
}

/// Returns the error for requests to a deleted topic. If the name has been reused, the message
/// explains that the new topic is a different one.
pub(crate) fn topic_deleted(topic: &TopicName, id: TopicId, snapshot: &Snapshot) -> Error {
    let recreated_note = match snapshot.id(topic) {
        Some(new_id) => format!("; a new topic with the same name has id {new_id}"),
        None => String::new(),
    };
    let message = format!("topic {topic} with id {id} was deleted{recreated_note}");
    Error::new(ErrorKind::Refused(ErrorCode::UnknownTopicId), message).into_final()
}
