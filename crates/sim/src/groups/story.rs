//! The course of a run: seconds and days that pass, and the audits between its steps.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_group::starts::JUMP_TIME;
use tidelog_group::{Command, Reply};
use tidelog_history::Invariant;
use tidelog_history::account::{HOLD, Survey, USE_DELAY, WEEK};
use tidelog_types::{GroupId, Offset, PartitionIndex, SkipReason, TopicIdPartition, TopicName};

use super::member::Member;
use super::reading::{Cursor, Program, to_commit};
use super::site::{Site, ledger, place};
use crate::recorder::Options;

const SECOND: Duration = Duration::from_secs(1);
pub(super) const DAY: Duration = Duration::from_hours(24);
const STEPS: usize = 50;
/// Number of seconds between two rounds of the coordinator's broker.
const ROUND: u64 = 10;
/// Number of seconds within which clients must get where they are expected.
const PATIENCE: usize = 600;

/// A failure has the broken invariant, and a description.
pub(super) type Outcome = Result<(), (Invariant, String)>;

pub(super) struct Group {
    pub(super) program: Program,
    pub(super) members: Vec<Member>,
    /// The topics that have an account, even if the program has dropped them.
    pub(super) begun: Vec<TopicName>,
    /// Set once a small coordinator has deleted the group: the time for which it was unused.
    pub(super) evicted_after: Option<Duration>,
}

impl Group {
    /// Returns the time since its last use of any topic.
    fn unused_for(&self, site: &Site) -> Duration {
        let times = self
            .begun
            .iter()
            .map(|topic| site.account.unused_for(&ledger(&self.program.group, topic)));
        times.min().unwrap_or(Duration::MAX)
    }

    pub(super) fn close(self, site: &mut Site) {
        for topic in &self.begun {
            site.account.close(&ledger(&self.program.group, topic));
        }
        self.members.into_iter().for_each(|member| member.stop(site));
    }

    pub(super) fn cursors(&self) -> impl Iterator<Item = &Cursor> {
        self.members
            .iter()
            .flat_map(|member| member.reading.cursors.values())
    }
}

pub(super) struct Story {
    pub(super) site: Site,
    pub(super) groups: Vec<Group>,
    pub(super) topics: Vec<TopicName>,
    /// True while a group begins, so that the account and the clients see the same log start.
    pub(super) is_retention_paused: bool,
    /// The last time at which a committing group may have used each topic.
    pub(super) last_uses: BTreeMap<TopicName, Duration>,
    /// The topic of the throwaway groups, which has no records.
    idle_topic: TopicName,
    seconds: u64,
}

fn violation(why: String) -> Outcome {
    Err((Invariant::G15, why))
}

impl Story {
    pub(super) fn new(seed: u64, options: Options) -> Self {
        Self {
            site: Site::new(seed, options),
            groups: Vec::new(),
            topics: Vec::new(),
            is_retention_paused: false,
            last_uses: BTreeMap::new(),
            idle_topic: "idle".parse().expect("a topic's name"),
            seconds: 0,
        }
    }

    pub(super) fn live(&mut self, seed: u64) -> Outcome {
        self.site.leaders.create(&self.idle_topic, 1, None);
        self.found(seed)?;
        for _ in 0..STEPS {
            self.take_step()?;
            let seconds = self.site.random.pick(&[0, 0, 1, 3, 8, 20]);
            self.ticks(seconds.unwrap_or_default());
            self.audit()?;
        }
        for index in 0..self.groups.len() {
            self.drain(index)?;
        }
        self.follow_evictions()?;
        let Site { stats, broker, .. } = &mut self.site;
        (stats.beginnings, stats.raised_offsets) = (broker.observed_beginnings, broker.raised_offsets);
        Ok(())
    }

