//! An SNS topic gives each subscribed queue its own copy.

use anyhow::{Result, ensure};
use futures::FutureExt as _;
use serde_json::{Value, json};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::sqs::client::{SqsClient, arn, elements, topic_arn, url};
use tidelog_tests::steps::queues::{TIMEOUT, run_all};
use tidelog_tests::{sqs, wait};

const RAW: (&str, &str) = ("RawMessageDelivery", "true");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_copies_each_message_to_its_queues() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &sqs::LISTEN)?;
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await?;
    let (sqs, tidelog) = (&SqsClient::of(&cluster)?, &Program::of(&cluster));
    run_all([
        ("forms and filters", forms_and_filters(sqs).boxed_local()),
        ("FIFO", fifo_batch_is_stored_once_and_in_order(sqs).boxed_local()),
    ])
    .await?;
    // These block while they run commands.
    refused_copy_is_redriven_or_counted(sqs, tidelog).await?;
    full_queue_gives_no_other_a_duplicate(sqs, tidelog).await?;
    operator_sees_topics_and_policies(sqs, tidelog).await
}

async fn create(sqs: &SqsClient, topic: &str, queues: &[&str]) -> Result<()> {
    let is_fifo = |name: &str| name.contains(".fifo").to_string();
    let kind = [
        ("Attributes.entry.1.key", "FifoTopic"),
        ("Attributes.entry.1.value", &is_fifo(topic)),
    ];
    sqs.sns("CreateTopic", &[("Name", topic), kind[0], kind[1]])
        .await?;
    for queue in queues {
        let new = json!({"QueueName": queue, "Attributes": {"FifoQueue": is_fifo(queue)}});
        sqs.call("CreateQueue", &new).await?;
    }
    Ok(())
}

async fn publish(sqs: &SqsClient, topic: &str, body: &str, more: &[(&str, &str)]) -> Result<String> {
    let topic = topic_arn(topic);
    let response = sqs
        .sns(
            "Publish",
            &[&[("TopicArn", &*topic), ("Message", body)], more].concat(),
        )
        .await?;
    Ok(elements(&response, "MessageId").concat())
}

/// Returns up to ten messages. A short poll sees all that are confirmed.
async fn received(sqs: &SqsClient, queue: &str) -> Result<Vec<Value>> {
    let poll = json!({"QueueUrl": url(queue), "MaxNumberOfMessages": 10, "MessageAttributeNames": ["All"]});
    let mut all = Vec::new();
    // A poll may return only some of the messages, but none only if there is none.
    loop {
        let mut response = sqs.call("ReceiveMessage", &poll).await?;
        let more: Vec<Value> = serde_json::from_value(response["Messages"].take()).unwrap_or_default();
        if more.is_empty() {
            return Ok(all);
        }
        all.extend(more);
    }
}

async fn bodies(sqs: &SqsClient, queue: &str) -> Result<Vec<String>> {
    let all = received(sqs, queue).await?;
    Ok(all
        .iter()
        .filter_map(|one| one["Body"].as_str().map(str::to_owned))
        .collect())
}

