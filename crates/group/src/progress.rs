//! Follows groups from round to round, to tell why one is slow and what it is about to miss.
//!
//! 1. The broker reads each group's positions ([`GroupPositions`]), and then the logs' bounds.
//! 2. [`Tracker::undated`] names the positions at which the leaders must look.
//! 3. [`Tracker::report`] returns the groups' progress, and the skips to count.
//!
//! Times are in milliseconds since 1970.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use tidelog_cluster::{ClusterImage, TopicConfigs, TopicImage, level};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{
    GroupId, GroupLag, Offset, OldestRecord, PartitionIndex, RetentionRisk, SkipReason, TopicId,
    TopicIdPartition, TopicName, TopicProgress,
};

use crate::command::Observation;
use crate::holds::{HOLD_MS, RECENT_MS};
use crate::positions::{Owner, Position, Positions};
use crate::record::TopicUse;
use crate::starts::Start;
use crate::topics::Topics;
use crate::unseen::{OwnedPartition, Search};

const MINUTE_MS: i64 = 60_000;
/// A running group is stuck if its oldest record is this old, and gets no younger.
const STUCK_MS: i64 = 15 * MINUTE_MS;
/// Maximum number of lookups in a round for running groups, and again for the others.
const MAX_LOOKUPS: usize = 512;

/// A group's positions, by topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupPositions {
    pub group: GroupId,
    pub members: usize,
    pub has_committed: bool,
    pub topics: Vec<TopicPositions>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicPositions {
    pub name: TopicName,
    pub id: TopicId,
    pub used: Arc<TopicUse>,
    /// The last commit, even if it changed nothing.
    pub committed_ms: Option<i64>,
    pub partitions: Vec<PartitionPosition>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionPosition {
    pub id: TopicIdPartition,
    pub position: Position,
    /// The last commit that changed the position.
    pub moved_ms: Option<i64>,
    pub owner: Option<Arc<Owner>>,
}

impl GroupPositions {
    pub(crate) fn read(positions: &Positions<'_>, topics: &Topics, members: usize) -> Self {
        let (all, owners): (Vec<_>, _) = (
            positions.partitions().into_iter().collect(),
            positions.owners(|_| true),
        );
        let commit = |id: &TopicIdPartition| positions.stored(*id).filter(|stored| !stored.is_observed);
        let of_topic = |partitions: &[TopicIdPartition]| {
            let id = partitions.first()?.topic_id;
            let name = topics.name(id)?;
            let of_partition = |id: &TopicIdPartition| PartitionPosition {
                id: *id,
                position: positions.of(*id),
                moved_ms: commit(id).map(crate::CommittedOffset::moved_ms),
                owner: owners.get(id).cloned(),
            };
            Some(TopicPositions {
                name: name.clone(),
                id,
                used: positions.topic_use(name)?,
                committed_ms: partitions
                    .iter()
                    .filter_map(commit)
                    .map(|one| one.committed_ms)
                    .max(),
                partitions: partitions.iter().map(of_partition).collect(),
            })
        };
        // The count of a deleted topic's unread records outlasts the topic.
        let deleted = positions.uses().filter(|(name, _)| topics.get(name).is_none());
        let deleted = deleted.filter_map(|(name, used)| {
            Some(TopicPositions {
                name: name.clone(),
                id: used.deleted?.0,
                used: Arc::clone(used),
                committed_ms: None,
                partitions: Vec::new(),
            })
        });
        Self {
            group: positions.group.clone(),
            members,
            has_committed: positions.has_committed,
            topics: all
                .chunk_by(|a, b| a.topic_id == b.topic_id)
                .filter_map(of_topic)
                .chain(deleted)
                .collect(),
        }
    }

    pub fn partitions(&self) -> impl Iterator<Item = &PartitionPosition> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }
}

impl TopicPositions {
    /// True if the topic has a member, or a consumer that commits without being one.
    fn is_running(&self, now_ms: i64) -> bool {
        self.partitions.iter().any(|one| one.owner.is_some())
            || self.committed_ms.is_some_and(|ms| now_ms - ms < STUCK_MS)
    }
}

