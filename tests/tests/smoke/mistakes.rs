//! Mistakes that a broker refuses or survives with its default settings.

use anyhow::{Context, Result, ensure};
use futures::FutureExt as _;
use serde_json::json;
use tidelog_amqp::method::Publish;
use tidelog_amqp::{Method, Properties, Value};
use tidelog_client::{Client, ErrorCode, NewTopic, Record};
use tidelog_tests::amqp::client::{AmqpClient, Login};
use tidelog_tests::amqp::methods::Flag::{AutoDelete, Durable};
use tidelog_tests::amqp::methods::{
    DEAD_LETTER_EXCHANGE, bind, cancel, consume, declare, declare_with, exchange, get, reject, text,
};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::Program;
use tidelog_tests::sqs::client::{SqsClient, arn, topic_arn, url};
use tidelog_tests::steps::queues::{Queue, TIMEOUT, connect, run_all};
use tidelog_tests::steps::schemas::words;
use tidelog_tests::{amqp, sqs, wait};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_name_or_header_passes_for_another() -> Result<()> {
    let cluster = &amqp::start(1, &sqs::LISTEN).await?;
    let (client, sqs) = (&connect(cluster).await?, &SqsClient::of(cluster)?);
    amqp::connect(cluster, 1).await?.close().await?;
    run_all([
        ("misspelt vhost", misspelt_vhost(cluster).boxed_local()),
        ("two vhosts", namesakes_of_two_vhosts(cluster).boxed_local()),
        ("two accounts", namesakes_of_two_accounts(sqs).boxed_local()),
        (
            "subscription",
            subscription_returns_to_a_topic_that_stayed(client, sqs).boxed_local(),
        ),
        (
            "SQS's retention",
            durable_declaration_of_an_sqs_queue(cluster, sqs).boxed_local(),
        ),
        ("user-id", forged_user(cluster, client).boxed_local()),
        ("message ids", unchecked_ids(client).boxed_local()),
        ("old times", time_before_1970(client).boxed_local()),
    ])
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_goes_without_a_choice() -> Result<()> {
    let cluster = &amqp::start(1, &sqs::LISTEN).await?;
    let (client, tidelog) = (&connect(cluster).await?, &Program::of(cluster));
    group_keeps_a_temporary_topic(cluster, tidelog)
        .await
        .context("group")?;
    letter_in_a_circle(cluster, client).await.context("circle")?;
    second_death(cluster, client, tidelog)
        .await
        .context("second death")?;
    second_dead_letter_queue(tidelog, &SqsClient::of(cluster)?)
        .await
        .context("second dead-letter queue")?;
    costly_filter(&SqsClient::of(cluster)?).await.context("filter")
}

async fn open(cluster: &Cluster, vhost: &str) -> Result<AmqpClient> {
    AmqpClient::open_in(vhost, &amqp::address(&cluster.brokers()[0])?, None, Login::GUEST).await
}

async fn until_dead(client: &Client, name: &'static str, dead: u64) -> Result<()> {
    let (admin, producer) = (client.admin(), client.producer().build().await?);
    let queue = Queue {
        name,
        admin,
        producer,
    };
    queue.until_counts([0, 0, 0, dead]).await
}

async fn misspelt_vhost(cluster: &Cluster) -> Result<()> {
    let unroutable = Method::BasicPublish(Publish {
        exchange: String::new(),
        routing_key: "none".to_owned(),
        mandatory: false,
        immediate: false,
    });
    let mut right = open(cluster, "shop").await?;
    right.call(declare("orders", Durable)).await?;
    right.write(&unroutable, &text("dropped")).await?;
    right.put("", "orders", "taken").await?;
    // A vhost may have only built-in exchanges, whose subscribers come and go.
    let mut sensor = open(cluster, "sensors").await?;
    let Method::BasicPublish(to_queue) = &unroutable else {
        anyhow::bail!("no publish");
    };
    let to_all = Publish {
        exchange: "amq.topic".to_owned(),
        ..to_queue.clone()
    };
    sensor
        .write(&Method::BasicPublish(to_all), &text("unheard"))
        .await?;
    ensure!(!sensor.offer("amq.topic", "heat", "returned").await?);
    let mut wrong = open(cluster, "shpo").await?;
    ensure!(!wrong.offer("", "orders", "returned").await?);
    wrong.write(&unroutable, &text("refused")).await?;
    let closure = wrong.closure().await?;
    ensure!(
        closure.code == 404 && closure.text.contains("vhost 'shpo' has no queue"),
        "{closure}"
    );
    Ok(())
}

async fn namesakes_of_two_vhosts(cluster: &Cluster) -> Result<()> {
    let (mut mail, mut root) = (open(cluster, "mail").await?, open(cluster, "/").await?);
    mail.call_all([declare("send", Durable), exchange("news", "fanout")])
        .await?;
    for second in [declare("mail.send", Durable), exchange("mail.news", "fanout")] {
        let closure = root.refusal(second).await?;
        ensure!(
            closure.code == 406 && closure.text.contains("in vhost 'mail'"),
            "{closure}"
        );
    }
    assert_eq!(root.counts("mail.send").await?, (0, 0));
    Ok(())
}

async fn namesakes_of_two_accounts(sqs: &SqsClient) -> Result<()> {
    sqs.call("CreateQueue", &json!({"QueueName": "jobs"})).await?;
    let send = async |account: &str| {
        let url = format!("https://sqs.example/{account}/jobs");
        sqs.call("SendMessage", &json!({"QueueUrl": url, "MessageBody": "a"}))
            .await
    };
    for account in ["111111111111", "000000000000", "111111111111"] {
        send(account).await?;
    }
    let error = send("222222222222").await.err().context("no refusal")?;
    ensure!(
        format!("{error:#}").contains("in use for account 111111111111"),
        "{error:#}"
    );
    let change =
        json!({"QueueUrl": "https://sqs.example/222222222222/jobs", "Attributes": {"DelaySeconds": "0"}});
    sqs.call("SetQueueAttributes", &change).await?;
    send("222222222222").await?;
    Ok(())
}

async fn subscription_returns_to_a_topic_that_stayed(client: &Client, sqs: &SqsClient) -> Result<()> {
    let new = json!({"QueueName": "replaced"});
    sqs.sns("CreateTopic", &[("Name", "events")]).await?;
    sqs.call("CreateQueue", &new).await?;
    sqs.subscribe("events", "replaced", &[]).await?;
    client.admin().delete_queue("replaced").await?;
    sqs.call("CreateQueue", &new).await?;
    sqs.sns("Publish", &[("TopicArn", &topic_arn("events")), ("Message", "a")])
        .await?;
    let received = sqs
        .call("ReceiveMessage", &json!({"QueueUrl": url("replaced")}))
        .await?;
    ensure!(received["Messages"][0].is_object(), "{received}");
    Ok(())
}

async fn durable_declaration_of_an_sqs_queue(cluster: &Cluster, sqs: &SqsClient) -> Result<()> {
    sqs.call("CreateQueue", &json!({"QueueName": "mixed"})).await?;
    let mut sender = open(cluster, "/").await?;
    let closure = sender.refusal(declare("mixed", Durable)).await?;
    ensure!(closure.text.contains("MessageRetentionPeriod"), "{closure}");
    Program::of(cluster).ok(&words("queue alter mixed --hold"))?;
    sender.declare("mixed", Durable).await.map(drop)
}

/// Only a user knows whether the letters in a topic that has outlasted its queue are finished.
async fn second_dead_letter_queue(tidelog: &Program, sqs: &SqsClient) -> Result<()> {
    tidelog.ok(&words("queue create mails --dead-letters undelivered"))?;
    tidelog.ok(&words("queue send undelivered old"))?;
    tidelog.ok(&words("queue delete undelivered --yes"))?;
    for line in [
        "queue create undelivered",
        "queue alter mails --dead-letters undelivered",
    ] {
        let shown = String::from_utf8(tidelog.run(&words(line))?.stderr)?;
        ensure!(shown.contains("--from beginning"), "{line}: {shown}");
    }
    let created = sqs
        .call("CreateQueue", &json!({"QueueName": "undelivered"}))
        .await;
    let error = created.err().context("no refusal")?;
    ensure!(format!("{error:#}").contains("may have finished"), "{error:#}");
    tidelog.ok(&words("queue create undelivered --from beginning"))?;
    ensure!(tidelog.ok(&words("queue peek undelivered"))?.contains("old"));
    Ok(())
}

async fn forged_user(cluster: &Cluster, client: &Client) -> Result<()> {
    let mut worker = open(cluster, "/").await?;
    worker.call(declare("signed", Durable)).await?;
    let forged = Properties {
        user_id: Some(b"admin"),
        app_id: Some(b"shop"),
        ..Properties::default()
    };
    let record = Record::to("signed")
        .value("a")
        .header("amqp.properties", forged.encode());
    client.producer().build().await?.send(record).await?;
    let content = worker.take("signed").await?.content;
    let properties = content.properties();
    assert_eq!((properties.user_id, properties.app_id), (None, forged.app_id));
    Ok(())
}

async fn unchecked_ids(client: &Client) -> Result<()> {
    let topic = NewTopic::new("refunds").config("message.id.window.ms", "60000");
    client.admin().create_topic(topic).await?;
    let (producer, record) = (client.producer().build().await?, Record::to("refunds").value("5"));
    let error = producer.send(record.clone().message_id("r1")).await.err();
    assert_eq!(
        error.and_then(|error| error.code()),
        Some(ErrorCode::InvalidRecord)
    );
    producer.send(record.clone()).await?;
    ensure!(!producer.send_once(record.message_id("r1")).await?.is_duplicate);
    Ok(())
}

async fn time_before_1970(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "births", &[("share.message.ttl.ms", "3600000")]).await?;
    let born_ms = -315_619_200_000;
    queue
        .producer
        .send(Record::to("births").timestamp_ms(born_ms))
        .await?;
    assert_eq!(queue.next(TIMEOUT).await?.record.timestamp_ms, born_ms);
    Ok(())
}

