//! The steps that a seed chooses. They stay within the promise to groups, and each names the
//! exception that it avoids.

use std::time::Duration;

use tidelog_history::account::{Start, USE_DELAY};
use tidelog_types::{Offset, SkipReason, TopicName};

use super::library::{Commits, LIBRARIES, Protocol};
use super::member::Member;
use super::reading::{Program, to_commit};
use super::site::{ledger, place};
use super::story::{DAY, Group, Outcome, Story};

const MAX_TOPICS: usize = 4;
const MAX_PARTITIONS: usize = 5;
const MAX_GROUPS: usize = 4;
/// A topic that is created at most this long before a group's last use is surely new to it.
const YOUTH: Duration = Duration::from_mins(5);

impl Story {
    /// Creates the first topics and groups.
    pub(super) fn found(&mut self, seed: u64) -> Outcome {
        self.add_topic()?;
        self.open(seed)?;
        self.add_topic()?;
        self.add_group()?;
        self.add_group()
    }

    pub(super) fn take_step(&mut self) -> Outcome {
        let Some(topic) = self.any_topic().filter(|_| !self.groups.is_empty()) else {
            return self.add_group();
        };
        let index = self.site.random.below(self.groups.len() as u64) as usize;
        match self.site.random.below(100) {
            0..18 => {
                let (count, is_spread) = (self.site.random.between(1, 60), self.site.random.per_mille(500));
                let to = if is_spread {
                    "all partitions"
                } else {
                    "the first partition"
                };
                self.site.step(&format!("{count} records go to {to} of {topic}"));
                self.send(&topic, count, is_spread)?;
            }
            18..42 => self.disturb(index),
            42..52 => {
                let days = self
                    .site
                    .random
                    .pick(&[1, 1, 3, 8, 8, 20, 40])
                    .unwrap_or_default();
                self.site.step(&format!("{days} days pass"));
                self.pass_days(days)?;
            }
            52..58 if self.site.leaders.partitions(&topic).len() < MAX_PARTITIONS => {
                self.site.step(&format!("{topic} gets a partition, and records"));
                self.site.leaders.add_partition(&topic);
                self.site.broker.follow(&self.site.leaders);
                self.send(&topic, 10, true)?;
            }
            58..65 => self.recreate(&topic)?,
            65..72 => self.trim(&topic),
            72..77 => self.reset(index, &topic),
            77..83 => self.fail_over(),
            83..88 if self.groups.len() < MAX_GROUPS => self.add_group()?,
            88..94 => self.change_topics(index, topic)?,
            94..97 => self.drain(index)?,
            _ => self.let_run(index)?,
        }
        Ok(())
    }

    /// Starts members, or stops some in order.
    pub(super) fn scale(&mut self, index: usize, count: usize) {
        let Group { program, members, .. } = &mut self.groups[index];
        let count = if program.library.protocol == Protocol::Assign {
            count.min(1)
        } else {
            count
        };
        for member in members.drain(..members.len().saturating_sub(count)) {
            member.stop(&mut self.site);
        }
        members.resize_with(count, || Member::new(program, &mut self.site));
    }

    fn disturb(&mut self, index: usize) {
        let (group, random) = (&mut self.groups[index], &mut self.site.random);
        let (choice, count) = (random.below(10), random.between(1, 3) as usize);
        let what = match choice {
            0..3 => "stops",
            3..5 => "restarts",
            5 => "is killed",
            6..8 => "hangs, or goes on",
            _ => "scales",
        };
        self.site.step(&format!("{} {what}", group.program.group));
        match choice {
            0..5 => self.scale(index, 0),
            5 => group.members.clear(),
            6..8 => group
                .members
                .iter_mut()
                .for_each(|member| member.is_hung = !member.is_hung),
            _ => {}
        }
        if matches!(choice, 3..5 | 8..) {
            self.scale(index, count);
        }
    }

    fn create(&mut self, topic: &TopicName) -> Outcome {
        let site = &mut self.site;
        let retention = site.random.per_mille(200).then_some(2 * DAY);
        let (partitions, count) = (site.random.between(1, 3) as u32, site.random.below(60));
        site.note(format_args!(
            "{topic} has {partitions} partitions, {count} records and the retention {retention:?}"
        ));
        site.leaders.create(topic, partitions, retention);
        site.broker.follow(&site.leaders);
        self.send(topic, count, true)
    }