impl PartitionPosition {
    pub fn lag(&self, log: &Log) -> GroupLag {
        let offset = self.position.offset().map(|offset| offset.0);
        GroupLag::of(offset, &(log.readable.start.0..log.readable.end.0))
    }

    /// Returns the first offset that waits for the group, if any does.
    fn waiting(&self, log: &Log) -> Option<Offset> {
        let lag = self.lag(log).lag;
        (lag > 0).then(|| Offset(log.readable.end.0 - lag))
    }
}

/// A leader's account of its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Log {
    pub readable: Range<Offset>,
    pub size_bytes: Option<u64>,
}

pub type Logs = BTreeMap<TopicIdPartition, Log>;

/// The first record from some offset on that a reader would get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstRecord {
    /// Only markers and aborted or undecided records follow.
    Nothing,
    Record {
        appended_ms: i64,
        timestamp_ms: Option<i64>,
    },
}

/// A group's lag and progress in one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicReport {
    /// The sum over the partitions whose lag is known.
    pub lag: GroupLag,
    pub progress: TopicProgress,
}

/// A position that has moved since it lay below its log's start. Its member either had the deleted
/// records already, or has jumped over them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Passage {
    pub group: GroupId,
    pub topic: TopicName,
    pub partition: TopicIdPartition,
    pub offsets: Range<Offset>,
    pub owner: Option<Arc<Owner>>,
}

impl Passage {
    /// Returns the skips that the leaders' notes prove.
    pub fn skips(&self, starts: &[Start]) -> Vec<Observation> {
        let own = starts.iter().filter(|start| {
            let is_owner = |owner: &Arc<Owner>| *owner.client_id == *start.reader.client_id;
            start.partition == self.partition && self.owner.as_ref().is_none_or(is_owner)
        });
        let mut jumps: Vec<_> = own
            .filter_map(|start| Some((start.jump?, start.offset)))
            .collect();
        jumps.sort_by_key(|(jump, to)| (jump.from, Reverse(*to)));
        let (mut skips, mut next) = (Vec::new(), self.offsets.start);
        for (jump, to) in jumps {
            if jump.from >= next && to <= self.offsets.end && !mutant::is_on(Mutant::ForgetJump) {
                let stored = jump.log_start.clamp(jump.from, to);
                let parts = [
                    (jump.reason, stored.distance_from(jump.from)),
                    (SkipReason::ClientReset, to.distance_from(stored)),
                ];
                let parts = parts.into_iter().filter(|(_, count)| *count > 0);
                skips.extend(
                    parts.map(|(reason, count)| Observation::Jumped(self.topic.clone(), reason, count)),
                );
                next = to;
            }
        }
        skips
    }
}

/// The result of a round.
#[derive(Debug, Default)]
pub struct Report {
    /// For each group, one entry for each of its topics.
    pub groups: Vec<Vec<TopicReport>>,
    pub passages: Vec<Passage>,
    /// The results of searches for beginnings, and the unread records of the topics that were
    /// deleted since the last round.
    pub observations: Vec<(GroupId, Observation)>,
}

/// Two samples of a figure, with their times. The older is one to two spans old, once that long has
/// passed.
#[derive(Debug, Default)]
struct Samples([Option<(i64, i64)>; 2]);

impl Samples {
    /// Adds a sample, and returns the time and the change since the older one.
    fn add(&mut self, now_ms: i64, value: i64, span_ms: i64) -> (i64, i64) {
        let [older, newer] = &mut self.0;
        if newer.is_none_or(|(at_ms, _)| !(0..span_ms).contains(&(now_ms - at_ms))) {
            *older = newer.replace((now_ms, value));
        }
        let (at_ms, earlier) = older.or(*newer).unwrap_or((now_ms, value));
        (now_ms - at_ms, value - earlier)
    }
}

/// A group's past in one topic.
#[derive(Debug, Default)]
struct Trail {
    name: Option<TopicName>,
    offsets: BTreeMap<PartitionIndex, Offset>,
    /// The gaps below these offsets are counted already.
    raised: BTreeMap<PartitionIndex, Offset>,
    /// The lag, and the deleted records that no counter has yet.
    unread: u64,
    advanced: i64,
    advances: Samples,
    ages: Samples,
}

