//! The broker that leads all groups. It calls the rules of `tidelog_group` in the order of the real
//! broker's `service/groups/`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_cluster::ClusterImage;
use tidelog_coordinator::Machine as _;
use tidelog_group::assigners::Assigners;
use tidelog_group::beginnings::Beginnings;
use tidelog_group::positions::{Owner, Position};
use tidelog_group::progress::Tracker;
use tidelog_group::starts::{Reader, TurnRequest};
use tidelog_group::{
    Command, Coordinator, Effect, GroupConfig, MemberEpoch, MemberId, Observation, OffsetToCommit, Record,
    Reply, RequestId, Topics,
};
use tidelog_types::{GroupId, LeaderEpoch, Offset, TopicIdPartition, TopicName};

use super::leaders::Leaders;

/// The memory of a small coordinator. It takes the run's groups, and two weeks of throwaway ones.
const SMALL_BYTES: usize = 256 * 1024;

/// An offset with the leader epoch of the record before it.
pub(super) type EpochOffset = (Offset, Option<LeaderEpoch>);

pub(super) struct GroupBroker {
    pub(super) machine: Coordinator,
    pub(super) is_small: bool,
    /// If true, timers wait. Heartbeats come first after a leap of the clock.
    pub(super) is_busy: bool,
    pub(super) observed_beginnings: u64,
    pub(super) raised_offsets: u64,
    log: Vec<Record>,
    image: ClusterImage,
    topics: Topics,
    requests: u64,
    /// The unanswered requests, and the replies that their clients have not taken.
    replies: BTreeMap<RequestId, Option<Reply>>,
    beginnings: Beginnings,
    pub(super) assigners: Assigners,
    tracker: Tracker,
    /// The log starts that were returned for new partitions to a consumer without membership. The
    /// real broker does not count the records before them.
    uncounted: BTreeMap<(GroupId, TopicName, TopicIdPartition), Offset>,
}

fn config(is_small: bool) -> GroupConfig {
    let default = GroupConfig::default();
    GroupConfig {
        max_bytes: if is_small { SMALL_BYTES } else { default.max_bytes },
        ..default
    }
}

impl GroupBroker {
    pub(super) fn new(leaders: &Leaders, is_small: bool) -> Self {
        let mut broker = Self {
            machine: Coordinator::new(config(is_small), Arc::default()),
            is_small,
            is_busy: false,
            observed_beginnings: 0,
            raised_offsets: 0,
            log: Vec::new(),
            image: ClusterImage::default(),
            topics: Topics::default(),
            requests: 0,
            replies: BTreeMap::new(),
            beginnings: Beginnings::default(),
            assigners: Assigners::default(),
            tracker: Tracker::default(),
            uncounted: BTreeMap::new(),
        };
        broker.follow(leaders);
        broker.fail_over(leaders, false);
        broker
    }

    /// Takes the latest metadata.
    pub(super) fn follow(&mut self, leaders: &Leaders) {
        self.topics.update(&self.image, &leaders.image);
        self.image = leaders.image.clone();
        self.machine.set_topics(Arc::new(self.topics.clone()));
    }

    /// Replaces this broker by one that has only the log, or only a snapshot if it `is_trimmed`.
    pub(super) fn fail_over(&mut self, leaders: &Leaders, is_trimmed: bool) {
        if is_trimmed {
            self.log = self.machine.copy(None, usize::MAX).0.records;
        }
        self.machine = Coordinator::new(config(self.is_small), Arc::new(self.topics.clone()));
        self.log.iter().for_each(|record| self.machine.replay(record));
        self.machine.start(Offset(self.log.len() as u64), leaders.now);
        (self.beginnings, self.tracker) = (Beginnings::default(), Tracker::default());
        self.assigners = Assigners::default();
        self.replies.clear();
    }