async fn forms_and_filters(sqs: &SqsClient) -> Result<()> {
    create(sqs, "placed", &["inventory", "payment", "shipping"]).await?;
    let large = ("FilterPolicy", r#"{"total":[{"numeric":[">",100]}]}"#);
    let north = [
        RAW,
        ("FilterPolicy", r#"{"to":{"store":["north"]}}"#),
        ("FilterPolicyScope", "MessageBody"),
    ];
    sqs.subscribe("placed", "inventory", &[RAW]).await?;
    sqs.subscribe("placed", "payment", &[large]).await?;
    let first = sqs.subscribe("placed", "shipping", &north).await?;
    assert_eq!(sqs.subscribe("placed", "shipping", &[]).await?, first);
    let other = sqs.subscribe("placed", "payment", &[RAW]).await;
    ensure!(other.is_err_and(|error| {
        error
            .to_string()
            .contains("Subscription already exists with different attributes")
    }));
    let total = [
        ("MessageAttributes.entry.1.Name", "total"),
        ("MessageAttributes.entry.1.Value.DataType", "Number"),
        ("MessageAttributes.entry.1.Value.StringValue", "250"),
    ];
    // Its body is too long to be parsed on an async worker.
    let long = json!({"to": {"store": "north"}, "note": "a".repeat(100_000)}).to_string();
    let id = publish(sqs, "placed", "large", &total).await?;
    publish(sqs, "placed", &long, &[]).await?;
    let raw = received(sqs, "inventory").await?;
    assert_eq!(
        (raw.len(), &raw[0]["MessageAttributes"]["total"]["DataType"]),
        (2, &json!("Number"))
    );
    assert_eq!(bodies(sqs, "shipping").await?, [long]);
    let envelope: Value = serde_json::from_str(&bodies(sqs, "payment").await?.concat())?;
    let seen = [
        &envelope["MessageId"],
        &envelope["Message"],
        &envelope["MessageAttributes"]["total"]["Value"],
    ];
    assert_eq!(seen, [&id, "large", "250"]);
    Ok(())
}

async fn fifo_batch_is_stored_once_and_in_order(sqs: &SqsClient) -> Result<()> {
    create(sqs, "paid.fifo", &["ledger.fifo", "audit.fifo"]).await?;
    let (topic, numbers) = (topic_arn("paid.fifo"), (1..=10).map(|number| number.to_string()));
    let entry = |number: String| {
        let name = |part| format!("PublishBatchRequestEntries.member.{number}.{part}");
        let own = ["Id", "Message", "MessageDeduplicationId"].map(|part| (name(part), number.clone()));
        own.into_iter()
            .chain([(name("MessageGroupId"), "one".to_owned())])
    };
    let entries: Vec<_> = numbers.clone().flat_map(entry).collect();
    let form = entries
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    let form: Vec<_> = form.chain([("TopicArn", &*topic)]).collect();
    // The second batch stands for the retry of one that had reached only the first queue.
    for queue in ["ledger.fifo", "audit.fifo"] {
        sqs.subscribe("paid.fifo", queue, &[RAW]).await?;
        assert_eq!(
            elements(&sqs.sns("PublishBatch", &form).await?, "SequenceNumber").len(),
            10
        );
    }
    for queue in ["ledger.fifo", "audit.fifo"] {
        let count = json!({"QueueUrl": url(queue), "AttributeNames": ["ApproximateNumberOfMessages"]});
        assert_eq!(
            sqs.call("GetQueueAttributes", &count).await?["Attributes"]["ApproximateNumberOfMessages"],
            "10"
        );
        assert_eq!(bodies(sqs, queue).await?, numbers.clone().collect::<Vec<_>>());
    }
    Ok(())
}

async fn refused_copy_is_redriven_or_counted(sqs: &SqsClient, tidelog: &Program) -> Result<()> {
    create(sqs, "sent", &["healthy", "guarded", "careless", "spare"]).await?;
    let redrive = json!({"deadLetterTargetArn": arn("spare")}).to_string();
    sqs.subscribe("sent", "healthy", &[RAW]).await?;
    sqs.subscribe("sent", "guarded", &[RAW, ("RedrivePolicy", &redrive)])
        .await?;
    sqs.subscribe("sent", "careless", &[RAW]).await?;
    for queue in ["guarded", "careless"] {
        tidelog.ok(&["topic", "alter", queue, "--config", "max.message.bytes=1024"])?;
    }
    create(sqs, "resent", &[]).await?;
    let small = sqs.subscribe("resent", "careless", &[]).await;
    ensure!(small.is_err_and(|error| error.to_string().contains("max.message.bytes=524288")));
    // A queue that joins the topic later must not cost the subscriber its messages.
    tidelog.ok(&["queue", "create", "onlooker", "--topic", "healthy"])?;
    ensure!(sqs.subscribe("sent", "onlooker", &[]).await.is_err());
    let body = "a".repeat(2000);
    publish(sqs, "sent", &body, &[]).await?;
    for (queue, count) in [("healthy", 1), ("guarded", 0), ("careless", 0), ("spare", 1)] {
        assert_eq!(bodies(sqs, queue).await?, vec![body.clone(); count], "{queue}");
    }
    assert_eq!(
        tidelog.json(&["queue", "describe", "guarded", "-o", "json"])?["dropped"],
        json!({})
    );
    wait::until("the loss in health", TIMEOUT, async || {
        ensure!(
            tidelog.json(&["queue", "describe", "careless", "-o", "json"])?["dropped"]
                == json!({"copy_refused": 1})
        );
        let warnings = stderr(&tidelog.run(&["cluster", "health"])?);
        ensure!(
            warnings.contains("queue \"careless\" has lost 1 record"),
            "{warnings}"
        );
        Ok(())
    })
    .await
}

async fn full_queue_gives_no_other_a_duplicate(sqs: &SqsClient, tidelog: &Program) -> Result<()> {
    create(sqs, "packed", &["roomy", "narrow", "overflow"]).await?;
    sqs.subscribe("packed", "roomy", &[RAW]).await?;
    sqs.subscribe("packed", "narrow", &[RAW]).await?;
    let limit = [
        "--config",
        "share.max.length=0",
        "--config",
        "share.overflow=reject-publish",
    ];
    tidelog.ok(&[&["queue", "alter", "narrow"], &limit[..]].concat())?;
    let error = format!("{:?}", publish(sqs, "packed", "first", &[]).await);
    ensure!(
        error.contains("Throttling") && error.contains("narrow"),
        "{error}"
    );
    tidelog.ok(&["exchange", "unbind", "packed", "narrow"])?;
    let redrive = json!({"deadLetterTargetArn": arn("overflow")}).to_string();
    sqs.subscribe("packed", "narrow", &[RAW, ("RedrivePolicy", &redrive)])
        .await?;
    publish(sqs, "packed", "second", &[]).await?;
    for queue in ["roomy", "overflow"] {
        assert_eq!(bodies(sqs, queue).await?, ["second"], "{queue}");
    }
    let shows_redrive = || {
        tidelog
            .ok(&["exchange", "describe", "packed"])
            .map(|text| text.contains("overflow"))
    };
    ensure!(shows_redrive()?);
    sqs.call("DeleteQueue", &json!({"QueueUrl": url("overflow")}))
        .await?;
    ensure!(!shows_redrive()?);

    // A tool replaces both queues.
    sqs.call("CreateQueue", &json!({"QueueName": "overflow"})).await?;
    sqs.call("DeleteQueue", &json!({"QueueUrl": url("narrow")}))
        .await?;
    publish(sqs, "packed", "between", &[]).await?;
    sqs.call("CreateQueue", &json!({"QueueName": "narrow"})).await?;
    publish(sqs, "packed", "after", &[]).await?;
    assert_eq!(bodies(sqs, "overflow").await?, ["between"]);
    assert_eq!(bodies(sqs, "narrow").await?, ["after"]);
    Ok(())
}

async fn operator_sees_topics_and_policies(sqs: &SqsClient, tidelog: &Program) -> Result<()> {
    let policy = json!({"Statement": [{"Effect": "Allow", "Sid": "a".repeat(8000)}]}).to_string();
    let set = async |name: &str, value: &str| {
        sqs.call(
            "SetQueueAttributes",
            &json!({"QueueUrl": url("payment"), "Attributes": {name: value}}),
        )
        .await
    };
    set("Policy", &policy).await?;
    let encrypted = set("SqsManagedSseEnabled", "true").await;
    ensure!(encrypted.is_err_and(|error| error.to_string().contains("sqs.disks_are_encrypted")));
    ensure!(stderr(&tidelog.run(&["queue", "describe", "payment"])?).contains("only stored"));
    let route = tidelog.ok(&["exchange", "route", "placed", "-H", "total:=101"])?;
    assert_eq!(
        ["inventory", "payment", "shipping"].map(|queue| route.contains(queue)),
        [true, true, false]
    );
    let export: Value = serde_json::from_slice(&tidelog.run(&["exchange", "export"])?.stdout)?;
    assert_eq!(
        (&export["exchanges"], &export["bindings"]),
        (&json!([]), &json!([]))
    );
    Ok(())
}
