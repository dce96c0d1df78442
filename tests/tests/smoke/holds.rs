//! Groups that rest for days, with the default retention. Days pass by restarts with another clock.

use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest};
use serde_json::{Value, json};
use tidelog_client::Client;
use tidelog_tests::amqp::methods::{Flag, declare, delete};
use tidelog_tests::clocks::WrongClocks;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::{Program, refused};
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::steps::kafka::topic;
use tidelog_tests::{amqp, wait};

const TIMEOUT: Duration = Duration::from_secs(90);
const DAY: Duration = Duration::from_hours(24);
const RECORDS: usize = 100;
const READ: usize = 10;
const VALUE_BYTES: usize = 50_000;
/// After a restart, a log's last 256 KiB count as just appended, unless a batch fills them. The
/// last record does, however the producer has batched the others.
const LAST_VALUE_BYTES: usize = 270_000;

/// One broker, and a group `billing` that has read a few records of each of its topics.
struct Site {
    program: Program,
    clocks: WrongClocks,
    cluster: Cluster,
}

impl Site {
    async fn start(mut cluster: Cluster) -> Result<Self> {
        let clocks = WrongClocks::under(&mut cluster)?;
        let cluster = cluster.started().await?;
        Ok(Self {
            program: clocks.program(&cluster),
            clocks,
            cluster,
        })
    }

    fn fill(&self, topic: &str, flags: &[&str]) -> Result<()> {
        self.program
            .ok(&[&["topic", "create", topic, "-p", "1"], flags].concat())?;
        self.write(topic)?;
        self.consume(topic, &["-n", &READ.to_string()]).map(drop)
    }

    fn write(&self, topic: &str) -> Result<()> {
        let lines = format!("{}\n", "x".repeat(VALUE_BYTES)).repeat(RECORDS - 1);
        let lines = format!("{lines}{}\n", "x".repeat(LAST_VALUE_BYTES));
        let produce = ["produce", topic, "--compression", "none"];
        let produced = self.program.run_with_input(&produce, &lines)?;
        ensure!(produced.status.success(), "{produced:?}");
        Ok(())
    }

    fn consume(&self, topic: &str, flags: &[&str]) -> Result<usize> {
        let words = [&["consume", topic, "--group", "billing"], flags].concat();
        Ok(self.program.ok(&words)?.lines().count())
    }

    async fn go_to_day(&mut self, day: u32) -> Result<()> {
        let broker = self.cluster.broker(1);
        broker.stop().await?;
        self.clocks.put_forward(broker, DAY * day)?;
        broker.start()?;
        broker.wait_ready(READY).await
    }

    fn log_start(&self, topic: &str) -> Result<Value> {
        let described = self.program.json(&["topic", "describe", topic, "-o", "json"])?;
        Ok(described["partitions"][0]["start"].clone())
    }

    async fn until_empty(&self, topic: &str) -> Result<()> {
        wait::until("retention", TIMEOUT, async || {
            let start = self.log_start(topic)?;
            ensure!(start == RECORDS, "{topic} starts at {start}");
            Ok(())
        })
        .await
    }

    /// Waits until the group's figures for a topic have this value.
    async fn until_figure(&self, topic: &str, name: &str, wanted: Value) -> Result<Value> {
        wait::until("a group's figure", TIMEOUT, async || {
            let described = self
                .program
                .json(&["group", "describe", "billing", "-o", "json"])?;
            let mut topics = described["topics"].as_array().into_iter().flatten();
            match topics.find(|one| one["topic"] == topic && one[name] == wanted) {
                Some(figures) => Ok(figures.clone()),
                None => anyhow::bail!("{name} of {topic} is not {wanted}: {described}"),
            }
        })
        .await
    }