    fn execute(&mut self, command: &Command, leaders: &Leaders) {
        let decision = self.machine.decide(command, leaders.now);
        self.log.extend_from_slice(&decision.records);
        let end = Offset(self.log.len() as u64);
        let appended = (!decision.records.is_empty()).then_some(end);
        self.machine.apply(decision, appended, leaders.now);
        for effect in self.machine.advance(end) {
            if let Effect::Reply { request, reply } = effect {
                self.replies.insert(request, Some(reply));
            }
        }
    }

    pub(super) fn run_due(&mut self, leaders: &Leaders) {
        while !self.is_busy
            && let Some(command) = self.machine.due(leaders.now)
        {
            self.execute(&command, leaders);
        }
    }

    /// Sends a request whose reply may come later.
    pub(super) fn send(
        &mut self,
        leaders: &Leaders,
        command: impl FnOnce(RequestId) -> Command,
    ) -> RequestId {
        self.requests += 1;
        let request = RequestId(self.requests);
        self.replies.insert(request, None);
        self.execute(&command(request), leaders);
        self.run_due(leaders);
        request
    }

    /// True until a request has its reply, or has lost its connection.
    pub(super) fn is_pending(&self, request: RequestId) -> bool {
        self.replies.get(&request).is_some_and(Option::is_none)
    }

    pub(super) fn take_reply(&mut self, request: RequestId) -> Option<Reply> {
        self.replies.remove(&request)?
    }

    /// Sends a request that is answered at once.
    pub(super) fn call(&mut self, leaders: &Leaders, command: impl FnOnce(RequestId) -> Command) -> Reply {
        let request = self.send(leaders, command);
        self.take_reply(request).expect("only joins and syncs wait")
    }

    fn observe(&mut self, leaders: &Leaders, group: &GroupId, observations: Vec<Observation>) {
        if !observations.is_empty() {
            self.beginnings
                .note_restarts(group, &observations, leaders.now.monotonic);
            self.call(leaders, |request| Command::Observe {
                request,
                group: group.clone(),
                observations,
            });
        }
    }

    /// Answers a Kafka client's OffsetFetch. Partitions without an offset are left out. Returns
    /// `None` if the client is refused, or must wait for its turn.
    pub(super) fn offsets(
        &mut self,
        leaders: &mut Leaders,
        group: &GroupId,
        (member, reader): (Option<&(MemberId, MemberEpoch)>, &Arc<Reader>),
        wanted: &[TopicIdPartition],
    ) -> Option<BTreeMap<TopicIdPartition, EpochOffset>> {
        let now = leaders.now;
        let positions = self.machine.positions(group, now.wall_ms);
        let is_missing = |id: &TopicIdPartition| {
            positions.of(*id) == Position::Unknown
                && (self.beginnings.is_missing(group, *id) || self.assigners.is_missing(group, *id))
        };
        if positions.has_committed && wanted.iter().any(is_missing) {
            self.store_beginnings(leaders);
        }
        self.machine.offsets(group, member, Some(wanted)).ok()?;
        let positions = self.machine.positions(group, now.wall_ms);
        let owned = positions.owners(|owner: &Owner| match member {
            Some((member, _)) => owner.member == *member,
            None => *owner.client_id == *reader.client_id && owner.host == reader.host,
        });
        let mut unknown = wanted.to_vec();
        unknown.retain(|id| positions.of(*id) == Position::Unknown);
        let known = self.machine.committed().group(group);
        if known.is_none_or(|known| known.member_count() == 0) {
            self.assigners.expect(group, reader, &unknown, now.monotonic);
        }
        unknown.retain(|id| owned.contains_key(id));
        let turn = TurnRequest {
            group: group.clone(),
            reader: Arc::clone(reader),
            partitions: self.beginnings.with_limits(group, &unknown),
            may_wait: true,
        };
        if !leaders.starts.take_turn(&turn, now.monotonic) {
            return None;
        }
        let (mut found, mut raised) = (BTreeMap::new(), Vec::new());
        for &id in wanted {
            let (position, is_owned) = (positions.of(id), owned.contains_key(&id));
            let Some((offset, log)) = position.offset().zip(leaders.logs.get(&id)) else {
                if is_owned {
                    self.beginnings.expect(group, id, reader, now.monotonic);
                }
                continue;
            };
            if is_owned {
                self.tracker.note_start(group, id, offset);
            }
            if offset < log.start && (is_owned || position == Position::New) {
                found.insert(id, (log.start, None));
                if is_owned {
                    self.tracker.note_raised(group, id, log.start);
                    raised.push(Observation::LogStart(id, log.start, log.reason));
                } else if let Some(name) = self.topics.name(id.topic_id) {
                    self.uncounted
                        .insert((group.clone(), name.clone(), id), log.start);
                }
            } else {
                found.insert(
                    id,
                    (
                        offset,
                        positions.stored(id).and_then(|stored| stored.leader_epoch),
                    ),
                );
            }
        }
        self.raised_offsets += raised.len() as u64;
        self.observe(leaders, group, raised);
        Some(found)
    }

