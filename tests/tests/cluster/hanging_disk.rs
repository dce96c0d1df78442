//! A hanging disk returns no error, so its broker must notice the hang itself and give up its
//! leaderships. If the disk recovers, so does the broker. Otherwise the process exits and logs the
//! reason. A disk that is far slower than the others is detected by the metadata leader.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidelog_client::{Client, NewTopic, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::disks::SlowDisks;
use tidelog_tests::scenario::in_sync;
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

const TOPIC: &str = "ledger";
const PARTITIONS: u32 = 6;
const TIMEOUT: Duration = Duration::from_mins(1);
/// Time after which a write or sync counts as stalled, in milliseconds.
const STALL_MS: &str = "3000";
/// Deadline for other brokers to acknowledge all partitions.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(12);
/// Deadline for the exit of a broker whose disk hangs permanently: the stall limit plus twelve
/// times that limit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(50);

/// Extra delay of each sync on the slow disk.
const SLOW_SYNC: Duration = Duration::from_millis(400);
/// Deadline for detecting a slow disk, which can take a minute.
const DETECTION_TIMEOUT: Duration = Duration::from_mins(2);

struct Bench {
    cluster: Cluster,
    disks: SlowDisks,
    client: Client,
}

impl Bench {
    /// With "stay" no mark comes before the broker notices a hang itself.
    async fn start(configure: fn(&mut Cluster)) -> Result<Self> {
        let mut cluster = Cluster::prepare(3, false, &[])?;
        let disks = SlowDisks::under(&mut cluster)?;
        for id in 1..=3 {
            let broker = cluster.broker(id);
            broker.set_env("TIDELOG__STORAGE__STALL_MS", STALL_MS);
        }
        configure(&mut cluster);
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication_factor(3);
        client.admin().create_topic(topic).await?;
        let bench = Self {
            cluster,
            disks,
            client,
        };
        bench.wait_in_sync().await?;
        Ok(bench)
    }

    async fn wait_in_sync(&self) -> Result<()> {
        in_sync(&self.client, TOPIC, 3, TIMEOUT).await
    }

    async fn metadata_leader(&self) -> Result<u32> {
        let cluster = self.client.admin().tools().describe_cluster().await?;
        cluster.leader().context("nobody leads the metadata")
    }

    async fn leaders(&self) -> Result<Vec<u32>> {
        let topic = self.client.admin().describe_topic(TOPIC).await?;
        let leaders = topic.partitions.iter().map(|partition| partition.leader);
        leaders
            .collect::<Option<_>>()
            .context("a partition has no leader")
    }

    /// Sends a record to every partition. Returns the time until the last one was acknowledged.
    async fn acknowledge_all(&self) -> Result<Duration> {
        let began = Instant::now();
        let producer = self.client.producer().build().await?;
        let mut deliveries = Vec::new();
        for partition in 0..PARTITIONS {
            let record = Record::to(TOPIC).partition(partition).value("kept");
            deliveries.push(producer.enqueue(record).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(began.elapsed())
    }

    /// Hangs the disk of a partition leader, and waits until other brokers acknowledge its
    /// partitions.
    async fn hang(&mut self, victim: u32) -> Result<()> {
        ensure!(
            self.leaders().await?.contains(&victim),
            "broker {victim} leads nothing"
        );
        self.disks.hang(self.cluster.broker(victim))?;
        let took = tokio::time::timeout(FAILOVER_TIMEOUT, self.acknowledge_all())
            .await
            .context("some partition is not acknowledged")??;
        println!("acknowledged by others after {} ms", took.as_millis());
        // The queried broker may be the last to learn of the new leaders.
        let left = FAILOVER_TIMEOUT.saturating_sub(took);
        wait::until("other leaders", left, async || {
            ensure!(
                !self.leaders().await?.contains(&victim),
                "broker {victim} still leads"
            );
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_with_hanging_disk_steps_down_and_recovers() -> Result<()> {
    let mut bench = Bench::start(Cluster::disable_sick_marks).await?;
    let leader = bench.metadata_leader().await?;
    let victim = 1 + leader % 3;
    bench.hang(victim).await?;
    ensure!(
        bench.metadata_leader().await? == leader,
        "a disk of another broker is none of the metadata leader's business"
    );
    bench.disks.heal(bench.cluster.broker(victim))?;
    bench.cluster.broker(victim).wait_ready(READY).await?;
    bench.wait_in_sync().await?;
    bench.acknowledge_all().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_disk_broker_loses_leaderships_and_leaves_isrs() -> Result<()> {
    let bench = Bench::start(|_| ()).await?;
    let victim = bench.metadata_leader().await?;
    let broker = bench.cluster.brokers().iter().find(|broker| broker.id == victim);
    bench.disks.slow_down(broker.context("a broker")?, SLOW_SYNC)?;
    wait::until("the slow disk to be found", DETECTION_TIMEOUT, async || {
        // Disks can only be compared under load.
        bench.acknowledge_all().await?;
        let topic = bench.client.admin().describe_topic(TOPIC).await?;
        let held_up = topic
            .partitions
            .iter()
            .filter(|one| one.isr.contains(&victim))
            .count();
        ensure!(held_up == 0, "broker {victim} is in {held_up} ISRs");
        ensure!(!bench.leaders().await?.contains(&victim), "broker {victim} leads");
        ensure!(bench.metadata_leader().await? != victim, "it leads the metadata");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_metadata_leader_is_replaced_and_exits() -> Result<()> {
    let mut bench = Bench::start(Cluster::disable_sick_marks).await?;
    let victim = bench.metadata_leader().await?;
    let began = Instant::now();
    bench.hang(victim).await?;
    ensure!(
        bench.metadata_leader().await? != victim,
        "it still leads the metadata"
    );
    let broker = bench.cluster.broker(victim);
    let exit = broker.wait_ended(EXIT_TIMEOUT).await?;
    println!("ended after {} ms", began.elapsed().as_millis());
    let last_words = broker.log_tail();
    assert_eq!(exit, Some(1), "{last_words}");
    // The first to block is a sync of records or metadata, or the synced write of a sync mark.
    let database = format!(" database in {}/", broker.data_dir().display());
    let last_line = last_words.lines().rfind(|line| line.contains("stopped: "));
    let says = |words: &str| last_line.is_some_and(|line| line.contains(words));
    ensure!(
        (says("a sync of the ") || says("a write of the ")) && says(&database) && says("dmesg"),
        "it does not say what hung and what to do: {last_words}"
    );
    bench.disks.heal(bench.cluster.broker(victim))?;
    bench.cluster.broker(victim).start()?;
    bench.wait_in_sync().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_with_slow_syncs_elect_leader() -> Result<()> {
    let mut bench = Bench::start(Cluster::disable_sick_marks).await?;
    let old = wait::until("a leader", TIMEOUT, async || bench.metadata_leader().await).await?;
    for id in 1..=3 {
        bench
            .disks
            .slow_down(bench.cluster.broker(id), Duration::from_millis(300))?;
    }
    bench.cluster.broker(old).kill()?;
    wait::until("other leaders", TIMEOUT, async || {
        ensure!(!bench.leaders().await?.contains(&old), "broker {old} still leads");
        Ok(())
    })
    .await?;
    for id in 1..=3 {
        bench.disks.heal(bench.cluster.broker(id))?;
    }
    bench.cluster.broker(old).start()?;
    bench.wait_in_sync().await
}
