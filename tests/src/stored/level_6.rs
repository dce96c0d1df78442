//! Stores and lists the features of level 6: mirrors, SNS, policies, streams, the exchanges of
//! RabbitMQ's plugins, its passwords, quotas of stored bytes and the bucket's history.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tidelog_amqp::{Content, Properties, Value};
use tidelog_client::{Admin, Client, Consumer, NewTopic, Record};
use tidelog_toolkit::admin::{AdminExt as _, ExchangesExt as _, arguments_of, non_empty};

use super::{ClientSecrets, PASSWORD, groups};
use crate::amqp::client::{AmqpClient, Login};
use crate::amqp::methods::{self, Flag, table};
use crate::cluster::{Cluster, READY};
use crate::program::Program;
use crate::secure::ADMIN;
use crate::sqs::client::{SqsClient, topic_arn};
use crate::steps::backup::{connect, program, run};
use crate::steps::bucket::wait_point;
use crate::steps::mirror::{produce, records, words};
use crate::{amqp, kafka, wait};

/// The vhost of this level's exchanges and queues. The names of SNS begin with it too.
pub const DEPOT: &str = "depot";
/// The name and the password of a user from RabbitMQ, whose vhost `/` is [`DEPOT`].
pub const IMPORTED: (&str, &str) = ("grace", "short");
/// RabbitMQ's hash of that password, by SHA-256 with the salt `salt`.
const IMPORTED_HASH: &str = "c2FsdC+z4xcHOEW9759n/yBHX2DGzdvhbibHXa1cut5XKqwJ";
const HALF_A_DAY_MS: i64 = 12 * 60 * 60 * 1000;

/// Stores everything in a cluster that has logins and a bucket. Returns a group's member, and the
/// time of a restore point in which the topic `prices` has its first record only.
pub(super) async fn write(cluster: &Cluster, secrets: &ClientSecrets) -> Result<(Consumer, i64)> {
    let client = connect(cluster).await?;
    let hash = STANDARD.decode(IMPORTED_HASH)?;
    client.admin().tools().import_user(IMPORTED.0, &hash).await?;
    for line in [
        "user root-vhost grace depot",
        "acl add grace all topic:depot.* group:depot.*",
        "quota set grace --stored 1GiB",
        "policy set parking ^packed dead-letter-exchange= dead-letter-routing-key=parked --vhost depot",
        "policy set capped ^packed max-length:=100 --operator --priority 3 --vhost depot",
        "policy set sure ^safe dead-letter-exchange= dead-letter-routing-key=late \
         dead-letter-strategy=at-least-once overflow=reject-publish --apply-to quorum_queues --vhost depot",
    ] {
        run(cluster, line)?;
    }
    write_mirror(cluster).await?;
    let address = amqp::address(&cluster.brokers()[0])?;
    let mut depot = AmqpClient::open_in(DEPOT, &address, None, Login::Password(ADMIN, PASSWORD)).await?;
    write_routing(&mut depot).await?;
    write_messages(&mut depot, &client.admin()).await?;
    depot.close().await?;
    write_sns(cluster, secrets).await?;
    let member = groups::write(cluster, &client).await?;
    Ok((member, write_history(cluster, &client).await?))
}

/// Stores the topic `copied`, which is still mirrored, and the topic `promoted`.
async fn write_mirror(cluster: &Cluster) -> Result<()> {
    let source = Cluster::prepare(1, false, &kafka::LISTEN)?.started().await?;
    let old = Program::of(&source);
    for topic in ["copied", "promoted"] {
        old.ok(&["topic", "create", topic, "-p", "1", "-c", "retention.ms=-1"])?;
        produce(&old, topic, "a\nb\nc\n")?;
    }
    old.ok(&words(
        "group reset-offsets movers --topic promoted --to-offset 1 --execute",
    ))?;
    let line = format!("mirror run old --from {}", kafka::addresses(&source)?);
    let mut mirror = tokio::process::Command::from(program(cluster).command(&words(&line))?);
    let _mirror = mirror.stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    wait::until("the mirror's copies", READY, async || {
        for topic in ["copied", "promoted"] {
            let found = records(&program(cluster), topic)?;
            ensure!(found == records(&old, topic)?, "{topic}: {found}");
        }
        Ok(())
    })
    .await?;
    run(cluster, "mirror promote old --topics promoted").map(drop)
}

async fn write_routing(depot: &mut AmqpClient) -> Result<()> {
    let queue = |name, arguments: &[_]| methods::declare_with(name, Flag::Durable, arguments);
    let quorum = ("x-queue-type", "quorum".into());
    depot
        .call_all([
            methods::exchange_with(
                "later",
                "x-delayed-message",
                &[("x-delayed-type", "direct".into())],
            ),
            methods::exchange_with("spread", "x-consistent-hash", &[]),
            queue("packed", &[]),
            queue("parked", &[]),
            queue("safe", &[quorum, ("x-consumer-timeout", Value::Integer(60_000))]),
            queue("safe-deleted", &[quorum]),
            queue("log", &[("x-queue-type", "stream".into())]),
            queue("due", &[]),
            queue("left", &[]),
            queue("right", &[]),
            queue(
                "narrow",
                &[
                    ("x-max-length-bytes", Value::Integer(10)),
                    ("x-overflow", "reject-publish-dlx".into()),
                ],
            ),
            methods::bind("later", "due", "due"),
            methods::bind("spread", "left", "1"),
            methods::bind("spread", "right", "2"),
        ])
        .await
}

