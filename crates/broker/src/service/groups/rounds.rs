//! Brings this broker's coordinators what only the partitions' leaders know.
//!
//! A *round* runs every ten seconds, and when a caller wants figures. Its calls do not grow with
//! the number of groups. It stores members' beginnings, counts skips, and yields the groups'
//! progress. [`tidelog_group::progress`] has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use parking_lot::Mutex;
use tidelog_cluster::level::SEVENTH;
use tidelog_cluster::own_topic::{GROUP_NOTE, endangering};
use tidelog_group::assigners::Assigners;
use tidelog_group::beginnings::Beginnings;
use tidelog_group::holds::{Pause, give_way};
use tidelog_group::progress::{GroupPositions, Log, Logs, Passage, Report, Tracker};
use tidelog_group::stale::{Kind, StalePosition, StalePositions, Visit};
use tidelog_group::starts::{Reader, TURN_TIME};
use tidelog_group::{Observation, OffsetToCommit};
use tidelog_metadata::Metadata;
use tidelog_types::{GroupId, Isolation, Offset, Refusal, TopicId, TopicIdPartition};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::coordinator::ReplicaLog;
use crate::group::Groups;
use crate::metrics::GroupStats;
use crate::partition::ReplicaManager;
use crate::service::Caller;
use crate::service::access::authorizer::Authorizer;
use crate::service::change::note;
use crate::service::log::leaders::Leaders;
use crate::share::brokers::Brokers;
use crate::share::dispatcher::Dispatcher;
use crate::ticks;

const INTERVAL: Duration = Duration::from_secs(10);
/// Shortest time for which a round's figures serve. A long round's serve ten times its length.
const CACHE_TIME: Duration = Duration::from_secs(1);
/// Time that leaders get to report their bounds.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a member gets for its first fetch, before its beginning is looked for.
const FIRST_FETCH: Duration = Duration::from_secs(1);
/// Maximum time that a member waits for its turn. Its heartbeats may wait behind it, and the
/// shortest session is 6 s.
const TURN_WAIT: Duration = TURN_TIME.saturating_mul(2);
/// Maximum number of one reader's members that wait for a turn. Further ones are answered at once.
const MAX_WAITING: usize = 16;
/// Interval at which the room for held records is checked.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of groups whose observations are written at once.
const MAX_WRITES: usize = 64;
/// Maximum number of members' starting offsets that wait for the next round.
const MAX_RESUMED: usize = 100_000;

#[derive(Default)]
struct Past {
    tracker: Tracker,
    /// The last round's figures, and the time until which they serve.
    last: Option<(Instant, Arc<GroupStats>)>,
}

/// Runs the rounds of one broker.
pub struct GroupRounds {
    metadata: Metadata,
    replicas: Arc<ReplicaManager>,
    groups: Groups<ReplicaLog>,
    leaders: Leaders,
    brokers: Arc<Brokers>,
    started: Instant,
    beginnings: Mutex<Beginnings>,
    assigners: Mutex<Assigners>,
    /// The number of requests of each reader that ask for a turn.
    waiting: Mutex<BTreeMap<Arc<Reader>, usize>>,
    has_new_beginnings: Notify,
    /// Lets only one caller collect beginnings at a time.
    collecting: tokio::sync::Mutex<()>,
    resumed: Mutex<Vec<(GroupId, TopicIdPartition, Offset)>>,
    raised: Mutex<Vec<(GroupId, TopicIdPartition, Offset)>>,
    /// The last known start of each log that a group reads.
    log_starts: Mutex<BTreeMap<TopicIdPartition, Offset>>,
    /// The lock lets only one round run at a time.
    past: tokio::sync::Mutex<Past>,
}

