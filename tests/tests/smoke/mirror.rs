//! A mirror copies one cluster to another by Kafka's protocol. `cargo xtask judges mirror` has a
//! real Kafka as the source.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::sqs::client::{SqsClient, url};
use tidelog_tests::steps::queues::TIMEOUT;
use tidelog_tests::{kafka, sqs, wait};
use tokio::process::{Child, Command};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn produce(at: &Program, topic: &str, lines: &str) -> Result<()> {
    let output = at.run_with_input(&["produce", topic], lines)?;
    ensure!(output.status.success(), "{}", stderr(&output));
    Ok(())
}

fn records(at: &Program, topic: &str) -> Result<String> {
    at.ok(&[
        "consume",
        topic,
        "--from",
        "beginning",
        "--until-end",
        "-f",
        "%o %T %k %v %h\\n",
    ])
}

fn start(new: &Program, source: &str) -> Result<Child> {
    let mut command = Command::from(new.command(&["mirror", "run", "old", "--from", source])?);
    Ok(command.stderr(Stdio::null()).kill_on_drop(true).spawn()?)
}

async fn until_equal(old: &Program, new: &Program, topic: &str) -> Result<()> {
    wait::until("an equal copy", TIMEOUT, async || {
        let (wanted, found) = (records(old, topic)?, records(new, topic)?);
        ensure!(wanted == found, "{found:?}: {}", new.ok(&["mirror", "status"])?);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_keeps_offsets_and_is_the_only_writer() -> Result<()> {
    let source = Cluster::prepare(1, false, &kafka::LISTEN)?.started().await?;
    let mut target = Cluster::prepare(1, false, &sqs::LISTEN)?.started().await?;
    let (old, new, address) = (
        &Program::of(&source),
        &Program::of(&target),
        kafka::addresses(&source)?,
    );
    old.ok(&words(
        "topic create orders --partitions 1 --config retention.ms=1000000000",
    ))?;
    old.ok(&words(
        "topic create lost --partitions 1 --config message.timestamp.type=LogAppendTime",
    ))?;
    produce(old, "orders", "a\nb\nc\nd\n")?;
    stamps_its_own_time(old, "lost")?;
    old.ok(&words("topic trim orders --to 1 --yes"))?;
    old.ok(&words(
        "group reset-offsets billing --topic orders --to-offset 3 --execute",
    ))?;
    new.ok(&["mirror", "check", "--from", &address])?;

    let mut first = start(new, &address)?;
    until_equal(old, new, "orders").await?;
    until_equal(old, new, "lost").await?;
    target.broker(1).kill()?;
    target.broker(1).start()?;
    target.wait_ready(TIMEOUT).await?;
    nothing_else_writes(new, &SqsClient::of(&target)?).await?;
    let _second = start(new, &address)?;
    ensure!(
        !tokio::time::timeout(TIMEOUT, first.wait()).await??.success(),
        "the older run must end"
    );
    produce(old, "orders", "e\n")?;

    new.ok(&words("mirror promote old --topics orders"))?;
    assert_eq!(records(new, "orders")?, records(old, "orders")?);
    assert_eq!(
        new.ok(&words("consume orders --group billing --records 2"))?,
        "d\ne\n"
    );
    produce(new, "orders", "f\n")?;
    ensure!(
        records(new, "orders")?
            .lines()
            .last()
            .context("no records")?
            .starts_with("5 ")
    );
    ensure!(new.ok(&words("topic describe orders"))?.contains("1000000000"));

    new.ok(&words("mirror promote old --source-is-lost --skip 100 --yes"))?;
    stamps_its_own_time(new, "lost")?;
    ensure!(
        records(new, "lost")?
            .lines()
            .last()
            .context("no records")?
            .starts_with("101 ")
    );
    Ok(())
}

fn stamps_its_own_time(at: &Program, topic: &str) -> Result<()> {
    let output = at.run_with_input(
        &["produce", topic, "-i", "json"],
        r#"{"timestamp": 5, "value": "late"}"#,
    )?;
    ensure!(output.status.success(), "{}", stderr(&output));
    let recent = at.ok(&["consume", topic, "--from", "-1h", "--until-end"])?;
    ensure!(
        recent.contains("late") && !records(at, topic)?.contains(" 5 "),
        "{recent}"
    );
    Ok(())
}

async fn nothing_else_writes(new: &Program, sqs: &SqsClient) -> Result<()> {
    let before = records(new, "orders")?;
    new.ok(&words("queue create orders --topic orders"))?;
    new.ok(&words("exchange bind amq.fanout orders"))?;
    new.ok(&words("topic alter orders --config message.id.window.ms=60000"))?;
    for line in [
        "produce orders",
        "produce orders --acks 1",
        "produce orders --id 1",
        "queue send orders x",
        "exchange publish amq.fanout x",
        "topic trim orders --to end --yes",
        "topic add-partitions orders --to 2 --force",
    ] {
        let errors = stderr(&new.run_with_input(&words(line), "x\n")?);
        ensure!(errors.contains("mirror's copy"), "{line}: {errors}");
    }
    let sent = sqs
        .call(
            "SendMessage",
            &json!({"QueueUrl": url("orders"), "MessageBody": "x"}),
        )
        .await;
    ensure!(sent.is_err_and(|error| error.to_string().contains("mirror's copy")));
    new.ok(&words("queue delete orders --yes"))?;
    assert_eq!(records(new, "orders")?, before);
    Ok(())
}
