//! Asymmetric network partitions: a broker can connect to the others, but they cannot connect to
//! it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidelog_client::{Client, NewTopic};
use tidelog_tests::cluster::{Cluster, Layout, READY, http_get};
use tidelog_tests::links::start_prepared;
use tidelog_tests::scenario::{Probes, in_sync};
use tidelog_tests::{ports, wait};
use tidelog_toolkit::admin::AdminExt as _;

const TOPIC: &str = "one-way";
const PARTITIONS: u32 = 6;
/// Maximum time on an idle machine until other brokers serve the unreachable broker's partitions.
const FAILOVER_WITHIN: Duration = Duration::from_secs(12);
/// Timeout for each step on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Maximum wait for partitions that the fault does not affect. Without a reachable metadata leader,
/// all partitions would stop permanently after the 6 s session.
const UNDISTURBED: Duration = Duration::from_secs(5);

/// Returns the number of metadata leader elections, according to all brokers' logs.
fn elections(cluster: &Cluster) -> Result<usize> {
    let mut count = 0;
    for broker in cluster.brokers() {
        let lines = broker.log_lines()?;
        let elected = lines.iter().filter(|line| {
            let text = line.to_string();
            text.contains("this broker is now the metadata leader")
        });
        count += elected.count();
    }
    Ok(count)
}

/// Waits until a broker's `/readyz` reports that it is not ready for this reason.
async fn wait_for_unready_reason(address: &str, reason: &str) -> Result<()> {
    let began = Instant::now();
    wait::until("the reason at /readyz", TIMEOUT, async || {
        let (status, body) = http_get(address, "/readyz")?;
        ensure!(status == 503 && body.contains(reason), "{status}: {body}");
        Ok(())
    })
    .await?;
    println!("/readyz says after {} ms: {reason}", began.elapsed().as_millis());
    Ok(())
}

/// Returns the partitions that a broker leads, and the others.
async fn led_by(client: &Client, broker: u32) -> Result<(Vec<u32>, Vec<u32>)> {
    let topic = client.admin().describe_topic(TOPIC).await?;
    let partitions = topic.partitions.iter();
    let (led, others): (Vec<_>, Vec<_>) = partitions.partition(|known| known.leader == Some(broker));
    let numbers = |known: Vec<&tidelog_client::admin::PartitionDescription>| {
        known.into_iter().map(|known| known.partition).collect()
    };
    Ok((numbers(led), numbers(others)))
}

async fn survives_unreachable_broker(leads_the_metadata: bool) -> Result<()> {
    let prepare = |cluster: &mut Cluster| {
        cluster.disable_sick_marks();
        Ok(())
    };
    let (mut cluster, links, ()) = start_prepared(3, false, prepare).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication_factor(3);
    client.admin().create_topic(topic).await?;
    in_sync(&client, TOPIC, 3, TIMEOUT).await?;
    let leader = client.admin().tools().describe_cluster().await?.leader();
    let leader = leader.context("a metadata leader")?;
    let unreachable_id = if leads_the_metadata {
        leader
    } else {
        leader % 3 + 1
    };
    let (led, others) = led_by(&client, unreachable_id).await?;
    ensure!(!led.is_empty(), "broker {unreachable_id} leads no partition");
    let probes = Probes::start(&client, TOPIC, PARTITIONS).await?;
    probes.all_acknowledge(TIMEOUT).await?;

    let before = elections(&cluster)?;
    probes.longest_wait(&others);
    let began = Instant::now();
    links.block_inbound(unreachable_id);
    let waited = probes.acknowledged_since(&led, began, TIMEOUT).await?;
    wait_for_unready_reason(
        &cluster.broker(unreachable_id).http_address(),
        "cannot connect to",
    )
    .await?;
    // Wait longer than a session, to show that the others do not merely rely on their old session.
    tokio::time::sleep(FAILOVER_WITHIN.saturating_sub(began.elapsed())).await;
    let disturbed = probes.longest_wait(&others);
    println!(
        "nobody reaches broker {unreachable_id}: its partitions waited {} ms, the others' {} ms",
        waited.as_millis(),
        disturbed.as_millis()
    );
    ensure!(
        disturbed < UNDISTURBED,
        "partitions of others waited {disturbed:?}"
    );
    let elected = elections(&cluster)? - before;
    ensure!((elected > 0) == leads_the_metadata, "{elected} election(s)");

    let before = elections(&cluster)?;
    links.heal();
    cluster.wait_ready(TIMEOUT).await?;
    in_sync(&client, TOPIC, 3, TIMEOUT).await?;
    probes.all_acknowledge(TIMEOUT).await?;
    let elected = elections(&cluster)? - before;
    ensure!(elected == 0, "healing causes {elected} election(s)");
    probes.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_broker_is_replaced_without_election() -> Result<()> {
    survives_unreachable_broker(false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_metadata_leader_is_replaced() -> Result<()> {
    survives_unreachable_broker(true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_broker_rejoins_and_reports_unreachable_address() -> Result<()> {
    let mut cluster = Cluster::lay_out(&Layout {
        voters: 3,
        ..Layout::of(4)
    })?;
    let nobody = ports::reserve()?;
    let wrong = format!("cannot connect to 127.0.0.1:{}", nobody.get());
    let right = cluster.broker(4).peer_address();
    cluster.broker(4).advertise_peer(nobody.get());
    cluster.start_all()?;
    let http = cluster.broker(4).http_address();
    for voter in 1..=3 {
        cluster.broker(voter).wait_ready(READY).await?;
    }
    wait_for_unready_reason(&http, &wrong).await?;

    let client = Client::builder(cluster.bootstrap()).connect().await?;
    cluster.broker(4).kill()?;
    let port = right.rsplit_once(':').context("a port")?.1.parse()?;
    cluster.broker(4).advertise_peer(port);
    cluster.broker(4).start()?;
    cluster.broker(4).wait_ready(TIMEOUT).await?;
    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication_factor(4);
    client.admin().create_topic(topic).await?;
    in_sync(&client, TOPIC, 4, TIMEOUT).await?;
    let probes = Probes::start(&client, TOPIC, PARTITIONS).await?;
    probes.all_acknowledge(TIMEOUT).await?;

    cluster.broker(4).kill()?;
    cluster.broker(4).move_peer()?;
    let began = Instant::now();
    cluster.broker(4).start()?;
    cluster.broker(4).wait_ready(TIMEOUT).await?;
    in_sync(&client, TOPIC, 4, TIMEOUT).await?;
    println!(
        "a broker that returns at another address is in sync after {} ms",
        began.elapsed().as_millis()
    );

    cluster.broker(4).kill()?;
    cluster.broker(4).advertise_peer(nobody.get());
    cluster.broker(4).start()?;
    wait_for_unready_reason(&http, &wrong).await?;
    probes.all_acknowledge(TIMEOUT).await?;
    probes.stop().await
}
