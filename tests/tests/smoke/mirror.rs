//! A mirror copies one cluster to another by Kafka's protocol.

use anyhow::{Context as _, Result, ensure};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::kafka;
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::steps::mirror::{Pair, produce, records, words};
use tidelog_tests::steps::queues::TIMEOUT;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_keeps_offsets_until_its_promotion() -> Result<()> {
    let mut pair = Pair::start().await?;
    let (old, new) = (&Program::of(&pair.source), &Program::of(&pair.target));
    old.ok(&words(
        "topic create lost --partitions 1 --config message.timestamp.type=LogAppendTime",
    ))?;
    stamps_its_own_time(old, "lost")?;
    old.ok(&words("topic trim orders --to 1 --yes"))?;
    old.ok(&words(
        "group reset-offsets billing --topic orders --to-offset 3 --execute --allow-skip all",
    ))?;
    let check = ["mirror", "check", "--from", &kafka::addresses(&pair.source)?];
    new.ok(&words("queue create billing"))?;
    let blocked = String::from_utf8(new.run(&check)?.stdout)?;
    ensure!(blocked.contains("a queue at Tidelog has its name"), "{blocked}");
    new.ok(&words("queue delete billing --with-topic --yes"))?;
    new.ok(&check)?;

    let mut first = pair.mirror(&[])?;
    pair.until_equal("orders").await?;
    pair.until_equal("lost").await?;
    pair.target.broker(1).kill()?;
    pair.target.broker(1).start()?;
    pair.target.wait_ready(TIMEOUT).await?;
    let overview = Api::of(pair.target.broker(1)).get("overview")?;
    assert_eq!(overview["mirrors"][0]["topics"], 2);
    let _second = pair.mirror(&[])?;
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
