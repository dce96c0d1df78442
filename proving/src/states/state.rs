//! The steps of one row at a broker. The names of all its things begin with its prefix.

use std::any::Any;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use tidelog_client::admin::{Argument, v1};
use tidelog_client::{NewQueue, NewTopic, OffsetAt, Record};
use tidelog_toolkit::admin::{AdminExt as _, ExchangesExt as _, new_policy, topic_settings};

use super::declared;
use super::row::{End, Row, Shape, pairs};
use super::site::{PATIENCE, Site, receive};

const MAX_CONCURRENT: usize = 10;
/// Neighbours fall due so far apart, because a queue rounds closer times into one run.
const SPREAD_MS: i64 = 1000;
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);

pub struct State {
    pub row: &'static Row,
    prefix: String,
    topics: Vec<String>,
    queues: Vec<String>,
    /// The clients that leave when the state falls due.
    clients: Vec<Box<dyn Any>>,
}

async fn each<T, R, E>(
    all: impl IntoIterator<Item = T>,
    step: impl AsyncFn(T) -> Result<R, E>,
) -> Result<Vec<R>, E> {
    stream::iter(all)
        .map(|one| step(one))
        .buffer_unordered(MAX_CONCURRENT)
        .try_collect()
        .await
}

impl Row {
    pub const fn needs_bucket(&self) -> bool {
        matches!(self.end, End::Eviction)
    }
}

impl State {
    /// Creates the topics and queues. `number` must be new at this site.
    pub async fn create(site: &Site, row: &'static Row, number: usize) -> Result<Self> {
        let (prefix, admin) = (format!("s{number}-"), site.client.admin());
        let names = |kind, count| {
            (0..site.n(count))
                .map(|at| format!("{prefix}{kind}{at}"))
                .collect::<Vec<_>>()
        };
        let (topics, queues) = (names("t", row.topics), names("q", row.queues * row.topics.max(1)));
        each(&topics, async |name| {
            let topic = NewTopic::new(name).partitions(row.partitions as u32);
            admin
                .create_topic(
                    pairs(row.topic_configs).fold(topic, |topic, (key, value)| topic.config(key, value)),
                )
                .await
        })
        .await?;
        each(queues.iter().zip(topics.iter().cycle()), async |(name, topic)| {
            let queue = NewQueue::new(name, [topic]);
            admin
                .create_queue(
                    pairs(row.queue_configs).fold(queue, |queue, (key, value)| queue.config(key, value)),
                )
                .await
        })
        .await?;
        match row.shape {
            Shape::Amqp(arguments) => declared::queues(site, &prefix, &queues, arguments).await?,
            Shape::Policy => declared::queues(site, &prefix, &queues, "").await?,
            _ => {}
        }
        Ok(Self {
            row,
            prefix,
            topics,
            queues,
            clients: Vec::new(),
        })
    }

    /// Writes the records, at most `most` to a topic, and adds what the row's shape needs.
    pub async fn fill(&mut self, site: &Site, most: usize, due_ms: i64) -> Result<()> {
        let records = self.row.records.min(most);
        self.produce(site, records, due_ms).await?;
        match self.row.shape {
            Shape::Backlog | Shape::Deletion => {}
            Shape::Locks => drop(
                each(&self.queues, async |queue| {
                    receive(&site.client, queue, 1000).await
                })
                .await?,
            ),
            Shape::Amqp(_) | Shape::Policy => declared::publish(site, &self.prefix, records).await?,
            Shape::Delays => declared::delays(site, (&self.prefix, &self.queues[0]), records, due_ms).await?,
            Shape::Exchanges(count) => {
                self.clients.push(Box::new(
                    declared::exchanges(site, &self.prefix, site.n(count)).await?,
                ));
            }
            Shape::Groups(count) => self.clients.push(self.join(site, site.n(count)).await?),
            Shape::Transactions(count) => self.begin(site, site.n(count)).await?,
        }
        Ok(())
    }

    async fn produce(&self, site: &Site, records: usize, due_ms: i64) -> Result<()> {
        let builder = site.client.producer().max_request_size(16 << 20);
        let (producer, row) = (builder.delivery_timeout(PATIENCE).build().await?, self.row);
        let value: Bytes = std::iter::repeat_with(rand::random::<u8>)
            .take(row.bytes)
            .collect();
        for topic in &self.topics {
            let mut sent = Vec::new();
            for number in 0..records {
                let record = Record::to(topic).partition((number * row.partitions / records) as u32);
                let record = (row.mark)(
                    record.value(value.clone()),
                    number,
                    due_ms - (number % 2) as i64 * SPREAD_MS,
                );
                sent.push(producer.enqueue(record).await?);
                tokio::task::consume_budget().await;
            }
            for one in sent {
                one.await?;
            }
        }
        Ok(())
    }

    async fn join(&self, site: &Site, count: usize) -> Result<Box<dyn Any>> {
        let partitions = site.client.partitions(&self.topics[0]).await?;
        let members = each(0..count, async |number| {
            let (group, offsets) = (
                format!("{}{number}", self.prefix),
                partitions.iter().map(|id| (id.clone(), 99)),
            );
            site.client
                .admin()
                .tools()
                .commit_group_offsets(&group, offsets)
                .await?;
            if number % 10 != 1 {
                return Ok(None);
            }
            site.client
                .group(group)
                .topics(&self.topics)
                .build()
                .await
                .map(Some)
        });
        Ok(Box::new(members.await?))
    }

