//! Every confirmed message arrives, waits, or is dropped by a rule that shows.

use anyhow::{Context, Result, ensure};
use futures::FutureExt as _;
use serde_json::json;
use tidelog_amqp::method::QueueDeclare;
use tidelog_amqp::{Content, Method, Properties, Value};
use tidelog_client::{NewQueue, NewTopic};
use tidelog_tests::amqp::client::AmqpClient;
use tidelog_tests::amqp::methods::Flag::{AutoDelete, Durable, Exclusive, Passive};
use tidelog_tests::amqp::methods::{
    DEAD_LETTER_EXCHANGE, ack, bind, cancel, consume, declare, declare_with, delete, prefetch, reject, table,
    text,
};
use tidelog_tests::amqp::{self, connect, stored_bodies};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::steps::backup::{count, run, send};
use tidelog_tests::steps::queues::{self, TIMEOUT, run_all};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_confirmed_message_vanishes() -> Result<()> {
    let mut cluster = amqp::start(1, &[]).await?;
    run_all([
        ("an auto-delete queue", last_rejections(&cluster).boxed_local()),
        ("a late target", late_target(&cluster).boxed_local()),
        ("a late exchange", late_exchange(&cluster).boxed_local()),
        ("a target made anew", target_made_anew(&cluster).boxed_local()),
        ("a deleted queue", deleted_queues_backlog(&cluster).boxed_local()),
        ("another protocol's worker", other_worker(&cluster).boxed_local()),
        ("a missing target", missing_target(&cluster).boxed_local()),
        ("a burst", burst_within_prefetch(&cluster).boxed_local()),
        (
            "publishes behind acks",
            publishes_behind_acks(&cluster).boxed_local(),
        ),
        ("a worker that does not read", busy_worker(&cluster).boxed_local()),
        ("a TTL of 0", burst_that_never_waits(&cluster).boxed_local()),
        ("a successor", successor(&cluster, "drop-head").boxed_local()),
        (
            "a successor at a refusing queue",
            successor(&cluster, "reject-publish").boxed_local(),
        ),
        (
            "a successor's brief messages",
            waiting_successor(&cluster).boxed_local(),
        ),
        ("a late strategy", late_strategy(&cluster).boxed_local()),
        ("a changed TTL", changed_times(&cluster).boxed_local()),
        ("message ids", message_ids(&cluster).boxed_local()),
        (
            "a subscriber's filter",
            subscribers_filter(&cluster).boxed_local(),
        ),
        ("a consumer timeout", consumer_timeout(&cluster).boxed_local()),
    ])
    .await?;
    restarts(&mut cluster).await.context("restarts")
}

fn letters_to(queue: &str) -> Vec<(&str, Value<'_>)> {
    vec![
        (DEAD_LETTER_EXCHANGE, "".into()),
        ("x-dead-letter-routing-key", queue.into()),
    ]
}

fn at_least_once(queue: &str, target: &str) -> Method {
    let mut arguments = letters_to(target);
    arguments.extend([
        ("x-queue-type", "quorum".into()),
        ("x-overflow", "reject-publish".into()),
        ("x-dead-letter-strategy", "at-least-once".into()),
    ]);
    declare_with(queue, Durable, &arguments)
}

async fn burst(client: &mut AmqpClient, queue: &str, count: u32) -> Result<()> {
    for number in 0..count {
        client.publish("", queue, &text(number.to_string())).await?;
    }
    client.until_unconfirmed(0).await?;
    ensure!(client.inbox.nacks == 0, "{} nacks", client.inbox.nacks);
    Ok(())
}

async fn reject_one(client: &mut AmqpClient, queue: &str) -> Result<()> {
    client.put("", queue, "dead").await?;
    let tag = client.take(queue).await?.tag;
    client.call(reject(tag)).await.map(drop)
}

