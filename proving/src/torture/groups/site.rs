//! The brokers, topics and groups of a run, and all that can happen to them. Each action also
//! informs the account.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use parking_lot::Mutex;
use rustix::process::Signal;
use tidelog_client::TopicPartition;
use tidelog_client::admin::{NewPartitions, PartitionIndex, TopicName};
use tidelog_history::account::{Account, Place, RecordId};
use tidelog_tests::retry::{TIMEOUT, insist};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::brokers::{Brokers, Fault};
use super::members::{Group, Library, Programs};
use super::sender::{Sender, Target};

/// Two groups read each topic.
pub(super) const TOPICS: [&str; 3] = ["orders", "payments", "returns"];
pub(super) const DAY: Duration = Duration::from_hours(24);
/// The longest rest of a group. Retention waits for 35 days.
const MAX_REST: Duration = Duration::from_hours(33 * 24);
/// Number of records in a backlog, and the size of each. Retention deletes in steps of 256 KiB.
const BACKLOG: (usize, usize) = (1500, 1000);
/// The pause of a slow member after each poll.
const SLOW: Duration = Duration::from_secs(3);
/// Time between two records during a fault.
const PACE: Duration = Duration::from_millis(20);
/// Time for something that may never come, because it needs a correct broker or a willing client.
pub(super) const PATIENCE: Duration = Duration::from_secs(15);
/// Time within which a coordinator learns a group's beginning: three of its rounds.
const ROUNDS: Duration = Duration::from_secs(30);

/// Groups are named by their index in `groups`.
pub(super) struct Site {
    pub(super) groups: Vec<Group>,
    /// The number of partitions of each topic.
    pub(super) topics: BTreeMap<&'static str, u32>,
    pub(super) account: Arc<Mutex<Account>>,
    pub(super) sender: Sender,
    pub(super) brokers: Brokers,
    programs: Programs,
    began: Instant,
}

impl Site {
    pub(super) async fn start(keep: bool) -> Result<Self> {
        let programs = Programs::install().await?;
        let (brokers, account) = (Brokers::start(keep).await?, Arc::default());
        Ok(Self {
            groups: Vec::new(),
            topics: BTreeMap::new(),
            sender: Sender::start(&programs.python, &brokers.cluster, &account)?,
            account,
            brokers,
            programs,
            began: Instant::now(),
        })
    }

    /// Names the next step, in the account and on the terminal. Returns its number.
    pub(super) fn step(&self, text: &str) -> usize {
        let number = self.account.lock().step(text);
        let (seconds, day) = (
            self.began.elapsed().as_secs(),
            self.brokers.now.as_secs() / DAY.as_secs(),
        );
        eprintln!("{seconds} s, day {day}, step {number}: {text}");
        number
    }

