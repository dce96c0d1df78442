//! The corners of a mirror: other writers, gaps, queues on a copy, and schemas.

use std::fmt::Display;

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_record::Compression;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::sqs::client::{SqsClient, topic_arn, url};
use tidelog_tests::steps::kafka::{batch, produce_to};
use tidelog_tests::steps::mirror::{Pair, produce, records, words};
use tidelog_tests::steps::queues::{TIMEOUT, connect};
use tidelog_tests::steps::transactions::{instance, record};
use tidelog_tests::{amqp, schemas, wait};
use tidelog_toolkit::admin::AdminExt as _;

const CAUSE: &str = "mirror's copy";

#[track_caller]
fn is_refused<T>(result: Result<T, impl Display>) {
    let error = result.err().map(|error| format!("{error:#}"));
    assert!(
        error.as_ref().is_some_and(|text| text.contains(CAUSE)),
        "{error:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_but_the_mirror_writes_to_a_copy() -> Result<()> {
    let pair = Pair::start().await?;
    let (new, _mirror) = (&pair.new, pair.mirror(&[])?);
    pair.until_equal("orders").await?;
    new.ok(&words("queue create orders --topic orders --from latest"))?;
    new.ok(&words("exchange bind amq.fanout orders"))?;
    new.ok(&words("topic alter orders --config message.id.window.ms=60000"))?;
    for line in [
        "produce orders",
        "produce orders --acks 1",
        "produce orders --no-idempotence",
        "produce orders --id 1",
        "produce orders --partition 0 --expect-offset 4",
        "queue send orders x",
        "exchange publish amq.fanout x",
        "topic trim orders --to end --yes",
        "topic alter orders --config cleanup.policy=compact",
        "topic add-partitions orders --to 2 --force",
    ] {
        let errors = stderr(&new.run_with_input(&words(line), "x\n")?);
        ensure!(errors.contains(CAUSE), "{line}: {errors}");
    }
    by_other_protocols(&pair).await?;
    let client = connect(&pair.target).await?;
    is_refused(
        instance(&client, "writer")
            .await?
            .send_all([record("orders", "x")])
            .await,
    );

    for line in [
        "queue create jobs --ttl 1ms --dead-letters orders",
        "queue send jobs dead",
    ] {
        new.ok(&words(line))?;
    }
    pair.until_shown("queue describe jobs", CAUSE).await?;
    pair.until_shown("queue dead-letters jobs", "time to live ended")
        .await?;

    // No marker has taken an offset either.
    produce(&pair.old, "orders", "e\n")?;
    pair.until_equal("orders").await
}

async fn by_other_protocols(pair: &Pair) -> Result<()> {
    let mut kafka = KafkaClient::connect(&kafka::addresses(&pair.target)?).await?;
    for acks in [-1, 1] {
        let request = produce_to("orders", acks, batch(Compression::None, &[b"x"])?);
        let response = kafka.call(9, &request).await?;
        ensure!(format!("{response:?}").contains(CAUSE), "{response:?}");
    }
    let api = Api::of(&pair.target.brokers()[0]);
    is_refused(api.post("topics/orders/records", &json!({"value": "x"})));

    let sqs = SqsClient::of(&pair.target)?;
    let message = json!({"QueueUrl": url("orders"), "MessageBody": "x"});
    is_refused(sqs.call("SendMessage", &message).await);
    sqs.sns("CreateTopic", &[("Name", "news")]).await?;
    let through_sns = async {
        sqs.subscribe("news", "orders", &[]).await?;
        sqs.sns("Publish", &[("TopicArn", &topic_arn("news")), ("Message", "x")])
            .await
    };
    is_refused(through_sns.await);

    for (exchange, key) in [("", "orders"), ("amq.fanout", "")] {
        let mut publisher = amqp::connect(&pair.target, 1).await?;
        let confirmed = publisher.offer(exchange, key, "x").await;
        ensure!(!matches!(confirmed, Ok(true)), "AMQP has confirmed a message");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gaps_and_late_writes_are_reported_after_a_restart() -> Result<()> {
    let pair = Pair::start().await?;
    let (old, new) = (&pair.old, &pair.new);
    old.ok(&words("topic create empty --partitions 1"))?;
    let mut mirror = pair.mirror(&[])?;
    pair.until_shown("mirror status", "complete up to").await?;
    mirror.kill().await?;
    produce(old, "empty", "a\nb\n")?;
    old.ok(&words("topic trim empty --to 1 --yes"))?;
    produce(old, "orders", "e\nf\ng\n")?;
    old.ok(&words("topic trim orders --to 6 --yes"))?;
    mirror = pair.mirror(&[])?;
    pair.until_equal("orders").await?;
    pair.until_equal("empty").await?;
    mirror.kill().await?;

    mirror = pair.mirror(&[])?;
    let warnings = stderr(&new.run(&words("mirror promote old"))?);
    for wanted in [
        "orders: the source deleted up to 2 offsets",
        "empty: the source deleted up to 1 offset",
    ] {
        ensure!(warnings.contains(wanted), "{warnings}");
    }
    mirror.kill().await?;
    produce(old, "orders", "late\n")?;
    old.ok(&words("topic delete empty --yes"))?;
    old.ok(&words("topic create empty --partitions 1"))?;
    produce(old, "empty", "late\n")?;
    let _mirror = pair.mirror(&[])?;
    pair.until_shown(
        "mirror status -o json",
        "empty: the source has the offsets 0 to 0",
    )
    .await?;
    pair.until_shown("mirror status -o json", "has the offsets 7 to 7 of partition 0")
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trims_of_the_source_wait_for_a_queue_on_the_copy() -> Result<()> {
    let pair = Pair::start().await?;
    let (old, new, _mirror) = (&pair.old, &pair.new, pair.mirror(&[])?);
    pair.until_equal("orders").await?;
    new.ok(&words("queue create jobs --topic orders --from beginning"))?;
    new.ok(&words("queue work jobs --max-messages 1 --exec true"))?;
    // Each try trims one more record, and a later round's trim uses the queue's answer.
    let mut end = 4;
    wait::until("a trim up to the queue's start", TIMEOUT, async || {
        ensure!(
            records(new, "orders")?.contains(&format!("\n{} ", end - 1)),
            "the copy is behind"
        );
        old.ok(&words("topic trim orders --to end --yes"))?;
        produce(old, "orders", "more\n")?;
        end += 1;
        ensure!(!records(new, "orders")?.starts_with("0 "), "nothing is trimmed");
        Ok(())
    })
    .await?;
    ensure!(records(new, "orders")?.starts_with("1 "));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schemas_arrive_with_their_ids_before_their_records() -> Result<()> {
    let pair = Pair::start().await?;
    let registry = Api::of_registry(&pair.source.brokers()[0])?;
    let register = |subject: &str, schema: &str| {
        registry.post(
            &format!("subjects/{subject}/versions"),
            &json!({"schema": schema}),
        )
    };
    register("other-value", r#""int""#)?;
    let _mirror = pair.mirror(&["--from-registry", &schemas::urls(&pair.source, "http://")?])?;
    pair.until_equal("orders").await?;
    let id = register("later-value", r#""string""#)?["id"].clone();
    produce(&pair.old, "orders", "e\n")?;
    pair.until_equal("orders").await?;
    let copied = Api::of_registry(&pair.target.brokers()[0])?.get("subjects/later-value/versions/1")?;
    assert_eq!(copied["id"], id);
    pair.until_shown("mirror status", "complete up to").await?;
    let forgetful = tokio::time::timeout(TIMEOUT, pair.mirror(&[])?.wait()).await??;
    ensure!(!forgetful.success(), "a run without the registry must be refused");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_follows_the_sources_policy_and_keeps_a_moved_groups_rewind() -> Result<()> {
    let pair = Pair::start().await?;
    let (old, new) = (&pair.old, &pair.new);
    reset(old, "moved", 3)?;
    reset(old, "staying", 1)?;
    let mut mirror = pair.mirror(&[])?;
    pair.until_shown("mirror status", "complete up to").await?;
    mirror.kill().await?;
    assert_eq!(new.ok(&words("consume orders --group moved --records 1"))?, "d\n");
    reset(new, "moved", 0)?;
    reset(old, "staying", 2)?;
    old.ok(&words(
        "topic alter orders --config cleanup.policy=compact,delete",
    ))?;
    let _mirror = pair.mirror(&[])?;
    new.ok(&words("mirror promote old"))?;
    for (group, next) in [("moved", "a\n"), ("staying", "c\n")] {
        assert_eq!(
            new.ok(&words(&format!("consume orders --group {group} --records 1")))?,
            next
        );
    }
    pair.until_shown("topic describe orders", "compact,delete").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn warnings_never_advise_deleting_what_may_be_the_last_copy() -> Result<()> {
    let pair = Pair::start().await?;
    pair.old.ok(&words("topic create taken --partitions 1"))?;
    pair.new.ok(&words("topic create taken --partitions 1"))?;
    pair.old.ok(&words(
        "group reset-offsets billing --topic orders --to-offset 1 --execute --allow-skip all",
    ))?;
    let mut mirror = pair.mirror(&["--groups", "billing,shipping"])?;
    for text in ["leave the topic out", "no group of the source matches"] {
        pair.until_shown("mirror status -o json", text).await?;
    }
    pair.until_equal("orders").await?;
    pair.new.ok(&words("mirror promote old --source-is-lost --yes"))?;
    mirror.wait().await?;
    let _mirror = pair.mirror(&[])?;
    pair.until_shown(
        "mirror status -o json",
        "0 to 3 of partition 0, and Tidelog may lack any",
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotion_names_groups_that_would_miss_records() -> Result<()> {
    let pair = Pair::start().await?;
    let (old, new) = (&pair.old, &pair.new);
    for group in ["lagging", "rehearsed"] {
        old.ok(&words(&format!(
            "group reset-offsets {group} --topic orders --to-offset 1 --execute --allow-skip all"
        )))?;
    }
    let _mirror = pair.mirror(&["--config", "retention.ms=1000"])?;
    pair.until_shown("mirror status", "complete up to").await?;
    new.ok(&words("consume orders --group rehearsed --until-end"))?;
    wait::until("the retention's time to pass", TIMEOUT, async || {
        let (all, _) = connect(&pair.target)
            .await?
            .admin()
            .tools()
            .list_mirrors(None)
            .await?;
        ensure!(all[0].age_ms >= 2000, "{all:?}");
        Ok(())
    })
    .await?;
    let refusal = stderr(&new.run(&words("mirror promote old"))?);
    ensure!(refusal.contains("group lagging has not read"), "{refusal}");
    let warnings = stderr(&new.run(&words("mirror promote old --accept-loss"))?);
    ensure!(warnings.contains("group rehearsed: it is further"), "{warnings}");
    Ok(())
}

fn reset(at: &Program, group: &str, to: u64) -> Result<()> {
    let line =
        format!("group reset-offsets {group} --topic orders --to-offset {to} --execute --allow-skip all");
    at.ok(&words(&line)).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_follow_the_source_until_they_are_taken_over() -> Result<()> {
    let pair = Pair::start().await?;
    let (old, new) = (&pair.old, &pair.new);
    for group in ["moved", "set", "deleted", "unseen", "draining", "rewound"] {
        reset(old, group, 1)?;
    }
    let mut mirror = pair.mirror(&[])?;
    pair.until_shown("mirror status -o json", r#""copied_groups":6"#)
        .await?;
    mirror.kill().await?;
    reset(new, "set", 2)?;
    old.ok(&words("group delete unseen --yes"))?;
    reset(old, "set", 4)?;
    reset(old, "rewound", 0)?;
    let _mirror = pair.mirror(&[])?;
    assert_eq!(new.ok(&words("consume orders --group moved --records 1"))?, "b\n");
    new.ok(&words("mirror promote old"))?;
    reset(old, "draining", 3)?;
    old.ok(&words("group delete deleted --yes"))?;
    reset(old, "moved", 4)?;
    pair.until_shown("mirror status -o json", "group moved: it has moved")
        .await?;
    pair.until_shown("mirror status -o json", r#""copied_groups":2"#)
        .await?;
    let listed = new.ok(&words("group list"))?;
    ensure!(
        !listed.contains("deleted") && !listed.contains("unseen"),
        "{listed}"
    );
    for (group, next) in [
        ("moved", "c\n"),
        ("set", "c\n"),
        ("draining", "d\n"),
        ("rewound", "a\n"),
    ] {
        assert_eq!(
            new.ok(&words(&format!("consume orders --group {group} --records 1")))?,
            next,
            "{group}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trims_of_the_source_wait_for_a_group_that_has_moved() -> Result<()> {
    let pair = Pair::start().await?;
    let (old, new, _mirror) = (&pair.old, &pair.new, pair.mirror(&[])?);
    pair.until_equal("orders").await?;
    assert_eq!(
        new.ok(&words(
            "consume orders --group moved --from beginning --records 1"
        ))?,
        "a\n"
    );
    old.ok(&words("topic trim orders --to end --yes"))?;
    wait::until("a trim up to the group's offset", TIMEOUT, async || {
        ensure!(!records(new, "orders")?.starts_with("0 "), "nothing is trimmed");
        Ok(())
    })
    .await?;
    assert_eq!(
        new.ok(&words("consume orders --group moved --until-end"))?,
        "b\nc\nd\n"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_in_use_without_the_sources_offset_holds_up_the_rounds() -> Result<()> {
    let pair = Pair::start().await?;
    let (old, new) = (&pair.old, &pair.new);
    reset(old, "early", 1)?;
    new.ok(&words("topic create own --partitions 1"))?;
    new.ok(&words(
        "group reset-offsets early --topic own --to-offset 0 --execute",
    ))?;
    let _mirror = pair.mirror(&[])?;
    pair.until_shown("mirror status -o json", "lacks the source's offset 1 in orders-0")
        .await?;
    pair.until_shown("mirror status", "never complete").await?;
    reset(new, "early", 1)?;
    pair.until_shown("mirror status", "complete up to").await
}
