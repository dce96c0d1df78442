//! librdkafka members keep joining and leaving a classic group while its coordinator is killed
//! every ten seconds. Measures how soon each member has its partition afterwards.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tidelog_client::{Client, NewTopic, Producer, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::member::{self, Member, Read};
use tidelog_tests::{kafka, python, wait};

const TOPIC: &str = "storm";
const GROUP: &str = "storm";
const BROKERS: u32 = 3;
/// Downtime of a killed coordinator, and also the time from its restart to the next kill.
const DOWNTIME: Duration = Duration::from_secs(5);
/// Interval at which a member is replaced by a new one.
const CHANGE: Duration = Duration::from_secs(1);
/// Session timeout, which removes a member whose leave request was lost. This was Kafka's default
/// before it became 45 s.
const SESSION: &str = "session.timeout.ms=10000";
/// Interval between two records of a partition while waiting for the members.
const PACE: Duration = Duration::from_secs(1);
/// Time allowed for the members to settle.
const TIMEOUT: Duration = Duration::from_mins(3);

struct Storm {
    client: Client,
    producer: Producer,
    python: PathBuf,
    brokers: String,
    /// The current members with their names, oldest first.
    members: VecDeque<(String, Member)>,
    leaving: Vec<Member>,
    joined: u32,
    send: Sender<Read>,
    read: Receiver<Read>,
    rounds: u32,
}

pub(crate) async fn measure(members: u32, kills: u32) -> Result<()> {
    let mut cluster = Cluster::prepare(BROKERS, false, &[])?;
    (1..=BROKERS).try_for_each(|id| cluster.broker(id).serve_kafka())?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC)
        .partitions(members)
        .replication_factor(BROKERS);
    client.admin().create_topic(topic).await?;
    let (send, read) = mpsc::channel();
    let mut storm = Storm {
        producer: client.producer().build().await?,
        client,
        python: python::with_kafka_libraries(&python::scratch()?, "requirements.txt")?,
        brokers: kafka::addresses(&cluster)?,
        members: VecDeque::new(),
        leaving: Vec::new(),
        joined: 0,
        send,
        read,
        rounds: 0,
    };
    (0..members).try_for_each(|_| storm.join())?;
    println!(
        "{members} members have their partitions {:.1} s after the last one was started",
        storm.settled().await?.as_secs_f64()
    );
    for _ in 0..kills {
        let coordinator = storm.client.admin().group_coordinator(GROUP).await?.broker_id;
        cluster.broker(coordinator).kill()?;
        storm.churn(DOWNTIME).await?;
        cluster.broker(coordinator).start()?;
        storm.churn(DOWNTIME).await?;
    }
    cluster.wait_ready(READY).await?;
    println!(
        "after {kills} kills of their coordinator, one every {} s, and {} changes: {:.1} s after the last",
        2 * DOWNTIME.as_secs(),
        storm.joined - members,
        storm.settled().await?.as_secs_f64()
    );
    storm.end()
}

impl Storm {
    fn join(&mut self) -> Result<()> {
        self.joined += 1;
        let name = format!("member-{}", self.joined);
        let topics = [TOPIC, SESSION];
        let command = member::command(&self.python, "confluent-kafka", &self.brokers, GROUP, &topics);
        let member = Member::start(&name, command, &self.send)?;
        self.members.push_back((name, member));
        Ok(())
    }

    /// Keeps replacing members for the given time.
    async fn churn(&mut self, time: Duration) -> Result<()> {
        let mut changes = tokio::time::interval(CHANGE);
        let end = Instant::now() + time;
        while Instant::now() < end {
            changes.tick().await;
            if let Some((_, mut oldest)) = self.members.pop_front() {
                oldest.request_stop();
                self.leaving.push(oldest);
            }
            self.join()?;
        }
        Ok(())
    }

    /// Waits until the group has exactly the current members, and each has read a record of the
    /// same round (one record per partition). Returns the time that took.
    async fn settled(&mut self) -> Result<Duration> {
        let began = Instant::now();
        let members: BTreeSet<String> = self.members.iter().map(|(name, _)| name.clone()).collect();
        let mut readers: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        let mut paced = None;
        wait::until("members to settle", TIMEOUT, async || {
            if paced.is_none_or(|since: Instant| since.elapsed() >= PACE) {
                paced = Some(Instant::now());
                self.rounds += 1;
                for partition in 0..members.len() as u32 {
                    let record = Record::to(TOPIC).partition(partition);
                    let record = record.value(self.rounds.to_string());
                    drop(self.producer.enqueue(record).await?);
                }
            }
            for (name, round) in self.read.try_iter().filter(|(name, _)| members.contains(name)) {
                readers.entry(round).or_default().insert(name);
            }
            let max_readers = readers.values().map(BTreeSet::len).max().unwrap_or_default();
            ensure!(
                max_readers == members.len(),
                "{max_readers} of {} members read",
                members.len()
            );
            let group = self.client.admin().describe_group(GROUP).await?;
            let known = group.members.len();
            ensure!(
                group.state == "Stable" && known == members.len(),
                "the group is {} and has {known} members",
                group.state
            );
            Ok(())
        })
        .await?;
        Ok(began.elapsed())
    }

    fn end(mut self) -> Result<()> {
        let members = self.members.drain(..).map(|(_, member)| member);
        let mut all: Vec<_> = members.chain(self.leaving).collect();
        all.iter_mut().for_each(Member::request_stop);
        all.iter_mut().try_for_each(Member::stop)
    }
}