/// The past of the groups that one broker coordinates.
#[derive(Debug, Default)]
pub struct Tracker {
    trails: BTreeMap<(GroupId, TopicId), Trail>,
    /// The leaders' answers, each with the log's end at its time.
    dates: BTreeMap<(TopicIdPartition, Offset), (FirstRecord, Offset)>,
    searches: BTreeMap<GroupId, Search>,
}

impl Tracker {
    /// Notes the offset from which a member starts, which no round may have seen yet.
    pub fn note_start(&mut self, group: &GroupId, partition: TopicIdPartition, offset: Offset) {
        let trail = self
            .trails
            .entry((group.clone(), partition.topic_id))
            .or_default();
        trail.offsets.entry(partition.partition).or_insert(offset);
    }

    /// Notes that a position is raised to its log's start, which counts that gap.
    pub fn note_raised(&mut self, group: &GroupId, partition: TopicIdPartition, start: Offset) {
        let trail = self.trails.entry((group.clone(), partition.topic_id));
        trail.or_default().raised.insert(partition.partition, start);
    }

    /// Returns the positions whose first record is to be looked up: for running groups the longest
    /// standing first, and then the furthest behind.
    pub fn undated(
        &self,
        groups: &[GroupPositions],
        logs: &Logs,
        now_ms: i64,
    ) -> BTreeSet<(TopicIdPartition, Offset)> {
        let mut wanted = [Vec::new(), Vec::new()];
        for topic in groups.iter().flat_map(|group| &group.topics) {
            let list = &mut wanted[usize::from(topic.is_running(now_ms))];
            for (one, log) in topic
                .partitions
                .iter()
                .filter_map(|one| Some((one, logs.get(&one.id)?)))
            {
                if let Some(offset) = one
                    .waiting(log)
                    .filter(|offset| self.date(one.id, *offset, log).is_none())
                {
                    let moves = one.moved_ms.is_some_and(|ms| now_ms - ms < MINUTE_MS);
                    list.push((moves, Reverse(one.lag(log).lag), one.id, offset));
                }
            }
        }
        let first = wanted.into_iter().flat_map(|mut list| {
            list.sort_unstable();
            list.dedup();
            list.into_iter().take(MAX_LOOKUPS)
        });
        first.map(|(.., partition, offset)| (partition, offset)).collect()
    }

    /// Takes a leader's answer for one of [`Self::undated`].
    pub fn dated(&mut self, position: (TopicIdPartition, Offset), waiting: FirstRecord, log: &Log) {
        self.dates.insert(position, (waiting, log.readable.end));
    }

    fn date(&self, partition: TopicIdPartition, offset: Offset, log: &Log) -> Option<FirstRecord> {
        let &(waiting, end) = self.dates.get(&(partition, offset))?;
        (waiting != FirstRecord::Nothing || end == log.readable.end).then_some(waiting)
    }

    /// Ends a round. It must have all of the broker's groups, since it forgets the others.
    pub fn report(
        &mut self,
        groups: &[GroupPositions],
        logs: &Logs,
        image: &ClusterImage,
        now_ms: i64,
    ) -> Report {
        let (mut report, mut earlier) = (Report::default(), std::mem::take(&mut self.trails));
        let mut searches = std::mem::take(&mut self.searches);
        for group in groups {
            let mut topics = Vec::new();
            for topic in &group.topics {
                let key = (group.group.clone(), topic.id);
                let mut trail = earlier.remove(&key).unwrap_or_default();
                report.passages.extend(trail.follow(&group.group, topic, logs));
                let mut own = self.of_topic(topic, &mut trail, logs, now_ms);
                own.progress.is_stuck &= group.has_committed;
                if group.has_committed {
                    own.progress.risk = risk(topic, &own, (logs, image), now_ms);
                    trail.name = Some(topic.name.clone());
                }
                topics.push(own);
                self.trails.insert(key, trail);
            }
            report.groups.push(topics);
            if group.has_committed {
                let search = searches.remove(&group.group).unwrap_or_default();
                let found = self.search(group, search, logs, now_ms).into_iter();
                report
                    .observations
                    .extend(found.map(|found| (group.group.clone(), found)));
            }
        }
        let deleted = earlier
            .into_iter()
            .filter(|((_, id), trail)| trail.unread > 0 && image.topic(*id).is_none());
        report.observations.extend(
            deleted
                .filter(|_| !mutant::is_on(Mutant::ForgetDeletedBacklog))
                .filter_map(|((group, id), trail)| {
                    Some((group, Observation::TopicDeleted(trail.name?, id, trail.unread)))
                }),
        );
        let positions = groups.iter().flat_map(GroupPositions::partitions);
        let waiting = positions.filter_map(|one| match logs.get(&one.id) {
            Some(log) => Some((one.id, one.waiting(log)?)),
            None => Some((one.id, one.position.offset()?)),
        });
        let waiting: BTreeSet<_> = waiting.collect();
        self.dates.retain(|position, _| waiting.contains(position));
        report
    }