    fn add_topic(&mut self) -> Outcome {
        let topic: TopicName = format!("t{}", self.topics.len()).parse().expect("a topic's name");
        self.site.step(&format!("{topic} is created"));
        self.topics.push(topic.clone());
        self.create(&topic)
    }

    fn recreate(&mut self, topic: &TopicName) -> Outcome {
        self.site.step(&format!("{topic} is deleted and created again"));
        // A client that assigns its own partitions must notice the new topic within ten minutes.
        let assigns = |group: &Group| {
            group.program.library.protocol == Protocol::Assign && group.program.topics.contains(topic)
        };
        for index in 0..self.groups.len() {
            let group = &self.groups[index];
            let is_hung = group.members.iter().any(|member| member.is_hung);
            if assigns(group) && is_hung {
                self.scale(index, 0);
            }
            for member in &self.groups[index].members {
                member.reading.fail_fetches(topic, &mut self.site);
            }
        }
        // The unread records are counted as of the last round.
        let site = &mut self.site;
        site.broker.round(&site.leaders);
        let id = site.leaders.partitions(topic)[0].topic_id;
        site.leaders.delete(id, site.random.per_mille(500));
        site.broker.follow(&site.leaders);
        site.account.delete(topic.as_str());
        site.stats.recreated_topics += 1;
        // A crowded coordinator forgets a name that has no topic, and was not used for a week.
        let mut readers = self.groups.iter().filter(|group| group.begun.contains(topic));
        let is_old = |group: &Group| site.account.unused_for(&ledger(&group.program.group, topic)) > 5 * DAY;
        let may_forget = site.broker.is_small && readers.any(is_old);
        match site.random.below(6) {
            _ if may_forget => {}
            0 => self.pass_days(1)?,
            1 => self.ticks(30),
            2 => self.ticks(2),
            _ => {}
        }
        self.create(topic)?;
        for index in 0..self.groups.len() {
            if assigns(&self.groups[index]) && !self.groups[index].members.is_empty() {
                if self.site.random.per_mille(500) {
                    self.scale(index, 0);
                } else {
                    self.ticks(60);
                }
            }
        }
        Ok(())
    }

    fn trim(&mut self, topic: &TopicName) {
        let site = &mut self.site;
        site.step(&format!("{topic} is trimmed"));
        // A jump is counted only from a position that a round has seen.
        site.broker.round(&site.leaders);
        for id in site.leaders.partitions(topic) {
            let log = site.leaders.log_mut(id);
            let start = Offset(site.random.between(log.start.0, log.end().0));
            log.trim(start, SkipReason::Trim);
            site.account.trim(topic.as_str(), place(id.partition, start));
            site.note(format_args!("{topic}-{} starts at {start}", id.partition));
        }
    }

    /// Stops a group, and moves one of its offsets to any place in the log.
    fn reset(&mut self, index: usize, topic: &TopicName) {
        let group = &self.groups[index];
        let id = self.site.random.pick(&self.site.leaders.partitions(topic));
        let Some(id) = id.filter(|_| group.begun.contains(topic)) else {
            return;
        };
        let (name, log) = (group.program.group.clone(), &self.site.leaders.logs[&id]);
        let to = Offset(self.site.random.between(log.start.0, log.end().0));
        self.site
            .step(&format!("{name} is reset to {to} in {topic}-{}", id.partition));
        self.scale(index, 0);
        let site = &mut self.site;
        // A jump whose commit is taken back within a round is not counted.
        site.broker.round(&site.leaders);
        if site
            .broker
            .reset(&site.leaders, &name, id, to_commit(topic, id.partition, to))
        {
            site.account.reset(&ledger(&name, topic), place(id.partition, to));
            site.account.touch(&ledger(&name, topic));
            self.last_uses.insert(topic.clone(), site.leaders.now.monotonic);
        }
    }

    /// Replaces the coordinator or the leaders. A round comes before and after, because a beginning
    /// or a jump within a round of a failover may be missed.
    fn fail_over(&mut self) {
        let site = &mut self.site;
        site.broker.round(&site.leaders);
        let mut cursors = self.groups.iter().flat_map(Group::cursors);
        // Only its leader knows of a jump until the client commits behind it.
        if site.random.per_mille(500) || cursors.any(|cursor| cursor.jumped.is_some()) {
            site.step("the coordinator fails over");
            site.broker.fail_over(&site.leaders, site.random.per_mille(500));
        } else {
            site.step("the leaders fail over");
            site.leaders.restart();
            site.broker.follow(&site.leaders);
        }
        site.broker.round(&site.leaders);
    }