async fn until_gone(cluster: &Cluster, queue: &str) -> Result<()> {
    let admin = queues::connect(cluster).await?.admin();
    wait::until("the queue's end", TIMEOUT, async || {
        ensure!(
            admin.tools().describe_queue(queue).await.is_err() && admin.describe_topic(queue).await.is_err()
        );
        Ok(())
    })
    .await
}

async fn last_rejections(cluster: &Cluster) -> Result<()> {
    let mut worker = connect(cluster, 1).await?;
    worker
        .call_all([
            declare("failed", Durable),
            declare_with("events", AutoDelete, &letters_to("failed")),
            consume("events"),
        ])
        .await?;
    burst(&mut worker, "events", 300).await?;
    for _ in 0..300 {
        let tag = worker.delivery().await?.tag;
        worker.send(reject(tag)).await?;
    }
    worker.close().await?;
    until_gone(cluster, "events").await?;
    assert_eq!(connect(cluster, 1).await?.counts("failed").await?, (300, 0));
    Ok(())
}

/// The declared strategy takes effect with an exchange that the operator sets.
async fn late_exchange(cluster: &Cluster) -> Result<()> {
    let mut worker = connect(cluster, 1).await?;
    let arguments = [
        ("x-queue-type", "quorum".into()),
        ("x-overflow", "reject-publish".into()),
        ("x-dead-letter-strategy", "at-least-once".into()),
    ];
    worker.call(declare_with("policed", Durable, &arguments)).await?;
    run(cluster, "exchange create policy --type fanout")?;
    run(
        cluster,
        "queue alter policed -c errors.deadletterqueue.exchange=policy",
    )?;
    reject_one(&mut worker, "policed").await?;
    worker
        .call_all([declare("later", Durable), bind("policy", "later", "")])
        .await?;
    assert_eq!(worker.take("later").await?.text(), "dead");
    Ok(())
}

/// A queue that exists gets the strategy of a further declaration.
async fn late_strategy(cluster: &Cluster) -> Result<()> {
    let (mut worker, mut arguments) = (connect(cluster, 1).await?, letters_to("awaited"));
    arguments.push(("x-overflow", "reject-publish".into()));
    worker
        .call_all([
            declare_with("older", Durable, &arguments),
            at_least_once("older", "awaited"),
        ])
        .await?;
    ensure!(run(cluster, "queue describe older -o json")?.contains("at-least-once"));
    reject_one(&mut worker, "older").await?;
    worker.call(declare("awaited", Durable)).await?;
    assert_eq!(worker.take("awaited").await?.text(), "dead");
    Ok(())
}

async fn changed_times(cluster: &Cluster) -> Result<()> {
    let mut worker = connect(cluster, 1).await?;
    worker
        .call_all([
            declare("overdue", Durable),
            declare_with("timed", Durable, &letters_to("overdue")),
        ])
        .await?;
    run(cluster, "queue alter timed --delay 1d")?;
    burst(&mut worker, "timed", 2).await?;
    assert_eq!(worker.counts("timed").await?, (0, 0));
    run(cluster, "queue alter timed --delay 0s")?;
    assert_eq!(worker.take("timed").await?.text(), "0");
    run(cluster, "queue alter timed --ttl 100ms")?;
    assert_eq!(worker.take("overdue").await?.text(), "1");
    Ok(())
}

async fn target_made_anew(cluster: &Cluster) -> Result<()> {
    let mut worker = connect(cluster, 1).await?;
    run(cluster, "topic create jobs-letters")?;
    run(
        cluster,
        "queue create jobs -c errors.deadletterqueue.topic.name=jobs-letters",
    )?;
    reject_one(&mut worker, "jobs").await?;
    wait::until("the letter", TIMEOUT, async || {
        ensure!(count(cluster, "jobs-letters")? == 1);
        Ok(())
    })
    .await?;
    run(cluster, "queue create jobs-letters -t jobs-letters")?;
    assert_eq!(worker.take("jobs-letters").await?.text(), "dead");
    Ok(())
}