async fn write_messages(depot: &mut AmqpClient, admin: &Admin) -> Result<()> {
    for (exchange, key, body) in [
        ("", "packed", "packed"),
        ("", "log", "first"),
        ("", "log", "second"),
        ("", "narrow", "6 byte"),
        ("spread", "ada", "hashed"),
    ] {
        depot.put(exchange, key, body).await?;
    }
    depot
        .publish("later", "due", &delayed("tonight", HALF_A_DAY_MS))
        .await?;
    depot.until_unconfirmed(0).await?;
    // These two letters wait, because the queue `late` does not exist.
    for queue in ["safe", "safe-deleted"] {
        depot.put("", queue, queue).await?;
        let tag = depot.take(queue).await?.tag;
        depot.call(methods::reject(tag)).await?;
        wait::until("a dead letter", READY, async || {
            let found = admin.tools().describe_queue(&format!("{DEPOT}.{queue}")).await?;
            let counts = found.summary().counts;
            ensure!(counts.is_some_and(|counts| counts.dead == 1), "{counts:?}");
            Ok(())
        })
        .await?;
    }
    depot.call(methods::delete("safe-deleted")).await.map(drop)
}

/// Returns a message for the delayed exchange `later`.
pub fn delayed(body: &str, delay_ms: i64) -> Content {
    let headers = table(&[("x-delay", Value::Integer(delay_ms))]);
    let properties = Properties {
        headers: Some(headers.view()),
        ..Properties::default()
    };
    Content {
        properties: properties.encode(),
        ..methods::text(body)
    }
}

/// Stores a topic with two subscriptions, and a message that the second one's filter refuses.
async fn write_sns(cluster: &Cluster, secrets: &ClientSecrets) -> Result<()> {
    let mut sqs = SqsClient::of(cluster)?;
    sqs.log_in(&secrets.access_key.0, &secrets.access_key.1);
    sqs.sns("CreateTopic", &[("Name", "depot-placed")]).await?;
    for (queue, attribute) in [
        ("depot-all", ("RawMessageDelivery", "true")),
        (
            "depot-large",
            ("FilterPolicy", r#"{"total":[{"numeric":[">",100]}]}"#),
        ),
    ] {
        sqs.call("CreateQueue", &json!({"QueueName": queue})).await?;
        sqs.subscribe("depot-placed", queue, &[attribute]).await?;
    }
    let topic = topic_arn("depot-placed");
    let name = [
        ("TopicArn", &*topic),
        ("AttributeName", "DisplayName"),
        ("AttributeValue", "Orders"),
    ];
    sqs.sns("SetTopicAttributes", &name).await?;
    sqs.sns("Publish", &[name[0], ("Message", "small")]).await?;
    Ok(())
}

/// Stores the topic `prices`, with `LogAppendTime`, and its restored copy `prices-old`.
async fn write_history(cluster: &Cluster, client: &Client) -> Result<i64> {
    let prices = NewTopic::new("prices")
        .partitions(1)
        .config("retention.ms", "-1")
        .config("message.timestamp.type", "LogAppendTime");
    let (admin, producer) = (client.admin(), client.producer().build().await?);
    admin.create_topic(prices).await?;
    let price = |value: &'static str| Record::to("prices").value(value).timestamp_ms(1);
    producer.send(price("right")).await?;
    wait_point(cluster)?;
    let point = admin
        .tools()
        .list_restore_points()
        .await?
        .pop()
        .context("a point")?;
    producer.send(price("wrong")).await?;
    admin
        .tools()
        .restore_topic_from_bucket("prices", "prices-old", point.time_ms, false)
        .await?;
    Ok(point.time_ms)
}

/// Returns one line for each mirror and its topics, policy, exchange's arguments, user's origin,
/// quota of stored bytes and classic member.
pub(super) async fn facts(admin: &Admin) -> Result<Vec<String>> {
    let (routing, mut facts) = (admin.exchanges("/"), groups::facts(admin).await?);
    let (mirrors, topics) = admin.tools().list_mirrors(Some("old")).await?;
    for one in mirrors {
        let (name, source) = (one.name, one.source_cluster_id);
        facts.push(format!("mirror {name} {source} {}", one.epoch));
    }
    for one in topics {
        facts.push(format!(
            "mirrored {} {} {} {:?}",
            one.name, one.source_topic_id, one.is_promoted, one.promoted_ends
        ));
    }
    for one in routing.tools().policies().await? {
        facts.push(format!(
            "policy {} {} {} {} {} {} {:?} {:?}",
            one.vhost,
            one.name,
            one.operator,
            one.pattern,
            one.apply_to,
            one.priority,
            arguments_of(&one.definition),
            one.owner
        ));
    }
    for listed in routing.tools().list_exchanges().await? {
        let one = listed.exchange();
        facts.push(format!("arguments {} {:?}", one.name, one.texts()));
    }
    for one in admin.tools().list_users().await? {
        let (name, is_imported) = (one.user, one.has_imported_password);
        facts.push(format!(
            "origin {name} {is_imported} {:?}",
            non_empty(one.root_vhost)
        ));
    }
    for one in admin.tools().list_quotas().await? {
        facts.push(format!("stored bytes {} {:?}", one.user, one.stored_bytes));
    }
    Ok(facts)
}