    /// Advances a group's search for its beginnings, among the partitions whose leaders answered.
    fn search(
        &mut self,
        group: &GroupPositions,
        mut search: Search,
        logs: &Logs,
        now_ms: i64,
    ) -> Vec<Observation> {
        let owned = group
            .partitions()
            .filter(|one| one.owner.is_some())
            .filter_map(|one| {
                let log = logs.get(&one.id)?;
                let has_record = |offset| self.date(one.id, offset, log) != Some(FirstRecord::Nothing);
                Some(OwnedPartition {
                    id: one.id,
                    position: one.position,
                    is_committed: one.moved_ms.is_some(),
                    start: log.readable.start,
                    end: log.readable.end,
                    has_waiting: one.waiting(log).is_some_and(has_record),
                })
            });
        let found = search.advance(&owned.collect::<Vec<_>>(), now_ms);
        if !matches!(search, Search::Idle) {
            self.searches.insert(group.group.clone(), search);
        }
        found
    }

    fn of_topic(&self, topic: &TopicPositions, trail: &mut Trail, logs: &Logs, now_ms: i64) -> TopicReport {
        let (mut lag, mut unknown_partitions) = (GroupLag::default(), 0);
        let mut oldest: Option<(i64, Option<i64>, &PartitionPosition)> = None;
        for one in &topic.partitions {
            let Some(log) = logs.get(&one.id) else {
                unknown_partitions += 1;
                continue;
            };
            lag += one.lag(log);
            let date = one.waiting(log).and_then(|offset| self.date(one.id, offset, log));
            if let Some(FirstRecord::Record {
                appended_ms,
                timestamp_ms,
            }) = date
                && oldest.is_none_or(|(known_ms, ..)| appended_ms < known_ms)
            {
                oldest = Some((appended_ms, timestamp_ms, one));
            }
        }
        let unread = lag.lag + lag.lost;
        trail.unread = if unknown_partitions > 0 {
            unread.max(trail.unread)
        } else {
            unread
        };
        let (time_ms, advance) = trail.advances.add(now_ms, trail.advanced, MINUTE_MS / 2);
        let age_ms = oldest.map_or(0, |(appended_ms, ..)| now_ms - appended_ms);
        let (aged_ms, growth_ms) = trail.ages.add(now_ms, age_ms, STUCK_MS / 3);
        let stands = oldest.is_some_and(|(.., one)| one.moved_ms.is_none_or(|ms| now_ms - ms >= STUCK_MS));
        let gets_no_younger = stands || (aged_ms >= STUCK_MS / 3 && growth_ms >= 0);
        let progress = TopicProgress {
            unknown_partitions,
            oldest: oldest.map(|(appended_ms, timestamp_ms, one)| OldestRecord {
                partition: one.id.partition.0,
                appended_ms,
                timestamp_ms,
                member: one.owner.as_ref().map(|owner| owner.member.to_string()),
            }),
            moved_ms: topic.partitions.iter().filter_map(|one| one.moved_ms).max(),
            records_per_minute: (time_ms >= MINUTE_MS / 12)
                .then(|| (advance as f64 * MINUTE_MS as f64 / time_ms as f64).round() as u64),
            skipped: topic.used.skipped,
            lost_ms: topic.used.lost_ms,
            is_stuck: age_ms > STUCK_MS && gets_no_younger && topic.is_running(now_ms),
            risk: None,
        };
        TopicReport { lag, progress }
    }
}