async fn group_keeps_a_temporary_topic(cluster: &Cluster, tidelog: &Program) -> Result<()> {
    let mut owner = open(cluster, "/").await?;
    owner.call(declare("ticks", AutoDelete)).await?;
    for body in ["first", "second"] {
        owner.put("", "ticks", body).await?;
    }
    assert_eq!(
        tidelog
            .ok(&words("consume ticks --group audit -n 1"))?
            .trim_end()
            .rsplit('\t')
            .next(),
        Some("first")
    );
    let Method::BasicConsumeOk(tag) = owner.call(consume("ticks")).await?.method else {
        anyhow::bail!("no consumer");
    };
    owner.call(cancel(&tag)).await?;
    wait::until("the queue's end", TIMEOUT, async || {
        ensure!(!tidelog.ok(&words("queue list"))?.contains("ticks"));
        Ok(())
    })
    .await?;
    ensure!(
        tidelog
            .ok(&words("consume ticks --group audit --until-end"))?
            .contains("second")
    );
    assert_eq!(owner.declare("ticks", AutoDelete).await?.message_count, 0);
    Ok(())
}

async fn letter_in_a_circle(cluster: &Cluster, client: &Client) -> Result<()> {
    let mut sender = open(cluster, "/").await?;
    let arguments = [
        ("x-message-ttl", Value::Integer(50)),
        (DEAD_LETTER_EXCHANGE, "".into()),
    ];
    sender.call(declare_with("loop", Durable, &arguments)).await?;
    sender.put("", "loop", "kept").await?;
    wait::until("a warning", TIMEOUT, async || {
        let output = Program::of(cluster).run(&words("cluster health"))?;
        let warnings = String::from_utf8(output.stderr)?;
        ensure!(warnings.contains("\"loop\""), "{warnings}");
        Ok(())
    })
    .await?;
    until_dead(client, "loop", 1).await?;
    let Method::QueueDelete(mut deletion) = amqp::methods::delete("loop") else {
        anyhow::bail!("no deletion");
    };
    deletion.if_empty = true;
    assert_eq!(sender.refusal(Method::QueueDelete(deletion)).await?.code, 406);
    Ok(())
}

