//! One queue in its coordinator.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::queue::QueueImage;
use tidelog_types::{GroupId, QueueId, TopicIdPartition};

use crate::command::Credit;
use crate::consumers::Consumers;
use crate::ids::SessionId;
use crate::index::Rules;
use crate::limits::CREDIT_TERM;
use crate::meter::Meter;
use crate::partition::{Job, Partition, Source};
use crate::report::Totals;
use crate::tenants::Tenants;
use crate::waiters::Waiters;
use crate::weight::{head_bytes, records_for};

/// Number of workers' names above which those of ended sessions are looked for.
const MIN_NAMES: usize = 256;
/// Number of resumed sessions that a queue remembers.
const MAX_RESUMED: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// `None` if the metadata does not have the queue.
    pub(crate) image: Option<Arc<QueueImage>>,
    /// The name that the queue had, once it is gone.
    pub(crate) last_name: Option<GroupId>,
    pub(crate) partitions: BTreeMap<TopicIdPartition, Partition>,
    /// Number of open entries in all partitions.
    pub(crate) entry_count: usize,
    pub(crate) waiters: Waiters,
    /// The time until which the queue counts as having workers.
    pub(crate) asked_until: Duration,
    /// The most records that one of them has asked for.
    pub(crate) demand: u32,
    pub(crate) consumers: Consumers,
    /// Empty without fair shares.
    pub(crate) tenants: Tenants,
    /// The workers' names. It may also have sessions that have ended.
    pub(crate) names: BTreeMap<SessionId, Arc<str>>,
    names_after_pruning: usize,
    /// The newest sessions whose streams have moved on. Their old dispatchers may not know yet.
    pub(crate) resumed: VecDeque<SessionId>,
    /// The partition that was last handed out from.
    pub(crate) turn: Option<TopicIdPartition>,
    /// In a quorum queue, the number of turns since the last for the oldest record (W17).
    pub(crate) streak: u64,
    /// True if something has changed since the waiters were last served.
    pub(crate) should_grant: bool,
    /// Set if the log refused the queue's own last write: the time of the next attempt.
    pub(crate) unwritable_until: Option<Duration>,
    /// True from such a refusal until its pause begins. The refusal itself may have taken long.
    pub(crate) was_refused: bool,
    /// The partitions whose tasks come before the next search, last first.
    pub(crate) agenda: Vec<TopicIdPartition>,
    /// The time under which the schedule lists the queue.
    pub(crate) wake: Option<Duration>,
    pub(crate) totals: Totals,
    pub(crate) meter: Meter,
}

impl Queue {
    pub(crate) fn note_resumed(&mut self, session: SessionId) {
        if self.resumed.len() >= MAX_RESUMED {
            self.resumed.pop_front();
        }
        self.resumed.push_back(session);
    }

    /// Takes over the queue's configs, partitions and leaders from the metadata.
    pub(crate) fn follow(&mut self, id: QueueId, metadata: &ClusterImage) {
        let image = metadata.queues.get(&id).cloned();
        let is_reconfigured = image != self.image;
        let ending_of = |image: Option<&QueueImage>| image?.extras.ending;
        let has_same_ending = ending_of(image.as_deref()) == ending_of(self.image.as_deref());
        let mut sources = BTreeMap::new();
        let with_state = image.iter().filter(|image| !image.is_stream());
        for own in with_state.flat_map(|image| &image.topics) {
            let topic = metadata.topic(own.id).or_else(|| metadata.deleted_topic(own.id));
            let Some(topic) = topic else { continue };
            let is_compacted = topic.is_compacted();
            for (partition, registration) in topic.iter() {
                let source = match topic.deletion {
                    Some(_) => Source::Deleted,
                    None => Source::Present {
                        leader: registration
                            .leader
                            .map(|leader| (leader, registration.leader_epoch)),
                        is_added: partition.partition.0 >= own.first_partitions,
                    },
                };
                sources.insert(partition, source);
                // A topic that was compacted keeps its gaps.
                self.partitions.entry(partition).or_default().is_compacted |= is_compacted;
            }
        }
        let rules_of = |image: Option<&QueueImage>| image.map_or_default(|image| Rules::of(&image.settings));
        let rules = rules_of(image.as_deref());
        if rules != rules_of(self.image.as_deref()) {
            self.tenants = Tenants::default();
        }
        for (id, partition) in &mut self.partitions {
            let source = sources.get(id).copied().unwrap_or_default();
            if source != partition.source || is_reconfigured {
                // The running scan may hang at a frozen leader, or use old configs.
                (partition.source, partition.scan) = (source, Job::default());
                (partition.unread_until, partition.audit.running) = (None, None);
                partition.copy.error = None;
                partition.retry_copies();
            }
            partition.is_closed &= has_same_ending;
            partition.list.set_rules(rules);
        }
        if let (Some(old), None) = (&self.image, &image) {
            self.last_name = Some(old.name.clone());
        }
        (self.image, self.should_grant) = (image, true);
    }

    /// Remembers a worker's name for as long as its session waits or holds a lock.
    pub(crate) fn name(&mut self, session: SessionId, name: Arc<str>) {
        if self.names.len() >= MIN_NAMES.max(2 * self.names_after_pruning) {
            let locks = self
                .partitions
                .values()
                .flat_map(|partition| partition.list.locks());
            let holders: BTreeSet<_> = locks.map(|(session, _)| session).collect();
            let waiters = &self.waiters;
            self.names
                .retain(|session, _| holders.contains(session) || waiters.get(*session).is_some());
            self.names_after_pruning = self.names.len();
        }
        self.names.insert(session, name);
    }