    /// Moves an empty group's offset, as an operator's tool does. Returns false if that is refused.
    pub(super) fn reset(
        &mut self,
        leaders: &Leaders,
        group: &GroupId,
        id: TopicIdPartition,
        offset: OffsetToCommit,
    ) -> bool {
        let known = self.machine.committed().group(group);
        if known.is_some_and(|known| known.member_count() == 0) {
            let log = &leaders.logs[&id];
            self.tracker.note_raised(group, id, log.start);
            self.observe(
                leaders,
                group,
                vec![Observation::LogStart(id, log.start, log.reason)],
            );
        }
        let reply = self.call(leaders, |request| Command::Reset {
            request,
            group: group.clone(),
            offsets: vec![offset],
        });
        reply == Reply::Committed(Ok(Vec::new()))
    }

    /// Returns the sum of a group's counters for a topic, with the records that are known to be
    /// left out of them.
    pub(super) fn skipped(&self, group: &GroupId, topic: &TopicName) -> u64 {
        let used = self.machine.committed().topic_use(group, topic);
        let counts = used
            .into_iter()
            .flat_map(|used| used.skipped.counts())
            .map(|(_, count)| count);
        let uncounted = self
            .uncounted
            .iter()
            .filter(|((id, name, _), _)| (id, name) == (group, topic));
        counts.chain(uncounted.map(|(_, start)| start.0)).sum()
    }

    fn store_beginnings(&mut self, leaders: &Leaders) {
        let now = leaders.now.monotonic;
        let wanted = &self.beginnings.wanted(now) | &self.assigners.wanted();
        let starts = leaders.starts.collect(&wanted, now, usize::MAX);
        for (group, found) in self.assigners.find(&starts, now) {
            let began = found
                .iter()
                .map(|&(id, offset)| Observation::BeganAlone(id, offset));
            self.observe(leaders, &group, began.collect());
            self.assigners.stored(&group, &found);
        }
        for (group, found) in self.beginnings.find(&starts, now) {
            let began = found.iter().map(|&(id, offset)| Observation::Began(id, offset));
            self.observe(leaders, &group, began.collect());
            self.beginnings.stored(&group, &found, now);
            self.observed_beginnings += found.len() as u64;
        }
    }

    /// Stores beginnings and counts skips.
    pub(super) fn round(&mut self, leaders: &Leaders) {
        self.store_beginnings(leaders);
        let now = leaders.now;
        let groups = self.machine.positions_after(None, usize::MAX, now.wall_ms);
        let report = self
            .tracker
            .report(&groups, &leaders.bounds(), &leaders.image, now.wall_ms);
        let passed: BTreeSet<_> = report.passages.iter().map(|passage| passage.partition).collect();
        let starts = leaders.starts.collect(&passed, now.monotonic, usize::MAX);
        for passage in report.passages {
            self.observe(leaders, &passage.group, passage.skips(&starts));
        }
        for (group, observation) in report.observations {
            self.observe(leaders, &group, vec![observation]);
        }
    }
}
