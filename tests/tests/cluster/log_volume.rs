//! The log volume in normal operation. A broker logs its start, changes and stop in a few lines,
//! regardless of the number of partitions.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;
use tidelog_client::{Client, NewTopic};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

const TOPIC: &str = "many";
const PARTITIONS: u32 = 300;
/// Maximum number of lines that a broker logs when another broker dies.
const MAX_FAILOVER_LINES: usize = 20;
/// Maximum number of lines that a broker logs for its start and stop.
const MAX_START_STOP_LINES: usize = 60;

fn messages(lines: &[Value]) -> Vec<&str> {
    lines
        .iter()
        .map(|line| line["message"].as_str().unwrap_or_default())
        .collect()
}

/// Returns the lines which report that the broker took over partitions.
fn gains(lines: &[Value]) -> impl Iterator<Item = &Value> {
    lines
        .iter()
        .filter(|line| line["message"] == "this broker became the leader of partitions")
}

/// Checks that each line is readable: flat, and without the names of types or modules.
fn is_plain(lines: &[Value]) -> Result<()> {
    for line in lines {
        for key in ["timestamp", "level", "message"] {
            ensure!(line[key].is_string(), "{line} has no {key}");
        }
        let text = line.to_string();
        for word in ["Some(", "None", "tidelog_", "openraft", "Duration"] {
            ensure!(!text.contains(word), "{word} stands in {text}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_of_many_partitions_logs_few_lines() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication_factor(3);
    client.admin().create_topic(topic).await?;
    in_sync(&client, TOPIC, 3, READY).await?;
    // A broker aggregates changes for a second. Wait, so that the creation's lines are not counted
    // for the failover.
    let starting = cluster.broker(1);
    let before = wait::until("the new topic to be told of", READY, async || {
        let lines = starting.log_lines()?;
        let led: u64 = gains(&lines).filter_map(|line| line["count"].as_u64()).sum();
        ensure!(led >= u64::from(PARTITIONS / 3), "{led} partitions");
        Ok(lines.len())
    })
    .await?;

    cluster.broker(3).kill()?;
    let survivor = cluster.broker(1);
    wait::until("the failover to be told of, by names", READY, async || {
        let lines = survivor.log_lines()?.split_off(before);
        let is_named = |line: &Value| {
            let named = line["partitions"].as_str().unwrap_or_default();
            let is_topic = |topic| named.starts_with(&format!("{topic}-"));
            (is_topic(TOPIC) || is_topic("__consumer_offsets")) && named.ends_with(" more")
        };
        ensure!(gains(&lines).any(is_named), "{lines:#?}");
        Ok(())
    })
    .await?;

    cluster.broker(3).start()?;
    cluster.broker(3).wait_ready(READY).await?;
    in_sync(&client, TOPIC, 3, READY).await?;
    let lines = cluster.broker(1).log_lines()?.split_off(before);
    println!(
        "{} lines of a failover and a return of {PARTITIONS} partitions",
        lines.len()
    );
    ensure!(lines.len() <= MAX_FAILOVER_LINES, "{:#?}", messages(&lines));
    is_plain(&lines)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_broker_does_not_wait_for_stopped_peers() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    for id in 1..=3 {
        let starting = cluster.broker(id);
        wait::until("the log to say that the broker is ready", READY, async || {
            let lines = starting.log_lines()?;
            ensure!(messages(&lines).contains(&"ready"), "{:?}", messages(&lines));
            Ok(())
        })
        .await?;
    }
    for id in 1..=3 {
        let stopping = Instant::now();
        cluster.broker(id).stop().await?;
        println!(
            "broker {id} stopped within {:.2} s",
            stopping.elapsed().as_secs_f64()
        );
    }
    for id in 1..=3 {
        let lines = cluster.broker(id).log_lines()?;
        let messages = messages(&lines);
        ensure!(messages.len() <= MAX_START_STOP_LINES, "{messages:#?}");
        for said in ["starting", "ready", "broker stopped"] {
            ensure!(messages.contains(&said), "{said} is not in {messages:#?}");
        }
        is_plain(&lines)?;
    }
    let last = cluster.broker(3).log_lines()?;
    let alone = messages(&last)
        .iter()
        .any(|message| message.contains("there is no metadata leader"));
    ensure!(alone, "it waited for others: {last:#?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn absent_broker_is_logged_once() -> Result<()> {
    /// Long enough for openraft to log the absence several hundred times.
    const AWAY: Duration = Duration::from_secs(10);
    let mut cluster = Cluster::start(3).await?;
    let before = [1, 2].map(|id| cluster.broker(id).log_lines().map_or(0, |lines| lines.len()));
    cluster.broker(3).kill()?;
    let killed = Instant::now();
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    // Until the broker is fenced, a topic with one replica may still be placed on it.
    wait::until("the dead broker to be fenced", READY, async || {
        let cluster = client.admin().tools().describe_cluster().await?;
        let is_fenced = cluster
            .brokers
            .iter()
            .any(|broker| broker.broker_id == 3 && !broker.alive);
        ensure!(is_fenced, "{:?}", cluster.brokers);
        Ok(())
    })
    .await?;
    // The other brokers keep working meanwhile.
    let mut topics = 0;
    while killed.elapsed() < AWAY {
        let topic = NewTopic::new(format!("topic-{topics}"))
            .partitions(1)
            .replication_factor(1);
        client.admin().create_topic(topic).await?;
        topics += 1;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    for (id, before) in [1, 2].into_iter().zip(before) {
        let lines = cluster.broker(id).log_lines()?.split_off(before);
        let about_topics = messages(&lines)
            .iter()
            .filter(|message| message.contains("topic created"))
            .count();
        println!(
            "broker {id}: {} lines in {AWAY:?}, {about_topics} of them of {topics} new topics",
            lines.len()
        );
        ensure!(
            lines.len() <= MAX_FAILOVER_LINES + 2 * topics,
            "{:#?}",
            messages(&lines)
        );
    }
    Ok(())
}
