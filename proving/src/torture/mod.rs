//! A cluster of real processes under a load and a nemesis, verified by the checker of
//! `tidelog-history`.
//!
//! 1. Three brokers start behind [`tidelog_tests::links`]: proxies between the brokers, which can
//!    cut each direction separately.
//! 2. [`senders`], [`readers`] and group [`members`] generate load with Tidelog's own client and
//!    with [`librdkafka`]. They report every send, acknowledgement, record, assignment and commit
//!    to the [`recorder`], which passes each event to the checker at once. A second, compacted
//!    topic is checked for the last values of its [`keys`]. A third topic [`changes`]: it is
//!    trimmed, extended, deleted, restored and recreated. A queue's [`workers`] work off the first.
//!    Two [`ordered`] queues have message ids, and one of them is used through SQS.
//!    In [`redrives`], SQS moves dead letters back while a group reads their topic.
//!    The publishers of [`sns`] reach five queues through two topics.
//!    The publishers of [`amqp`] reach two queues through an exchange.
//!    [`Copiers`] in Rust, librdkafka and Java use transactions. The [`registrar`] adds schemas.
//!    A [`mirror`] copies another cluster to this one.
//! 3. The [`nemesis`] injects one fault after another. It kills, pauses, isolates and stops
//!    brokers, fills one broker's disk, makes disks hang, deletes and cuts log files or makes them
//!    unreadable, flips bits in them, and rolls back the metadata leader's disk. It also kills
//!    brokers while partitions move, the voters change, or a broker is removed. It makes brokers
//!    stutter, slows their links and disks, and loses one of five. It cuts a member off from its
//!    coordinator.
//! 4. [`settle`] heals all faults, waits until the cluster recovers, reads every partition to its
//!    end, lets the group finish, and compares the replicas byte by byte.
//!
//! With [`security`], brokers change their mode as they restart, or users, rights and certificates
//! change all the while.
//!
//! With a bucket, all topics are evicted early, the store has faults of its own, and the run ends
//! with a [`disaster`].
//!
//! [`groups`] is a run of its own, in which brokers and clients keep their defaults.
//!
//! State that clients cannot see (ISR, high watermarks, epochs) is checked by the simulation
//! instead.

pub mod amqp;
mod bucket;
pub mod changes;
pub mod disaster;
pub mod expected;
pub mod groups;
mod guests;
pub mod keys;
pub mod librdkafka;
mod log_files;
pub mod members;
pub mod mirror;
pub mod nemesis;
pub mod ordered;
pub mod readers;
pub mod recorder;
pub mod redrives;
pub mod registrar;
mod reshape;
mod rollback;
pub mod security;
pub mod senders;
pub mod settle;
pub mod sns;
mod spares;
mod sqs;
mod steps;
mod thief;
pub mod workers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::select_all;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tidelog_client::{Client, NewTopic, TopicPartition};
use tidelog_tests::cluster::{Broker, Cluster};
use tidelog_tests::copiers::{Copiers, CopyCounts, Library};
use tidelog_tests::disks::SlowDisks;
use tidelog_tests::issuer::Issuer;
use tidelog_tests::links::{ClientLinks, start_prepared};
use tidelog_tests::ports::{self, ReservedPort};
use tidelog_tests::python;
use tidelog_types::{PartitionIndex, TopicIdPartition};
use tokio_util::sync::CancellationToken;

use amqp::{AmqpCounts, AmqpLoad};
use bucket::FaultyBucket;
use changes::Changes;
use keys::Keys;
use librdkafka::Librdkafka;
use members::Members;
use nemesis::{Fault, Nemesis};
use ordered::{OrderedCounts, OrderedQueues};
use readers::Readers;
use recorder::Recorder;
use redrives::{RedriveCounts, Redrives};
use security::{Churn, Security};
use senders::Senders;
use workers::{QueueCounts, Workers};

/// The topic under load.
pub const TOPIC: &str = "torture";
/// Number of partitions of the topic under load.
pub const PARTITIONS: u32 = 4;
/// Number of brokers.
pub const BROKERS: u32 = 3;
/// The two ends of a binding whose creator is locked out in a secure run.
const DELAYED_EXCHANGE: &str = "amqp-later";
const RELAY_QUEUE: &str = "amqp-relay";

/// The parameters of a torture run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// Duration of the fault phase.
    pub faults_for: Duration,
    /// Seed for the random choices of the nemesis and the load. It does not control process timing,
    /// so it chooses the faults but does not replay a run.
    pub seed: u64,
    /// True to keep the brokers' data and logs.
    pub keep: bool,
    /// The only kind of fault to inject; `None` for all kinds.
    pub only: Option<Fault>,
    pub security: Security,
    pub has_bucket: bool,
    /// True to give the brokers the memory limit of the compose files.
    pub is_capped: bool,
}

