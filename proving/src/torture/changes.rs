//! A second topic that changes constantly during the torture run: its first records are deleted, it
//! gets more partitions, or it is deleted and then restored or recreated. After each change a
//! reader must find every acknowledged record that was not deleted, and no record of another topic.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Error, Result, anyhow, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tidelog_client::admin::TopicId;
use tidelog_client::{Client, Consumer, NewTopic, OffsetAt, Record};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::steps::bucket::EVICTING;
use tidelog_tests::{replicas, wait};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use super::BROKERS;
use super::expected::ExpectedRecords;

pub(super) const TOPIC: &str = "torture-changes";
const FIRST_PARTITIONS: u32 = 2;
/// Maximum number of partitions of the topic.
const MAX_PARTITIONS: u32 = 8;
/// Number of records written between two changes.
const RECORDS: u64 = 200;
/// Minimum time between two changes.
const PACE: Duration = Duration::from_secs(1);
/// Time for which each step is retried. Faults last up to 12 s, and may follow one another.
const TIMEOUT: Duration = Duration::from_mins(2);
/// A deletion that is faster than this succeeded on its first attempt.
const FIRST_ATTEMPT_WITHIN: Duration = Duration::from_secs(2);
/// Number of most recently deleted topics to look for on the disks. Older ones have had more time
/// to be removed.
const CHECKED_DELETIONS: usize = 10;

/// A change to the topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    DeleteRecords,
    AddPartitions,
    Restore,
    Recreate,
}

impl Change {
    const ALL: [Self; 4] = [
        Self::DeleteRecords,
        Self::AddPartitions,
        Self::Restore,
        Self::Recreate,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::DeleteRecords => "delete records",
            Self::AddPartitions => "add partitions",
            Self::Restore => "delete and restore",
            Self::Recreate => "delete and make anew",
        }
    }
}

/// The topic stays as it is while this lock is held.
pub type Pause = Arc<Mutex<()>>;

/// Changes the topic until it is stopped.
pub struct Changes {
    pub pause: Pause,
    task: JoinHandle<Result<Operator>>,
}

impl Changes {
    /// Creates the topic and starts changing it.
    pub async fn start(client: &Client, seed: u64, stop: &CancellationToken) -> Result<Self> {
        let created = client.admin().create_topic(new_topic()).await?;
        let operator = Operator {
            client: client.clone(),
            random: StdRng::seed_from_u64(seed),
            topic: created.topic_id.context("a created topic has an id")?,
            partitions: FIRST_PARTITIONS,
            expected: ExpectedRecords::default(),
            next_number: 0,
            deleted: Vec::new(),
            counts: BTreeMap::new(),
        };
        let (stop, pause) = (stop.clone(), Pause::default());
        let turns = Arc::clone(&pause);
        // The compiler cannot prove that the future of `wait::until` is `Send`.
        let task = spawn_blocking(move || Handle::current().block_on(operator.run(turns, stop)));
        Ok(Self { pause, task })
    }

    /// Waits until the task fails, and returns the error.
    pub async fn failed(&mut self) -> Error {
        match (&mut self.task).await {
            Ok(Err(error)) => error,
            Ok(Ok(_)) => anyhow!("{TOPIC} is not changed any more"),
            Err(error) => error.into(),
        }
    }

    /// Waits until the task has stopped, the topic's replicas are in sync, and no broker has data
    /// of the deleted topics. Returns how often each change was made.
    pub async fn settle(&mut self, data_dirs: &[&Path]) -> Result<Vec<(&'static str, usize)>> {
        let operator = (&mut self.task).await??;
        in_sync(&operator.client, TOPIC, BROKERS, TIMEOUT).await?;
        operator.verify().await?;
        wait::until("deleted topics to leave the disks", TIMEOUT, async || {
            for dir in data_dirs {
                for topic in operator.deleted.iter().rev().take(CHECKED_DELETIONS) {
                    ensure!(!replicas::holds(dir, *topic)?, "{} holds {topic}", dir.display());
                }
            }
            Ok(())
        })
        .await?;
        let counts = operator.counts.iter();
        Ok(counts.map(|(change, count)| (change.name(), *count)).collect())
    }
}

/// Its configs take effect only with a bucket.
fn new_topic() -> NewTopic {
    EVICTING
        .into_iter()
        .fold(NewTopic::new(TOPIC), |topic, (name, value)| {
            topic.config(name, value)
        })
        .partitions(FIRST_PARTITIONS)
        .replication_factor(BROKERS)
}

struct Operator {
    client: Client,
    random: StdRng,
    topic: TopicId,
    partitions: u32,
    expected: ExpectedRecords,
    /// The number of the next record. Numbers are unique across all topics.
    next_number: u64,
    /// Earlier topics of this name, which were deleted permanently.
    deleted: Vec<TopicId>,
    counts: BTreeMap<Change, usize>,
}

impl Operator {
    async fn run(mut self, pause: Pause, stop: CancellationToken) -> Result<Self> {
        let mut pace = interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !stop.is_cancelled() {
            pace.tick().await;
            let _turn = pause.lock().await;
            let change = Change::ALL[self.random.random_range(0..Change::ALL.len())];
            self.turn(change)
                .await
                .with_context(|| format!("{TOPIC} ({}): {}", self.topic, change.name()))?;
        }
        Ok(self)
    }

    fn count(&mut self, change: Change) {
        *self.counts.entry(change).or_default() += 1;
    }