    async fn until_health_says(&self, words: &str) -> Result<()> {
        wait::until("a warning", TIMEOUT, async || {
            let output = self.program.run(&["cluster", "health"])?;
            let text = String::from_utf8([output.stdout, output.stderr].concat())?;
            ensure!(output.status.success() && text.contains(words), "{text}");
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_default_retention_waits_for_a_group_and_only_for_five_weeks() -> Result<()> {
    let mut site = Site::start(Cluster::prepare(1, false, &[])?).await?;
    site.fill("orders", &[])?;
    site.fill("dropped", &[])?;
    site.fill("chosen", &["--config", "retention.ms=7d"])?;

    site.go_to_day(8).await?;
    site.until_empty("chosen").await?;
    site.until_figure("chosen", "lost", json!(RECORDS - READ)).await?;
    let figures = site.until_figure("orders", "oldest_partition", json!(0)).await?;
    assert_eq!(figures["lost"], 0);
    assert_eq!(site.consume("orders", &["-n", "10"])?, 10);

    // The group has used `orders` 32 days ago, and `dropped` 40 days ago.
    site.go_to_day(40).await?;
    site.until_empty("dropped").await?;
    assert_eq!(site.consume("orders", &["--until-end"])?, RECORDS - 20);
    site.until_empty("orders").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_warns_and_then_a_hold_gives_way_to_a_filling_disk() -> Result<()> {
    const MIB: u64 = 1 << 20;
    let mut cluster = Cluster::prepare(1, false, &[])?;
    let disk = SmallDisk::mount(cluster.broker(1).data_dir(), 600)?;
    cluster
        .broker(1)
        .set_env("TIDELOG__BROKER__MEMORY_BUDGET", "64MiB");
    let mut site = Site::start(cluster).await?;
    site.fill("orders", &[])?;

    site.go_to_day(8).await?;
    site.until_health_says("billing").await?;
    site.until_figure("orders", "lost", json!(0)).await?;
    let longer = ["topic", "alter", "orders", "--config", "retention.ms=170h"];
    refused(
        &site.program.run(&longer)?,
        1,
        &["would delete records of orders-0"],
    )?;
    site.program.ok(&[
        "topic",
        "alter",
        "orders",
        "--config",
        "retention.ms=9d",
        "--dry-run",
    ])?;

    disk.fill(55 * MIB)?;
    site.until_empty("orders").await?;
    site.until_figure("orders", "lost", json!(RECORDS - READ)).await?;
    let produced = site.program.run_with_input(&["produce", "orders"], "next\n")?;
    ensure!(produced.status.success(), "{produced:?}");
    site.program
        .ok(&["group", "reset-offsets", "billing", "--to-earliest", "--execute"])?;
    site.until_figure("orders", "skipped", json!({"no_room": RECORDS - READ}))
        .await?;
    drop(disk);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_retention_waits_for_a_share_consumer_and_in_a_declared_queues_topic() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &[kafka::LISTEN, amqp::LISTEN].concat())?;
    let disk = SmallDisk::mount(cluster.broker(1).data_dir(), 600)?;
    cluster
        .broker(1)
        .set_env("TIDELOG__BROKER__MEMORY_BUDGET", "64MiB");
    let mut site = Site::start(cluster).await?;
    site.program.ok(&["topic", "create", "shared", "-p", "1"])?;
    let mut member = KafkaClient::connect(&kafka::address(&site.cluster.brokers()[0])?).await?;
    let join = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId("workers".into()))
        .with_member_id("m".into())
        .with_subscribed_topic_names(Some(vec![topic("shared")]));
    wait::until("a share consumer", TIMEOUT, async || {
        let response = member.call(1, &join).await?;
        ensure!(response.error_code == 0, "{response:?}");
        Ok(())
    })
    .await?;
    let mut owner = amqp::connect(&site.cluster, 1).await?;
    owner.call(declare("declared", Flag::Durable)).await?;
    site.write("shared")?;
    site.write("declared")?;
    site.consume("declared", &["-n", "1"])?;
    // The topic stays for its group, and the next queue of this name adopts it.
    owner
        .call_all([delete("declared"), declare("declared", Flag::Durable)])
        .await?;
    site.program
        .ok(&["queue", "create", "jobs", "--dead-letters", "unread"])?;
    site.program.ok(&["queue", "delete", "unread", "--yes"])?;
    site.write("unread")?;
    site.fill("chosen", &["--config", "retention.ms=7d"])?;

    site.go_to_day(8).await?;
    site.until_empty("chosen").await?;
    site.until_health_says("queue \"workers\" stands").await?;
    site.until_figure("declared", "oldest_partition", json!(0))
        .await?;
    assert_eq!(
        [
            site.log_start("shared")?,
            site.log_start("declared")?,
            site.log_start("unread")?
        ]
        .map(|start| start.as_u64() <= Some(1)),
        [true; 3]
    );
    disk.fill(55 << 20)?;
    site.until_empty("shared").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_gives_up_only_the_oldest_records_that_the_disk_needs() -> Result<()> {
    const COUNT: u64 = 900;
    let mut cluster = Cluster::prepare(1, false, &[])?;
    let disk = SmallDisk::mount(cluster.broker(1).data_dir(), 600)?;
    cluster
        .broker(1)
        .set_env("TIDELOG__BROKER__MEMORY_BUDGET", "64MiB");
    let mut site = Site::start(cluster).await?;
    site.fill("orders", &[])?;
    let lines = format!("{}\n", "x".repeat(VALUE_BYTES)).repeat(COUNT as usize - RECORDS);
    let produce = ["produce", "orders", "--compression", "none"];
    ensure!(site.program.run_with_input(&produce, &lines)?.status.success());
    site.go_to_day(8).await?;
    site.until_health_says("billing").await?;

    // The disk lacks a twentieth of its size, which is about 630 records.
    disk.fill(148 << 20)?;
    let start = wait::until("a deletion", TIMEOUT, async || {
        let start = site.log_start("orders")?.as_u64().unwrap_or_default();
        ensure!(start > RECORDS as u64, "orders starts at {start}");
        Ok(start)
    });
    let start = start.await?;
    assert!((500..750).contains(&start), "{start}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_waits_behind_a_hung_member_shows_with_its_age() -> Result<()> {
    let mut site = Site::start(Cluster::prepare(1, false, &[])?).await?;
    let filled_ms = jiff::Timestamp::now().as_millisecond();
    site.fill("orders", &[])?;
    site.go_to_day(2).await?;
    let client = Client::builder(site.cluster.bootstrap()).connect().await?;
    let mut member = client.group("billing").topics(["orders"]).build().await?;
    member.recv().await?;

    let figures = site.until_figure("orders", "stuck", json!(true)).await?;
    assert!(figures["oldest_member"].is_string(), "{figures}");
    for name in ["oldest_appended", "last_progress"] {
        let after_ms = figures[name].as_i64().map(|ms| ms - filled_ms);
        assert!(
            after_ms.is_some_and(|ms| ms.abs() < 3_600_000),
            "{name} in {figures}"
        );
    }
    site.until_health_says("billing").await
}
