//! Stores and lists the features of level 5: exchanges, AMQP's messages, teams and the bucket.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_amqp::method::Bind;
use tidelog_amqp::{Content, Method, Properties, Value};
use tidelog_client::admin::v1::list_bindings_request::End;
use tidelog_client::{Admin, Client, NewTopic, Record};
use tidelog_toolkit::admin::{AdminExt as _, ExchangesExt as _, arguments_of, non_empty};

use super::{BROKERS, BUCKET, BUCKET_KEY, PASSWORD, serve_level_5};
use crate::amqp::client::{AmqpClient, Login};
use crate::amqp::methods::{self, DEAD_LETTER_EXCHANGE, Flag, table};
use crate::cluster::api::Api;
use crate::cluster::{Cluster, READY};
use crate::issuer::Issuer;
use crate::secure::{self, ADMIN, Mode};
use crate::steps::backup::{run, send};
use crate::steps::bucket::{create_evicting, wait_evicted};
use crate::{amqp, wait};

/// The vhost of all exchanges and declared queues, and the team that may use it.
pub const SHOP: &str = "shop";
/// The queue whose message is unacknowledged. Its lock ends seconds after its consumer's broker.
pub(super) const HELD: &str = "shop.held";
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// Restarts the cluster with logins and a bucket, and stores everything. The returned connection to
/// the last broker holds a message.
pub(super) async fn write(cluster: &mut Cluster) -> Result<AmqpClient> {
    let issuer = Issuer::start().await?;
    secure::certify(cluster)?;
    std::fs::create_dir(cluster.folder().join(BUCKET))?;
    std::fs::write(
        cluster.folder().join(BUCKET_KEY),
        hex::encode(rand::random::<[u8; 32]>()),
    )?;
    serve_level_5(cluster, &issuer);
    for id in 1..=BROKERS {
        cluster.broker(id).stop().await?;
        secure::set_mode(cluster, id, Mode::Migrating);
        cluster.broker(id).start()?;
        cluster.wait_ready(READY).await?;
    }
    for line in [
        "cluster health --wait 2m",
        "acl add team:shop all topic:shop.* group:shop.*",
        "acl add team:interns all topic:shop.* --deny",
        "acl add sso:ada read topic:orders",
    ] {
        run(cluster, line)?;
    }
    let registry = Api::of_registry(&cluster.brokers()[0])?;
    let normalize = json!({"normalize": true}).to_string();
    registry.call("PUT", "config/sales-value", normalize)?.ok()?;
    let client = Client::builder(cluster.bootstrap()).password(ADMIN, PASSWORD);
    let client = client.connect().await?;
    write_topics(cluster, &client).await?;

    let token = issuer.token("bob", &[SHOP], Duration::from_hours(1));
    let address = amqp::address(cluster.broker(BROKERS))?;
    let mut shop = AmqpClient::open_in(SHOP, &address, None, Login::Password("", &token)).await?;
    write_routing(&mut shop).await?;
    write_messages(&mut shop).await?;
    wait::until("all dead letters", READY, async || {
        ensure!(shop.counts("dead").await?.0 == 4);
        for queue in ["shop.orders", "shop.short"] {
            let counts = client.admin().tools().queue_summary(queue).await?.counts;
            ensure!(
                counts.is_some_and(|counts| counts.dead == 0),
                "{queue}: {counts:?}"
            );
        }
        Ok(())
    })
    .await?;
    Ok(shop)
}

/// Stores a topic with 20 evicted records and a tail of 3, and a topic with a message id.
async fn write_topics(cluster: &Cluster, client: &Client) -> Result<()> {
    create_evicting(client, "evicted").await?;
    send(client, "evicted", 0..20).await?;
    wait_evicted(cluster, "evicted").await?;
    run(
        cluster,
        "topic alter evicted -c segment.ms=86400000 -c retention.ms=-1",
    )?;
    send(client, "evicted", 20..23).await?;
    let refunds = NewTopic::new("refunds")
        .partitions(1)
        .config("retention.ms", "-1")
        .config("erase.on.delete", "false")
        .config("message.id.window.ms", "3600000");
    client.admin().create_topic(refunds).await?;
    client.producer().build().await?.send_once(refund()).await?;
    Ok(())
}

/// Returns the stored record that has a message id.
pub fn refund() -> Record {
    Record::to("refunds")
        .header("tidelog.message-id", "refund-7")
        .timestamp_ms(1)
}