/// The backlog that a queue held outlasts that queue. An unheld topic shows that retention ran.
async fn deleted_queues_backlog(cluster: &Cluster) -> Result<()> {
    let mut worker = connect(cluster, 1).await?;
    worker.call(declare("held", Durable)).await?;
    run(cluster, "topic create unheld --partitions 1")?;
    burst(&mut worker, "held", 20).await?;
    for topic in ["held", "unheld"] {
        run(cluster, &format!("topic alter {topic} -c retention.ms=1000"))?;
    }
    run(cluster, "queue delete held --yes")?;
    // The second round has a new queue, which starts at the end.
    for _ in 0..2 {
        send(&queues::connect(cluster).await?, "unheld", 0..1).await?;
        wait::until("retention", TIMEOUT, async || {
            ensure!(count(cluster, "unheld")? == 0);
            Ok(())
        })
        .await?;
        assert_eq!(count(cluster, "held")?, 20);
        run(cluster, "queue create held --from latest --if-not-exists")?;
    }
    Ok(())
}

/// A queue that was declared later, and has no worker, shows that the time has passed.
async fn other_worker(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    let expiring = |queue, ms| declare_with(queue, Durable, &[("x-expires", Value::Integer(ms))]);
    client.call(expiring("worked", 4000)).await?;
    burst(&mut client, "worked", 2).await?;
    let worker = queues::connect(cluster).await?.queue("worked").build().await?;
    let job = worker.recv().await?;
    client.call(expiring("idle", 6000)).await?;
    until_gone(cluster, "idle").await?;
    job.accept().await?;
    Ok(worker.recv().await?.accept().await?)
}

/// Letters outlast a deletion, a new declaration, and a target that is missing and then full.
async fn late_target(cluster: &Cluster) -> Result<()> {
    let mut worker = connect(cluster, 1).await?;
    for _ in 0..2 {
        worker.call(at_least_once("retry", "work")).await?;
        assert_eq!(worker.counts("retry").await?, (0, 0));
        reject_one(&mut worker, "retry").await?;
        worker.put("", "retry", "alive").await?;
        worker.call(delete("retry")).await?;
        ensure!(!worker.offer("", "retry", "late").await?);
        assert_eq!(worker.refusal(declare("retry", Passive)).await?.code, 404);
    }
    let short = [
        ("x-max-length", Value::Integer(1)),
        ("x-overflow", "reject-publish".into()),
    ];
    worker.call(declare_with("work", Durable, &short)).await?;
    for _ in 0..2 {
        assert_eq!(worker.take("work").await?.text(), "dead");
    }
    until_gone(cluster, "retry").await?;
    wait::until("the count of the live messages", TIMEOUT, async || {
        ensure!(cluster.brokers()[0].metric("tidelog_deleted_queue_records_total")? >= 2);
        Ok(())
    })
    .await
}

async fn missing_target(cluster: &Cluster) -> Result<()> {
    let (mut worker, admin) = (
        connect(cluster, 1).await?,
        queues::connect(cluster).await?.admin(),
    );
    for (queue, flag) in [("careless", Durable), ("fleeting", Exclusive)] {
        worker
            .call(declare_with(queue, flag, &letters_to("nowhere")))
            .await?;
        reject_one(&mut worker, queue).await?;
    }
    wait::until("the warnings", TIMEOUT, async || {
        let output = Program::of(cluster).run(&["cluster", "health"])?;
        let shown = stderr(&output) + &String::from_utf8(output.stdout)?;
        ensure!(
            output.status.success()
                && shown.contains("queue \"fleeting\" has lost 1 record")
                && shown.contains("no queue took them"),
            "{shown}"
        );
        Ok(())
    })
    .await?;
    assert!(admin.tools().describe_queue("careless").await?.dropped.is_empty());
    run(cluster, "queue redrive careless --yes")?;
    let tag = worker.take("careless").await?.tag;
    worker.send(reject(tag)).await?;
    worker.call(delete("careless")).await?;
    wait::until("the queue's end", TIMEOUT, async || {
        ensure!(admin.tools().describe_queue("careless").await.is_err());
        Ok(())
    })
    .await
}

