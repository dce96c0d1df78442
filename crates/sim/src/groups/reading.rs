//! A client's positions: how it finds them, reads from them and commits them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_group::stale::{Kind, StalePosition, StalePositions};
use tidelog_group::starts::{Lookup, Reader};
use tidelog_group::{Command, MemberEpoch, MemberId, OffsetToCommit, Reply};
use tidelog_types::{GroupId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition, TopicName};

use super::coordinator::EpochOffset;
use super::library::{Commits, Library, Protocol};
use super::site::{Site, ledger, place};

/// Maximum number of records in a fetch.
const MAX_FETCH: u64 = 40;

pub(super) type NamedPartition = (TopicName, PartitionIndex);

/// The settings that all clients of a group share.
#[derive(Debug, Clone)]
pub(super) struct Program {
    pub(super) group: GroupId,
    pub(super) library: Library,
    pub(super) topics: Vec<TopicName>,
    /// True for the reset policy `latest`, which is Kafka's default.
    pub(super) is_latest: bool,
}

impl Program {
    /// A group that never commits is owed nothing.
    pub(super) fn has_account(&self) -> bool {
        self.library.commits != Commits::Never
    }
}

/// A client's state in one partition.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// The topic's id, if the protocol assigns by id.
    pub(super) assigned_id: Option<TopicId>,
    has_asked: bool,
    position: Option<EpochOffset>,
    /// The topic in which the position was found. Only the account uses it.
    origin: Option<TopicId>,
    /// The leader epoch of the last fetch.
    fetched_in: Option<LeaderEpoch>,
    has_delivered: bool,
    committed: Option<Offset>,
    /// The time of the first jump since the last commit.
    pub(super) jumped: Option<Duration>,
}

pub(super) struct Reading {
    pub(super) program: Program,
    pub(super) reader: Arc<Reader>,
    /// True if it fetches from each partition at each poll.
    pub(super) is_prompt: bool,
    pub(super) cursors: BTreeMap<NamedPartition, Cursor>,
}

impl Cursor {
    pub(super) fn of(assigned_id: Option<TopicId>) -> Self {
        Self {
            assigned_id,
            ..Self::default()
        }
    }

    pub(super) const fn has_fetched(&self) -> bool {
        self.fetched_in.is_some()
    }

    /// True if the partition exists, and any position belongs to the topic that has the name now.
    pub(super) fn is_current(&self, partition: &NamedPartition, site: &Site) -> bool {
        self.resolve(partition, site)
            .is_some_and(|id| self.origin.is_none_or(|origin| origin == id.topic_id))
    }

    /// True if the client has read up to `end`, and has committed all that it ever will.
    pub(super) fn is_done(&self, end: Offset, commits: Commits) -> bool {
        let is_committed = match commits {
            Commits::All => self.committed == Some(end),
            Commits::Delivered => !self.has_delivered,
            Commits::Never => true,
        };
        self.has_fetched() && self.position.is_some_and(|(offset, _)| offset == end) && is_committed
    }

    fn resolve(&self, (topic, index): &NamedPartition, site: &Site) -> Option<TopicIdPartition> {
        let id = site.leaders.resolve(topic, *index)?;
        self.assigned_id
            .is_none_or(|assigned| assigned == id.topic_id)
            .then_some(id)
    }
}

impl Reading {
    /// Asks for the offsets of new partitions, and fetches from some of the others.
    pub(super) fn poll(&mut self, member: Option<&(MemberId, MemberEpoch)>, site: &mut Site) {
        for (partition, cursor) in self.cursors.iter_mut().filter(|(_, cursor)| cursor.has_asked) {
            if let Some(id) = cursor
                .resolve(partition, site)
                .filter(|_| self.is_prompt || site.random.per_mille(700))
            {
                let fetch = Fetch {
                    program: &self.program,
                    reader: &self.reader,
                    topic: &partition.0,
                    id,
                };
                fetch.run(cursor, site);
            }
        }
        self.ask(
            member.filter(|_| self.program.library.protocol == Protocol::Consumer),
            site,
        );
    }

