//! Measures how long the clients of AMQP, SQS and HTTP at healthy brokers wait for a frozen one.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::stalls::Stalls;
use tidelog_tests::steps::{bystanders, queues};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::{Instant, sleep};

use super::brokers::{BROKERS, RECOVERY};
use super::rows::MAX_LEADER_WAIT_S;

/// Number of clients of each kind.
const CLIENTS: u32 = 6;
/// Pause between two rounds of a client.
const PAUSE: Duration = Duration::from_millis(200);

/// Prints the longest wait of each kind of client. Victim 1 is the metadata leader.
pub(super) async fn measure(victims: &[u8], duration: Duration) -> Result<()> {
    for &victim in victims {
        for (name, wait) in case(victim.into(), duration).await? {
            let seconds = wait.as_secs_f64();
            let verdict = if seconds <= MAX_LEADER_WAIT_S {
                "met"
            } else {
                "MISSED"
            };
            println!(
                "{verdict:8}victim {victim} frozen, {name}: {seconds:.2} s, at most {MAX_LEADER_WAIT_S:.2}"
            );
        }
    }
    Ok(())
}

/// The clients make their first calls just after the freeze.
async fn case(victim: u32, duration: Duration) -> Result<BTreeMap<&'static str, Duration>> {
    let mut cluster = Cluster::prepare(BROKERS as u32, false, &bystanders::LISTEN)?
        .started()
        .await?;
    let admin = queues::connect(&cluster).await?.admin();
    let leader = async || admin.tools().describe_cluster().await?.leader().context("none");
    let first = wait::until("a metadata leader", RECOVERY, leader).await?;
    let victim = 1 + (first + victim - 2) % BROKERS as u32;
    let (_subscriber, all) = bystanders::prepare(&cluster, victim, CLIENTS).await?;
    ensure!(
        leader().await? == first,
        "the metadata leader changed without a fault"
    );
    let _frozen = Stalls::freeze(cluster.broker(victim).pid().context("a process")?)?;
    let end = Instant::now() + duration;
    let runs = all.into_iter().map(async |mut client| {
        let mut longest = Duration::ZERO;
        while Instant::now() < end {
            longest = longest.max(client.round().await.context(client.name)?);
            sleep(PAUSE).await;
        }
        anyhow::Ok((client.name, longest))
    });
    let mut longest = BTreeMap::<_, Duration>::new();
    for (name, wait) in try_join_all(runs).await? {
        let known = longest.entry(name).or_default();
        *known = wait.max(*known);
    }
    Ok(longest)
}
