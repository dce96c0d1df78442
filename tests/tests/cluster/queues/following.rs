//! A queue follows its log and its settings.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::FutureExt;
use serde_json::json;
use tidelog_client::admin::{NewPartitions, v1};
use tidelog_client::{Client, ErrorCode, NewQueue, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::sqs::client::{SqsClient, url};
use tidelog_tests::steps::queues::{HOUR, Queue, TIMEOUT, connect, run_all};
use tidelog_tests::{sqs, wait};
use tidelog_toolkit::admin::{AdminExt as _, queue_setting, topic_settings};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_follows_its_log_and_its_settings() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &sqs::LISTEN)?;
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await?;
    let (client, sqs) = (&connect(&cluster).await?, &SqsClient::of(&cluster)?);
    run_all([
        (
            "trim",
            deleted_record_frees_its_key(client, "trimmed").boxed_local(),
        ),
        (
            "compaction",
            deleted_record_frees_its_key(client, "compacted").boxed_local(),
        ),
        ("purge", purge_behind_a_transaction(client).boxed_local()),
        (
            "partitions",
            more_partitions_need_force(client, sqs).boxed_local(),
        ),
        ("settings", settings(client).boxed_local()),
        ("back-off", backoff_over_sqs(client, sqs).boxed_local()),
    ])
    .await
}

async fn deleted_record_frees_its_key(client: &Client, name: &'static str) -> Result<()> {
    let queue = Queue::create(client, name, &[("share.order", "key")]).await?;
    let (record, later) = (
        || Record::to(name).key("timer").value("x"),
        jiff::Timestamp::now() + HOUR,
    );
    queue
        .producer
        .send(record().deliver_at_ms(later.as_millisecond()))
        .await?;
    queue.producer.send(record()).await?;
    queue.until_counts([1, 0, 1, 0]).await?;
    assert_eq!(queue.poll().await?, []);
    if name == "trimmed" {
        let partition = client.partitions(name).await?.remove(0);
        queue.admin.delete_records([(partition, 1)]).await?;
    } else {
        let change = topic_settings([("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1000")]);
        queue.admin.tools().alter_topic_configs(name, change).await?;
    }
    assert_eq!(queue.next(HOUR).await?.record.offset, 1);
    Ok(())
}

async fn purge_behind_a_transaction(client: &Client) -> Result<()> {
    let queue = Queue::create(client, "purged", &[]).await?;
    let mut producer = client.transactions("purged").timeout(HOUR).build().await?;
    let mut transaction = producer.begin().await?;
    transaction.send(Record::to("purged").value("open")).await?;
    queue.send(&["behind"]).await?;
    let error = queue
        .admin
        .tools()
        .purge_queue("purged")
        .await
        .err()
        .context("no refusal")?;
    ensure!(
        error.to_string().contains("behind an open transaction"),
        "{error}"
    );
    transaction.abort().await?;
    wait::until("the purge", TIMEOUT, async || {
        Ok(queue.admin.tools().purge_queue("purged").await?)
    })
    .await?;
    queue.send(&["new"]).await?;
    assert_eq!(queue.next(HOUR).await?.record.value.as_deref(), Some(&b"new"[..]));
    Ok(())
}

async fn more_partitions_need_force(client: &Client, sqs: &SqsClient) -> Result<()> {
    sqs.call(
        "CreateQueue",
        &json!({"QueueName": "a.fifo", "Attributes": {"FifoQueue": "true"}}),
    )
    .await?;
    let (admin, more) = (client.admin(), |force| NewPartitions::increase_to(2).force(force));
    let error = admin
        .add_partitions("a.fifo", more(false))
        .await
        .err()
        .context("no refusal")?;
    assert_eq!(error.code(), Some(ErrorCode::PolicyViolation));
    for words in ["\"a.fifo\" would lose their order", "message ids"] {
        ensure!(error.to_string().contains(words), "{error}");
    }
    admin.add_partitions("a.fifo", more(true)).await?;
    Ok(())
}

async fn settings(client: &Client) -> Result<()> {
    let (delay, ttl) = ("share.delay.ms", "share.message.ttl.ms");
    let admin = Queue::create(client, "settings", &[(delay, "3000")]).await?.admin;
    admin
        .tools()
        .alter_queue(
            "settings",
            v1::AlterQueueRequest {
                remove: vec!["share.retention.hold".into()],
                ..Default::default()
            },
        )
        .await?;
    ensure!(admin.tools().queue_summary("settings").await?.holds_retention);
    let deadly = NewQueue::new("deadly", ["settings"])
        .config(delay, "3000")
        .config(ttl, "2000");
    for error in [
        admin.create_queue(deadly).await.err(),
        admin
            .tools()
            .alter_queue("settings", queue_setting(ttl, "2000"))
            .await
            .err(),
    ] {
        assert_eq!(
            error.and_then(|error| error.code()),
            Some(ErrorCode::InvalidConfig)
        );
    }
    Ok(())
}

async fn backoff_over_sqs(client: &Client, sqs: &SqsClient) -> Result<()> {
    let queue = Queue::create(client, "backoff", &[("share.retry.backoff.ms", "2000")]).await?;
    queue.send(&["x"]).await?;
    let poll = json!({"QueueUrl": url("backoff"), "VisibilityTimeout": 1, "WaitTimeSeconds": 20, "AttributeNames": ["All"]});
    let first_receive = async || {
        let response = sqs.call("ReceiveMessage", &poll).await?;
        let time = response["Messages"][0]["Attributes"]["ApproximateFirstReceiveTimestamp"].as_str();
        time.map(str::to_owned).context("the queue is empty")
    };
    let began = Instant::now();
    let first = wait::until("a message", TIMEOUT, &first_receive).await?;
    assert_eq!(wait::until("its retry", TIMEOUT, &first_receive).await?, first);
    ensure!(began.elapsed() >= Duration::from_secs(3), "the retry came early");
    Ok(())
}