    /// Returns the number of available records beyond the maximum length or size, and the partition
    /// that has to lose some (W14, W21).
    pub(crate) fn surplus(&self) -> Option<(TopicIdPartition, u64)> {
        let image = self.image.as_ref().filter(|image| image.settings.is_limited())?;
        let usable = self.partitions.iter().filter(|(_, own)| own.is_usable());
        let indexes = usable.map(|(id, own)| (*id, own.list.index()));
        let length: u64 = indexes.clone().map(|(_, index)| index.counts.available).sum();
        let size_bytes: u64 = indexes.clone().map(|(_, index)| index.available_bytes).sum();
        let (longest, _) = indexes
            .filter(|(_, index)| !index.line.is_empty())
            .max_by_key(|(_, index)| (index.available_bytes, index.counts.available))?;
        let by_length = image.dropping_length().and_then(|max| {
            let excess = length.checked_sub(max).filter(|excess| *excess > 0)?;
            self.rooms()
                .try_fold(excess, |left, (_, room)| left.checked_sub(room))
        });
        let by_size = image
            .dropping_bytes()
            .filter(|max| size_bytes > *max)
            .and_then(|max| {
                let (list, room) = (&self.partitions[&longest].list, self.room());
                let is_waiting = room < list.index().counts.available;
                let excess = is_waiting.then(|| (size_bytes - max).checked_sub(head_bytes(list, room)))??;
                (excess > 0).then(|| records_for(list, room, excess))
            });
        let surplus = by_length.max(by_size)?;
        (surplus > 0 && !self.consumers.are_missing()).then_some((longest, surplus))
    }

    /// Returns the size of the available records that no consumer has room for.
    pub(crate) fn waiting_bytes(&self) -> u64 {
        let mut room = self.room();
        let lists = self.partitions.values().map(|own| &own.list);
        let sizes = lists.filter(|list| list.index().available_bytes > 0).map(|list| {
            let spared = room.min(list.index().counts.available);
            room -= spared;
            list.index().available_bytes - head_bytes(list, spared)
        });
        sizes.sum()
    }

    pub(crate) fn has_single_consumer(&self) -> bool {
        self.image
            .as_ref()
            .is_some_and(|image| image.has_single_consumer())
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.image.as_ref().is_some_and(|image| image.is_ending())
    }

    /// True if the queue's end may be its expiry, which must not take the letters that it keeps.
    pub(crate) fn may_have_expired(&self) -> bool {
        self.image.as_ref().is_some_and(|image| {
            let is_deleted = image
                .extras
                .ending
                .is_some_and(|end| end.topic_deleted_ms.is_some());
            image.expires().is_some() && !is_deleted
        })
    }

    pub(crate) fn available(&self) -> u64 {
        self.partitions
            .values()
            .map(|own| own.list.index().counts.available)
            .sum()
    }

    /// Returns the number of records on which a session holds a running lock.
    pub(crate) fn acquired_by(&self, session: SessionId) -> u64 {
        held_in(&self.partitions, session)
    }

    /// Returns the consumers that can take more records, each with their number (W15).
    pub(crate) fn rooms(&self) -> impl Iterator<Item = (Credit, u64)> {
        self.rooms_of(CREDIT_TERM, true)
    }

    /// Like [`Self::rooms`], without those that have not read for `term`. Records must not wait for
    /// such a consumer, since it may never go on.
    pub(crate) fn active_rooms(&self, term: Duration) -> impl Iterator<Item = (Credit, u64)> {
        self.rooms_of(term, false)
    }

    fn rooms_of(&self, term: Duration, counts_paused: bool) -> impl Iterator<Item = (Credit, u64)> {
        let max_locks = self.image.as_ref().map_or(0, |image| image.settings.max_locks);
        let most = u64::from(max_locks) * self.partitions.len() as u64;
        let known = self.consumers.known.iter();
        known.filter_map(move |(&session, one)| {
            let held = self.acquired_by(session);
            // AMQP's consumer may pause its reading during a job. Its broker then renews its locks.
            let is_present = self.consumers.is_in_term(one, term)
                || self.waiters.get(session).is_some()
                || (counts_paused && one.credit.is_amqp && held > 0);
            let room = one.window.min(most).saturating_sub(held);
            (is_present && room > 0).then_some((one.credit, room))
        })
    }

    pub(crate) fn amqp_room(&self) -> u64 {
        self.active_rooms(CREDIT_TERM)
            .filter(|(credit, _)| credit.is_amqp)
            .map(|(_, room)| room)
            .sum()
    }

    pub(crate) fn room(&self) -> u64 {
        self.rooms().map(|(_, room)| room).sum()
    }

    /// True if the queue has records to deliver, and scans on only for those that may overtake.
    pub(crate) fn only_seeks_urgent(&self) -> bool {
        let settings = self.image.as_ref().map(|image| &image.settings);
        settings.is_some_and(|own| own.ranking.lets_overtake() && !own.is_limited())
            && self
                .partitions
                .values()
                .any(|own| own.list.index().unblocked() > 0)
    }

    pub(crate) fn set_credit(&mut self, session: SessionId, credit: Option<Credit>, now: Duration) {
        if let Some(credit) = credit {
            self.consumers
                .prune(|other| self.waiters.get(other).is_some() || held_in(&self.partitions, other) > 0);
            self.consumers
                .set(session, credit, self.acquired_by(session), now);
        } else if self.consumers.remove(session).is_some() && self.rooms().next().is_none() {
            self.partitions.values_mut().for_each(|own| own.promised = None);
            self.consumers.expect(self.has_single_consumer().into(), now);
        }
    }
}

fn held_in(partitions: &BTreeMap<TopicIdPartition, Partition>, session: SessionId) -> u64 {
    partitions
        .values()
        .filter_map(|own| own.list.index().held.get(&session))
        .sum()
}