impl GroupRounds {
    /// [`Self::run`] must run for the rounds to go on without callers.
    pub fn new(
        (metadata, replicas): (Metadata, Arc<ReplicaManager>),
        groups: Groups<ReplicaLog>,
        leaders: Leaders,
        dispatcher: &Dispatcher,
    ) -> Arc<Self> {
        Arc::new(Self {
            metadata,
            replicas,
            groups,
            leaders,
            brokers: Arc::clone(dispatcher.brokers()),
            started: Instant::now(),
            beginnings: Mutex::default(),
            assigners: Mutex::default(),
            waiting: Mutex::default(),
            has_new_beginnings: Notify::new(),
            collecting: tokio::sync::Mutex::default(),
            resumed: Mutex::default(),
            raised: Mutex::default(),
            log_starts: Mutex::default(),
            past: tokio::sync::Mutex::default(),
        })
    }

    /// Runs the rounds, and makes groups give way where room is short, until it is dropped.
    pub async fn run(self: Arc<Self>, authorizer: Arc<Authorizer>) {
        let rounds = async {
            let mut ticks = ticks::every(INTERVAL);
            loop {
                ticks.tick().await;
                self.replicas.expire_starts();
                self.stats().await;
            }
        };
        // A note is lost with its leader, so it should not wait for the next round.
        let beginnings = async {
            loop {
                self.has_new_beginnings.notified().await;
                sleep(FIRST_FETCH).await;
                self.store_beginnings().await;
            }
        };
        let room = async {
            let (mut ticks, mut pause) = (ticks::every(ROOM_INTERVAL), Pause::default());
            loop {
                ticks.tick().await;
                self.make_room(&authorizer, &mut pause).await;
            }
        };
        tokio::join!(rounds, beginnings, room);
    }

    async fn make_room(&self, authorizer: &Authorizer, pause: &mut Pause) {
        let image = self.metadata.image();
        let held = self
            .replicas
            .held(&image, |user| authorizer.stored.is_near_quota(user));
        let brokers = held.iter().flat_map(|one| one.replicas.iter().copied());
        let live = brokers.filter(|broker| image.is_unfenced(*broker)).collect();
        let disks = self.brokers.disks(live).await;
        let now_ms = self.started.elapsed().as_millis() as i64;
        if pause.lasts(&disks, now_ms) {
            return;
        }
        let pressed = give_way(&held, &disks);
        if !pressed.is_empty() {
            *pause = Pause::begin(&disks, now_ms);
        }
        self.replicas.press(pressed);
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.replicas.clock().stamp_ms()
    }

    fn has_positions(&self) -> bool {
        self.metadata.image().feature_level >= SEVENTH
    }

    /// Notes that the owner of these partitions is about to get no offset for them. It first waits
    /// for the new members of other groups that the leaders could not tell from it.
    pub(super) async fn expect_beginnings(
        &self,
        group: &GroupId,
        partitions: &[TopicIdPartition],
        reader: Reader,
    ) {
        if partitions.is_empty() || !self.has_positions() {
            return;
        }
        let reader = Arc::new(reader);
        let others = self.count_waiting(&reader, 1);
        let _place = DropGuard::new((), |()| {
            self.count_waiting(&reader, -1);
        });
        let wait = if others < MAX_WAITING {
            TURN_WAIT
        } else {
            Duration::ZERO
        };
        let until = Instant::now() + wait;
        let limited = self.beginnings.lock().with_limits(group, partitions);
        self.brokers.take_turn((group, &reader), limited, until).await;
        let mut beginnings = self.beginnings.lock();
        for partition in partitions {
            beginnings.expect(group, *partition, &reader, self.started.elapsed());
        }
        self.has_new_beginnings.notify_one();
    }

    /// Changes the number of a reader's waiting requests, and returns the old one.
    fn count_waiting(&self, reader: &Arc<Reader>, change: isize) -> usize {
        let mut waiting = self.waiting.lock();
        let old = waiting.remove(reader).unwrap_or_default();
        let new = old.saturating_add_signed(change);
        waiting.extend((new > 0).then(|| (Arc::clone(reader), new)));
        old
    }

    /// Notes that a reader is about to get no offset for these partitions of a group without
    /// members.
    pub(super) fn expect_assigner(&self, group: &GroupId, partitions: &[TopicIdPartition], reader: &Reader) {
        if self.has_positions() {
            let now = self.started.elapsed();
            self.assigners.lock().expect(group, reader, partitions, now);
        }
    }