/// The first death leaves a debt to the full queue alone, which must not count for the second.
async fn second_death(cluster: &Cluster, client: &Client, tidelog: &Program) -> Result<()> {
    let mut worker = open(cluster, "/").await?;
    let bounded = [
        ("x-max-length", Value::Integer(1)),
        ("x-overflow", "reject-publish".into()),
    ];
    let source = [
        (DEAD_LETTER_EXCHANGE, "failed".into()),
        ("x-dead-letter-strategy", "at-least-once".into()),
        ("x-overflow", "reject-publish".into()),
    ];
    let topology = [
        exchange("failed", "fanout"),
        declare_with("work", Durable, &source),
        declare_with("narrow", Durable, &bounded),
        declare("wide", Durable),
        bind("failed", "narrow", ""),
        bind("failed", "wide", ""),
    ];
    worker.call_all(topology).await?;
    worker.put("", "narrow", "filler").await?;
    worker.put("", "work", "job").await?;
    let mut witness = open(cluster, "/").await?;
    for tag in [1, 2] {
        worker.take("work").await?;
        if tag == 2 {
            // With another number of deliveries, the deaths differ even within one second.
            worker.send(amqp::methods::requeue(tag)).await?;
            worker.take("work").await?;
        }
        worker.send(reject(2 * tag - 1)).await?;
        assert_eq!(witness.take("wide").await?.text(), "job");
        until_dead(client, "work", 1).await?;
        tidelog.ok(&words("queue redrive work --yes"))?;
    }
    ensure!(witness.call(get("wide")).await?.method == Method::BasicGetEmpty);
    Ok(())
}