    /// Reports the positions in a topic that is being deleted, as its leaders do.
    pub(super) fn fail_fetches(&self, deleted: &TopicName, site: &mut Site) {
        let positions = self.cursors.iter().filter_map(|(named, cursor)| {
            Some(StalePosition {
                topic: named.0.clone(),
                topic_id: cursor
                    .resolve(named, site)
                    .filter(|_| named.0 == *deleted)?
                    .topic_id,
                partition: named.1,
                offset: Some(cursor.position?.0).filter(|offset| *offset > Offset::ZERO)?,
                kind: Kind::Deleted(0),
            })
        });
        let (mut positions, now) = (positions.collect(), site.leaders.now.monotonic);
        site.leaders.stale.note(&self.reader, &mut positions, now);
    }

    fn ask(&mut self, member: Option<&(MemberId, MemberEpoch)>, site: &mut Site) {
        let new = self.cursors.iter_mut().filter(|(_, cursor)| !cursor.has_asked);
        let new: Vec<_> = new
            .map(|(partition, cursor)| (cursor.resolve(partition, site), partition, cursor))
            .collect();
        if new.is_empty() {
            return;
        }
        let wanted: Vec<_> = new.iter().filter_map(|(id, ..)| *id).collect();
        let group = &self.program.group;
        let Some(found) = site
            .broker
            .offsets(&mut site.leaders, group, (member, &self.reader), &wanted)
        else {
            return;
        };
        for (id, (topic, index), cursor) in new {
            cursor.has_asked = id.is_some()
                || matches!(
                    self.program.library.protocol,
                    Protocol::Classic | Protocol::Sticky
                );
            cursor.position = id.and_then(|id| found.get(&id).copied());
            cursor.origin = id.map(|id| id.topic_id);
            let offset = cursor
                .position
                .map_or("none".to_owned(), |(offset, _)| offset.to_string());
            site.note(format_args!(
                "{group} at {} gets the offset {offset} for {topic}-{index}",
                self.reader.host
            ));
        }
    }

    pub(super) fn commit(&mut self, member: Option<(MemberId, MemberEpoch)>, site: &mut Site) {
        let Program { group, library, .. } = &self.program;
        let offsets = self.cursors.iter().filter_map(|((topic, partition), cursor)| {
            let is_due = library.commits == Commits::All
                || (library.commits == Commits::Delivered && cursor.has_delivered);
            let (offset, epoch) = cursor.position.filter(|_| is_due)?;
            Some(OffsetToCommit {
                topic_id: cursor.assigned_id,
                leader_epoch: epoch.filter(|_| library.has_epochs),
                ..to_commit(topic, *partition, offset)
            })
        });
        let mut offsets: Vec<_> = offsets.collect();
        if offsets.is_empty() {
            return;
        }
        if member.is_none() {
            for one in &mut offsets {
                let id = site.leaders.resolve(&one.topic, one.partition);
                let bare = id.zip(one.offset).filter(|_| one.leader_epoch.is_none());
                let is_stale = |(id, offset)| {
                    site.leaders.with_stale(&self.reader, id, |stale, visit| {
                        stale.has(visit, offset, Duration::MAX)
                    })
                };
                if bare.and_then(is_stale) == Some(true) {
                    one.offset = Some(Offset::ZERO);
                }
            }
            site.broker
                .assigners
                .committed(group, || Reader::clone(&self.reader));
        }
        let reply = site.broker.call(&site.leaders, |request| Command::Commit {
            request,
            group: group.clone(),
            member,
            instance_id: None,
            offsets: offsets.clone(),
        });
        let Reply::Committed(Ok(failures)) = reply else {
            return;
        };
        offsets.retain(|one| {
            !failures
                .iter()
                .any(|failure| (&failure.topic, failure.partition) == (&one.topic, one.partition))
        });
        for OffsetToCommit {
            topic,
            partition,
            offset,
            ..
        } in offsets
        {
            let cursor = self.cursors.entry((topic.clone(), partition)).or_default();
            if cursor.is_current(&(topic.clone(), partition), site) {
                site.account.touch(&ledger(group, &topic));
            }
            (cursor.has_delivered, cursor.jumped) = (false, None);
            if let Some(offset) = offset.filter(|offset| cursor.committed.replace(*offset) != Some(*offset)) {
                site.note(format_args!("{group} commits {offset} for {topic}-{partition}"));
            }
        }
    }
}