    /// Lets these topics, which a group reads, outlast their temporary queues.
    pub(super) async fn keep_topics(&self, topics: BTreeSet<TopicId>) {
        let image = self.metadata.image();
        let queues = topics.into_iter().filter_map(|topic| endangering(&image, topic));
        let queues: Vec<_> = queues.take(MAX_WRITES).collect();
        if !queues.is_empty() {
            let keep = |queue| note(&self.metadata, queue, GROUP_NOTE, String::new());
            join_all(queues.into_iter().map(keep).map(Box::pin)).await;
        }
    }

    /// True if a commit without a member has an offset of its reader in a deleted topic.
    pub(super) fn is_stale(&self, commit: &OffsetToCommit, caller: &Caller) -> bool {
        let opened = caller
            .next_fetches
            .as_ref()
            .map(|own| self.replicas.time_of(own.opened));
        let (reader, opened) = (|| caller.reader(), opened.unwrap_or(Duration::MAX));
        let image = self.metadata.image();
        let is_bare = commit.topic_id.is_none() && commit.leader_epoch.is_none();
        let found = image.topic_by_name(&commit.topic).zip(commit.offset);
        found.filter(|_| is_bare).is_some_and(|(topic, offset)| {
            let has = |stale: &mut StalePositions, visit: Visit<'_>| stale.has(visit, offset, opened);
            self.replicas
                .with_stale((reader, 0), (topic, commit.partition), has)
                == Some(true)
        })
    }

    /// Notes the offsets that a reader gets from its group. They are valid even if it had the same
    /// positions in a deleted topic.
    pub(super) async fn withdraw_stale(&self, reader: &Reader, offsets: &[(TopicIdPartition, Offset)]) {
        let image = self.metadata.image();
        let withdrawn = offsets.iter().filter_map(|&(id, offset)| {
            let topic = image.topic(id.topic_id)?;
            let has = |stale: &mut StalePositions, visit: Visit<'_>| stale.covers(visit, offset);
            let has = self
                .replicas
                .with_stale((|| reader.clone(), 0), (topic, id.partition), has)?;
            has.then(|| StalePosition::new((topic, id.partition), offset, Kind::Valid))
        });
        let withdrawn: Vec<_> = withdrawn.collect();
        if !withdrawn.is_empty() {
            self.brokers.report_stale(reader.clone(), withdrawn).await;
        }
    }

    /// Notes that a commit without a member was queued.
    pub(super) fn note_assigner_commit(&self, group: &GroupId, reader: impl FnOnce() -> Reader) {
        if self.assigners.lock().committed(group, reader) {
            self.has_new_beginnings.notify_one();
        }
    }

    /// True if a consumer may have begun in one of these partitions, and that is not stored yet.
    pub(super) fn lacks_beginning(&self, group: &GroupId, partitions: &[TopicIdPartition]) -> bool {
        let (beginnings, assigners) = (self.beginnings.lock(), self.assigners.lock());
        partitions
            .iter()
            .any(|id| beginnings.is_missing(group, *id) || assigners.is_missing(group, *id))
    }

    /// Collects the leaders' notes, and stores the beginnings among them. Returns false if a broker
    /// was silent, or a write failed.
    pub(super) async fn store_beginnings(&self) -> bool {
        let _alone = self.collecting.lock().await;
        let mut wanted = self.beginnings.lock().wanted(self.started.elapsed());
        wanted.extend(self.assigners.lock().wanted());
        let (starts, is_whole) = self.brokers.starts(wanted).await;
        let found_at = self.started.elapsed();
        let of_members = self.beginnings.lock().find(&starts, found_at);
        let of_assigners = self.assigners.lock().find(&starts, found_at);
        let stored = self.store(of_members, Observation::Began, |group, found| {
            self.beginnings.lock().stored(group, found, found_at);
        });
        let stored_alone = self.store(of_assigners, Observation::BeganAlone, |group, found| {
            self.assigners.lock().stored(group, found);
        });
        is_whole & stored.await & stored_alone.await
    }