    /// Returns all partitions of these topics.
    pub(super) fn targets(&self, topics: &[&'static str]) -> Vec<Target> {
        let of = |&topic: &&'static str| (0..self.topics[topic]).map(move |index| (topic, index));
        topics.iter().flat_map(of).collect()
    }

    /// Returns the groups of these topics.
    pub(super) fn readers(&self, topics: &[&str]) -> Vec<usize> {
        let all = 0..self.groups.len();
        all.filter(|index| topics.contains(&self.groups[*index].topic))
            .collect()
    }

    /// Sends `count` records to each partition of these topics.
    pub(super) async fn send(&mut self, topics: &[&'static str], count: usize) -> Result<()> {
        self.sender.send(&self.targets(topics), count, 0).await.map(drop)
    }

    pub(super) async fn send_backlog(&mut self, targets: &[Target]) -> Result<()> {
        self.sender.send(targets, BACKLOG.0, BACKLOG.1).await.map(drop)
    }

    pub(super) async fn create(&mut self, topic: &'static str) -> Result<()> {
        self.brokers.create(topic).await?;
        self.topics
            .insert(topic, self.brokers.partitions(topic).await?.len() as u32);
        Ok(())
    }

    /// Deletes and creates a topic, and sends it `count` records a partition. Its members are
    /// frozen meanwhile, as if they were busy.
    pub(super) async fn recreate(&mut self, topic: &'static str, count: usize) -> Result<()> {
        self.signal_readers(topic, Signal::STOP);
        self.account.lock().delete(topic);
        wait::until("a topic's deletion", TIMEOUT, async || {
            let deleted = self.brokers.admin.delete_topic(topic).await;
            let listed = self.brokers.admin.list_topics(false).await?.topics;
            ensure!(listed.iter().all(|one| one.name != topic), "{deleted:?}");
            Ok(())
        })
        .await?;
        self.create(topic).await?;
        self.send(&[topic], count).await?;
        self.signal_readers(topic, Signal::CONT);
        Ok(())
    }

    pub(super) async fn add_partition(&mut self, topic: &'static str) -> Result<()> {
        let total = self.topics[topic] + 1;
        wait::until("a new partition", TIMEOUT, async || {
            let more = NewPartitions::increase_to(total).force(true);
            let added = self.brokers.admin.add_partitions(topic, more).await;
            ensure!(
                self.brokers.partitions(topic).await?.len() == total as usize,
                "{added:?}"
            );
            Ok(())
        })
        .await?;
        self.topics.insert(topic, total);
        Ok(())
    }

    /// Deletes records. The topic's groups stop first: a running client that loses its place
    /// follows its own policy.
    pub(super) async fn trim(&mut self, topic: &'static str, start: Place) -> Result<()> {
        self.scale(&self.readers(&[topic]), 0).await?;
        self.account.lock().trim(topic, start);
        let before = [(partition(topic, start)?, start.offset)];
        insist("trimming", || self.brokers.admin.delete_records(before.clone())).await?;
        Ok(())
    }

    /// Stops a group, and moves its offset in one partition.
    pub(super) async fn reset(&mut self, index: usize, to: Place) -> Result<()> {
        self.scale(&[index], 0).await?;
        let Group { name, topic, .. } = &self.groups[index];
        self.account.lock().reset(name, to);
        let offsets = [(partition(topic, to)?, to.offset)];
        insist("resetting", || {
            self.brokers
                .admin
                .tools()
                .commit_group_offsets(name, offsets.clone())
        })
        .await?;
        Ok(())
    }

    /// Injects a fault while all partitions of a topic get records.
    pub(super) async fn inject(&mut self, fault: Fault, topic: &'static str, away: Duration) -> Result<()> {
        let leader = self.brokers.partitions(topic).await?[0]
            .leader
            .context("a leader")?;
        let (targets, healed) = (self.targets(&[topic]), CancellationToken::new());
        let sends = async {
            for target in targets.iter().cycle().take_while(|_| !healed.is_cancelled()) {
                self.sender.enqueue(*target, 0).await?;
                sleep(PACE).await;
            }
            self.sender.flush().await
        };
        let fault = async {
            let _healed = healed.drop_guard_ref();
            // Records must be on their way when the fault begins, and when it ends.
            sleep(25 * PACE).await;
            self.brokers.inject(fault, leader, away).await?;
            sleep(25 * PACE).await;
            Ok(())
        };
        tokio::try_join!(sends, fault).map(drop)
    }

    /// Lets time pass. Groups that would rest for too long catch up first.
    pub(super) async fn pass(&mut self, time: Duration) -> Result<()> {
        let mut due = self.readers(&TOPICS);
        due.retain(|index| self.brokers.now + time > self.groups[*index].last_use + MAX_REST);
        self.drain(&due).await?;
        let before = self.brokers.now;
        self.brokers.pass(time).await?;
        if time >= DAY {
            self.brokers.leap().await?;
        }
        self.account.lock().pass(self.brokers.now.saturating_sub(before));
        Ok(())
    }

    /// Starts or stops members until each of these groups has `size`.
    pub(super) async fn scale(&mut self, groups: &[usize], size: usize) -> Result<()> {
        let chosen = self
            .groups
            .iter_mut()
            .enumerate()
            .filter(|(index, _)| groups.contains(index));
        try_join_all(chosen.map(|(_, group)| group.shrink(size))).await?;
        for &index in groups {
            while self.groups[index].size() < size {
                self.groups[index].add_member(&self.programs, &self.brokers.cluster, Duration::ZERO)?;
            }
        }
        Ok(())
    }

    /// Adds a group without members, and returns its index. The topic must be older than ten
    /// minutes, and get no record until [`Self::begin`] returns.
    pub(super) fn add_group(&mut self, name: String, topic: &'static str, library: Library) -> usize {
        self.groups.push(Group::new(name, topic, library, &self.account));
        self.groups.len() - 1
    }

    /// Runs new groups until the promise holds for them, which needs a first commit. Only partition
    /// 0 gets a record, so the others stay quiet.
    pub(super) async fn begin(&mut self, groups: &[usize]) -> Result<()> {
        let (topics, epochs) = (self.topics_of(groups), self.leader_epochs().await?);
        self.scale(groups, 1).await?;
        ensure!(
            self.wait_for_positions(groups).await,
            "a new group's member found no position"
        );
        let firsts: Vec<_> = topics.iter().map(|topic| (*topic, 0)).collect();
        self.sender.send(&firsts, 1, 0).await?;
        wait::until("first commits", TIMEOUT, async || {
            self.has_offsets(groups, |_| 1).await
        })
        .await?;
        let everywhere = async || self.has_offsets(groups, |topic| self.topics[topic]).await;
        let is_known = wait::until("all beginnings", ROUNDS, everywhere).await.is_ok();
        if !is_known && self.leader_epochs().await? != epochs {
            eprintln!("  a failover may have lost a beginning, so no partition stays quiet");
            self.send(&topics, 1).await?;
            let everywhere = async || self.has_offsets(groups, |topic| self.topics[topic]).await;
            wait::until("commits in all partitions", TIMEOUT, everywhere).await?;
        }
        for &index in groups {
            self.groups[index].last_use = self.brokers.now;
        }
        Ok(())
    }

    /// Runs a slow member of each of these stopped groups, until it has got some of what waits.
    pub(super) async fn read_a_little(&mut self, groups: &[usize]) -> Result<()> {
        let (programs, cluster, account) = (&self.programs, &self.brokers.cluster, &self.account);
        let chosen = self
            .groups
            .iter_mut()
            .enumerate()
            .filter(|(index, _)| groups.contains(index));
        let runs = chosen.map(async |(_, group)| {
            let before = account.lock().waiting_count(&group.name);
            group.add_member(programs, cluster, SLOW)?;
            holds_within(4 * PATIENCE, || {
                account.lock().waiting_count(&group.name) < before
            })
            .await;
            group.shrink(0).await
        });
        try_join_all(runs).await.map(drop)
    }

    /// Gives these groups' running members time for all that waits.
    pub(super) async fn let_read(&self, groups: &[usize]) {
        let is_done = |index: &usize| self.account.lock().waiting_count(&self.groups[*index].name) == 0;
        holds_within(PATIENCE, || groups.iter().all(is_done)).await;
    }

    /// Gives each group one fresh member, which must get all that waits. It has had its chance once
    /// it gets a last record from every partition.
    pub(super) async fn drain(&mut self, groups: &[usize]) -> Result<()> {
        self.scale(groups, 0).await?;
        self.scale(groups, 1).await?;
        // A member that is stuck shows in the account, because it misses the last records.
        self.wait_for_positions(groups).await;
        let lasts = self
            .sender
            .send(&self.targets(&self.topics_of(groups)), 1, 0)
            .await?;
        let has_lasts = |index: &usize| {
            let (group, account) = (&self.groups[*index], self.account.lock());
            let has = |(topic, id): &(&str, RecordId)| {
                *topic != group.topic || account.has_received(&group.name, *id)
            };
            lasts.iter().all(has)
        };
        holds_within(TIMEOUT, || groups.iter().all(has_lasts)).await;
        for &index in groups {
            self.account.lock().drained(&self.groups[index].name);
            self.groups[index].last_use = self.brokers.now;
        }
        Ok(())
    }

    /// Compares the account with the brokers' view. They may differ for a moment, because a
    /// member's output or a high watermark is late.
    pub(super) async fn audit(&self) -> Result<()> {
        let end = Instant::now() + PATIENCE;
        for topic in TOPICS {
            let mut survey = self.brokers.survey(topic).await?;
            for attempt in 0.. {
                if self.account.lock().agrees(topic, &survey) || (attempt >= 2 && Instant::now() > end) {
                    break;
                }
                sleep(PATIENCE / 10).await;
                survey = self.brokers.survey(topic).await?;
            }
            self.account.lock().audit(topic, &survey);
        }
        Ok(())
    }

    fn signal_readers(&self, topic: &str, signal: Signal) {
        for index in self.readers(&[topic]) {
            self.groups[index].signal(signal);
        }
    }

    fn topics_of(&self, groups: &[usize]) -> Vec<&'static str> {
        let is_read = |topic: &&str| groups.iter().any(|index| self.groups[*index].topic == *topic);
        TOPICS.into_iter().filter(is_read).collect()
    }

    async fn wait_for_positions(&self, groups: &[usize]) -> bool {
        let groups: Vec<_> = groups.iter().map(|index| &self.groups[*index]).collect();
        let is_placed = |group: &&Group| group.has_positions(self.topics[group.topic]);
        holds_within(TIMEOUT, || groups.iter().all(is_placed)).await
    }

    /// Fails unless each group has as many offsets as `count` returns for its topic.
    async fn has_offsets(&self, groups: &[usize], count: impl Fn(&str) -> u32) -> Result<()> {
        for Group { name, topic, .. } in groups.iter().map(|index| &self.groups[*index]) {
            let offsets = self.brokers.admin.group_offsets(name).await?;
            ensure!(offsets.len() >= count(topic) as usize, "{name} has {offsets:?}");
        }
        Ok(())
    }

    /// Returns the epochs of all leaders and coordinators.
    async fn leader_epochs(&self) -> Result<Vec<u32>> {
        let mut epochs = Vec::new();
        for topic in TOPICS.into_iter().chain([TopicName::CONSUMER_OFFSETS]) {
            epochs.extend(
                self.brokers
                    .partitions(topic)
                    .await?
                    .iter()
                    .map(|one| one.leader_epoch),
            );
        }
        Ok(epochs)
    }
}

fn partition(topic: &str, place: Place) -> Result<TopicPartition> {
    Ok(TopicPartition {
        topic: topic.parse()?,
        partition: PartitionIndex(place.partition),
    })
}

async fn holds_within(deadline: Duration, condition: impl Fn() -> bool) -> bool {
    let probe = async || condition().then_some(()).context("not yet");
    wait::until("a condition", deadline, probe).await.is_ok()
}
