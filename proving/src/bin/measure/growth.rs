//! Measures whether a change of the metadata costs more in a cluster with many topics and queues.
//!
//! Each queue has a topic of its own, with one partition and three replicas. The measured changes
//! are made one at a time, so that the brokers cannot share work between them.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::StreamExt as _;
use tidelog_client::{Admin, Client, NewQueue, NewTopic};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, queue_setting, topic_settings};
use tokio::time::sleep;

use crate::process;
use crate::table::Table;

const BROKERS: u32 = 3;
/// Number of topics and queues that a round creates, changes and deletes.
const BATCH: u32 = 100;
/// Number of calls in flight while the cluster is filled.
const IN_FLIGHT: usize = 64;
/// Time that the brokers get for the work that follows their responses.
const SETTLE: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_mins(5);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of queues, and of topics, in the large cluster
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(200..=10_000))]
    queues: u32,
    /// How many times each change is measured, with 100 calls each time
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Also measure another `tidelog`. Use fewer queues or rounds if its changes are slow
    #[arg(long, value_name = "PROGRAM")]
    against: Option<PathBuf>,
    /// Instead, restart the same data in turns with this program and with an older `tidelog`
    #[arg(long, value_name = "PROGRAM", conflicts_with = "against")]
    restarts_against: Option<PathBuf>,
}

#[derive(Clone, Copy)]
enum Step {
    CreateTopic,
    CreateQueue,
    AlterTopic,
    AlterQueue,
    DeleteQueue,
    DeleteTopic,
    PurgeTopic,
}

/// The steps of a round, which leaves nothing behind.
const STEPS: [(Step, &str); 7] = [
    (Step::CreateTopic, "create a topic"),
    (Step::CreateQueue, "create a queue"),
    (Step::AlterTopic, "change a topic"),
    (Step::AlterQueue, "change a queue"),
    (Step::DeleteQueue, "delete a queue"),
    (Step::DeleteTopic, "delete a topic"),
    (Step::PurgeTopic, "purge a deleted topic"),
];

impl Step {
    async fn take(self, admin: &Admin, name: String) -> Result<()> {
        let name = name.as_str();
        match self {
            Self::CreateTopic => {
                let topic = NewTopic::new(name).partitions(1).replication_factor(BROKERS);
                admin.create_topic(topic).await?;
            }
            Self::CreateQueue => {
                admin.create_queue(NewQueue::new(name, [name])).await?;
            }
            Self::AlterTopic => {
                let change = topic_settings([("retention.ms", "86400000")]);
                admin.tools().alter_topic_configs(name, change).await?;
            }
            Self::AlterQueue => {
                let change = queue_setting("share.delivery.count.limit", "7");
                admin.tools().alter_queue(name, change).await?;
            }
            Self::DeleteQueue => admin.delete_queue(name).await?,
            Self::DeleteTopic => {
                admin.delete_topic(name).await?;
            }
            Self::PurgeTopic => {
                admin.delete_topic_at_once(name).await?;
            }
        }
        Ok(())
    }
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    if let Some(older) = &options.restarts_against {
        return compare_restarts(options, older).await;
    }
    measure_program(options, None).await?;
    if let Some(other) = options.against.as_deref() {
        println!("\nwith {}:", other.display());
        measure_program(options, Some(other)).await?;
    }
    Ok(())
}

async fn measure_program(options: &Options, program: Option<&Path>) -> Result<()> {
    let mut cluster = Cluster::prepare(BROKERS, false, &[])?;
    start(&mut cluster, program).await?;
    let admin = connect(&cluster).await?;

    // A round's own queues count too, and must fit below the cluster's limit.
    let (few, many, queues) = (BATCH / 2, options.queues - BATCH, options.queues);
    let (mut table, mut creation) = (Table::new(["many", "few"]), [Duration::ZERO; 2]);
    for (column, numbers) in [("few", 0..few), ("many", few..many)] {
        fill(&admin, numbers, &mut creation).await?;
        sleep(SETTLE).await;
        for round in 0..options.rounds {
            for (step, line) in STEPS {
                let prefix = format!("{column}-{round}");
                table.note(line, column, cpu_ms(&cluster, &admin, step, &prefix).await?);
            }
        }
    }
    fill(&admin, many..queues, &mut creation).await?;
    println!("CPU ms of all brokers for one call, among {queues} and {BATCH}; {table}");
    let [of_topics, of_queues] = creation;
    println!("{queues} topics were created in {of_topics:.1?}, and their queues in {of_queues:.1?}");
    let [ready, served] = restart(&mut cluster, program).await?;
    println!("all killed and started: ready after {ready:.2?}, queues served after {served:.2?}");
    Ok(())
}