    async fn turn(&mut self, change: Change) -> Result<()> {
        self.write().await?;
        self.verify().await?;
        match change {
            Change::DeleteRecords => self.delete_records().await?,
            Change::AddPartitions => self.add_partitions().await?,
            Change::Restore => self.restore().await?,
            Change::Recreate => self.recreate().await?,
        }
        self.verify().await
    }

    async fn write(&mut self) -> Result<()> {
        let producer = self.client.producer().delivery_timeout(TIMEOUT).build().await?;
        let mut open = Vec::new();
        for number in self.next_number..self.next_number + RECORDS {
            let partition = (number % u64::from(self.partitions)) as u32;
            let record = Record::to(TOPIC).partition(partition).value(number.to_string());
            open.push((number, producer.enqueue(record).await?));
        }
        self.next_number += RECORDS;
        for (number, delivery) in open {
            match delivery.await {
                Ok(stored) => self
                    .expected
                    .acknowledged((stored.partition, stored.offset), number),
                Err(error) if error.maybe_written() => self.expected.unknown(number),
                Err(error) => return Err(error).context("a record is refused"),
            }
        }
        Ok(())
    }

    /// Reads the whole topic, and checks it against the expected records.
    async fn verify(&self) -> Result<()> {
        let (mut consumer, ends) = wait::until("a reader", TIMEOUT, async || {
            let consumer = self.reader().await?;
            let ends = consumer.end_offsets().await?;
            Ok((consumer, ends))
        })
        .await?;
        let mut found = BTreeMap::new();
        while let Some(record) = timeout(TIMEOUT, consumer.recv_until(&ends)).await?? {
            let value = record.value.context("a record without a value")?;
            let number = std::str::from_utf8(&value)?.parse()?;
            let before = found.insert((record.partition, record.offset), number);
            ensure!(before.is_none(), "record {number} is handed out twice");
        }
        self.expected.check(&found)
    }

    async fn reader(&self) -> Result<Consumer> {
        let everything = self.client.consumer().topic(TOPIC, OffsetAt::Earliest);
        Ok(everything.build().await?)
    }

    async fn delete_records(&mut self) -> Result<()> {
        let partition = self.random.random_range(0..self.partitions);
        let to = self.random.random_range(self.expected.bounds(partition));
        let start = wait::until("records to be deleted", TIMEOUT, async || {
            let mut partitions = self.client.partitions(TOPIC).await?.into_iter();
            let found = partitions.find(|found| found.partition.0 == partition);
            let place = found.context("the partition is not known")?;
            let starts = self.client.admin().delete_records([(place.clone(), to)]).await?;
            Ok(starts[&place])
        })
        .await?;
        self.count(Change::DeleteRecords);
        self.expected.deleted(partition, start, to)
    }

    async fn add_partitions(&mut self) -> Result<()> {
        let wanted = self.partitions + 1;
        if wanted > MAX_PARTITIONS {
            return Ok(());
        }
        let admin = self.client.admin();
        wait::until("another partition", TIMEOUT, async || {
            // The response to a successful attempt may be lost.
            let added = admin.add_partitions(TOPIC, wanted).await;
            let found = admin.describe_topic(TOPIC).await?;
            ensure!(found.topic_id == self.topic, "an earlier topic is described");
            let partitions = found.partitions.len();
            ensure!(partitions == wanted as usize, "there are {partitions}: {added:?}");
            Ok(())
        })
        .await?;
        self.partitions = wanted;
        self.count(Change::AddPartitions);
        Ok(())
    }

    async fn restore(&mut self) -> Result<()> {
        let admin = self.client.admin();
        let (began, began_ms) = (Instant::now(), now_ms()?);
        wait::until("the topic to be deleted", TIMEOUT, async || {
            let deleted = admin.delete_topic(self.topic).await;
            if deleted.is_ok() {
                return Ok(());
            }
            let listed = admin.list_deleted_topics().await?;
            let is_listed = |since_ms| {
                let mut listed = listed.iter();
                listed.any(|topic| topic.topic_id == self.topic && topic.deleted_ms >= since_ms)
            };
            ensure!(is_listed(began_ms), "{deleted:?}");
            Ok(())
        })
        .await?;
        if began.elapsed() >= FIRST_ATTEMPT_WITHIN {
            // An earlier attempt may still be in flight to the metadata leader over a cut link, and
            // would delete the restored topic again.
            return self.recreate().await;
        }
        wait::until("the topic to be restored", TIMEOUT, async || {
            if let Err(error) = admin.restore_topic(self.topic, None).await {
                // The response to a successful attempt may be lost. This client knows of the
                // deletion and refreshes its metadata, so a reader can be built only if the restore
                // succeeded.
                self.reader().await.context(error)?;
            }
            Ok(())
        })
        .await?;
        self.count(Change::Restore);
        Ok(())
    }

    async fn recreate(&mut self) -> Result<()> {
        let admin = self.client.admin();
        let old = self.topic;
        self.topic = wait::until("another topic of the name", TIMEOUT, async || {
            let deleted = admin.delete_topic_at_once(old).await;
            let created = admin.create_topic(new_topic()).await;
            if let Ok(created) = created {
                return created.topic_id.context("a created topic has an id");
            }
            // The response to a successful attempt may be lost.
            let found = admin.describe_topic(TOPIC).await?.topic_id;
            let is_new = found != old && !self.deleted.contains(&found);
            ensure!(is_new, "{deleted:?}, {created:?}");
            Ok(found)
        })
        .await?;
        self.count(Change::Recreate);
        self.deleted.push(old);
        self.partitions = FIRST_PARTITIONS;
        self.expected = ExpectedRecords::default();
        Ok(())
    }
}

fn now_ms() -> Result<i64> {
    Ok(SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)?
        .as_millis() as i64)
}
