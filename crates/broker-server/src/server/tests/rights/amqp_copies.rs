//! The rights and quotas of the copies that AMQP's routing makes, and of running consumers.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tidelog_amqp::table::Array;
use tidelog_amqp::{Content, Properties, Value};
use tidelog_cluster::security::Operation::{Read, Write};
use tidelog_cluster::security::Resource::{Group, Topic};
use tidelog_cluster::security::{Edit, Rate};

use super::amqp_site::client::{AmqpClient, Closure};
use super::amqp_site::methods::Flag::{Durable, Exclusive};
use super::amqp_site::methods::{
    DEAD_LETTER_EXCHANGE, bind, consume, declare, declare_with, delete, exchange, reject, table, text,
};
use super::amqp_site::{EVENTS, JOBS, Site};
use super::rig::{ADMIN, USER, user};
use crate::server::tests::secure::until;

/// Lets a message die in a queue. Its routing key is the name of [`JOBS`].
async fn kill(client: &mut AmqpClient, queue: &str, body: &str) -> Result<()> {
    let entry = format!("to-{queue}");
    client
        .call_all([exchange(&entry, "fanout"), bind(&entry, queue, "")])
        .await?;
    client.put(&entry, JOBS, body).await?;
    let tag = client.take(queue).await?.tag;
    client.call(reject(tag)).await.map(drop)
}

/// Checks that no message is in [`JOBS`] or on its way there, where it would precede a new one.
async fn check_empty(admin: &mut AmqpClient) -> Result<()> {
    admin.put("", JOBS, "marker").await?;
    assert_eq!(admin.take(JOBS).await?.text(), "marker");
    Ok(())
}

#[tokio::test]
async fn dead_letter_exchange_stops_when_its_owner_loses_a_right() -> Result<()> {
    let site = Site::start().await?;
    let (mut admin, mut owner) = (site.connect(ADMIN).await?, site.connect(USER).await?);
    for (queue, flag, target, lost) in [
        ("unwritable", Durable, EVENTS, (Write, Topic(EVENTS))),
        ("unreadable", Durable, EVENTS, (Read, Topic("unreadable"))),
        ("by-key", Durable, "", (Write, Topic(JOBS))),
        ("own", Exclusive, EVENTS, (Write, Topic(EVENTS))),
        ("own-by-key", Exclusive, "", (Write, Topic(JOBS))),
    ] {
        site.allow_all_but(&[]).await;
        let declaration = declare_with(queue, flag, &[(DEAD_LETTER_EXCHANGE, target.into())]);
        owner.call(declaration.clone()).await?;
        kill(&mut owner, queue, queue).await?;
        assert_eq!(admin.take(JOBS).await?.text(), queue);

        site.allow_all_but(&[lost]).await;
        if flag == Exclusive {
            kill(&mut owner, queue, "forbidden").await?;
        } else {
            // A super user lends its rights neither by declaring the queue nor by rejecting.
            admin.call(declaration).await?;
            kill(&mut admin, queue, "forbidden").await?;
            until(async || {
                site.summary(queue)
                    .await
                    .hindrance
                    .is_some_and(|it| it.kind == "dead_letters_stuck")
            })
            .await;
            assert_eq!(site.summary(queue).await.counts.unwrap().dead, 1, "{queue}");
            // Nor by deleting it: the letter waits for its owner's right.
            admin.call(delete(queue)).await?;
            check_empty(&mut admin).await?;
            site.allow_all_but(&[]).await;
            assert_eq!(admin.take(JOBS).await?.text(), "forbidden");
        }
        check_empty(&mut admin).await?;
    }
    Ok(())
}

#[tokio::test]
async fn further_keys_and_running_consumers_need_their_rights() -> Result<()> {
    let site = Site::start().await?;
    let mut admin = site.connect(ADMIN).await?;
    site.allow_all_but(&[(Write, Topic(JOBS))]).await;
    let keys = Array::from_iter([Value::from(JOBS)]);
    for name in ["CC", "BCC"] {
        let headers = table(&[(name, Value::Array(keys.view()))]);
        let properties = Properties {
            headers: Some(headers.view()),
            ..Properties::default()
        };
        let content = Content {
            properties: properties.encode(),
            ..text("forbidden")
        };
        let mut sender = site.connect(USER).await?;
        sender.publish("", "allowed", &content).await?;
        assert_eq!(Closure::of(sender.flush().await)?.code, 403, "{name}");
    }
    check_empty(&mut admin).await?;

    let mut worker = site.connect(USER).await?;
    worker.call(consume(JOBS)).await?;
    site.allow_all_but(&[(Read, Topic(JOBS))]).await;
    admin.put("", JOBS, "secret").await?;
    assert_eq!(Closure::of(worker.delivery().await)?.code, 403);
    assert_eq!(admin.take(JOBS).await?.text(), "secret");
    Ok(())
}

#[tokio::test]
async fn produce_quota_counts_each_copy_of_a_message() -> Result<()> {
    let site = Site::start().await?;
    site.allow_all_but(&[]).await;
    let mut sender = site.connect(USER).await?;
    for (queue, flag) in [("second", Durable), ("third", Exclusive), ("fourth", Exclusive)] {
        sender
            .call_all([declare(queue, flag), bind(EVENTS, queue, "")])
            .await?;
    }
    site.rig
        .edit(vec![Edit::SetRate(Some(user()), Rate::Produce, Some(100_000))])
        .await;
    let began = Instant::now();
    sender.put(EVENTS, "", &"m".repeat(70_000)).await?;
    sender.put(EVENTS, "", "m").await?;
    // Beyond the burst, four copies cost 2.3 s and three 1.6 s. A slow machine can only add to it.
    ensure!(began.elapsed() >= Duration::from_secs(2));
    Ok(())
}

#[tokio::test]
async fn exclusive_queue_ends_when_its_user_loses_a_right_to_read() -> Result<()> {
    let site = Site::start().await?;
    let mut admin = site.connect(ADMIN).await?;
    for (queue, lost) in [("a", Group("a")), ("b", Topic("b")), ("", Topic(EVENTS))] {
        site.allow_all_but(&[]).await;
        let mut worker = site.connect(USER).await?;
        worker
            .call_all([declare(queue, Exclusive), bind(EVENTS, queue, ""), consume(queue)])
            .await?;
        admin.put(EVENTS, "", "allowed").await?;
        assert_eq!(worker.delivery().await?.text(), "allowed");
        site.allow_all_but(&[(Read, lost)]).await;
        admin.put(EVENTS, "", "secret").await?;
        assert_eq!(Closure::of(worker.delivery().await)?.code, 403, "{queue}");
    }
    Ok(())
}

#[tokio::test]
async fn fetch_quota_delays_gets_and_consumers_of_an_exclusive_queue() -> Result<()> {
    let site = Site::start().await?;
    site.allow_all_but(&[]).await;
    site.rig
        .edit(vec![Edit::SetRate(Some(user()), Rate::Fetch, Some(100_000))])
        .await;
    let mut worker = site.connect(USER).await?;
    worker.call(declare("own", Exclusive)).await?;
    for _ in 0..3 {
        worker.put("", "own", &"m".repeat(100_000)).await?;
    }
    // Each message costs a second, and the burst is half of one. A slow machine can only add to it.
    let began = Instant::now();
    worker.take("own").await?;
    worker.take("own").await?;
    ensure!(began.elapsed() >= Duration::from_millis(400));
    worker.call(consume("own")).await?;
    worker.delivery().await?;
    ensure!(began.elapsed() >= Duration::from_millis(1400));
    Ok(())
}