/// The clients that generate the load.
#[derive(Debug, Clone)]
pub struct Clients {
    pub tidelog: Client,
    /// Reaches the brokers through links that the nemesis cuts.
    pub far: Client,
    pub librdkafka: Librdkafka,
}

impl Clients {
    /// Returns the libraries that copy in transactions. The Java program does not log in.
    fn libraries(&self, security: Security) -> Result<Vec<Library>> {
        let (scratch, Librdkafka { brokers, login, .. }) = (python::scratch()?, &self.librdkafka);
        let mut libraries = vec![
            Library::Tidelog(self.tidelog.clone()),
            Library::librdkafka(&scratch, brokers.clone(), login.clone())?,
        ];
        if !security.has_logins() {
            libraries.push(Library::java(&scratch, brokers.clone())?);
        }
        Ok(libraries)
    }
}

/// Identifies one of the [`Clients`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Tidelog,
    Librdkafka,
}

/// Counts by client.
pub type ByKind = BTreeMap<Kind, usize>;

/// The topic under load, by name and by id.
#[derive(Debug, Clone)]
pub struct Topic {
    /// The topic's partitions, by topic name.
    pub partitions: Vec<TopicPartition>,
    id: tidelog_types::TopicId,
}

impl Topic {
    /// Returns a partition by topic id, as used in histories.
    pub fn named(&self, partition: u32) -> TopicIdPartition {
        TopicIdPartition {
            topic_id: self.id,
            partition: PartitionIndex(partition),
        }
    }

    /// Returns all partitions by topic id.
    pub fn all_named(&self) -> Vec<TopicIdPartition> {
        (0..PARTITIONS).map(|number| self.named(number)).collect()
    }
}