async fn costly_filter(sqs: &SqsClient) -> Result<()> {
    sqs.sns("CreateTopic", &[("Name", "placed")]).await?;
    for queue in ["picky", "undecided"] {
        sqs.call("CreateQueue", &json!({"QueueName": queue})).await?;
    }
    let others: Vec<_> = (0..300).map(|number| format!("*a*b*{number}")).collect();
    let policy = json!({"store": [{"anything-but": {"wildcard": others}}]}).to_string();
    let terms = [("FilterPolicyScope", "MessageBody"), ("FilterPolicy", &policy)];
    let subscription = sqs.subscribe("placed", "picky", &terms).await?;
    let body = json!({"store": vec!["ab0"; 40_000]}).to_string();
    let publish = async || {
        sqs.sns(
            "Publish",
            &[("TopicArn", &topic_arn("placed")), ("Message", &body)],
        )
        .await
    };
    let error = publish().await.err().context("no refusal")?;
    ensure!(format!("{error:#}").contains("too many comparisons"), "{error:#}");
    let redrive = json!({"deadLetterTargetArn": arn("undecided")}).to_string();
    let change = [
        ("SubscriptionArn", &*subscription),
        ("AttributeName", "RedrivePolicy"),
        ("AttributeValue", &redrive),
    ];
    sqs.sns("SetSubscriptionAttributes", &change).await?;
    publish().await?;
    for (queue, count) in [("picky", 0), ("undecided", 1)] {
        let received = sqs
            .call("ReceiveMessage", &json!({"QueueUrl": url(queue)}))
            .await?;
        assert_eq!(
            received["Messages"].as_array().map_or(0, Vec::len),
            count,
            "{queue}"
        );
    }
    Ok(())
}
