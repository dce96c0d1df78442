//! One topic, read by a consumer group and worked off by workers of every protocol.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_client::{Client, NewQueue, NewTopic, OffsetReset, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::kafka::java::{self, ClassPath};
use tidelog_tests::program::stderr;
use tidelog_tests::steps::queues::{TIMEOUT, connect, within};
use tidelog_tests::{checkout, kafka, python};
use tokio::process::Command;

const TOPIC: &str = "orders";
const QUEUE: &str = "payment";
const ORDERS: usize = 100;
/// Number of orders that each protocol's worker takes at first.
const SHARE: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_of_every_protocol_share_a_queue_beside_a_group() -> Result<()> {
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let environment = python::environment(scratch, &python::programs().join("requirements.txt"))?;
    let classes = ClassPath::clients(scratch)?
        .with_compiled(&java::programs().join("worker"), &scratch.join("worker-java"))?;
    let mut cluster = Cluster::prepare(3, false, &[])?;
    cluster.disable_sick_marks();
    (1..=3).try_for_each(|id| cluster.broker(id).serve_kafka())?;
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await?;
    let client = connect(&cluster).await?;
    client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(3))
        .await?;
    // No lock ends during the test, so no order may come twice.
    let queue = NewQueue::new(QUEUE, [TOPIC]).config("share.record.lock.duration.ms", "3600000");
    client.admin().create_queue(queue).await?;
    let mut orders: Vec<_> = (0..ORDERS).map(|number| format!("order-{number}")).collect();
    let producer = client.producer().build().await?;
    for order in &orders {
        producer
            .send(Record::to(TOPIC).key(order.clone()).value(order.clone()))
            .await?;
    }

    let mut in_java = Command::from(classes.java(&["-XX:TieredStopAtLevel=1"]));
    in_java.args([
        "Worker",
        &kafka::addresses(&cluster)?,
        QUEUE,
        TOPIC,
        &SHARE.to_string(),
    ]);
    let mut in_python = Command::new(environment.join("bin/python"));
    in_python.arg(python::programs().join("worker.py"));
    in_python.arg(checkout::path("proto"));
    in_python.arg(cluster.brokers()[1].client_address());
    let http = cluster.brokers()[2].http_address();
    let (java, python, curl, rust) = tokio::try_join!(
        lines(in_java),
        lines(in_python),
        by_curl(&http),
        in_rust(&client, SHARE)
    )?;
    let mut charged = [java, python, curl, rust];
    assert_eq!(charged.each_ref().map(Vec::len), [SHARE; 4]);
    let (one, other) = tokio::try_join!(
        in_rust(&client, ORDERS / 2 - 2 * SHARE),
        in_rust(&client, ORDERS / 2 - 2 * SHARE)
    )?;
    charged[3].extend(one.into_iter().chain(other));

    let (mut charged, mut shipped) = (charged.concat(), in_group(&client).await?);
    for all in [&mut orders, &mut charged, &mut shipped] {
        all.sort();
    }
    assert_eq!((&charged, &shipped), (&orders, &orders));
    Ok(())
}

async fn lines(mut program: Command) -> Result<Vec<String>> {
    let output = tokio::time::timeout(3 * TIMEOUT, program.kill_on_drop(true).output()).await??;
    ensure!(output.status.success(), "{program:?}: {}", stderr(&output));
    Ok(String::from_utf8(output.stdout)?
        .lines()
        .map(str::to_owned)
        .collect())
}

async fn by_curl(address: &str) -> Result<Vec<String>> {
    let post = async |call: &str, body: Value| {
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--fail-with-body",
            "--noproxy",
            "*",
            "--json",
            &body.to_string(),
        ]);
        curl.arg(format!("http://{address}/api/v1/queues/{QUEUE}/{call}"));
        anyhow::Ok(serde_json::from_str::<Value>(&lines(curl).await?.concat())?)
    };
    let mut values = Vec::new();
    for _ in 0..100 {
        let received = post("receive", json!({ "limit": SHARE - values.len(), "wait": "5s" })).await?;
        for message in received["messages"].as_array().context("no messages")? {
            post(
                "ack",
                json!({ "receipts": [message["receipt"]], "outcome": "accept" }),
            )
            .await?;
            values.push(message["value"].as_str().context("no value")?.to_owned());
        }
        if values.len() == SHARE {
            break;
        }
    }
    Ok(values)
}

async fn in_rust(client: &Client, count: usize) -> Result<Vec<String>> {
    let worker = client.queue(QUEUE).prefetch(4).build().await?;
    let mut values = Vec::new();
    while values.len() < count {
        let message = within("an order", worker.recv()).await??;
        values.push(String::from_utf8(
            message.value.clone().unwrap_or_default().into(),
        )?);
        message.accept().await?;
    }
    worker.close(TIMEOUT).await?;
    Ok(values)
}

async fn in_group(client: &Client) -> Result<Vec<String>> {
    let member = client
        .group("shipping")
        .topics([TOPIC])
        .auto_offset_reset(OffsetReset::Earliest);
    let (mut member, mut values) = (member.build().await?, Vec::new());
    while values.len() < ORDERS {
        let record = within("the group's next order", member.recv()).await??;
        values.push(String::from_utf8(record.value.unwrap_or_default().into())?);
    }
    member.close(TIMEOUT).await?;
    Ok(values)
}