    /// Writes beginnings, and reports each group's to `on_stored`. Returns false if a write failed.
    async fn store(
        &self,
        found: BTreeMap<GroupId, Vec<(TopicIdPartition, Offset)>>,
        observation: fn(TopicIdPartition, Offset) -> Observation,
        on_stored: impl Fn(&GroupId, &[(TopicIdPartition, Offset)]),
    ) -> bool {
        let on_stored = &on_stored;
        let store = |(group, found): (GroupId, Vec<(TopicIdPartition, Offset)>)| async move {
            let began: Vec<_> = found
                .iter()
                .map(|&(id, offset)| observation(id, offset))
                .collect();
            let result = self.groups.observe(&group, &began).await;
            result.map(|()| on_stored(&group, &found)).is_ok()
        };
        let writes = futures::stream::iter(found)
            .map(store)
            .buffer_unordered(MAX_WRITES);
        writes.fold(true, async |all, one| all && one).await
    }

    /// Notes the offsets from which a member resumes, so that a jump from them is counted.
    pub(super) fn note_resumed(&self, group: &GroupId, offsets: &[(TopicIdPartition, Offset)]) {
        let mut resumed = self.resumed.lock();
        let offsets = offsets.iter().take(MAX_RESUMED.saturating_sub(resumed.len()));
        resumed.extend(offsets.map(|&(partition, offset)| (group.clone(), partition, offset)));
    }

    /// Returns the log starts of these partitions. A silent leader's is the last one known.
    pub(super) async fn log_starts(
        &self,
        partitions: BTreeSet<TopicIdPartition>,
    ) -> BTreeMap<TopicIdPartition, Offset> {
        let (logs, known) = (self.logs(&partitions).await, self.log_starts.lock());
        let start = |id| {
            logs.get(&id)
                .map(|log| log.readable.start)
                .or_else(|| known.get(&id).copied())
        };
        partitions
            .into_iter()
            .filter_map(|id| Some((id, start(id)?)))
            .collect()
    }

    /// Raises a group's positions to these log starts, and counts the gaps.
    pub(super) async fn raise(
        &self,
        group: &GroupId,
        starts: Vec<(TopicIdPartition, Offset)>,
    ) -> Result<(), Refusal> {
        if starts.is_empty() || !self.has_positions() {
            return Ok(());
        }
        {
            let mut raised = self.raised.lock();
            let new = starts.iter().take(MAX_RESUMED.saturating_sub(raised.len()));
            raised.extend(new.map(|&(partition, start)| (group.clone(), partition, start)));
        }
        let beyond_all = |partition| (partition, Offset::MAX);
        let backlogs = self
            .brokers
            .backlogs(starts.iter().map(|(id, _)| beyond_all(*id)).collect::<Vec<_>>())
            .await;
        let raised = starts.into_iter().map(|(partition, start)| {
            let reason = backlogs.get(&beyond_all(partition)).map(|(reason, _)| *reason);
            Observation::LogStart(partition, start, reason.unwrap_or_default())
        });
        self.groups.observe(group, &raised.collect::<Vec<_>>()).await
    }

    async fn logs(&self, partitions: &BTreeSet<TopicIdPartition>) -> Logs {
        let image = self.metadata.image();
        let known = partitions
            .iter()
            .filter_map(|id| Some((&**image.topic(id.topic_id)?, id.partition)));
        let found = self
            .leaders
            .bounds_in(known.collect(), Isolation::Uncommitted, QUERY_TIMEOUT);
        let logs = found.await.into_iter().filter_map(|(named, bounds)| {
            let (topic_id, partition) = (image.topic_by_name(&named.topic)?.id, named.partition);
            let log = Log {
                readable: bounds.log_start..bounds.high_watermark,
                size_bytes: bounds.size_bytes,
            };
            Some((TopicIdPartition { topic_id, partition }, log))
        });
        logs.collect()
    }