/// The results of a run.
#[derive(Debug, Clone)]
pub struct Report {
    /// Faults by kind.
    pub faults: Vec<(&'static str, usize)>,
    /// Number of events that the checker saw.
    pub events: usize,
    pub acknowledged: ByKind,
    /// Records whose sender does not know whether they were stored.
    pub unknown: usize,
    /// Records delivered to the group, including redeliveries.
    pub delivered: ByKind,
    pub queue: QueueCounts,
    /// The counts of each queue with order per key.
    pub ordered: Vec<(&'static str, OrderedCounts)>,
    pub redrives: RedriveCounts,
    pub sns: sns::SnsCounts,
    pub amqp: AmqpCounts,
    /// The results of the programs with transactions.
    pub copies: Vec<CopyCounts>,
    /// Number of schemas that were registered.
    pub schemas: usize,
    /// Number of records that the mirror copied.
    pub mirrored: usize,
    /// Acknowledged records of the compacted topic.
    pub keyed: u64,
    /// Number of changes to the constantly changing topic, by kind.
    pub changes: Vec<(&'static str, usize)>,
    /// Number of changes to users, rights and certificates, by kind.
    pub security_changes: Vec<(&'static str, usize)>,
    /// The longest time that a partition took to acknowledge a record sent after a fault was
    /// healed.
    pub slowest_recovery: Duration,
    /// Number of batches that were compared across replicas.
    pub batches_compared: usize,
    /// `None` without a bucket.
    pub restore: Option<disaster::RestoreCounts>,
}

/// Runs the torture test. If an invariant is violated, the error shows the surrounding events.
pub async fn run(plan: Plan) -> Result<Report> {
    let mut bucket = if plan.has_bucket {
        Some(FaultyBucket::start().await?)
    } else {
        None
    };
    let issuer = Issuer::start().await?;
    let mut client_links = ClientLinks::default();
    let prepare = |cluster: &mut Cluster| {
        (1..=BROKERS).try_for_each(|id| client_links.attach(cluster.broker(id)))?;
        (1..=BROKERS).try_for_each(|id| configure(cluster.broker(id), bucket.as_ref()))?;
        if plan.is_capped {
            (1..=BROKERS).for_each(|id| cluster.broker(id).limit_memory());
        }
        plan.security.prepare(cluster, &issuer)?;
        let syncs = SlowDisks::under(cluster)?;
        let ports = [listen(cluster, "SQS")?, listen(cluster, "AMQP")?];
        Ok((nemesis::give_a_small_disk(cluster)?, syncs, ports))
    };
    let (cluster, links, (disk, syncs, _ports)) = start_prepared(BROKERS, plan.keep, prepare).await?;
    let (client, clients) = plan.security.connect(&cluster, &client_links, &issuer).await?;
    let topic = create_topic(&client).await?;
    let recorder = Recorder::new();
    let stop = CancellationToken::new();
    let mut random = StdRng::seed_from_u64(plan.seed);

    let workers = Workers::start(&client, &topic, &recorder, plan.seed).await?;
    let sqs = Arc::new(sqs::connect(&cluster, &client, plan.security).await?);
    let mut ordered = OrderedQueues::start(&client, Arc::clone(&sqs), &stop).await?;
    let mut sns = sns::SnsLoad::start(Arc::clone(&sqs), &stop).await?;
    let mut redrives = Redrives::start(&client, sqs, &stop).await?;
    let mut amqp = AmqpLoad::start(&cluster, &client, plan.security, &stop).await?;
    let mut copiers = Copiers::start(&client, clients.libraries(plan.security)?, &stop).await?;
    let mut registrar = registrar::Registrar::start(&client, &stop).await?;
    let mut mirror = mirror::MirrorLoad::start(&cluster, &client, plan.security, &stop).await?;
    let senders = Senders::start(&clients, &topic, &recorder, &stop);
    let keys = Keys::start(&client, &stop).await?;
    let mut changes = Changes::start(&client, plan.seed, &stop).await?;
    let readers = Readers::start(&clients, &topic, &recorder, plan.seed, &stop);
    let mut members = Members::start(&clients, &topic, &recorder);
    let mut churn = Churn::start(plan.security, &cluster, (&client, &issuer), &stop).await?;
    let recovery = Arc::clone(senders.recovery());
    let pause = Arc::clone(&changes.pause);
    let mut nemesis = Nemesis::new(
        cluster,
        (links, client_links),
        (disk, syncs),
        recovery,
        plan.security,
        pause,
    );
    if let Some(bucket) = &mut bucket {
        bucket::evict_early(&client).await?;
        bucket.begin_faults(plan.seed);
    }
    nemesis.bucket = bucket;
    if plan.keep {
        nemesis.keep();
    }
    let end = Instant::now() + plan.faults_for;
    while Instant::now() < end {
        tokio::select! {
            reason = recorder.violated() => {
                let folder = nemesis.keep();
                anyhow::bail!("{reason}\nthe brokers' data and logs are in {}", folder.display());
            }
            (error, ..) = select_all([
                changes.failed().boxed_local(),
                churn.failed().boxed_local(),
                ordered.failed().boxed_local(),
                redrives.failed().boxed_local(),
                sns.failed().boxed_local(),
                amqp.failed().boxed_local(),
                copiers.failed().boxed_local(),
                registrar.failed().boxed_local(),
                mirror.failed().boxed_local(),
            ]) => {
                let folder = nemesis.keep();
                return Err(error.context(format!("the brokers' data and logs are in {}", folder.display())));
            }
            done = nemesis.inject(&client, plan.only, &mut random) => {
                done.with_context(|| format!("the brokers' data and logs are in {}", nemesis.keep().display()))?;
            }
        }
        let changed = members.change(&mut random).await;
        changed.with_context(|| format!("the brokers' data and logs are in {}", nemesis.keep().display()))?;
    }
    let faults = nemesis.counts();
    let settled = settle::settle(settle::ActiveRun {
        nemesis,
        client,
        topic,
        recorder: recorder.clone(),
        senders,
        keys,
        changes,
        churn,
        readers,
        members,
        workers,
        ordered,
        redrives,
        sns,
        amqp,
        copiers,
        registrar,
        mirror,
        stop,
        plan,
    })
    .await?;
    Ok(Report {
        faults,
        events: recorder.count(),
        ..settled
    })
}

fn configure(broker: &mut Broker, bucket: Option<&FaultyBucket>) -> Result<()> {
    broker.set_env("TIDELOG__STORAGE__SCRUB_INTERVAL_MS", "10000");
    broker.set_env(
        "TIDELOG__CLUSTER__REPLACE_AFTER",
        format!("{}s", spares::REPLACE_AFTER.as_secs()),
    );
    if let Some(bucket) = bucket {
        bucket.attach(broker);
    }
    broker.serve_kafka()
}

/// Gives each broker a listener that keeps its port across restarts.
fn listen(cluster: &mut Cluster, protocol: &str) -> Result<Vec<ReservedPort>> {
    let ports = (1..=BROKERS).map(|id| {
        let port = ports::reserve()?;
        let address = format!("127.0.0.1:{}", port.get());
        cluster
            .broker(id)
            .set_env(&format!("TIDELOG__LISTENERS__{protocol}"), address);
        Ok(port)
    });
    ports.collect()
}

async fn create_topic(client: &Client) -> Result<Topic> {
    let new = NewTopic::new(TOPIC)
        .partitions(PARTITIONS)
        .replication_factor(BROKERS);
    let created = client
        .admin()
        .create_topic(new)
        .await
        .context("creating the topic")?;
    Ok(Topic {
        partitions: client.partitions(TOPIC).await?,
        id: created.topic_id.context("a created topic has an id")?,
    })
}
