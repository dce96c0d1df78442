//! Measures the cost of many partitions: creation, idling, losing a broker, restarting and
//! deletion.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidelog_client::{Client, NewTopic};
use tidelog_tests::cluster::{Cluster, http_get};
use tidelog_tests::wait;

use crate::process;

const TOPIC: &str = "many";
const BROKERS: u32 = 3;
/// Timeout for each step.
const TIMEOUT: Duration = Duration::from_mins(5);

pub(crate) async fn measure(partitions: u32, idle_seconds: u64) -> Result<()> {
    let mut cluster = Cluster::start(BROKERS).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let empty = process::pss_bytes(&cluster)?;
    let began = Instant::now();
    let topic = NewTopic::new(TOPIC)
        .partitions(partitions)
        .replication_factor(BROKERS);
    client.admin().timeout(TIMEOUT).create_topic(topic).await?;
    done("made, and served", began);
    all_in_sync(&client).await?;

    let idle = Duration::from_secs(idle_seconds);
    tokio::time::sleep(idle).await;
    let (cpu_before, at) = (process::cpu_time(&cluster)?, Instant::now());
    tokio::time::sleep(idle).await;
    let cpu = process::cpu_time(&cluster)?.saturating_sub(cpu_before);
    println!(
        "idle: {:.1} % of a core and {:.0} MiB more than without partitions, each broker",
        100.0 * cpu.as_secs_f64() / at.elapsed().as_secs_f64() / f64::from(BROKERS),
        process::pss_bytes(&cluster)?.saturating_sub(empty) as f64 / f64::from(BROKERS) / 1024.0 / 1024.0
    );

    let metadata_leader = client.admin().describe_cluster().await?.metadata_leader;
    let victim = (1..=BROKERS)
        .find(|broker| Some(*broker) != metadata_leader)
        .context("a broker that does not lead the metadata")?;
    cluster.broker(victim).kill()?;
    let began = Instant::now();
    wait::until("others to lead", TIMEOUT, async || {
        let now = client.admin().describe_cluster().await?;
        let is_dead = now
            .brokers
            .iter()
            .any(|broker| broker.broker_id == victim && !broker.alive);
        ensure!(is_dead && now.offline == 0, "{} are offline", now.offline);
        Ok(())
    })
    .await?;
    done("a broker killed: others lead all of its partitions", began);
    let began = Instant::now();
    cluster.broker(victim).start()?;
    cluster.wait_ready(TIMEOUT).await?;
    done("that broker is ready again", began);
    all_in_sync(&client).await?;
    done("and in sync", began);

    cluster.kill_all()?;
    let began = Instant::now();
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await?;
    done("all killed and started: ready", began);
    all_in_sync(&client).await?;

    let began = Instant::now();
    client
        .admin()
        .timeout(TIMEOUT)
        .delete_topic_at_once(TOPIC)
        .await?;
    for broker in cluster.brokers() {
        wait::until("the partitions to go", TIMEOUT, async || {
            let (_, metrics) = http_get(&broker.http_address(), "/metrics")?;
            ensure!(!metrics.contains(&format!("topic=\"{TOPIC}\"")), "some are there");
            Ok(())
        })
        .await?;
    }
    done("deleted on every broker", began);
    Ok(())
}

fn done(what: &str, began: Instant) {
    println!("{what}: after {:.2} s", began.elapsed().as_secs_f64());
}

async fn all_in_sync(client: &Client) -> Result<()> {
    wait::until("every replica to be in sync", TIMEOUT, async || {
        let now = client.admin().describe_cluster().await?;
        ensure!(now.under_replicated == 0, "{} are not", now.under_replicated);
        Ok(())
    })
    .await
}