pub(super) fn to_commit(topic: &TopicName, partition: PartitionIndex, offset: Offset) -> OffsetToCommit {
    OffsetToCommit {
        topic: topic.clone(),
        topic_id: None,
        partition,
        offset: Some(offset),
        is_beginning: false,
        is_copy: false,
        leader_epoch: None,
        metadata: String::new(),
    }
}

/// A client's requests to the leader of one partition.
struct Fetch<'a> {
    program: &'a Program,
    reader: &'a Arc<Reader>,
    topic: &'a TopicName,
    id: TopicIdPartition,
}

impl Fetch<'_> {
    fn run(&self, cursor: &mut Cursor, site: &mut Site) {
        let (id, current) = (self.id, site.leaders.epoch(self.id));
        let (mut offset, mut epoch) = cursor.position.unwrap_or_else(|| self.look_up(site));
        let is_new_leader = cursor.fetched_in.replace(current) != Some(current);
        if let Some(own) =
            epoch.filter(|own| self.program.library.has_epochs && is_new_leader && *own < current)
        {
            offset = offset.min(site.leaders.logs[&id].end_of(own));
            // A member is about to lose the position in a rebalance.
            if self.program.library.protocol == Protocol::Assign {
                cursor.origin = Some(id.topic_id);
            }
        }
        let leaders = &mut site.leaders;
        if leaders.refuses(self.reader, id, offset) {
            (offset, epoch) = self.look_up(site);
            site.leaders.refuses(self.reader, id, offset);
            if self.program.library.protocol == Protocol::Assign {
                cursor.origin = Some(id.topic_id);
            }
        }
        self.note(offset, site);
        let (start, end) = (site.leaders.logs[&id].start, site.leaders.logs[&id].end());
        if !(start..=end).contains(&offset) {
            let from = offset;
            site.leaders.starts.expect(
                (self.reader, 0),
                (id, Lookup::Refused(from)),
                site.leaders.now.monotonic,
            );
            (offset, epoch) = self.look_up(site);
            self.note(offset, site);
            let name = ledger(&self.program.group, self.topic);
            site.note(format_args!(
                "{name} jumps from {from} to {offset} in partition {}",
                id.partition
            ));
            if from < start && cursor.origin == Some(id.topic_id) && self.program.has_account() {
                site.account
                    .jump(&name, place(id.partition, from), place(id.partition, offset));
                site.stats.jumps += 1;
                cursor.jumped.get_or_insert(site.leaders.now.monotonic);
            }
        }
        let records = site.leaders.logs[&id]
            .records
            .range(offset.distance_from(start) as usize..);
        for record in records.take(site.random.between(1, MAX_FETCH) as usize) {
            if self.program.has_account() {
                site.account
                    .deliver(&ledger(&self.program.group, self.topic), record.id);
            }
            site.stats.accounted_records += 1;
            (offset, epoch, cursor.has_delivered) = (Offset(offset.0 + 1), Some(record.epoch), true);
        }
        cursor.position = Some((offset, epoch));
    }

    /// Sends ListOffsets, and returns the position that the reset policy chooses.
    fn look_up(&self, site: &mut Site) -> EpochOffset {
        let leaders = &mut site.leaders;
        let starts_again = leaders.with_stale(self.reader, self.id, StalePositions::starts_again);
        let (log, now) = (&leaders.logs[&self.id], leaders.now.monotonic);
        let offset = if self.program.is_latest && starts_again != Some(true) {
            leaders
                .starts
                .end_for(self.reader, self.id, log.end(), now)
                .max(log.start)
        } else {
            log.start
        };
        let record = log.records.get(offset.distance_from(log.start) as usize);
        let epoch = record.map_or(leaders.epoch(self.id), |record| record.epoch);
        leaders.with_stale(self.reader, self.id, |stale, visit| stale.found(visit, offset));
        leaders.starts.expect(
            (self.reader, 0),
            (self.id, Lookup::Found(offset)),
            leaders.now.monotonic,
        );
        (offset, Some(epoch))
    }

    fn note(&self, offset: Offset, site: &mut Site) {
        let leaders = &mut site.leaders;
        let log = |id| leaders.logs.get(&id).map(|log| (log.start, log.reason));
        leaders
            .starts
            .fetched((self.reader, 0), [(self.id, offset)], leaders.now.monotonic, log);
    }
}