async fn burst_that_never_waits(cluster: &Cluster) -> Result<()> {
    let instant = [
        ("x-message-ttl", Value::Integer(0)),
        ("x-max-length", Value::Integer(1)),
        ("x-overflow", "reject-publish".into()),
    ];
    for (queue, flag) in [("instant", Durable), ("own-instant", Exclusive)] {
        let mut client = connect(cluster, 1).await?;
        client.call(declare_with(queue, flag, &instant)).await?;
        burst(&mut client, queue, 200).await?;
    }
    Ok(())
}

async fn burst_within_prefetch(cluster: &Cluster) -> Result<()> {
    for (flag, overflow) in [Durable, Exclusive]
        .map(|flag| [(flag, "drop-head"), (flag, "reject-publish")])
        .concat()
    {
        let (mut worker, queue) = (connect(cluster, 1).await?, format!("{flag:?}-{overflow}"));
        let short = [
            ("x-max-length", Value::Integer(2)),
            ("x-overflow", overflow.into()),
        ];
        worker
            .call_all([declare_with(&queue, flag, &short), prefetch(200), consume(&queue)])
            .await?;
        burst(&mut worker, &queue, 200).await?;
        for number in 0..200 {
            assert_eq!(worker.delivery().await?.text(), number.to_string(), "{queue}");
        }
    }
    Ok(())
}

/// A large message of one queue fills the socket, for longer than a queue remembers a credit.
async fn busy_worker(cluster: &Cluster) -> Result<()> {
    let (mut worker, mut sender) = (connect(cluster, 1).await?, connect(cluster, 1).await?);
    let (ttl, length) = ("x-message-ttl", "x-max-length");
    sender
        .call_all([
            declare("busy.files", Durable),
            declare_with("busy.brief", Durable, &[(ttl, Value::Integer(1000))]),
            declare_with("busy.short", Durable, &[(length, Value::Integer(1))]),
            declare("busy.late", Durable),
            declare_with(
                "busy.timer",
                Durable,
                &[
                    (ttl, Value::Integer(8000)),
                    (DEAD_LETTER_EXCHANGE, "".into()),
                    ("x-dead-letter-routing-key", "busy.late".into()),
                ],
            ),
        ])
        .await?;
    worker.call(prefetch(20)).await?;
    worker
        .call_all(["busy.files", "busy.brief", "busy.short"].map(consume))
        .await?;
    sender.put("", "busy.files", &"x".repeat(15_000_000)).await?;
    for _ in 0..2 {
        burst(&mut sender, "busy.brief", 3).await?;
        burst(&mut sender, "busy.short", 3).await?;
        sender.put("", "busy.timer", "").await?;
        sender.take("busy.late").await?;
    }
    for _ in 0..13 {
        worker.delivery().await?;
    }
    Ok(())
}

async fn publishes_behind_acks(cluster: &Cluster) -> Result<()> {
    let mut worker = connect(cluster, 1).await?;
    let queue = declare_with("refilled", Durable, &[("x-max-length", Value::Integer(2))]);
    worker
        .call_all([queue, prefetch(10), consume("refilled")])
        .await?;
    for _ in 0..10 {
        burst(&mut worker, "refilled", 10).await?;
        let mut acks = Vec::new();
        for number in 0..10 {
            let message = worker.delivery().await?;
            assert_eq!(message.text(), number.to_string());
            acks.push(ack(message.tag));
        }
        for method in acks {
            worker.send(method).await?;
        }
    }
    Ok(())
}

