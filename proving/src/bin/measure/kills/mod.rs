//! Measures how long each client library waits when a broker is killed: from SIGKILL until every
//! partition has acknowledged a record sent after it.

mod brokers;
mod library;
mod probe;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use kafka_protocol::messages::ElectLeadersRequest;
use tidelog_client::{Client, NewTopic};
use tidelog_tests::kafka::KafkaClient;
use tidelog_tests::scenario::in_sync;
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

use brokers::Brokers;
use library::Library;
use probe::Probe;

const TOPIC: &str = "kills";
const BROKERS: u32 = 3;
/// Each broker leads one partition.
const PARTITIONS: u32 = BROKERS;
/// Timeout for each step.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Undisturbed time before each kill, so that the previous kill does not affect the result.
/// franz-go refreshes its metadata 5 s after a failover, and then not again for 5 s.
const CALM: Duration = Duration::from_secs(11);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Kill the compose file's containers, run from this image (`cargo xtask image` makes
    /// tidelog:local), instead of plain processes
    #[arg(long, value_name = "IMAGE")]
    compose: Option<OsString>,
    /// How often each broker is killed
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Only these libraries
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Library>,
    /// Shorten the libraries' own backoffs instead of using their defaults
    #[arg(long)]
    tuned: bool,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let mut programs = Vec::new();
    for library in Library::value_variants() {
        if options.only.is_empty() || options.only.contains(library) {
            programs.push((library.name(), library.program().await?));
        }
    }
    let mut brokers = Brokers::start(options.compose.as_deref()).await?;
    let client = Client::builder(brokers.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS);
    client
        .admin()
        .create_topic(topic.replication_factor(BROKERS))
        .await?;
    let mut probes = Vec::new();
    for (name, program) in programs {
        probes.push(match program {
            Some(program) => Probe::run(name, program, &brokers.kafka_bootstrap()?, options.tuned)?,
            None => Probe::native(name, brokers.bootstrap()).await?,
        });
    }
    let mut kills = Vec::new();
    for victim in (0..options.rounds).flat_map(|_| 1..=BROKERS) {
        kills.push(kill(&mut brokers, victim, &client, &probes).await?);
    }
    println!("all partitions written again, ms, {} kills:", kills.len());
    println!("{:<14}{:>7}{:>7}{:>7}", "library", "best", "p50", "worst");
    for (index, probe) in probes.iter().enumerate() {
        let mut times: Vec<_> = kills.iter().map(|waits| waits[index].as_millis()).collect();
        times.sort_unstable();
        let [best, median, worst] = [0, times.len() / 2, times.len() - 1].map(|at| times[at]);
        println!("{:<14}{best:>7}{median:>7}{worst:>7}", probe.name);
    }
    Ok(())
}

/// Kills a broker and starts it again. Returns how long each probe waited.
async fn kill(
    brokers: &mut Brokers,
    victim: u32,
    client: &Client,
    probes: &[Probe],
) -> Result<Vec<Duration>> {
    balance(client, &brokers.kafka_bootstrap()?).await?;
    waits(probes, SystemTime::now()).await?;
    waits(probes, SystemTime::now() + CALM).await?;
    let is_leader = client.admin().tools().describe_cluster().await?.leader() == Some(victim);
    let waits = waits(probes, brokers.kill(victim)?).await?;
    let named = probes.iter().zip(&waits);
    let named: Vec<_> = named
        .map(|(probe, wait)| format!("{} {}", probe.name, wait.as_millis()))
        .collect();
    let role = if is_leader { " (metadata leader)" } else { "" };
    eprintln!("broker {victim}{role}, ms: {}", named.join(", "));
    brokers.restart(victim).await?;
    Ok(waits)
}

async fn waits(probes: &[Probe], since: SystemTime) -> Result<Vec<Duration>> {
    let mut waits = Vec::new();
    for probe in probes {
        let written = async || probe.written_after(since).context("a partition is not written");
        waits.push(wait::until(probe.name, TIMEOUT, written).await?);
    }
    Ok(waits)
}

/// Triggers elections until every broker leads a partition again. The cluster does this by itself
/// only once a minute.
async fn balance(client: &Client, kafka_bootstrap: &str) -> Result<()> {
    let address = kafka_bootstrap.split(',').next().context("an address")?;
    let elect = ElectLeadersRequest::default().with_topic_partitions(None);
    in_sync(client, TOPIC, BROKERS, TIMEOUT).await?;
    wait::until("every broker to lead", TIMEOUT, async || {
        KafkaClient::connect(address).await?.call(2, &elect).await?;
        let topic = client.admin().describe_topic(TOPIC).await?;
        let leaders: BTreeSet<_> = topic.partitions.iter().filter_map(|one| one.leader).collect();
        ensure!(leaders.len() == BROKERS as usize, "only {leaders:?} lead");
        Ok(())
    })
    .await
}
