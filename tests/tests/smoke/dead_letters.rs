//! A dead letter concerns only its queue, and gives no way round a right.

use anyhow::{Result, ensure};
use futures::FutureExt;
use serde_json::json;
use tidelog_client::admin::v1;
use tidelog_client::producer::Compression;
use tidelog_client::queue::Outcome;
use tidelog_client::{Client, NewQueue, NewTopic};
use tidelog_tests::cluster::{Cluster, http_get};
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::secure::{self, Mode};
use tidelog_tests::sqs::client::{SqsClient, arn, url};
use tidelog_tests::steps::queues::{HOUR, Queue, TIMEOUT, connect, run_all};
use tidelog_tests::{sqs, wait};
use tidelog_toolkit::admin::{AdminExt as _, queue_setting, topic_settings};

async fn trim(client: &Client, topic: &str, to: u64) -> Result<()> {
    let partition = client.partitions(topic).await?.remove(0);
    client.admin().delete_records([(partition, to)]).await?;
    Ok(())
}

async fn until_warning(tidelog: &Program, words: &str) -> Result<()> {
    wait::until(words, TIMEOUT, async || {
        let warnings = stderr(&tidelog.run(&["cluster", "health"])?);
        ensure!(warnings.contains(words), "{warnings}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letter_reaches_only_its_own_queue() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &sqs::LISTEN)?;
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await?;
    let (client, sqs) = (&connect(&cluster).await?, &SqsClient::of(&cluster)?);
    run_all([
        ("shared topic", move_on_a_shared_topic(client, sqs).boxed_local()),
        ("old original", move_of_an_old_original(client, sqs).boxed_local()),
        (
            "order",
            move_keeps_order_and_repeats_nothing(client, sqs).boxed_local(),
        ),
        ("namesake", move_passes_over_a_namesake(client, sqs).boxed_local()),
        (
            "deleted",
            deleted_queue_is_gone_for_sqs(client, sqs).boxed_local(),
        ),
        ("limit", move_stops_at_a_length_limit(client, sqs).boxed_local()),
        (
            "successor",
            move_reaches_a_queue_that_was_created_again(client, sqs).boxed_local(),
        ),
        (
            "circle",
            circle_without_a_worker_stops_and_loses_nothing(client).boxed_local(),
        ),
        (
            "dry run",
            dry_run_counts_only_what_the_redrive_takes(client).boxed_local(),
        ),
        (
            "room",
            dry_run_counts_the_room_of_all_its_steps(client).boxed_local(),
        ),
        ("forgery", forged_letters(client, sqs).boxed_local()),
    ])
    .await?;
    // These block while they run commands.
    compacted_topic(client, &Program::of(&cluster), sqs).await?;
    lost_dead_letter_queue(client, &cluster).await
}

async fn move_on_a_shared_topic(client: &Client, sqs: &SqsClient) -> Result<()> {
    let queue = Queue::with_letters(client, "shared", &[]).await?;
    queue
        .admin
        .create_queue(NewQueue::new("shipping", ["shared"]))
        .await?;
    for value in ["trimmed", "kept"] {
        queue.kill(queue.record(value)).await?;
    }
    trim(client, "shared", 1).await?;
    let elsewhere = json!({"SourceArn": arn("shared-dead"), "DestinationArn": arn("shipping")});
    let started = sqs.call("StartMessageMoveTask", &elsewhere).await;
    ensure!(started.is_err_and(|error| error.to_string().contains("has other readers")));
    let task = queue.move_back(sqs).await?;
    ensure!(
        task["FailureReason"].to_string().contains("has other readers"),
        "{task}"
    );
    assert_eq!(task["ApproximateNumberOfMessagesMoved"], 1);
    assert_eq!(
        (
            queue.next(HOUR).await?.record.offset,
            queue.end_of("shared").await?
        ),
        (1, 2)
    );

    queue.admin.delete_queue("shipping").await?;
    assert_eq!(queue.move_back(sqs).await?["Status"], "COMPLETED");
    let copy = queue.next(HOUR).await?.record;
    assert_eq!((copy.offset, copy.value.as_deref()), (2, Some(&b"trimmed"[..])));
    Ok(())
}

async fn move_stops_at_a_length_limit(client: &Client, sqs: &SqsClient) -> Result<()> {
    let queue = Queue::with_letters(client, "many", &[]).await?;
    let small = Queue::create(client, "small", &[("share.max.length", "1")]).await?;
    for value in ["first", "second"] {
        queue.kill(queue.record(value)).await?;
    }
    let (source, tasks) = (arn("many-dead"), "ListMessageMoveTasks");
    sqs.call(
        "StartMessageMoveTask",
        &json!({"SourceArn": source, "DestinationArn": arn("small")}),
    )
    .await?;
    wait::until("the task's end", TIMEOUT, async || {
        let found = sqs.call(tasks, &json!({"SourceArn": source})).await?;
        ensure!(found.to_string().contains("has no room"), "{found}");
        Ok(())
    })
    .await?;
    small.until_counts([1, 0, 0, 0]).await
}

async fn deleted_queue_is_gone_for_sqs(client: &Client, sqs: &SqsClient) -> Result<()> {
    let configs = [
        ("errors.deadletterqueue.exchange", "amq.direct"),
        ("errors.deadletterqueue.strategy", "at-least-once"),
    ];
    let queue = Queue::create(client, "owing", &configs).await?;
    queue.send(&["owed"]).await?;
    queue
        .acknowledge(
            &queue.next(HOUR).await?.receipt,
            Outcome::Reject {
                reason: String::new(),
            },
        )
        .await?;
    queue.admin.delete_queue("owing").await?;
    let (by_name, by_url) = (json!({"QueueName": "owing"}), json!({"QueueUrl": url("owing")}));
    for (action, request, code) in [
        ("GetQueueUrl", &by_name, "QueueDoesNotExist"),
        ("PurgeQueue", &by_url, "QueueDoesNotExist"),
        ("CreateQueue", &by_name, "QueueDeletedRecently"),
    ] {
        let result = sqs.call(action, request).await;
        ensure!(
            result
                .as_ref()
                .is_err_and(|error| error.to_string().contains(code)),
            "{action}: {result:?}"
        );
    }
    queue.until_counts([0, 0, 0, 1]).await
}

/// Without a hold, retention would delete an old original right after its return.
async fn move_of_an_old_original(client: &Client, sqs: &SqsClient) -> Result<()> {
    let queue = Queue::with_letters(client, "aged", &[("share.retention.hold", "false")]).await?;
    queue.kill(queue.record("old").timestamp_ms(1)).await?;
    queue.kill(queue.record("young")).await?;
    assert_eq!(queue.move_back(sqs).await?["Status"], "COMPLETED");
    for offset in [1, 2] {
        assert_eq!(queue.next(HOUR).await?.record.offset, offset);
    }
    Ok(())
}

/// The dead-letter queue is made again, and so has the letter of an accepted record too.
async fn move_keeps_order_and_repeats_nothing(client: &Client, sqs: &SqsClient) -> Result<()> {
    let queue = Queue::with_letters(client, "ordered", &[("share.order", "key")]).await?;
    let accept = async |value: &str| {
        let message = queue.next(HOUR).await?;
        assert_eq!(message.record.value.as_deref(), Some(value.as_bytes()));
        anyhow::Ok(queue.acknowledge(&message.receipt, Outcome::Accept).await?)
    };
    queue.kill(queue.record("accepted")).await?;
    queue.move_back(sqs).await?;
    accept("accepted").await?;
    for value in ["trimmed", "kept"] {
        queue.kill(queue.record(value).key("ada")).await?;
    }
    trim(client, "ordered", 2).await?;
    queue.admin.delete_queue("ordered-dead").await?;
    let again = NewQueue::new("ordered-dead", ["ordered-dead"]).config("share.auto.offset.reset", "earliest");
    queue.admin.create_queue(again).await?;
    assert_eq!(queue.move_back(sqs).await?["Status"], "COMPLETED");
    accept("trimmed").await?;
    accept("kept").await?;
    queue.until_counts([0; 4]).await
}

/// The maker of a queue with the old name may have no right to read the old topic.
async fn move_passes_over_a_namesake(client: &Client, sqs: &SqsClient) -> Result<()> {
    let queue = Queue::with_letters(client, "salaries", &[]).await?;
    queue.kill(queue.record("secret")).await?;
    queue.admin.delete_queue("salaries").await?;
    queue
        .admin
        .create_topic(NewTopic::new("public").partitions(1))
        .await?;
    queue
        .admin
        .create_queue(NewQueue::new("salaries", ["public"]).dead_letters("salaries-dead"))
        .await?;
    assert_eq!(queue.move_back(sqs).await?["Status"], "FAILED");
    assert_eq!(queue.end_of("public").await?, 0);
    Ok(())
}

async fn move_reaches_a_queue_that_was_created_again(client: &Client, sqs: &SqsClient) -> Result<()> {
    let old = Queue::with_letters(client, "again", &[]).await?;
    old.kill(old.record("letter")).await?;
    old.admin.delete_topic("again").await?;
    for result in dry_and_real(&old, v1::RedriveRequest::default()).await {
        ensure!(
            result.as_ref().is_err_and(|text| text.contains("topic restore")),
            "{result:?}"
        );
    }
    old.admin.delete_queue("again").await?;
    let new = Queue::with_letters(client, "again", &[]).await?;
    let task = new.move_back(sqs).await?;
    ensure!(task["Status"] == "COMPLETED", "{task}");
    assert_eq!(
        new.next(HOUR).await?.record.value.as_deref(),
        Some(&b"letter"[..])
    );
    Ok(())
}

async fn circle_without_a_worker_stops_and_loses_nothing(client: &Client) -> Result<()> {
    let ttl = [("share.message.ttl.ms", "1")];
    let (ping, pong) = (
        Queue::create(client, "ping", &ttl).await?,
        Queue::create(client, "pong", &ttl).await?,
    );
    for (from, to) in [("ping", "pong"), ("pong", "ping")] {
        let change = queue_setting("errors.deadletterqueue.topic.name", to);
        ping.admin.tools().alter_queue(from, change).await?;
    }
    ping.send(&["ball"]).await?;
    wait::until("the circle to be named", TIMEOUT, async || {
        let summary = pong.admin.tools().queue_summary("pong").await?;
        ensure!(
            format!("{:?}", summary.hindrance).contains("in a circle"),
            "{summary:?}"
        );
        Ok(())
    })
    .await?;
    pong.until_counts([0, 0, 0, 1]).await?;
    assert_eq!((ping.end_of("ping").await?, ping.end_of("pong").await?), (1, 1));
    Ok(())
}

/// Returns the counts of a dry run and of its redrive, or their errors.
async fn dry_and_real(
    queue: &Queue,
    mut redrive: v1::RedriveRequest,
) -> Vec<Result<(u64, u64, u64), String>> {
    let mut both = Vec::new();
    for preview in [true, false] {
        redrive.preview = preview;
        let counts = queue
            .admin
            .tools()
            .dead_letters(queue.name)
            .redrive(&redrive, |_| ())
            .await;
        both.push(
            counts
                .map(|it| (it.changed, it.gone, it.held))
                .map_err(|error| error.to_string()),
        );
    }
    both
}

async fn dry_run_counts_only_what_the_redrive_takes(client: &Client) -> Result<()> {
    let queue = Queue::with_letters(client, "dry", &[]).await?;
    queue.kill(queue.record("taken").header("kind", "new")).await?;
    queue.kill(queue.record("filtered")).await?;
    trim(client, "dry", 2).await?;
    let filter = queue_setting("share.filter.headers", "kind=new");
    queue.admin.tools().alter_queue("dry", filter).await?;
    let republish = v1::RedriveRequest {
        republish: true,
        ..v1::RedriveRequest::default()
    };
    assert_eq!(
        dry_and_real(&queue, republish).await,
        [Ok((1, 1, 0)), Ok((1, 1, 0))]
    );
    Ok(())
}

async fn dry_run_counts_the_room_of_all_its_steps(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "narrow", &[("share.message.ttl.ms", "1")]).await?;
    queue
        .producer
        .send_all_at(vec![queue.record("dead"); 300], 0)
        .await?;
    queue.until_counts([0, 0, 0, 300]).await?;
    let limit = v1::AlterQueueRequest {
        remove: vec!["share.message.ttl.ms".into()],
        ..queue_setting("share.max.length", "250")
    };
    queue.admin.tools().alter_queue("narrow", limit).await?;
    for result in dry_and_real(&queue, v1::RedriveRequest::default()).await {
        ensure!(
            result.as_ref().is_err_and(|text| text.contains("has no room")),
            "{result:?}"
        );
    }
    Ok(())
}

/// The forgeries are exact copies of a real dead letter that was discarded.
async fn forged_letters(client: &Client, sqs: &SqsClient) -> Result<()> {
    let queue = Queue::with_letters(client, "forged", &[]).await?;
    queue.kill(queue.record("discarded")).await?;
    let letters = Queue {
        name: "forged-dead",
        admin: client.admin(),
        producer: queue.producer.clone(),
    };
    let real = letters.next(HOUR).await?;
    letters.acknowledge(&real.receipt, Outcome::Accept).await?;
    let headers = real
        .record
        .headers
        .iter()
        .map(|header| (header.key_text(), header.value));
    for codec in [Compression::None, Compression::Zstd] {
        let copy = headers
            .clone()
            .fold(letters.record("discarded"), |copy, (key, value)| {
                copy.header(key, value.unwrap_or_default())
            });
        client
            .producer()
            .compression(codec)
            .build()
            .await?
            .send(copy)
            .await?;
    }
    let republish = v1::RedriveRequest {
        republish: true,
        ..v1::RedriveRequest::default()
    };
    assert_eq!(
        queue
            .admin
            .tools()
            .dead_letters("forged")
            .redrive(&republish, |_| ())
            .await?
            .changed,
        0
    );

    queue.kill(queue.record("real")).await?;
    assert_eq!(queue.move_back(sqs).await?["ApproximateNumberOfMessagesMoved"], 1);
    assert_eq!(queue.next(HOUR).await?.record.offset, 1);
    assert_eq!(queue.poll().await?, []);
    letters.until_counts([2, 0, 0, 0]).await
}

async fn compacted_topic(client: &Client, tidelog: &Program, sqs: &SqsClient) -> Result<()> {
    let queue = Queue::with_letters(client, "people", &[]).await?;
    queue.kill(queue.record("old street")).await?;
    trim(client, "people", 1).await?;
    let redrive = ["queue", "redrive", "people", "--yes", "--republish"];
    refused(&tidelog.run(&redrive[..4])?, 1, &["--republish"])?;
    let compacted = topic_settings([("cleanup.policy", "compact")]);
    queue
        .admin
        .tools()
        .alter_topic_configs("people", compacted)
        .await?;
    for words in [&redrive[..4], &redrive] {
        let output = tidelog.run(words)?;
        refused(&output, 1, &["compacted topic", "--discard"])?;
        ensure!(!stderr(&output).contains("--republish"));
    }
    let task = queue.move_back(sqs).await?;
    ensure!(
        task["FailureReason"].to_string().contains("is compacted"),
        "{task}"
    );
    assert_eq!(queue.end_of("people").await?, 1);
    Ok(())
}

async fn lost_dead_letter_queue(client: &Client, cluster: &Cluster) -> Result<()> {
    let (queue, tidelog) = (
        Queue::with_letters(client, "pay", &[]).await?,
        Program::of(cluster),
    );
    let until_metric = async |count| {
        let line = format!("tidelog_sharegroup_dead_letters{{sharegroup=\"pay\"}} {count}\n");
        wait::until(&line, TIMEOUT, async || {
            ensure!(
                http_get(&cluster.brokers()[0].http_address(), "/metrics")?
                    .1
                    .contains(&line)
            );
            Ok(())
        })
        .await
    };
    queue.kill(queue.record("first")).await?;
    until_metric(1).await?;
    refused(
        &tidelog.run(&["queue", "redrive", "pay-dead", "--yes"])?,
        1,
        &["died: \"pay\""],
    )?;
    tidelog.ok(&["queue", "redrive", "pay", "--yes"])?;
    queue
        .acknowledge(&queue.next(HOUR).await?.receipt, Outcome::Accept)
        .await?;

    queue.admin.delete_queue("pay-dead").await?;
    queue.kill(queue.record("second")).await?;
    until_metric(2).await?;
    until_warning(&tidelog, "queue \"pay\" has unread dead letters").await?;
    tidelog.ok(&["queue", "create", "pay-dead", "--from", "beginning"])?;
    tidelog.ok(&["queue", "redrive", "pay", "--yes"])?;
    assert_eq!(
        queue.next(HOUR).await?.record.offset,
        1,
        "the accepted record does not come again"
    );
    until_metric(0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_end_with_the_owners_right_until_a_take_over() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &[])?;
    secure::certify(&cluster)?;
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await?;
    Queue::with_letters(&connect(&cluster).await?, "pay", &[("share.message.ttl.ms", "1")]).await?;
    cluster.broker(1).stop().await?;
    secure::set_mode(&mut cluster, 1, Mode::Secure);
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await?;
    let (tidelog, client) = (
        secure::admin(&cluster),
        secure::client(&cluster, secure::ADMIN).connect().await?,
    );
    let queue = Queue {
        name: "pay",
        admin: client.admin(),
        producer: client.producer().build().await?,
    };
    until_warning(&tidelog, "queue \"pay\" has no owner").await?;

    let rules = [
        ("read", "topic:pay"),
        ("write", "topic:pay-dead"),
        ("all", "group:pay"),
    ];
    secure::create_user(&cluster, "eve", &rules)?;
    secure::cert(&cluster, &["--user=eve"])?;
    let eve = Program::of(&cluster).with_env("TIDELOG_CERTS", secure::certs(&cluster).join("eve"));
    let take_over = ["queue", "take-over", "pay", "--yes"];
    eve.ok(&take_over)?;
    let stays_dead = async |copied| {
        queue.send(&["secret"]).await?;
        wait::until("a refused copy", TIMEOUT, async || {
            let partition = queue
                .admin
                .tools()
                .describe_queue("pay")
                .await?
                .partitions
                .remove(0);
            ensure!(
                partition
                    .hindrance
                    .is_some_and(|it| it.kind == "dead_letters_stuck")
            );
            Ok(())
        })
        .await?;
        assert_eq!(queue.end_of("pay-dead").await?, copied);
        queue.until_counts([0, 0, 0, 1]).await
    };
    for (copied, (right, topic)) in (0..).zip(&rules[..2]) {
        tidelog.ok(&["acl", "remove", "eve", right, topic])?;
        until_warning(&tidelog, &format!("user eve, lacks the `{right}` right")).await?;
        ensure!(!eve.run(&take_over)?.status.success());
        stays_dead(copied).await?;
        tidelog.ok(&["acl", "add", "eve", right, topic])?;
        queue.until_counts([0; 4]).await?;
    }
    tidelog.ok(&["user", "delete", "eve", "--yes"])?;
    tidelog.ok(&["queue", "alter", "pay", "--attempts", "9"])?;
    until_warning(&tidelog, "user eve, was deleted").await?;
    stays_dead(2).await?;
    tidelog.ok(&take_over)?;
    queue.until_counts([0; 4]).await?;
    assert_eq!(queue.end_of("pay-dead").await?, 3);
    assert_eq!(
        tidelog.json(&["queue", "describe", "pay", "-o", "json"])?["owner"],
        secure::ADMIN
    );
    Ok(())
}