impl Trail {
    /// Moves on to the current positions, and returns those that have left deleted offsets.
    fn follow(&mut self, group: &GroupId, topic: &TopicPositions, logs: &Logs) -> Vec<Passage> {
        let mut passages = Vec::new();
        for one in &topic.partitions {
            // Without the log's start, a passage could not be seen, so the position waits.
            let Some((to, log)) = one.position.offset().zip(logs.get(&one.id)) else {
                continue;
            };
            let Some(from) = self
                .offsets
                .insert(one.id.partition, to)
                .map(|from| from.max(self.raised.get(&one.id.partition).copied().unwrap_or_default()))
                .filter(|from| *from < to)
            else {
                continue;
            };
            let read = to.min(log.readable.end).0.saturating_sub(from.0);
            self.advanced = self.advanced.saturating_add_unsigned(read);
            passages.extend((from < log.readable.start).then(|| Passage {
                group: group.clone(),
                topic: topic.name.clone(),
                partition: one.id,
                offsets: from..to,
                owner: one.owner.clone(),
            }));
        }
        passages
    }
}

/// True if a topic's `retention.ms` waits for its groups, or the trims of its mirror do.
pub fn waits_for_groups(image: &ClusterImage, topic: &TopicImage) -> bool {
    image.feature_level >= level::SEVENTH
        && (topic.configs.has_default_retention()
            || topic.configs.mirror().is_some()
            || tidelog_cluster::own_topic::has_declared_retention(image, topic))
}

/// Returns the `retention.ms` of a change that keeps records no shorter, but no longer waits for
/// groups. A user does not expect it to delete anything.
pub fn ends_wait(image: &ClusterImage, topic: &TopicImage, new: &TopicConfigs) -> Option<i64> {
    let is_changed = topic.configs.has_default_retention() || new.kept_ms() != topic.configs.kept_ms();
    let ends = waits_for_groups(image, topic) && !new.has_default_retention() && is_changed;
    new.kept_ms()
        .filter(|ms| ends && Some(*ms) >= topic.configs.kept_ms())
}

fn risk(
    topic: &TopicPositions,
    report: &TopicReport,
    (logs, image): (&Logs, &ClusterImage),
    now_ms: i64,
) -> Option<RetentionRisk> {
    let known = image.topic(topic.id).filter(|_| report.lag.lag > 0)?;
    // Retention deletes the oldest records first, once the log has reached its size.
    let is_near_size = known.configs.retention_bytes().is_some_and(|limit| {
        let is_near = |one: &PartitionPosition| {
            let log = logs.get(&one.id)?;
            let records = log.readable.end.distance_from(log.readable.start).max(1);
            let unread_bytes =
                u128::from(log.size_bytes?) * u128::from(one.lag(log).lag) / u128::from(records);
            Some(unread_bytes > u128::from(limit / 5 * 4))
        };
        topic.partitions.iter().any(|one| is_near(one) == Some(true))
    });
    if is_near_size {
        return Some(RetentionRisk::NearLimit);
    }
    let kept_ms = known.configs.kept_ms()?;
    let age_ms = report
        .progress
        .oldest
        .as_ref()
        .map(|oldest| now_ms - oldest.appended_ms);
    if !waits_for_groups(image, known) {
        return (age_ms? > kept_ms / 5 * 4).then_some(RetentionRisk::NearLimit);
    }
    let is_assigned = topic.partitions.iter().any(|one| one.owner.is_some());
    let used_ms = topic.committed_ms.unwrap_or_default().max(topic.used.used_ms);
    let until_ms = if is_assigned { now_ms } else { used_ms }.saturating_add(HOLD_MS);
    if until_ms < now_ms {
        return Some(RetentionRisk::Unused);
    }
    (age_ms? > kept_ms || until_ms - now_ms < RECENT_MS).then_some(RetentionRisk::Held { until_ms })
}
