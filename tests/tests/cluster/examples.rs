//! Runs the client's examples as their documentation describes.

use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tidelog_client::{Client, NewTopic, OffsetAt, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::examples;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::io::{AsyncBufReadExt, BufReader};

/// Timeout for an example's expected output.
const TIMEOUT: Duration = Duration::from_mins(1);

fn example(name: &str) -> Result<PathBuf> {
    let program = examples()?.join(name);
    ensure!(program.exists(), "{} is not built", program.display());
    Ok(program)
}

/// Runs an example, which must succeed, and returns its output.
fn run(name: &str, cluster: &Cluster) -> Result<String> {
    let Output {
        status,
        stdout,
        stderr,
    } = Command::new(example(name)?)
        .arg(cluster.brokers()[0].client_address())
        .output()
        .with_context(|| format!("running the example {name}"))?;
    let out = String::from_utf8_lossy(&stdout).into_owned();
    ensure!(
        status.success(),
        "the example {name} failed: {out}{}",
        String::from_utf8_lossy(&stderr)
    );
    Ok(out)
}

fn ensure_contains(out: &str, lines: &[&str]) -> Result<()> {
    for line in lines {
        ensure!(out.contains(line), "no {line:?} in {out}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_order_takes_effect_once_per_service() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let out = run("order_service", &cluster)?;
    ensure_contains(
        &out,
        &[
            "payment is scaled from one worker to three",
            "the bank is busy, so order 500 is charged later",
            "3000 orders are published",
            "every order had its effect in every service exactly once",
        ],
    )?;
    for member in ["inventory-1", "payment-1", "payment-2", "payment-3", "shipping-1"] {
        ensure_contains(&out, &[&format!("{member} was handed")])?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_examples_print_expected_output() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    ensure_contains(
        &run("dead_letter", &cluster)?,
        &[
            "charged 12.50",
            "charged 7.00",
            "dead letter \"a lot\" from offset 1, in attempt 1: invalid float literal",
            "dead letter \"5000\" from offset 3, in attempt 3: the bank does not answer",
        ],
    )?;
    ensure_contains(
        &run("json", &cluster)?,
        &[
            "Reading { sensor: \"roof\", celsius: 21.5, humidity: None }",
            "humidity: Some(0.8)",
            "no reading: key must be a string",
        ],
    )?;
    ensure_contains(
        &run("headers", &cluster)?,
        &[
            "ada = mathematician at 1700000000000",
            "trace: \\xde\\xad",
            "draft: null",
            "ada = null at",
        ],
    )?;
    ensure_contains(
        &run("errors", &cluster)?,
        &[
            "FixCaller: bootstrap address \"localhost\" is not a valid address",
            "Nothing: TOPIC_ALREADY_EXISTS",
            "FixCaller: MESSAGE_TOO_LARGE",
            "max.message.bytes (1024)",
            "FixCaller: topic name \"no such topic\" is not allowed",
            "StartOver: the producer is closed",
        ],
    )
}

#[tokio::test]
async fn readme_worker_logs_what_it_waits_for() -> Result<()> {
    let nobody = tidelog_tests::ports::reserve()?;
    let mut worker = tokio::process::Command::new(example("worker")?)
        .arg(format!("127.0.0.1:{}", nobody.get()))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut lines = BufReader::new(worker.stderr.take().context("its errors are ours")?).lines();
    let first = tokio::time::timeout(TIMEOUT, lines.next_line()).await??;
    let first = first.unwrap_or_default();
    ensure!(
        first.contains("WARN") && first.contains("is unreachable"),
        "{first}"
    );
    Ok(())
}

/// Runs twice, because the second run finds the topic and the group that the first one created.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readme_worker_reads_own_record_and_exits_cleanly() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    for _ in 0..2 {
        let mut worker = tokio::process::Command::new(example("worker")?)
            .arg(cluster.brokers()[0].client_address())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let out = worker.stdout.take().context("its output is ours")?;
        let mut lines = BufReader::new(out).lines();
        let working = async {
            while let Some(line) = lines.next_line().await? {
                if line.starts_with("invoice for") {
                    return Ok(());
                }
            }
            bail!("it ended without a record")
        };
        tokio::time::timeout(TIMEOUT, working).await??;
        interrupt(&worker)?;
        let status = tokio::time::timeout(TIMEOUT, worker.wait()).await??;
        ensure!(status.success(), "the worker ended with {status}");
        let group = client.admin().tools().describe_group("invoices").await?;
        ensure!(group.members.is_empty(), "it left: {group:?}");
    }
    Ok(())
}

fn interrupt(process: &tokio::process::Child) -> Result<()> {
    let id = process.id().context("the process has ended")?;
    let status = Command::new("kill").args(["-INT", &id.to_string()]).status()?;
    ensure!(status.success(), "the signal could not be sent");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signalled_service_commits_its_work() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    for topic in ["orders", "invoices"] {
        client
            .admin()
            .create_topic(NewTopic::new(topic).partitions(1))
            .await?;
    }
    let producer = client.producer().build().await?;
    for number in 0..10 {
        producer
            .send(Record::to("orders").value(number.to_string()))
            .await?;
    }
    let mut service = tokio::process::Command::new(example("graceful_shutdown")?)
        .args([&cluster.brokers()[0].client_address(), "orders", "invoices"])
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut invoices = client
        .consumer()
        .topic("invoices", OffsetAt::Earliest)
        .build()
        .await?;
    for number in 0..10 {
        let invoice = tokio::time::timeout(TIMEOUT, invoices.recv()).await??;
        ensure!(invoice.value.as_deref() == Some(number.to_string().as_bytes()));
    }
    let id = service.id().context("the service has ended")?;
    let asked = Command::new("kill").arg(id.to_string()).status()?;
    ensure!(asked.success(), "the signal could not be sent");
    let out = service.stdout.take().context("its output is ours")?;
    let mut lines = BufReader::new(out).lines();
    let status = tokio::time::timeout(TIMEOUT, service.wait()).await??;
    let mut last = String::new();
    while let Some(line) = lines.next_line().await? {
        last = line;
    }
    ensure!(status.success(), "the service ended with {status}");
    ensure!(last == "everything is acknowledged and committed", "{last}");
    let group = client.admin().tools().describe_group("invoices").await?;
    ensure!(group.members.is_empty(), "it left: {group:?}");
    let committed: Vec<u64> = group.offsets.iter().map(|offset| offset.offset).collect();
    // The last invoice may have been read before its order was marked.
    ensure!(committed == [10] || committed == [9], "{committed:?}");
    Ok(())
}