/// The next single active consumer's room counts, although its predecessor still holds a message.
/// The queue has the name of its `x-overflow`.
async fn successor(cluster: &Cluster, overflow: &str) -> Result<()> {
    let (mut old, mut new) = (connect(cluster, 1).await?, connect(cluster, 1).await?);
    let arguments = [
        ("x-single-active-consumer", Value::Bool(true)),
        ("x-max-length", Value::Integer(2)),
        ("x-overflow", overflow.into()),
    ];
    old.call_all([declare_with(overflow, Durable, &arguments), consume(overflow)])
        .await?;
    new.call(consume(overflow)).await?;
    old.put("", overflow, "long").await?;
    old.delivery().await?;
    old.call(cancel(overflow)).await?;
    burst(&mut old, overflow, 50).await?;
    for number in 0..50 {
        assert_eq!(new.delivery().await?.text(), number.to_string());
    }
    Ok(())
}

async fn waiting_successor(cluster: &Cluster) -> Result<()> {
    let (mut old, mut new) = (connect(cluster, 1).await?, connect(cluster, 1).await?);
    let single = declare_with(
        "heir",
        Durable,
        &[("x-single-active-consumer", Value::Bool(true))],
    );
    old.call_all([single, consume("heir")]).await?;
    new.call(consume("heir")).await?;
    old.put("", "heir", "long").await?;
    old.delivery().await?;
    old.call(cancel("heir")).await?;
    // The queue itself spares messages for the first seconds after a hand-over.
    let timer = [
        ("x-message-ttl", Value::Integer(6000)),
        (DEAD_LETTER_EXCHANGE, "".into()),
        ("x-dead-letter-routing-key", "heir.late".into()),
    ];
    old.call_all([
        declare("heir.late", Durable),
        declare_with("heir.timer", Durable, &timer),
    ])
    .await?;
    old.put("", "heir.timer", "").await?;
    old.take("heir.late").await?;
    let properties = Properties {
        expiration: Some(b"50"),
        ..Properties::default()
    }
    .encode();
    old.publish(
        "",
        "heir",
        &Content {
            properties,
            ..text("brief")
        },
    )
    .await?;
    assert_eq!(new.delivery().await?.text(), "brief");
    Ok(())
}

/// A resent message is left out, but its own dead letter is not.
async fn message_ids(cluster: &Cluster) -> Result<()> {
    let (mut worker, client) = (connect(cluster, 1).await?, queues::connect(cluster).await?);
    client
        .admin()
        .create_topic(
            NewTopic::new("once")
                .partitions(1)
                .config("message.id.window.ms", "3600000"),
        )
        .await?;
    worker
        .call(declare_with("once", Durable, &letters_to("once")))
        .await?;
    let headers = table(&[("tidelog.message-id", "p1".into())]);
    let properties = Properties {
        headers: Some(headers.view()),
        ..Properties::default()
    }
    .encode();
    let message = Content {
        properties,
        ..text("id")
    };
    for _ in 0..2 {
        worker.publish("", "once", &message).await?;
        worker.put("", "once", "plain").await?;
    }
    assert_eq!(stored_bodies(&client, "once").await?, ["id", "plain", "plain"]);
    let tag = worker.take("once").await?.tag;
    worker.call(reject(tag)).await?;
    for body in ["plain", "plain", "id"] {
        assert_eq!(worker.take("once").await?.text(), body);
    }
    Ok(())
}

async fn subscribers_filter(cluster: &Cluster) -> Result<()> {
    let (mut sender, admin) = (
        connect(cluster, 1).await?,
        queues::connect(cluster).await?.admin(),
    );
    admin
        .create_queue(NewQueue::with_own_topic("europe").config("share.filter.subjects", "eu"))
        .await?;
    sender.call(bind("amq.fanout", "europe", "")).await?;
    ensure!(!sender.offer("amq.fanout", "us", "m").await? && sender.offer("amq.fanout", "eu", "m").await?);
    Ok(())
}

