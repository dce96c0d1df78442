//! Deduplication by message id, as its users see it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_client::admin::v1;
use tidelog_client::queue::{Acknowledgement, Outcome, ReceiveOptions};
use tidelog_client::{Client, ErrorCode, ErrorKind, NewQueue, NewTopic, Producer, Record};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::{Cluster, http_get};
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

const TIMEOUT: Duration = Duration::from_mins(1);

fn windowed(name: &str) -> NewTopic {
    NewTopic::new(name)
        .partitions(1)
        .config("message.id.window.ms", "3600000")
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns a record whose own timestamp is far outside the window.
fn order(number: u64) -> Record {
    let timestamp_ms = if number.is_multiple_of(2) {
        0
    } else {
        9_000_000_000_000
    };
    let record = Record::to("orders").value(number.to_string());
    record
        .message_id(format!("order-{number}"))
        .timestamp_ms(timestamp_ms)
}

/// Sends these orders at once. Returns each one's offset, and whether it is a duplicate.
async fn send_all(producer: &Producer, numbers: std::ops::Range<u64>) -> Result<Vec<(u64, bool)>> {
    let (mut pending, mut places) = (Vec::new(), Vec::new());
    for number in numbers {
        pending.push(producer.enqueue_once(order(number)).await?);
    }
    producer.flush().await?;
    for sent in pending {
        // A task that has used up its budget would find even a finished future pending.
        let sent = tokio::task::unconstrained(sent);
        let sent = futures::FutureExt::now_or_never(sent).context("flush left a record pending")??;
        places.push((sent.stored.offset, sent.is_duplicate));
    }
    Ok(places)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ids_survive_a_killed_leader() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let admin = client.admin();
    admin.create_topic(windowed("orders")).await?;
    let producer = client.producer().batch_size(1000).build().await?;
    let first = send_all(&producer, 0..500).await?;
    ensure!(first.iter().map(|(offset, _)| *offset).eq(0..500), "{first:?}");

    // The leader dies while further records are under way.
    let leader = admin.describe_topic("orders").await?.partitions[0].leader;
    let mut under_way = Vec::new();
    for number in 500..1000 {
        under_way.push(producer.enqueue_once(order(number)).await?);
    }
    under_way.remove(0).await?;
    cluster.broker(leader.context("no leader")?).kill()?;
    for (sent, offset) in under_way.into_iter().zip(501..) {
        assert_eq!(sent.await?.stored.offset, offset);
    }

    let restarted = client.producer().build().await?;
    let expected: Vec<_> = (0..1010).map(|offset| (offset, offset < 1000)).collect();
    assert_eq!(send_all(&restarted, 0..1010).await?, expected);
    let stored =
        Program::of(&cluster).json_lines(&words("consume orders --from beginning --until-end -o json"))?;
    let found = stored
        .iter()
        .map(|record| json!([record["value"], record["timestamp"]]));
    let sent = (0..1010).map(|number| json!([number.to_string(), order(number).timestamp_ms]));
    ensure!(found.eq(sent), "{} records", stored.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_sender_learns_of_its_duplicates() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    for name in ["orders", "shell", "web", "jobs"] {
        client.admin().create_topic(windowed(name)).await?;
    }
    client
        .admin()
        .create_topic(NewTopic::new("plain").partitions(1))
        .await?;
    by_shell(&Program::of(&cluster)).context("by shell")?;
    by_http(&Api::of(&cluster.brokers()[0])).context("by HTTP")?;
    let (_, metrics) = http_get(&cluster.brokers()[0].http_address(), "/metrics")?;
    for line in ["tidelog_message_ids 4", "tidelog_message_id_duplicates_total 3"] {
        ensure!(metrics.lines().any(|found| found == line), "{line} in {metrics}");
    }
    refusals(&client).await.context("refusals")?;
    dead_letter(&client, &Program::of(&cluster))
        .await
        .context("dead letter")
}

fn by_shell(tidelog: &Program) -> Result<()> {
    let produce = |topic: &str, input| {
        let line = format!("produce {topic} --header-delimiter : --id-header id -o json");
        tidelog.run_with_input(&words(&line), input)
    };
    let output = produce("shell", "id=1:a\nid=2:b\nid=1:c\n")?;
    ensure!(
        output.status.success() && stderr(&output).contains("1 duplicate"),
        "{}",
        stderr(&output)
    );
    let acks = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let mut acks: Vec<Value> = acks.collect::<Result<_, _>>()?;
    acks.sort_by_key(|ack| ack["record"].as_u64());
    let places: Vec<_> = acks
        .iter()
        .map(|ack| json!([ack["offset"], ack["duplicate"]]))
        .collect();
    assert_eq!(json!(places), json!([[0, false], [1, false], [0, true]]));
    refused(&produce("shell", "other=1:a\n")?, 1, &["line 1", "header id"])?;
    refused(&produce("plain", "id=1:a\n")?, 1, &["message.id.window.ms"])
}

fn by_http(api: &Api) -> Result<()> {
    let with_id = |id| json!({"headers": {"tidelog.message-id": id}});
    let body = json!([with_id("a"), {}, with_id("b"), with_id("a"), {}, with_id("b")]);
    let places = |topic: &str| -> Result<Value> {
        let results = api.post(&format!("topics/{topic}/records"), &body)?;
        let results = results.as_array().context("no array")?.iter();
        Ok(results
            .map(|one| json!([one["offset"], one["duplicate"]]))
            .collect())
    };
    assert_eq!(
        places("web")?,
        json!([[0, false], [1, null], [2, false], [0, true], [3, null], [2, true]])
    );
    assert_eq!(
        places("plain")?,
        (0..6).map(|offset| json!([offset, null])).collect::<Value>()
    );
    Ok(())
}

async fn refusals(client: &Client) -> Result<()> {
    let producer = client
        .producer()
        .max_request_size(4 << 20)
        .batch_size(4 << 20)
        .build()
        .await?;
    let kind = async |record| producer.send_once(record).await.err().map(|error| error.kind());
    assert_eq!(kind(Record::to("orders")).await, Some(ErrorKind::InvalidArgument));
    assert_eq!(
        kind(Record::to("plain").message_id("a")).await,
        Some(ErrorKind::Refused(ErrorCode::InvalidConfig))
    );

    // A record that is too large fails alone, and its id stays free.
    let mut pending = Vec::new();
    for record in [order(0), order(1), order(2).value(vec![0; 2 << 20]), order(3)] {
        pending.push(producer.enqueue_once(record).await?);
    }
    let outcomes = futures::future::join_all(pending).await.into_iter();
    let outcomes = outcomes.map(|sent| sent.map(|sent| sent.stored.offset).map_err(|error| error.code()));
    assert_eq!(
        outcomes.collect::<Vec<_>>(),
        [Ok(0), Ok(1), Err(Some(ErrorCode::MessageTooLarge)), Ok(2)]
    );
    assert_eq!(send_all(&producer, 1..3).await?, [(1, true), (3, false)]);
    Ok(())
}

/// A dead letter is found by its id, and is no duplicate when it is republished.
async fn dead_letter(client: &Client, tidelog: &Program) -> Result<()> {
    let admin = client.admin();
    admin.create_topic(windowed("dead")).await?;
    admin.create_queue(NewQueue::new("dead", ["dead"])).await?;
    admin
        .create_queue(NewQueue::new("jobs", ["jobs"]).config("errors.deadletterqueue.topic.name", "dead"))
        .await?;
    let producer = client.producer().build().await?;
    producer.send_once(Record::to("jobs").message_id("job-1")).await?;
    let receive = async || {
        admin
            .receive("jobs", &ReceiveOptions::default())
            .await?
            .messages
            .pop()
            .context("none")
    };
    let message = wait::until("the job", TIMEOUT, receive).await?;
    let reject = Acknowledgement {
        receipt: message.receipt,
        outcome: Outcome::Reject {
            reason: "no".to_owned(),
        },
    };
    admin.acknowledge(Some("jobs"), &[reject]).await?.remove(0)?;
    let is_copied = async || {
        admin
            .tools()
            .queue_summary("jobs")
            .await?
            .dead_letters
            .filter(|count| *count == 1)
            .context("none")
    };
    wait::until("the dead letter", TIMEOUT, is_copied).await?;
    let inspect = |queue| tidelog.json(&["queue", "inspect", queue, "--id", "job-1", "-o", "json"]);
    assert_eq!(inspect("dead")?["offset"], 0);
    let copy = tidelog.ok(&words("consume dead --from beginning --until-end -o json"))?;
    ensure!(copy.contains("__dlq.original.tidelog.message-id"), "{copy}");

    admin
        .delete_records([(client.partitions("jobs").await?.remove(0), 1)])
        .await?;
    let republish = v1::RedriveRequest {
        republish: true,
        ..v1::RedriveRequest::default()
    };
    assert_eq!(
        admin
            .tools()
            .dead_letters("jobs")
            .redrive(&republish, |_| ())
            .await?
            .changed,
        1
    );
    assert_eq!(inspect("jobs")?["offset"], 1);
    Ok(())
}
