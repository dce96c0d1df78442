//! Topics with a retention of seconds, on real brokers. Old records are deleted on every replica,
//! even in idle topics, and new records continue at the previous end offset.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::admin::PartitionDescription;
use tidelog_client::{Client, NewTopic, Producer, Record};
use tidelog_tests::clocks::WrongClocks;
use tidelog_tests::cluster::{Cluster, READY, http_get};
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, topic_settings};

/// Timeout for anything that must eventually happen.
const TIMEOUT: Duration = Duration::from_mins(1);
/// 1 January 2262 in milliseconds since 1970, which is near the limit of 64-bit nanoseconds.
const FAR_AHEAD_MS: i64 = 9_214_646_400_000;

/// Creates a topic with one partition, replicated on every broker.
async fn create(client: &Client, name: &str, configs: &[(&str, &str)]) -> Result<()> {
    let mut topic = NewTopic::new(name).partitions(1).replication_factor(3);
    for (name, value) in configs {
        topic = topic.config(*name, *value);
    }
    client.admin().create_topic(topic).await?;
    Ok(())
}

async fn send(producer: &Producer, topic: &str, count: usize) -> Result<()> {
    for number in 0..count {
        let record = Record::to(topic).value(format!("record {number}"));
        producer.send(record).await?;
    }
    Ok(())
}

async fn partition(client: &Client, topic: &str) -> Result<PartitionDescription> {
    let described = client.admin().describe_topic(topic).await?;
    described
        .partitions
        .into_iter()
        .next()
        .context("a topic without a partition")
}

/// Waits until a log is empty and still ends at `end`.
async fn until_empty(client: &Client, topic: &str, end: u64) -> Result<()> {
    wait::until("an empty log", TIMEOUT, async || {
        let log = partition(client, topic).await?;
        let bounds = (log.log_start, log.high_watermark, log.size_bytes);
        ensure!(bounds == (Some(end), Some(end), Some(0)), "{topic} is {bounds:?}");
        Ok(())
    })
    .await
}

/// Waits until every broker's replica starts at `log_start`.
async fn until_begins_everywhere(cluster: &Cluster, topic: &str, log_start: u64) -> Result<()> {
    let wanted = format!("tidelog_log_start_offset{{topic=\"{topic}\",partition=\"0\"}} {log_start}\n");
    for broker in cluster.brokers() {
        wait::until("a follower's log start", TIMEOUT, async || {
            let (_, metrics) = http_get(&broker.http_address(), "/metrics/detail")?;
            ensure!(
                metrics.contains(&wanted),
                "broker {} tells no {wanted}",
                broker.id
            );
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_topic_is_emptied_everywhere_and_keeps_offsets() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let producer = client.producer().build().await?;
    create(&client, "short", &[("retention.ms", "3000")]).await?;
    create(&client, "for-ever", &[("retention.ms", "-1")]).await?;
    create(&client, "a-week", &[]).await?;
    for topic in ["for-ever", "a-week", "short"] {
        send(&producer, topic, 5).await?;
    }
    // A record's age counts from its append, regardless of its own timestamp.
    let ahead = Record::to("short").value("ahead").timestamp_ms(FAR_AHEAD_MS);
    producer.send(ahead).await?;
    until_empty(&client, "short", 6).await?;
    until_begins_everywhere(&cluster, "short", 6).await?;

    let next = producer.send(Record::to("short").value("next")).await?;
    assert_eq!(next.offset, 6);
    until_empty(&client, "short", 7).await?;
    for topic in ["for-ever", "a-week"] {
        let log = partition(&client, topic).await?;
        assert_eq!((log.log_start, log.high_watermark), (Some(0), Some(5)), "{topic}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_clock_jump_deletes_nothing_and_is_reported() -> Result<()> {
    const YEARS: Duration = Duration::from_hours(10 * 365 * 24);
    /// Deadline for the jump to become visible to operators.
    const ALARM: Duration = Duration::from_secs(10);
    let mut cluster = Cluster::prepare(3, false, &[])?;
    cluster.disable_sick_marks();
    let clocks = WrongClocks::under(&mut cluster)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let producer = client.producer().build().await?;
    create(&client, "a-week", &[]).await?;
    send(&producer, "a-week", 5).await?;
    let leader = partition(&client, "a-week").await?.leader.context("a leader")?;
    clocks.put_forward(cluster.broker(leader), YEARS)?;
    let http = cluster.broker(leader).http_address();
    wait::until("an alarm", ALARM, async || {
        let (_, metrics) = http_get(&http, "/metrics")?;
        let skew = metrics
            .lines()
            .find_map(|line| line.strip_prefix("tidelog_clock_skew_seconds "));
        let skew: f64 = skew.context("the skew of its clock")?.parse()?;
        ensure!(skew > YEARS.as_secs_f64() - 60.0, "the clock is {skew} s ahead");
        Ok(())
    })
    .await?;
    // Records that are old by the other brokers' clocks are deleted on every broker. This proves
    // that each has run retention since the jump.
    for number in 0..3 {
        let short = format!("short-{number}");
        create(&client, &short, &[("retention.ms", "2000")]).await?;
        send(&producer, &short, 5).await?;
        until_empty(&client, &short, 5).await?;
        until_begins_everywhere(&cluster, &short, 5).await?;
    }
    let log = partition(&client, "a-week").await?;
    assert_eq!(
        (log.leader, log.log_start, log.high_watermark),
        (Some(leader), Some(0), Some(5))
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leader_applies_current_retention() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let producer = client.producer().build().await?;
    create(&client, "altered", &[]).await?;
    send(&producer, "altered", 5).await?;
    let leader = partition(&client, "altered").await?.leader;
    let leader = leader.context("a leader")?;
    let shorter = topic_settings([("retention.ms", "2000")]);
    client
        .admin()
        .tools()
        .alter_topic_configs("altered", shorter)
        .await?;
    cluster.broker(leader).kill()?;
    until_empty(&client, "altered", 5).await?;
    assert_ne!(partition(&client, "altered").await?.leader, Some(leader));
    Ok(())
}
