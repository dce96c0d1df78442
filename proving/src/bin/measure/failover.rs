//! Measures how long producers wait after a leader fails: until every partition that the broker led
//! has acknowledged a record sent after the fault.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tidelog_client::{Client, NewTopic};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::links::{Links, start_cluster};
use tidelog_tests::scenario::{Probes, in_sync};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

const TOPIC: &str = "failover";
const PARTITIONS: u32 = 6;
const BROKERS: u32 = 3;
/// Timeout for each step.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Shortest time under load before a fault.
const WARM_UP: Duration = Duration::from_secs(2);

/// The fault to inject into a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Fault {
    /// SIGKILL of a broker that leads partitions, but not the metadata
    KillLeader,
    /// SIGKILL of the broker that leads the metadata, and partitions
    KillMetadataLeader,
    /// SIGSTOP
    Pause,
    /// Every connection between the leader and the other brokers is cut
    CutOff,
    /// SIGTERM
    Stop,
}

impl Fault {
    const ALL: [Self; 5] = [
        Self::KillLeader,
        Self::KillMetadataLeader,
        Self::Pause,
        Self::CutOff,
        Self::Stop,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::KillLeader => "leader killed",
            Self::KillMetadataLeader => "metadata leader killed",
            Self::Pause => "leader paused",
            Self::CutOff => "leader cut off",
            Self::Stop => "leader stopped in order",
        }
    }
}

pub(crate) async fn measure(repetitions: usize, only: Option<Fault>) -> Result<()> {
    for fault in Fault::ALL {
        if only.is_some_and(|only| only != fault) {
            continue;
        }
        let mut times = Vec::new();
        for _ in 0..repetitions {
            // In one cluster, each relapse would double a broker's time outside the ISRs.
            let bench = Bench::start().await?;
            times.push(bench.time(fault).await.with_context(|| fault.name())?);
        }
        times.sort_unstable();
        println!(
            "{}: acknowledged again after p50 {} ms, worst {} ms (best {} ms, {} times)",
            fault.name(),
            times[times.len() / 2].as_millis(),
            times[times.len() - 1].as_millis(),
            times[0].as_millis(),
            times.len()
        );
    }
    Ok(())
}

struct Bench {
    cluster: Cluster,
    links: Links,
    client: Client,
    probes: Probes,
}

impl Bench {
    async fn start() -> Result<Self> {
        let (cluster, links) = start_cluster(BROKERS, false).await?;
        let client = Client::builder(cluster.bootstrap())
            .client_id("failover")
            .connect()
            .await?;
        let topic = NewTopic::new(TOPIC)
            .partitions(PARTITIONS)
            .replication_factor(BROKERS);
        client.admin().create_topic(topic).await?;
        let probes = Probes::start(&client, TOPIC, PARTITIONS).await?;
        Ok(Self {
            cluster,
            links,
            client,
            probes,
        })
    }

    async fn time(mut self, fault: Fault) -> Result<Duration> {
        // The random part keeps the fault out of step with the brokers' timers.
        tokio::time::sleep(WARM_UP.mul_f64(rand::random_range(1.0..2.0))).await;
        let (victim, led) = self.choose(fault).await?;
        self.probes.all_acknowledge(TIMEOUT).await?;
        let began = Instant::now();
        self.inject(fault, victim)?;
        let waited = self
            .probes
            .acknowledged_since(&led, began, TIMEOUT)
            .await
            .with_context(|| format!("broker {victim}, which led {led:?}"))?;
        eprintln!(
            "{}: broker {victim}, {} partition(s), {} ms",
            fault.name(),
            led.len(),
            waited.as_millis()
        );
        self.heal(fault, victim).await?;
        self.probes.stop().await?;
        Ok(waited)
    }

    /// Waits until everything is in sync, then chooses a broker that fits the fault. Returns it
    /// with the partitions that it leads.
    async fn choose(&self, fault: Fault) -> Result<(u32, Vec<u32>)> {
        in_sync(&self.client, TOPIC, BROKERS, TIMEOUT).await?;
        let admin = self.client.admin();
        wait::until("a leader that fits", TIMEOUT, async || {
            let topic = admin.describe_topic(TOPIC).await?;
            let metadata_leader = admin.tools().describe_cluster().await?.leader();
            let metadata_leader = metadata_leader.context("no metadata leader")?;
            let fits = |broker: u32| match fault {
                Fault::KillMetadataLeader => broker == metadata_leader,
                Fault::KillLeader => broker != metadata_leader,
                Fault::Pause | Fault::CutOff | Fault::Stop => true,
            };
            let mut led: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
            for partition in &topic.partitions {
                if let Some(leader) = partition.leader.filter(|leader| fits(*leader)) {
                    led.entry(leader).or_default().push(partition.partition);
                }
            }
            let mut leaders: Vec<_> = led.into_iter().collect();
            ensure!(!leaders.is_empty(), "no broker that fits leads a partition");
            Ok(leaders.swap_remove(rand::random_range(0..leaders.len())))
        })
        .await
    }

    fn inject(&mut self, fault: Fault, victim: u32) -> Result<()> {
        match fault {
            Fault::KillLeader | Fault::KillMetadataLeader => {
                self.links.close(victim);
                self.cluster.broker(victim).kill()
            }
            Fault::Pause => self.cluster.broker(victim).signal(Signal::STOP),
            Fault::CutOff => {
                let others = (1..=BROKERS).filter(|id| *id != victim);
                self.links.cut(others.flat_map(|id| [(id, victim), (victim, id)]));
                Ok(())
            }
            Fault::Stop => self.cluster.broker(victim).signal(Signal::TERM),
        }
    }

    async fn heal(&mut self, fault: Fault, victim: u32) -> Result<()> {
        self.links.heal();
        let broker = self.cluster.broker(victim);
        match fault {
            Fault::Pause => broker.signal(Signal::CONT)?,
            Fault::Stop => broker.stopped().await?,
            Fault::KillLeader | Fault::KillMetadataLeader | Fault::CutOff => {}
        }
        self.links.open(victim)?;
        self.cluster.start_all()?;
        self.cluster.wait_ready(READY).await
    }
}