    pub(super) fn ticks(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let site = &mut self.site;
            site.pass(SECOND);
            for member in self.groups.iter_mut().flat_map(|group| &mut group.members) {
                member.tick(site);
            }
            let running = self
                .groups
                .iter()
                .filter(|group| group.program.has_account() && !group.members.is_empty());
            for topic in running.flat_map(|group| &group.program.topics) {
                self.last_uses.insert(topic.clone(), site.leaders.now.monotonic);
            }
            site.broker.run_due(&site.leaders);
            self.note_evictions();
            self.seconds += 1;
            if self.seconds.is_multiple_of(ROUND) {
                self.round();
            }
        }
    }

    /// Runs the brokers' periodic work.
    pub(super) fn round(&mut self) {
        let site = &mut self.site;
        site.leaders.starts.expire(site.leaders.now.monotonic);
        site.broker.round(&site.leaders);
        if self.is_retention_paused {
            return;
        }
        let now_ms = site.leaders.now.wall_ms;
        for expiry in site.leaders.expire(|id| site.broker.machine.needs(id, now_ms)) {
            let (topic, index, start) = (&expiry.topic, expiry.partition, expiry.log_start);
            site.account
                .expire(topic.as_str(), place(index, start), expiry.retention);
            site.stats.expiries_without_room += u64::from(expiry.reason == SkipReason::NoRoom);
            site.note(format_args!(
                "{topic}-{index} starts at {start}: {}",
                expiry.reason.name()
            ));
        }
    }

    /// Moves the clocks at once. Members stay, because their heartbeats come before the timers.
    pub(super) fn leap(&mut self, time: Duration) {
        self.round();
        let site = &mut self.site;
        site.pass(time);
        site.broker.is_busy = true;
        for member in self.groups.iter_mut().flat_map(|group| &mut group.members) {
            member.keep_membership(site);
        }
        site.broker.is_busy = false;
        site.leaders.purge();
        site.broker.follow(&site.leaders);
        site.broker.run_due(&site.leaders);
        self.ticks(3);
        self.round();
    }

    /// Lets days pass, with some records and throwaway groups on each.
    pub(super) fn pass_days(&mut self, days: u64) -> Outcome {
        for _ in 0..days {
            // A leader forgets a jump in the end, so a restart must count it before that.
            let soon = self.site.leaders.now.monotonic + 2 * DAY;
            for index in 0..self.groups.len() {
                if self.groups[index]
                    .cursors()
                    .any(|cursor| cursor.jumped.is_some_and(|at| at + JUMP_TIME < soon))
                {
                    self.scale(index, 0);
                    self.scale(index, 1);
                }
            }
            let minutes = self.site.random.between(20 * 60, 28 * 60);
            self.leap(Duration::from_mins(minutes));
            self.follow_evictions()?;
            if self.site.broker.is_small {
                self.throw_away()?;
                self.throw_away()?;
            }
            if let Some(topic) = self.any_topic().filter(|_| self.site.random.per_mille(700)) {
                let count = self.site.random.between(1, 30);
                self.send(&topic, count, false)?;
            }
        }
        self.check_release()
    }

    /// Commits once for a group that never returns. The unused ones must make room for it.
    fn throw_away(&mut self) -> Outcome {
        let site = &mut self.site;
        let group: GroupId = format!("throwaway-{}", site.fresh())
            .parse()
            .expect("a group's id");
        let reply = site.broker.call(&site.leaders, |request| Command::Commit {
            request,
            group: group.clone(),
            member: None,
            instance_id: None,
            offsets: vec![to_commit(&self.idle_topic, PartitionIndex(0), Offset::ZERO)],
        });
        match reply {
            Reply::Committed(Err(error)) => violation(format!("group {group} cannot commit: {error}")),
            _ => Ok(()),
        }
    }

    /// Only a small coordinator may evict. Any other loss of offsets is left to the account.
    fn note_evictions(&mut self) {
        let site = &mut self.site;
        for id in site.broker.machine.take_evicted() {
            site.stats.evicted_groups += 1;
            let group = self.groups.iter_mut().find(|group| group.program.group == id);
            if let Some(group) = group.filter(|_| site.broker.is_small) {
                group.evicted_after = group.evicted_after.or(Some(group.unused_for(site)));
                site.note(format_args!("{id} is evicted"));
            }
        }
    }

    /// Ends the evicted groups, each of which must have been unused for a week.
    fn follow_evictions(&mut self) -> Outcome {
        self.note_evictions();
        for group in self.groups.extract_if(.., |group| group.evicted_after.is_some()) {
            if group.evicted_after < WEEK.checked_sub(USE_DELAY) {
                return violation(format!(
                    "group {} is evicted within a week of its last use",
                    group.program.group
                ));
            }
            group.close(&mut self.site);
        }
        Ok(())
    }

    pub(super) fn any_topic(&mut self) -> Option<TopicName> {
        let index = self.site.random.below(self.topics.len().max(1) as u64);
        self.topics.get(index as usize).cloned()
    }

    /// Sends records to a topic's first partition, or to all if they are `spread`. A full disk
    /// refuses them, which no hold may cause.
    pub(super) fn send(&mut self, topic: &TopicName, count: u64, is_spread: bool) -> Outcome {
        let partitions = self.site.leaders.partitions(topic);
        let used = partitions.iter().take(if is_spread { usize::MAX } else { 1 });
        for id in used.cycle().take(count as usize) {
            if self.site.leaders.disk().free_bytes == 0 {
                self.round();
                self.round();
            }
            if self.site.leaders.disk().free_bytes == 0 {
                let held = self
                    .topics
                    .iter()
                    .find(|topic| self.has_records_past(topic, WEEK));
                let held = held.filter(|_| !self.is_retention_paused);
                return held.map_or(Ok(()), |held| {
                    violation(format!("the disk is full, and groups hold {held}"))
                });
            }
            let site = &mut self.site;
            let record = site.fresh();
            let offset = site.leaders.append(*id, record);
            site.account
                .acknowledge(topic.as_str(), record, place(id.partition, offset));
        }
        Ok(())
    }

    /// True if a log has several records above this age. Retention may keep one.
    fn has_records_past(&self, topic: &TopicName, age: Duration) -> bool {
        let leaders = &self.site.leaders;
        let before_ms = leaders.now.wall_ms - age.as_millis() as i64;
        let is_old = |id| {
            leaders.logs[id]
                .records
                .get(1)
                .is_some_and(|record| record.append_ms < before_ms)
        };
        leaders.partitions(topic).iter().any(is_old)
    }

    /// Checks that the groups which no longer use a topic hold nothing of it.
    fn check_release(&self) -> Outcome {
        let is_held = |topic: &&TopicName| {
            let now = self.site.leaders.now.monotonic;
            self.last_uses
                .get(*topic)
                .is_none_or(|at| *at + HOLD + 2 * DAY < now)
                && self.has_records_past(topic, WEEK + DAY)
        };
        match self.topics.iter().find(is_held) {
            Some(topic) => violation(format!("{topic} keeps old records, although no group uses it")),
            None => Ok(()),
        }
    }

    /// True if the group's members have all of its partitions, and `holds` is true for each.
    pub(super) fn has_everywhere(
        &self,
        index: usize,
        holds: impl Fn(TopicIdPartition, &Cursor) -> bool,
    ) -> bool {
        let Group { program, members, .. } = &self.groups[index];
        program.topics.iter().all(|topic| {
            self.site.leaders.partitions(topic).into_iter().all(|id| {
                let partition = (topic.clone(), id.partition);
                let mut cursors = members
                    .iter()
                    .filter_map(|member| member.reading.cursors.get(&partition));
                cursors.any(|cursor| holds(id, cursor))
            })
        })
    }

    pub(super) fn wait(&mut self, what: &str, condition: impl Fn(&Self) -> bool) -> Outcome {
        for _ in 0..PATIENCE {
            if condition(self) {
                return Ok(());
            }
            self.ticks(1);
        }
        Err((Invariant::L31, format!("{what} takes over {PATIENCE} seconds")))
    }

    /// Waits until a group has read and committed all that it is going to.
    pub(super) fn catch_up(&mut self, index: usize) -> Outcome {
        let commits = self.groups[index].program.library.commits;
        self.wait("reading to the end", |story| {
            story.has_everywhere(index, |id, cursor| {
                cursor.is_done(story.site.leaders.logs[&id].end(), commits)
            })
        })
    }

    /// Lets a running group read to the end. Nothing may wait after that, without any restart.
    pub(super) fn let_run(&mut self, index: usize) -> Outcome {
        let group = &mut self.groups[index];
        if group.members.is_empty() || !group.program.has_account() {
            return Ok(());
        }
        self.site
            .step(&format!("{} runs to the end", group.program.group));
        group.members.iter_mut().for_each(|member| member.is_hung = false);
        // Each member learns of the latest topics and rebalances.
        self.ticks(30);
        self.catch_up(index)?;
        let Group {
            program,
            evicted_after,
            ..
        } = &self.groups[index];
        for topic in program.topics.iter().filter(|_| evicted_after.is_none()) {
            self.site.account.drained(&ledger(&program.group, topic));
        }
        self.judge()
    }

    /// Has one fresh member read all of a group's topics. Nothing may wait after that, and the
    /// counters must cover what was skipped.
    pub(super) fn drain(&mut self, index: usize) -> Outcome {
        let group = &mut self.groups[index];
        if !group.program.has_account() {
            return Ok(());
        }
        let id = group.program.group.clone();
        self.site.step(&format!("a fresh member drains {id}"));
        group.program.topics.clone_from(&group.begun);
        self.scale(index, 0);
        self.scale(index, 1);
        self.catch_up(index)?;
        if self.groups[index].evicted_after.is_some() {
            return Ok(());
        }
        let site = &mut self.site;
        site.broker.round(&site.leaders);
        // A jump is counted with the commit behind it.
        let is_counted = self.groups[index].cursors().all(|cursor| cursor.jumped.is_none());
        for topic in &self.groups[index].begun {
            site.account.drained(&ledger(&id, topic));
            if is_counted {
                site.account
                    .audit_counters(&ledger(&id, topic), site.broker.skipped(&id, topic));
            }
        }
        self.judge()
    }

    /// Checks that all waiting records are stored, and that the lag covers them.
    fn audit(&mut self) -> Outcome {
        self.follow_evictions()?;
        let site = &mut self.site;
        // A round would store beginnings and count skips, and so spare the clients their races.
        let groups = site
            .broker
            .machine
            .positions_after(None, usize::MAX, site.leaders.now.wall_ms);
        let logs = site.leaders.bounds();
        for topic in &self.topics {
            let mut survey = Survey::default();
            for id in site.leaders.partitions(topic) {
                survey
                    .stored
                    .extend(site.leaders.logs[&id].records.iter().map(|record| record.id));
                for group in &groups {
                    let lag = group
                        .partitions()
                        .find(|one| one.id == id)
                        .map(|one| one.lag(&logs[&id]).lag);
                    survey
                        .lags
                        .extend(lag.map(|lag| ((ledger(&group.group, topic), id.partition.0), lag)));
                }
            }
            site.account.audit(topic.as_str(), &survey);
        }
        self.judge()
    }

    fn judge(&self) -> Outcome {
        match self.site.account.violation_count() {
            0 => Ok(()),
            _ => violation(self.site.account.to_string()),
        }
    }
}