    async fn begin(&self, site: &Site, count: usize) -> Result<()> {
        let all = each(0..count, async |number| {
            let builder = site.client.transactions(format!("{}{number}", self.prefix));
            let mut producer = builder.timeout(TRANSACTION_TIMEOUT).build().await?;
            let (mut open, mut sent) = (producer.begin().await?, Vec::new());
            for at in number..number + 10 {
                let record = Record::to(&self.topics[0]).partition((at % self.row.partitions) as u32);
                sent.push(open.enqueue(record).await?);
            }
            futures::future::try_join_all(sent).await?;
            // Like a process that is killed, it must not abort.
            std::mem::forget(open);
            std::mem::forget(producer);
            anyhow::Ok(())
        });
        all.await.map(drop)
    }

    /// Causes the work that time alone does not.
    pub async fn trigger(&mut self, site: &Site) -> Result<()> {
        let admin = site.client.admin();
        self.clients.clear();
        if self.row.shape == Shape::Deletion {
            each(&self.queues, async |queue| admin.delete_queue(queue).await).await?;
            each(&self.topics, async |topic| {
                admin.delete_topic(topic.as_str()).await
            })
            .await?;
        } else if self.row.shape == Shape::Policy {
            let definition = [("expires".to_owned(), Argument::Integer(1000))].into();
            let policy = new_policy(&self.prefix, format!("^{}q", self.prefix), definition);
            admin.exchanges("/").tools().set_policy(&policy).await?;
        } else if self.row.due_configs.starts_with("share.") {
            let change = pairs(self.row.due_configs).map(|(key, value)| (key.to_owned(), value.to_owned()));
            let change = v1::AlterQueueRequest {
                set: change.collect(),
                ..Default::default()
            };
            each(&self.queues, async |queue| {
                admin.tools().alter_queue(queue, change.clone()).await
            })
            .await?;
        } else if !self.row.due_configs.is_empty() {
            let change = topic_settings(pairs(self.row.due_configs));
            each(&self.topics, async |topic| {
                admin.tools().alter_topic_configs(topic, change.clone()).await
            })
            .await?;
        }
        Ok(())
    }

    /// Fails while the broker has not done the work.
    pub async fn check_end(&self, site: &Site) -> Result<()> {
        let (admin, topic) = (site.client.admin(), self.topics.last().map_or("", String::as_str));
        match self.row.end {
            End::Delivery => {
                drop(each(&self.queues, async |queue| receive(&site.client, queue, 1).await).await?);
            }
            End::Length(most) => self.check_counts(site, most, u64::MAX).await?,
            End::Letters => self.check_counts(site, 0, 0).await?,
            End::Arrivals => {
                let counts = async |name: &str| {
                    admin
                        .tools()
                        .queue_summary(name)
                        .await?
                        .counts
                        .context("a coordinator is loading")
                };
                let (held, arrived) = (
                    counts(&format!("__delayed-{}", self.prefix)).await?,
                    counts(&self.queues[0]).await?,
                );
                let waiting = held.available + held.delayed + held.dead;
                ensure!(
                    arrived.available >= waiting,
                    "{waiting} messages wait, and {arrived:?} have arrived"
                );
            }
            End::Trim => {
                let producer = site.client.producer().build().await?;
                producer
                    .send(Record::to(topic).partition(0).key("0").value("new"))
                    .await?;
                let mut consumer = site
                    .client
                    .consumer()
                    .partition(topic, 0, OffsetAt::Earliest)
                    .build()
                    .await?;
                let first = tokio::time::timeout(Duration::from_secs(2), consumer.recv()).await??;
                ensure!(first.offset > 0, "{topic} has its first record");
            }
            End::Eviction => {
                let (_, tiers) = admin.describe_topic_with_tiers(topic).await?;
                let evicted = tiers.values().filter(|own| own.local_start > 0).count();
                ensure!(evicted == self.row.partitions, "{topic} is still on the disk");
            }
            End::Nothing => {
                let mut names = admin.tools().list_queue_names(None).await?;
                names.extend(admin.list_deleted_topics().await?.into_iter().map(|one| one.name));
                names.extend(
                    admin
                        .exchanges("/")
                        .tools()
                        .list_exchanges()
                        .await?
                        .into_iter()
                        .map(|one| one.exchange().name.clone()),
                );
                names.retain(|name| name.starts_with(&self.prefix) && *name != self.prefix);
                ensure!(names.is_empty(), "{} names are left", names.len());
                let offsets = admin.group_offsets(&format!("{}0", self.prefix)).await?;
                ensure!(offsets.is_empty(), "a group has its offsets");
            }
            End::Abort => {
                let ends = site
                    .client
                    .partitions(topic)
                    .await?
                    .into_iter()
                    .map(|id| (id, OffsetAt::Latest));
                let stable = admin.list_committed_offsets(ends.clone()).await?;
                ensure!(stable == admin.list_offsets(ends).await?, "a transaction is open");
            }
        }
        Ok(())
    }

    async fn check_counts(&self, site: &Site, waiting: u64, dead: u64) -> Result<()> {
        let mut all = site.client.admin().tools().list_queues(None).await?;
        all.retain(|queue| queue.name.starts_with(&self.prefix));
        ensure!(all.len() == self.queues.len(), "queues are missing");
        for queue in all {
            let counts = queue.counts.context("a coordinator is loading")?;
            let is_done = counts.available <= waiting && counts.acquired == 0 && counts.dead <= dead;
            ensure!(is_done, "queue {} has {counts:?}", queue.name);
        }
        Ok(())
    }
}