/// The older program founds the cluster, which then stays at its feature level for an hour.
async fn compare_restarts(options: &Options, older: &Path) -> Result<()> {
    let (mut cluster, mut creation) = (Cluster::prepare(BROKERS, false, &[])?, [Duration::ZERO; 2]);
    start(&mut cluster, Some(older)).await?;
    fill(&connect(&cluster).await?, 0..BATCH, &mut creation).await?;
    restart(&mut cluster, None).await?;
    fill(&connect(&cluster).await?, BATCH..options.queues, &mut creation).await?;
    let mut table = Table::new(["this", "older"]);
    for _ in 0..options.rounds {
        for (column, program) in [("this", None), ("older", Some(older))] {
            come_to_rest(&cluster).await?;
            let [ready, served] = restart(&mut cluster, program).await?;
            table.note("ready, s", column, ready.as_secs_f64());
            table.note("queues served, s", column, served.as_secs_f64());
        }
    }
    println!(
        "all brokers killed and started, with {} queues; {table}",
        options.queues
    );
    Ok(())
}

/// Waits until the brokers use less than a third of a core.
async fn come_to_rest(cluster: &Cluster) -> Result<()> {
    wait::until("the brokers to come to rest", TIMEOUT, async || {
        let before = process::cpu_time(cluster)?;
        sleep(6 * SETTLE).await;
        ensure!(process::cpu_time(cluster)? < before + 2 * SETTLE, "they are busy");
        Ok(())
    })
    .await
}

async fn start(cluster: &mut Cluster, program: Option<&Path>) -> Result<()> {
    (1..=BROKERS).for_each(|id| cluster.broker(id).run_program(program));
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await
}

async fn connect(cluster: &Cluster) -> Result<Admin> {
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    Ok(client.admin().timeout(TIMEOUT))
}

fn resident(number: u32) -> String {
    format!("resident-{number}")
}

/// Creates topics and then their queues, and adds the time of each to `times`.
async fn fill(admin: &Admin, numbers: Range<u32>, times: &mut [Duration; 2]) -> Result<()> {
    for (step, time) in [Step::CreateTopic, Step::CreateQueue].into_iter().zip(times) {
        let began = Instant::now();
        let calls = numbers.clone().map(|number| step.take(admin, resident(number)));
        let mut results = futures::stream::iter(calls).buffer_unordered(IN_FLIGHT);
        while let Some(result) = results.next().await {
            result?;
        }
        *time += began.elapsed();
    }
    Ok(())
}

/// Returns the mean CPU time of all brokers for one call.
async fn cpu_ms(cluster: &Cluster, admin: &Admin, step: Step, prefix: &str) -> Result<f64> {
    let before = process::cpu_time(cluster)?;
    for number in 0..BATCH {
        step.take(admin, format!("{prefix}-{number}")).await?;
    }
    sleep(SETTLE).await;
    let used = process::cpu_time(cluster)?.saturating_sub(before);
    Ok(1000.0 * used.as_secs_f64() / f64::from(BATCH))
}

/// Returns the times until the brokers are ready, and until they serve queues.
async fn restart(cluster: &mut Cluster, program: Option<&Path>) -> Result<[Duration; 2]> {
    cluster.kill_all()?;
    let began = Instant::now();
    start(cluster, program).await?;
    let ready = began.elapsed();
    let admin = connect(cluster).await?;
    // These are enough to reach every coordinator.
    for name in (0..BATCH).map(resident) {
        wait::until("a queue to be served", TIMEOUT, async || {
            let summary = admin.tools().queue_summary(&name).await?;
            ensure!(summary.hindrance.is_none(), "{name} is held up");
            Ok(())
        })
        .await?;
    }
    Ok([ready, began.elapsed()])
}
