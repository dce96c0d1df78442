//! Runs the services in `examples/`, which `docs/using/order-service.md` describes.

use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tidelog_client::{Client, NewTopic, Producer, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::java::{ClassPath, QUICK};
use tidelog_tests::program::Program;
use tidelog_tests::{checkout, kafka, python, wait};
use tidelog_toolkit::admin::AdminExt as _;
use tokio::process::Child;

/// Timeout for each step of a service, which may start slowly on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);
const GROUP: &str = "inventory";
const PARTITIONS: u32 = 2;
const MAX_DEAD_LETTER_BYTES: usize = 1_020_000;
/// A JVM's exit code after SIGTERM.
const JVM_TERMINATED: i32 = 143;

fn examples() -> PathBuf {
    checkout::path("examples")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_service_handles_each_order_once() -> Result<()> {
    let requirements = examples().join("python/requirements.txt");
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR")).join("examples");
    let python = python::environment(&scratch, &requirements)?.join("bin/python");
    let command = || {
        let mut command = Command::new(&python);
        command.arg(examples().join("python/inventory.py"));
        command
    };
    exercise(command, 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn java_service_handles_each_order_once() -> Result<()> {
    let (project, scratch) = (examples().join("java"), Path::new(env!("CARGO_TARGET_TMPDIR")));
    let class_path = ClassPath::of_project(&project.join("pom.xml"), &scratch.join("jars-example"))?
        .with_compiled(
            &project.join("src/main/java/example"),
            &scratch.join("example-java"),
        )?;
    let command = || {
        let mut command = class_path.java(QUICK);
        command.arg("example.Inventory");
        command
    };
    exercise(command, JVM_TERMINATED).await
}

async fn exercise(command: impl Fn() -> Command, code_after_sigterm: i32) -> Result<()> {
    let shop = Shop::open().await?;

    // The orders behind bad records are handled.
    let bad_records = bad_records();
    for (value, _) in &bad_records {
        let mut record = Record::to("orders").partition(0).key("ada").header("trace", "7");
        if let Some(value) = value {
            record = record.value(value.clone());
        }
        shop.producer.send(record).await?;
    }
    let bad = bad_records.len() as u64;
    shop.order(1..20).await?;
    let first = shop.start("first", command())?;
    shop.until_members_and_commits(1, 19 + bad).await?;
    first.stop(code_after_sigterm).await?;
    assert_eq!(shop.members_and_commits().await?, (0, 19 + bad));

    // While orders keep coming, the service restarts, a second member joins, and the first leaves.
    let mut next = 20;
    let restarted = shop.start("restarted", command())?;
    shop.order_until_members(1, &mut next).await?;
    let second = shop.start("second", command())?;
    shop.order_until_members(2, &mut next).await?;
    restarted.stop(code_after_sigterm).await?;
    shop.order_until_members(1, &mut next).await?;
    let handled = next - 1 + bad;
    shop.until_members_and_commits(1, handled).await?;

    // A record whose output the broker refuses stays uncommitted.
    let too_large = Record::to("orders").value("x".repeat(MAX_DEAD_LETTER_BYTES));
    shop.producer.send(too_large).await?;
    let log = second.exits_with(1).await?;
    ensure!(
        log.contains("too large") || log.contains("RecordTooLarge"),
        "{log}"
    );
    assert_eq!(shop.members_and_commits().await?, (0, handled));

    shop.has_one_result_each(1..next)?;
    shop.has_dead_letters(&bad_records)
}

/// Returns values that are not orders, each with the reason that the services give.
fn bad_records() -> Vec<(Option<String>, &'static str)> {
    let not_json = "the value is not JSON";
    vec![
        (None, not_json),
        (Some("tea, please".to_owned()), not_json),
        (Some("[".repeat(1_000_000)), not_json),
        (Some("null".to_owned()), "order_id must be a positive integer"),
        (
            Some(json!({"order_id": 1, "quantity": "2"}).to_string()),
            "quantity must be a positive integer",
        ),
    ]
}

const fn quantity_of(order_id: u64) -> u64 {
    order_id % 12 + 1
}

/// A broker with the services' topics.
struct Shop {
    cluster: Cluster,
    client: Client,
    producer: Producer,
}

impl Shop {
    async fn open() -> Result<Self> {
        let mut cluster = Cluster::prepare(1, false, &kafka::LISTEN)?;
        // Kafka's members learn of a rebalance with their next heartbeat.
        cluster.broker(1).set_env("TIDELOG__GROUPS__HEARTBEAT_MS", "200");
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        for topic in [
            NewTopic::new("orders").partitions(PARTITIONS),
            NewTopic::new("reservations"),
            NewTopic::new("orders-dead")
                .partitions(1)
                .config("max.message.bytes", MAX_DEAD_LETTER_BYTES.to_string()),
        ] {
            client.admin().create_topic(topic).await?;
        }
        let producer = client.producer().build().await?;
        Ok(Self {
            cluster,
            client,
            producer,
        })
    }

    async fn order(&self, ids: Range<u64>) -> Result<()> {
        for id in ids {
            let order = json!({"order_id": id, "quantity": quantity_of(id)});
            let partition = u32::try_from(id)? % PARTITIONS;
            let record = Record::to("orders").partition(partition).value(order.to_string());
            self.producer.send(record).await?;
        }
        Ok(())
    }

    /// Places orders until the group has this many members, and each owns a partition.
    async fn order_until_members(&self, members: usize, next: &mut u64) -> Result<()> {
        wait::until("the rebalance", TIMEOUT, async || {
            let ids = *next..*next + u64::from(PARTITIONS);
            *next = ids.end;
            self.order(ids).await?;
            let group = self.client.admin().tools().describe_group(GROUP).await?;
            let all_work = group.members.iter().all(|member| !member.assigned.is_empty());
            ensure!(group.members.len() == members && all_work, "{group:?}");
            Ok(())
        })
        .await
    }

    /// Returns the group's number of members, and the sum of its committed offsets.
    async fn members_and_commits(&self) -> Result<(usize, u64)> {
        let group = self.client.admin().tools().describe_group(GROUP).await?;
        let commits = group.offsets.iter().map(|offset| offset.offset).sum();
        Ok((group.members.len(), commits))
    }

    async fn until_members_and_commits(&self, members: usize, commits: u64) -> Result<()> {
        wait::until("the commits", TIMEOUT, async || {
            let found = self.members_and_commits().await?;
            ensure!(found == (members, commits), "{found:?} members and commits");
            Ok(())
        })
        .await
    }

    fn start(&self, name: &str, mut command: Command) -> Result<Service> {
        let log = self.cluster.folder().join(format!("{name}.log"));
        command
            .env("KAFKA_CFG_BOOTSTRAP_SERVERS", kafka::addresses(&self.cluster)?)
            .stderr(File::create(&log)?);
        let child = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn()?;
        Ok(Service { child, log })
    }

    fn read(&self, topic: &str) -> Result<Vec<Value>> {
        let words = [
            "consume",
            topic,
            "--from",
            "beginning",
            "--until-end",
            "-o",
            "json",
        ];
        Program::of(&self.cluster).json_lines(&words)
    }

    fn has_one_result_each(&self, ids: Range<u64>) -> Result<()> {
        let mut results = Vec::new();
        for record in self.read("reservations")? {
            let key: u64 = record["key"].as_str().context("a key")?.parse()?;
            let value: Value = serde_json::from_str(record["value"].as_str().context("a value")?)?;
            results.push((key, value));
        }
        results.sort_by_key(|(key, _)| *key);
        let expected = ids.map(|id| {
            let status = if quantity_of(id) <= 10 {
                "reserved"
            } else {
                "rejected"
            };
            (id, json!({"order_id": id, "status": status}))
        });
        assert_eq!(results, expected.collect::<Vec<_>>());
        Ok(())
    }

    fn has_dead_letters(&self, bad_records: &[(Option<String>, &str)]) -> Result<()> {
        let letters = self.read("orders-dead")?;
        assert_eq!(letters.len(), bad_records.len());
        for (offset, (letter, (value, reason))) in letters.iter().zip(bad_records).enumerate() {
            let headers = json!([
                {"key": "trace", "value": "7"},
                {"key": "source", "value": format!("orders-0@{offset}")},
                {"key": "error", "value": reason},
            ]);
            assert_eq!((&letter["key"], &letter["headers"]), (&json!("ada"), &headers));
            ensure!(
                letter["value"].as_str() == value.as_deref(),
                "letter {offset} has another value"
            );
        }
        Ok(())
    }
}

/// A running service. Dropping this kills it.
struct Service {
    child: Child,
    log: PathBuf,
}

impl Service {
    async fn stop(self, code: i32) -> Result<()> {
        let id = self.child.id().context("the service has ended")?;
        let pid = Pid::from_raw(i32::try_from(id)?).context("a process id above 0")?;
        kill_process(pid, Signal::TERM)?;
        let log = self.exits_with(code).await?;
        ensure!(log.trim_end().ends_with("stopped cleanly"), "{log}");
        Ok(())
    }

    /// Waits for the exit, and returns the service's log.
    async fn exits_with(mut self, code: i32) -> Result<String> {
        let status = tokio::time::timeout(TIMEOUT, self.child.wait()).await;
        let log = std::fs::read_to_string(&self.log)?;
        let status = status.with_context(|| format!("the service still runs: {log}"))??;
        ensure!(
            status.code() == Some(code),
            "the service ended with {status}: {log}"
        );
        Ok(log)
    }
}