async fn write_routing(shop: &mut AmqpClient) -> Result<()> {
    let dying = (DEAD_LETTER_EXCHANGE, "failed".into());
    let number = |name, value| (name, Value::Integer(value));
    let queue = |name, arguments: &[_]| methods::declare_with(name, Flag::Durable, arguments);
    let by_headers = Bind {
        arguments: table(&[("x-match", "any".into()), number("floor", 3)]),
        ..methods::binding("tagged", "ranked", "")
    };
    shop.call_all([
        methods::exchange("failed", "fanout"),
        methods::exchange("tagged", "headers"),
        methods::exchange("tills", "direct"),
        methods::exchange_with("events", "topic", &[("alternate-exchange", "tagged".into())]),
        queue("orders", &[dying, number("x-delivery-limit", 2)]),
        queue("short", &[dying, number("x-max-length", 1)]),
        queue(
            "ranked",
            &[number("x-max-priority", 9), number("x-message-ttl", DAY_MS)],
        ),
        queue("held", &[("x-single-active-consumer", Value::Bool(true))]),
        queue("dead", &[]),
        queue("für später", &[number("x-expires", DAY_MS)]),
        methods::bind("failed", "dead", ""),
        methods::bind("events", "orders", "order.*"),
        methods::bind("amq.direct", "held", "hold"),
        Method::QueueBind(by_headers),
        Method::ExchangeBind(methods::binding("tills", "events", "order.paid")),
        methods::bind("events", "short", "#"),
        methods::unbind("events", "short", "#"),
    ])
    .await
}

/// Publishes messages whose bodies name their states.
async fn write_messages(shop: &mut AmqpClient) -> Result<()> {
    type Outcome = fn(u64) -> Method;
    let steps: [(&str, &[Outcome]); 4] = [
        ("acknowledged", &[methods::ack]),
        ("rejected", &[methods::reject]),
        (
            "exhausted",
            &[methods::requeue, methods::requeue, methods::requeue],
        ),
        ("requeued", &[methods::requeue]),
    ];
    for (body, outcomes) in steps {
        shop.put("events", "order.placed", body).await?;
        for outcome in outcomes {
            let delivery = shop.take("orders").await?;
            ensure!(delivery.text() == body, "expected {body}, but got {delivery:?}");
            shop.call(outcome(delivery.tag)).await?;
        }
    }
    shop.put("tills", "order.paid", "ready").await?;
    for (queue, body) in [
        ("short", "displaced"),
        ("short", "last"),
        ("für später", "purged"),
    ] {
        shop.put("", queue, body).await?;
    }
    shop.call(methods::purge("für später")).await?;
    for (key, content) in [
        ("order.placed", message("expired", 0, "1")),
        ("other", message("low", 1, "43200000")),
        ("other", message("high", 8, "43200000")),
    ] {
        shop.publish("events", key, &content).await?;
    }
    shop.put("amq.direct", "hold", "unacknowledged").await?;
    shop.call(methods::consume("held")).await?;
    shop.delivery().await?;
    shop.flush().await
}

/// Returns a message with properties, whose header matches the binding of the queue `ranked`.
pub fn message(body: &str, priority: u8, expiration_ms: &str) -> Content {
    let headers = table(&[("floor", Value::Integer(3)), ("seal", Value::Binary(&[0, 0xff]))]);
    let properties = Properties {
        content_type: Some(b"text/plain"),
        headers: Some(headers.view()),
        priority: Some(priority),
        expiration: Some(expiration_ms.as_bytes()),
        correlation_id: Some(b"till 4"),
        ..Properties::default()
    };
    Content {
        properties: properties.encode(),
        ..methods::text(body)
    }
}

/// Returns one line for each exchange, binding, declaration and owner of a queue.
pub(super) async fn facts(admin: &Admin) -> Result<Vec<String>> {
    let (routing, mut facts) = (admin.exchanges("/"), Vec::new());
    for listed in routing.tools().list_exchanges().await? {
        let one = listed.exchange();
        let flags = [one.durable, one.auto_delete, one.internal];
        facts.push(format!(
            "exchange {} {} {flags:?} {:?} {:?}",
            one.name, one.kind, one.alternate, listed.creator
        ));
        for one in routing.tools().bindings(End::Exchange(one.name.clone())).await? {
            facts.push(format!(
                "binding {} {:?} {:?} {:?} {:?}",
                one.source, one.destination, one.key, one.arguments, one.creator
            ));
        }
    }
    for queue in admin.tools().list_queues(None).await? {
        let name = queue.name;
        facts.push(format!(
            "owner {name} {:?}",
            non_empty(admin.tools().describe_queue(&name).await?.owner)
        ));
        let found = routing.tools().queue_use(&name).await?;
        facts.extend(found.declaration.map(|one| {
            format!(
                "declaration {name} {} {:?} {} {} {:?}",
                found.vhost,
                one.name,
                one.durable,
                one.auto_delete,
                arguments_of(&one.arguments)
            )
        }));
    }
    Ok(facts)
}