async fn consumer_timeout(cluster: &Cluster) -> Result<()> {
    let mut worker = connect(cluster, 1).await?;
    worker
        .call(declare_with(
            "hung",
            Durable,
            &[("x-consumer-timeout", Value::Integer(1))],
        ))
        .await?;
    worker.put("", "hung", "m").await?;
    worker.take("hung").await?;
    assert_eq!(worker.closure().await?.code, 406);
    ensure!(connect(cluster, 1).await?.take("hung").await?.redelivered);
    Ok(())
}

/// A durable auto-delete queue and a deleted queue's letter outlast a stop and a crash.
async fn restarts(cluster: &mut Cluster) -> Result<()> {
    let mut worker = connect(cluster, 1).await?;
    let lasting = QueueDeclare {
        queue: "lasting".to_owned(),
        durable: true,
        auto_delete: true,
        ..QueueDeclare::default()
    };
    worker
        .call_all([Method::QueueDeclare(lasting), at_least_once("debtor", "creditor")])
        .await?;
    reject_one(&mut worker, "debtor").await?;
    worker.call(delete("debtor")).await?;
    queues::connect(cluster)
        .await?
        .admin()
        .delete_topic("debtor")
        .await?;
    for is_orderly in [true, false] {
        worker.call_all([prefetch(1), consume("lasting")]).await?;
        burst(&mut worker, "lasting", 2).await?;
        if is_orderly {
            cluster.broker(1).stop().await?;
        } else {
            cluster.kill_all()?;
        }
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
        worker = connect(cluster, 1).await?;
        worker.take("lasting").await?;
    }
    worker
        .call_all([
            consume("lasting"),
            cancel("lasting"),
            declare("creditor", Durable),
        ])
        .await?;
    queues::connect(cluster)
        .await?
        .admin()
        .restore_topic("debtor", None)
        .await?;
    assert_eq!(worker.take("creditor").await?.text(), "dead");
    until_gone(cluster, "debtor").await?;
    until_gone(cluster, "lasting").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exclusive_queue_at_its_memory_limit_shows_in_health() -> Result<()> {
    let cluster = amqp::start(1, &[]).await?;
    let (mut owner, mut sender) = (connect(&cluster, 1).await?, connect(&cluster, 1).await?);
    owner.call(declare("mine", Exclusive)).await?;
    let body = text("x".repeat(8_000_000));
    for _ in 0..12 {
        sender.publish("", "mine", &body).await?;
        sender.until_unconfirmed(0).await?;
    }
    assert_eq!(owner.closure().await?.code, 506);
    wait::until("the warning", TIMEOUT, async || {
        let warnings = stderr(&Program::of(&cluster).run(&["cluster", "health"])?);
        ensure!(warnings.contains("took too much memory"), "{warnings}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timer_ignores_a_timestamp_and_backlog_of_a_deleted_topic_shows() -> Result<()> {
    let cluster = amqp::start(1, &[]).await?;
    let (tidelog, mut client) = (Program::of(&cluster), connect(&cluster, 1).await?);
    let timer = [
        ("x-message-ttl", Value::Integer(5000)),
        (DEAD_LETTER_EXCHANGE, "amq.direct".into()),
    ];
    client
        .call_all([
            declare_with("timer", Durable, &timer),
            declare("brief", AutoDelete),
            consume("brief"),
        ])
        .await?;
    let soon_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis() as u64 + 1_800_000;
    let early = json!({"value": "", "timestamp": soon_ms});
    Api::of(&cluster.brokers()[0]).post("queues/timer/messages", &early)?;
    client.put("", "brief", "held").await?;
    client.delivery().await?;
    tidelog.ok(&["topic", "delete", "brief", "--yes"])?;
    wait::until("the warning and the log line", TIMEOUT, async || {
        let warnings = stderr(&tidelog.run(&["cluster", "health"])?);
        ensure!(warnings.contains("no queue took them"), "{warnings}");
        let log = cluster.brokers()[0].log_tail();
        ensure!(log.contains("dropped its unfinished records"), "{log}");
        Ok(())
    })
    .await
}