    /// Returns the figures of this broker's groups, from a new round unless the last is recent.
    pub async fn stats(self: &Arc<Self>) -> Arc<GroupStats> {
        let own = Arc::clone(self);
        // The round must count its skips even if the caller leaves.
        let round = tokio::spawn(async move {
            let mut past = own.past.lock().await;
            if let Some((_, stats)) = past.last.as_ref().filter(|(until, _)| Instant::now() < *until) {
                return Some(Arc::clone(stats));
            }
            let began = Instant::now();
            let (tracker, stats) = own.round(std::mem::take(&mut past.tracker)).await?;
            let until = Instant::now() + (10 * began.elapsed()).clamp(CACHE_TIME, INTERVAL / 2);
            let stats = Arc::new(stats);
            *past = Past {
                tracker,
                last: Some((until, Arc::clone(&stats))),
            };
            Some(stats)
        });
        round.await.ok().flatten().unwrap_or_default()
    }

    async fn round(&self, mut tracker: Tracker) -> Option<(Tracker, GroupStats)> {
        self.store_beginnings().await;
        let resumed = std::mem::take(&mut *self.resumed.lock());
        let groups = self.groups.positions(self.now_ms()).await;
        // Taken after the positions, this has every raise that they show.
        let raised = std::mem::take(&mut *self.raised.lock());
        let partitions: BTreeSet<_> = groups
            .iter()
            .flat_map(GroupPositions::partitions)
            .map(|one| one.id)
            .collect();
        self.keep_topics(partitions.iter().map(|id| id.topic_id).collect())
            .await;
        let (logs, now_ms) = (self.logs(&partitions).await, self.now_ms());
        {
            let mut known = self.log_starts.lock();
            known.retain(|id, _| partitions.contains(id));
            known.extend(logs.iter().map(|(id, log)| (*id, log.readable.start)));
        }
        let planning = spawn_blocking(move || {
            for (group, partition, offset) in resumed {
                tracker.note_start(&group, partition, offset);
            }
            for (group, partition, start) in raised {
                tracker.note_raised(&group, partition, start);
            }
            (tracker.undated(&groups, &logs, now_ms), tracker, groups, logs)
        });
        let (undated, mut tracker, groups, logs) = planning.await.ok()?;
        if self.has_positions() {
            for (position, (_, waiting)) in self.brokers.backlogs(undated).await {
                if let Some((waiting, log)) = waiting.zip(logs.get(&position.0)) {
                    tracker.dated(position, waiting, log);
                }
            }
        }
        let (image, now_ms) = (self.metadata.image(), self.now_ms());
        let reporting = spawn_blocking(move || {
            let report = tracker.report(&groups, &logs, &image, now_ms);
            let Report {
                groups: reports,
                passages,
                observations,
            } = report;
            (
                GroupStats::new(groups, reports, logs, now_ms),
                tracker,
                passages,
                observations,
            )
        });
        let (stats, tracker, passages, observations) = reporting.await.ok()?;
        if self.has_positions() {
            self.count(passages, observations).await;
        }
        Some((tracker, stats))
    }

    async fn count(&self, passages: Vec<Passage>, observations: Vec<(GroupId, Observation)>) {
        let partitions = passages.iter().map(|passage| passage.partition).collect();
        let (mut jumps, _) = self.brokers.starts(partitions).await;
        jumps.retain(|start| start.jump.is_some());
        let mut skips: BTreeMap<GroupId, Vec<Observation>> = BTreeMap::new();
        for passage in passages {
            let found = passage.skips(&jumps);
            skips.entry(passage.group).or_default().extend(found);
        }
        for (group, observation) in observations {
            skips.entry(group).or_default().push(observation);
        }
        let write = |(group, skips): (GroupId, Vec<Observation>)| async move {
            let now = self.started.elapsed();
            self.beginnings.lock().note_restarts(&group, &skips, now);
            if let Err(error) = self.groups.observe(&group, &skips).await {
                tracing::warn!(%group, ?skips, %error, "a group's skips or beginnings could not be stored");
            }
        };
        futures::stream::iter(skips)
            .for_each_concurrent(MAX_WRITES, write)
            .await;
    }
}
