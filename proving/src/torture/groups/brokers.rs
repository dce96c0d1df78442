//! Three brokers with the shipped defaults: their faults, their calendar, and their view of a
//! topic.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::MetadataRequest;
use rustix::process::Signal;
use tidelog_client::admin::PartitionDescription;
use tidelog_client::{Admin, Client, NewTopic, OffsetAt};
use tidelog_history::account::Survey;
use tidelog_tests::clocks::{self, WrongClocks};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::Program;
use tidelog_tests::retry::{TIMEOUT, insist};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::{sleep, timeout};

use super::sender::id_in;

const BROKERS: u32 = 3;
/// Time for one attempt to read a whole topic.
const READ: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Pause,
    Kill,
    Restart,
}

pub(super) struct Brokers {
    pub(super) cluster: Cluster,
    pub(super) admin: Admin,
    /// The lead of the brokers' wall clocks.
    pub(super) now: Duration,
    clocks: WrongClocks,
}

impl Brokers {
    pub(super) async fn start(keep: bool) -> Result<Self> {
        let mut cluster = Cluster::prepare(BROKERS, keep, &[])?;
        let clocks = WrongClocks::under(&mut cluster)?;
        (1..=BROKERS).try_for_each(|id| cluster.broker(id).serve_kafka())?;
        cluster.start_all()?;
        cluster.wait_ready(TIMEOUT).await?;
        let admin = connect(&cluster).await?.admin();
        Ok(Self {
            cluster,
            admin,
            now: Duration::ZERO,
            clocks,
        })
    }

    /// Takes a broker away for this long, and waits until all serve again.
    pub(super) async fn inject(&mut self, fault: Fault, id: u32, away: Duration) -> Result<()> {
        let broker = self.cluster.broker(id);
        match fault {
            Fault::Pause => broker.signal(Signal::STOP)?,
            Fault::Kill => broker.kill()?,
            Fault::Restart => broker.stop().await?,
        }
        sleep(away).await;
        match fault {
            Fault::Pause => broker.signal(Signal::CONT)?,
            Fault::Kill | Fault::Restart => broker.start()?,
        }
        self.wait_serving().await
    }

    /// Restarts all brokers with later clocks.
    pub(super) async fn pass(&mut self, time: Duration) -> Result<()> {
        let disk = rustix::fs::statvfs(self.cluster.folder())?;
        ensure!(
            disk.f_bavail > disk.f_blocks / 5,
            "retention waits for resting groups only while a fifth of the disk is free; set TMPDIR to a folder on such a disk"
        );
        self.now += time;
        for broker in self.cluster.brokers() {
            broker.signal(Signal::TERM)?;
        }
        for id in 1..=BROKERS {
            self.cluster.broker(id).stopped().await?;
            self.clocks.put_forward(self.cluster.broker(id), self.now)?;
        }
        self.cluster.start_all()?;
        self.wait_serving().await
    }

    /// Makes the brokers' slow timers fire, which count from their start. The one for old offsets
    /// takes ten minutes.
    pub(super) async fn leap(&mut self) -> Result<()> {
        // A coordinator's timers begin when it has loaded its groups.
        insist("listing groups", || self.admin.list_groups()).await?;
        self.now += clocks::LEAP;
        for broker in self.cluster.brokers() {
            self.clocks.leap(broker)?;
        }
        self.wait_serving().await
    }

    async fn wait_serving(&mut self) -> Result<()> {
        self.cluster.wait_ready(TIMEOUT).await?;
        wait::until("all partitions to take records", TIMEOUT, async || {
            let cluster = self.admin.tools().describe_cluster().await?;
            let is_current = cluster.answered_by.as_ref().is_some_and(|broker| !broker.stale);
            let is_whole = cluster.brokers.iter().all(|broker| broker.alive);
            ensure!(
                is_current && is_whole && cluster.offline + cluster.under_min_isr == 0,
                "{cluster:?}"
            );
            Ok(())
        })
        .await
    }

    /// Creates a topic with the default settings, and waits until no broker could still take a
    /// record for an older topic of that name.
    pub(super) async fn create(&self, topic: &str) -> Result<()> {
        let created = wait::until("a new topic", TIMEOUT, async || {
            let created = self.admin.create_topic(NewTopic::new(topic)).await;
            let described = self.admin.describe_topic(topic).await;
            described.with_context(|| format!("{created:?}"))
        });
        let id = created.await?.topic_id;
        for broker in self.cluster.brokers() {
            wait::until("a broker to know a new topic", TIMEOUT, async || {
                let mut client = KafkaClient::connect(&kafka::address(broker)?).await?;
                let known = client
                    .call(12, &MetadataRequest::default().with_topics(None))
                    .await?;
                ensure!(
                    known
                        .topics
                        .iter()
                        .any(|one| one.topic_id.as_bytes() == id.as_bytes())
                );
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Describes a topic's partitions, once each has a leader that reports its offsets.
    pub(super) async fn partitions(&self, topic: &str) -> Result<Vec<PartitionDescription>> {
        wait::until("a topic's leaders", TIMEOUT, async || {
            let partitions = self.admin.describe_topic(topic).await?.partitions;
            let is_led = |one: &PartitionDescription| one.leader.is_some() && one.high_watermark.is_some();
            ensure!(partitions.iter().all(is_led), "{partitions:?}");
            Ok(partitions)
        })
        .await
    }

    /// Reads a whole topic, and the lags that `tidelog group lag` shows for it.
    pub(super) async fn survey(&self, topic: &str) -> Result<Survey> {
        wait::until("a topic's records and lags", TIMEOUT, async || {
            let mut survey = Survey::default();
            timeout(READ, self.read_records(topic, &mut survey)).await??;
            self.read_lags(topic, &mut survey)?;
            Ok(survey)
        })
        .await
    }

    async fn read_records(&self, topic: &str, survey: &mut Survey) -> Result<()> {
        let client = connect(&self.cluster).await?;
        let mut reader = client.consumer().topic(topic, OffsetAt::Earliest).build().await?;
        let ends = reader.end_offsets().await?;
        while let Some(record) = reader.recv_until(&ends).await? {
            survey.stored.insert(id_in(&record)?);
        }
        Ok(())
    }

    fn read_lags(&self, topic: &str, survey: &mut Survey) -> Result<()> {
        let groups = Program::of(&self.cluster).json(&["group", "lag", "-o", "json"])?;
        for group in groups.as_array().context("a list of groups")? {
            let name = group["group"].as_str().context("a group's name")?;
            let partitions = group["partitions"].as_array().context("a group's partitions")?;
            for one in partitions.iter().filter(|one| one["topic"] == topic) {
                let partition = one["partition"].as_u64().context("a partition's index")? as u32;
                let lag = one["lag"].as_u64();
                survey
                    .lags
                    .extend(lag.map(|lag| ((name.to_owned(), partition), lag)));
            }
        }
        Ok(())
    }
}

/// Leaders learn a group's beginning by its client id, so the operator has another.
async fn connect(cluster: &Cluster) -> Result<Client> {
    let builder = Client::builder(cluster.bootstrap()).client_id("operator");
    Ok(builder.connect().await?)
}
