//! A sick broker loses its roles without being fenced, and clients follow. Sessions and followers'
//! lag never time out here, so only the mark can end a wait.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tidelog_client::{Client, NewQueue, NewTopic, OffsetReset, Producer, Record};
use tidelog_tests::amqp::methods::{
    DEAD_LETTER_EXCHANGE, Flag, bind, consume, declare, declare_with, reject, text,
};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::{Cluster, READY, http_get};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::stalls::Stalls;
use tidelog_tests::steps::bystanders::{self, Bystander};
use tidelog_tests::{amqp, wait};
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::timeout;

const TOPIC: &str = "orders";
const TIMEOUT: Duration = Duration::from_mins(2);

async fn start() -> Result<(Cluster, Client)> {
    let mut cluster = Cluster::prepare(3, false, &bystanders::LISTEN)?;
    for id in 1..=3 {
        let broker = cluster.broker(id);
        broker.set_env("TIDELOG__REPLICATION__SESSION_MS", "300000");
        broker.set_env("TIDELOG__REPLICATION__LAG_TIME_MAX_MS", "300000");
    }
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(3))
        .await?;
    in_sync(&client, TOPIC, 3, TIMEOUT).await?;
    Ok((cluster, client))
}

/// Sends a record to each partition, and checks that it is stored at `offset`.
async fn send(producer: &Producer, offset: u64) -> Result<()> {
    for partition in 0..3 {
        let stored = producer
            .send(Record::to(TOPIC).partition(partition).value("v"))
            .await?;
        assert_eq!(stored.offset, offset);
    }
    Ok(())
}

async fn freeze_metadata_leader(cluster: &mut Cluster, client: &Client) -> Result<(u32, Stalls)> {
    let victim = wait::until("a metadata leader", TIMEOUT, async || {
        client
            .admin()
            .tools()
            .describe_cluster()
            .await?
            .leader()
            .context("none")
    })
    .await?;
    Ok((
        victim,
        Stalls::freeze(cluster.broker(victim).pid().context("a process")?)?,
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_go_on_beside_a_frozen_broker_which_is_named_and_returns() -> Result<()> {
    let (mut cluster, client) = start().await?;
    client
        .admin()
        .create_queue(NewQueue::new("payment", [TOPIC]))
        .await?;
    let producer = client.producer().build().await?;
    let member = client.group("billing").topics([TOPIC]);
    let mut member = member.auto_offset_reset(OffsetReset::Earliest).build().await?;
    let worker = client.queue("payment").build().await?;
    let mut round = async |offset| {
        send(&producer, offset).await?;
        for _ in 0..3 {
            let record = member.recv().await?;
            assert_eq!(record.offset, offset);
            member.mark(&record);
            worker.recv().await?.accept().await?;
        }
        anyhow::Ok(member.commit().await?)
    };
    timeout(TIMEOUT, round(0)).await??;
    let (victim, frozen) = freeze_metadata_leader(&mut cluster, &client).await?;
    timeout(TIMEOUT, round(1)).await??;

    let other = cluster.broker(1 + victim % 3);
    let tidelog = Program::at(&other.client_address());
    wait::until("the reports", TIMEOUT, async || {
        let health = stderr(&tidelog.run(&["cluster", "health"])?);
        ensure!(health.contains(&format!("broker {victim} is sick: ")), "{health}");
        ensure!(tidelog.ok(&["cluster", "status"])?.contains("alive, sick ("));
        ensure!(Api::of(other).get("overview")?.to_string().contains("BrokerSick"));
        let metrics = http_get(&other.http_address(), "/metrics")?.1;
        let mut lines = metrics
            .lines()
            .filter(|line| line.starts_with("tidelog_sick_broker_id{"));
        ensure!(lines.any(|line| line.ends_with(&format!(" {victim}"))));
        Ok(())
    })
    .await?;

    drop(frozen);
    in_sync(&client, TOPIC, 3, TIMEOUT).await?;
    timeout(TIMEOUT, round(2)).await?
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuttering_broker_joins_again_when_another_dies() -> Result<()> {
    let (mut cluster, client) = start().await?;
    let producer = client.producer().build().await?;
    let (victim, frozen) = freeze_metadata_leader(&mut cluster, &client).await?;
    send(&producer, 0).await?;
    drop(frozen);
    let _stutter = Stalls::stutter(cluster.broker(victim).pid().context("a process")?)?;
    send(&producer, 1).await?;
    cluster.broker(1 + victim % 3).kill()?;
    send(&producer, 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_broker_holds_up_no_bystander_and_thaws_with_the_new_bindings() -> Result<()> {
    let (mut cluster, client) = start().await?;
    let (mut subscriber, mut all) = bystanders::prepare(&cluster, 3, 1).await?;
    let mut other = amqp::connect(&cluster, 1).await?;
    let letters = [(DEAD_LETTER_EXCHANGE, bystanders::BROADCASTS.into())];
    other.call(declare_with("jobs", Flag::Durable, &letters)).await?;
    ensure!(!subscriber.offer("amq.direct", "late", "early").await?);
    let shared = ["a", "b", "c"];
    for queue in shared {
        subscriber
            .call_all([declare(queue, Flag::Durable), consume(queue)])
            .await?;
    }
    let frozen = Stalls::freeze(cluster.broker(3).pid().context("a process")?)?;
    // On a busy machine, the mark may take longer than a bystander's call may.
    send(&client.producer().build().await?, 0).await?;
    other.put("", "jobs", "letter").await?;
    let job = other.take("jobs").await?;
    other.call(reject(job.tag)).await?;
    try_join_all(all.iter_mut().map(Bystander::round)).await?;
    for queue in shared {
        other.put("", queue, "job").await?;
        ensure!(
            !other.take(queue).await?.redelivered,
            "the frozen consumer got a job"
        );
    }
    other
        .call_all([declare("late", Flag::Durable), bind("amq.direct", "late", "late")])
        .await?;
    let counts = wait::until("the counts", TIMEOUT, async || {
        client
            .admin()
            .tools()
            .queue_summary("jobs")
            .await?
            .counts
            .context("none")
    })
    .await?;
    assert_eq!(counts.dead, 1, "a letter must wait for its only queue");

    subscriber.publish("amq.direct", "late", &text("thawed")).await?;
    drop(frozen);
    subscriber.until_unconfirmed(0).await?;
    assert_eq!(other.take("late").await?.text(), "thawed");
    let mut missing = vec!["letter", "m"];
    while !missing.is_empty() {
        let body = subscriber.delivery().await?.text();
        missing.retain(|text| *text != body);
    }
    Ok(())
}