    fn add_group(&mut self) -> Outcome {
        let (Some(library), Some(topic)) = (self.site.random.pick(&LIBRARIES), self.any_topic()) else {
            return Ok(());
        };
        let program = Program {
            group: format!("{}-{}", library.name, self.site.fresh())
                .parse()
                .expect("a group's id"),
            library,
            topics: Vec::new(),
            is_latest: self.site.random.per_mille(800),
        };
        let start = if program.is_latest {
            Start::Latest
        } else {
            Start::Stored
        };
        self.groups.push(Group {
            program,
            members: Vec::new(),
            begun: Vec::new(),
            evicted_after: None,
        });
        let index = self.groups.len() - 1;
        if start == Start::Latest && library.commits == Commits::Delivered && self.site.random.per_mille(300)
        {
            // A first life without a commit leaves no trace.
            self.begin(index, &topic, start)?;
            self.ticks(15);
            self.scale(index, 0);
            self.send(&topic, 10, true)?;
            self.groups[index].program.topics.clear();
            self.groups[index].begun.clear();
        }
        self.begin(index, &topic, start)?;
        // The promise holds from the first commit on, and some clients need a record for that.
        let first = self.site.leaders.partitions(&topic)[0];
        let end = self.site.leaders.logs[&first].end();
        self.send(&topic, 1, false)?;
        self.catch_up(index)?;
        self.is_retention_paused = false;
        // A full disk may refuse that record, and a rebalance before the commit may pass it.
        let program = &self.groups[index].program;
        let is_passed = program.has_account()
            && program.is_latest
            && self.site.account.waiting_count(&ledger(&program.group, &topic)) > 0;
        if is_passed || self.site.leaders.logs[&first].end() == end {
            self.groups.remove(index).close(&mut self.site);
        }
        Ok(())
    }

    /// Starts a group with a further topic. Nothing is sent or deleted until it has its positions.
    fn begin(&mut self, index: usize, topic: &TopicName, start: Start) -> Outcome {
        self.scale(index, 0);
        self.is_retention_paused = true;
        let Group { program, begun, .. } = &mut self.groups[index];
        self.site
            .step(&format!("{} begins with {topic}, at {start:?}", program.group));
        program.topics.push(topic.clone());
        if program.has_account() {
            self.site
                .account
                .begin(&ledger(&program.group, topic), topic.as_str(), start);
            begun.push(topic.clone());
        }
        let count = self.site.random.between(1, 2);
        self.scale(index, count as usize);
        self.wait("a group's beginning", |story| {
            story.has_everywhere(index, |_, cursor| cursor.has_fetched())
        })
    }

    /// Restarts a group without a topic that it reads, or with a further one, which may be new.
    fn change_topics(&mut self, index: usize, mut topic: TopicName) -> Outcome {
        if self.groups[index].program.library.protocol == Protocol::Assign {
            return Ok(());
        }
        if self.topics.len() < MAX_TOPICS && self.site.random.per_mille(400) {
            self.add_topic()?;
            topic = self.topics[self.topics.len() - 1].clone();
        }
        let Group { program, begun, .. } = &mut self.groups[index];
        if begun.contains(&topic) || program.topics.contains(&topic) {
            if program.topics.len() > 1 {
                self.site.step(&format!("{} drops {topic}", program.group));
                program.topics.retain(|own| *own != topic);
                self.scale(index, 0);
                self.scale(index, 2);
            }
            return Ok(());
        }
        let id = self.site.leaders.partitions(&topic)[0].topic_id;
        let age_ms = self.site.leaders.now.wall_ms - id.created_ms().unwrap_or_default();
        let last_use = begun.iter().filter_map(|own| self.last_uses.get(own)).max();
        let rest = self
            .site
            .leaders
            .now
            .monotonic
            .saturating_sub(last_use.copied().unwrap_or_default());
        let is_young = age_ms < (rest + YOUTH).as_millis() as i64;
        let start = if is_young || !program.is_latest {
            Start::Stored
        } else {
            Start::Latest
        };
        if !is_young {
            // The topic becomes surely older than the group's last use.
            self.scale(index, 0);
            self.scale(index, 1);
            self.wait("a restart", |story| {
                story.has_everywhere(index, |_, cursor| cursor.has_fetched())
            })?;
            self.leap(USE_DELAY);
        }
        self.begin(index, &topic, start)?;
        self.is_retention_paused = false;
        Ok(())
    }
}
