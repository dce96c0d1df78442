//! Brokers that are killed, stopped and restarted.

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tidelog_amqp::{Method, Value};
use tidelog_client::Client;
use tidelog_tests::amqp::client::{AmqpClient, Closure};
use tidelog_tests::amqp::methods::Flag::{AutoDelete, Durable, Exclusive, Passive};
use tidelog_tests::amqp::methods::{
    ack, bind, binding, consume, declare, declare_with, delete_exchange, exchange, exchange_with, prefetch,
    text,
};
use tidelog_tests::amqp::{LISTEN, connect, stored_bodies};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::steps::queues::{self, TIMEOUT};
use tidelog_tests::{links, wait};
use tidelog_toolkit::admin::AdminExt as _;

/// Numbers of each publisher's messages, and of those that may be unconfirmed.
const MESSAGES: usize = 1000;
const WINDOW: usize = 200;

/// Two consumers of a queue with a single active one. That holds two of the four messages.
struct Succession {
    active: AmqpClient,
    heir: AmqpClient,
}

impl Succession {
    /// The messages that the heir must get, each with its flag `redelivered`.
    const INHERITANCE: [&str; 4] = ["a true", "b true", "c false", "d false"];

    async fn begin(cluster: &Cluster, queue: &str, [first, second]: [u32; 2]) -> Result<Self> {
        let (mut active, mut heir) = (connect(cluster, first).await?, connect(cluster, second).await?);
        let single = declare_with(
            queue,
            Durable,
            &[
                ("x-single-active-consumer", Value::Bool(true)),
                ("x-message-ttl", Value::Integer(3_600_000)),
                ("x-max-length", Value::Integer(1000)),
            ],
        );
        active.call_all([single, prefetch(2), consume(queue)]).await?;
        heir.call(consume(queue)).await?;
        for body in ["a", "b", "c", "d"] {
            heir.put("", queue, body).await?;
        }
        for body in ["a", "b"] {
            assert_eq!(active.delivery().await?.text(), body);
        }
        assert_eq!(heir.counts(queue).await?, (2, 2));
        Ok(Self { active, heir })
    }

    /// Returns the messages that the heir gets.
    async fn finish(self, queue: &str) -> Result<Vec<String>> {
        drop(self.active);
        let (mut heir, mut messages) = (self.heir, Vec::new());
        for _ in Self::INHERITANCE {
            let message = heir.delivery().await?;
            messages.push(format!("{} {}", message.text(), message.redelivered));
            heir.send(ack(message.tag)).await?;
        }
        assert_eq!(heir.counts(queue).await?, (0, 1));
        heir.close().await?;
        Ok(messages)
    }
}

/// Kills a queue's leader, which also has clients, and starts it again.
pub(super) async fn kill(cluster: &mut Cluster) -> Result<()> {
    let client = queues::connect(cluster).await?;
    for queue in ["orders", "audit"] {
        connect(cluster, 1)
            .await?
            .call_all([declare(queue, Durable), bind("amq.fanout", queue, "")])
            .await?;
    }
    let leader = client.admin().describe_topic("orders").await?.partitions[0].leader;
    let victim = leader.context("the queue has no leader")?;
    let others = [victim % 3 + 1, (victim + 1) % 3 + 1];
    let succession = Succession::begin(cluster, "inherited", [victim, others[0]]).await?;
    let _owner = own_queues(cluster, victim).await?;

    publish_through_kill(cluster, &client, victim, others)
        .await
        .context("publishing")?;
    check_queues_ended(cluster, others[1]).await?;
    let mut survivor = connect(cluster, others[1]).await?;
    survivor.declare("degraded", Durable).await?;
    survivor.put("", "degraded", "m").await?;
    assert_eq!(survivor.take("degraded").await?.text(), "m");
    survivor.close().await?;

    // The heir waits only so long for a dead broker's locks, so the order depends on timing.
    let mut messages = succession.finish("inherited").await?;
    messages.sort();
    assert_eq!(messages, Succession::INHERITANCE);

    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    for topic in ["degraded", "__share_group_state"] {
        in_sync(&client, topic, 3, TIMEOUT).await?;
    }
    Ok(())
}

/// Returns a connection with a bound queue of each kind that ends with it.
async fn own_queues(cluster: &Cluster, broker: u32) -> Result<AmqpClient> {
    let mut owner = connect(cluster, broker).await?;
    owner.call(exchange("news", "fanout")).await?;
    for (queue, flag) in [("", Exclusive), ("mine", Exclusive), ("passing", AutoDelete)] {
        owner
            .call_all([declare(queue, flag), bind("news", queue, ""), consume(queue)])
            .await?;
    }
    let mut other = connect(cluster, broker).await?;
    assert_eq!(other.refusal(delete_exchange("news", true)).await?.code, 406);
    assert_eq!(other.refusal(declare("mine", Exclusive)).await?.code, 405);
    Ok(owner)
}

/// Checks that nothing is left of [`own_queues`] (A6).
async fn check_queues_ended(cluster: &Cluster, broker: u32) -> Result<()> {
    let mut other = wait::until("the end of the bindings", TIMEOUT, async || {
        let mut other = connect(cluster, broker).await?;
        other.call(delete_exchange("news", true)).await?;
        Ok(other)
    })
    .await?;
    assert_eq!(other.refusal(declare("passing", Passive)).await?.code, 404);
    other.declare("mine", Exclusive).await?;
    other.close().await
}

/// Each message is confirmed, and stands in both logs once and in order (A1, A2).
async fn publish_through_kill(
    cluster: &mut Cluster,
    client: &Client,
    victim: u32,
    others: [u32; 2],
) -> Result<()> {
    let mut publishers = [
        ("a", connect(cluster, others[0]).await?),
        ("b", connect(cluster, others[1]).await?),
    ];
    for number in 0..MESSAGES {
        for (name, publisher) in &mut publishers {
            publisher
                .publish("amq.fanout", "", &text(format!("{name}{number}")))
                .await?;
            publisher.until_unconfirmed(WINDOW).await?;
        }
        if number == MESSAGES / 2 {
            cluster.broker(victim).kill()?;
        }
    }
    for (name, mut publisher) in publishers {
        publisher.until_unconfirmed(0).await?;
        assert_eq!(publisher.inbox.confirmed.len(), MESSAGES);
        let sent: Vec<_> = (0..MESSAGES).map(|number| format!("{name}{number}")).collect();
        for queue in ["orders", "audit"] {
            let mut stored = stored_bodies(client, queue).await?;
            stored.retain(|body| body.starts_with(name));
            ensure!(stored == sent, "{queue} has {stored:?}");
        }
    }
    Ok(())
}

/// Stops broker 1, which closes with 320 and hands its messages on in order.
pub(super) async fn stop(cluster: &mut Cluster) -> Result<()> {
    let mut succession = Succession::begin(cluster, "handed-on", [1, 2]).await?;
    let leaving = &mut succession.active;
    leaving.declare("last", Durable).await?;
    let sent: Vec<_> = (0..WINDOW).map(|number| number.to_string()).collect();
    for body in &sent {
        leaving.publish("", "last", &text(body)).await?;
    }
    leaving.until_unconfirmed(WINDOW - 1).await?;
    cluster.broker(1).signal(Signal::TERM)?;
    let closure = leaving.closure().await?;
    ensure!(
        closure.code == 320 && closure.text.contains("shutdown"),
        "{closure}"
    );
    assert_eq!(leaving.inbox.nacks, 0);
    let confirmed = leaving.inbox.confirmed.len();

    assert_eq!(succession.finish("handed-on").await?, Succession::INHERITANCE);
    cluster.broker(1).stopped().await?;
    let stored = stored_bodies(&queues::connect(cluster).await?, "last").await?;
    ensure!(
        sent.starts_with(&stored) && stored.len() >= confirmed,
        "{confirmed} were confirmed: {stored:?}"
    );
    Ok(())
}

/// Declarations, bindings and messages survive the death of all brokers. Broker 1 is down already,
/// and must learn of them afterwards.
pub(super) async fn restart(cluster: &mut Cluster) -> Result<()> {
    let queue = declare_with("lasting", Durable, &[("x-max-length", Value::Integer(9))]);
    let mut before = connect(cluster, 2).await?;
    before
        .call_all([
            queue.clone(),
            exchange("inner", "topic"),
            exchange("spare", "direct"),
            exchange_with("outer", "topic", &[("alternate-exchange", "spare".into())]),
            Method::ExchangeBind(binding("outer", "inner", "order.#")),
            bind("inner", "lasting", "*.eu"),
            bind("spare", "lasting", "odd"),
        ])
        .await?;
    for body in ["done", "waiting"] {
        before.put("outer", "order.eu", body).await?;
    }
    let _owner = own_queues(cluster, 3).await?;
    let tag = before.take("lasting").await?.tag;
    before.send(ack(tag)).await?;
    before.close().await?;
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;

    check_queues_ended(cluster, 1).await?;
    let mut after = connect(cluster, 1).await?;
    assert_eq!(after.refusal(declare("lasting", Durable)).await?.code, 406);
    for (key, has_route) in [("order.eu", true), ("order.us", false), ("odd", true)] {
        assert_eq!(after.offer("outer", key, key).await?, has_route, "{key}");
    }
    for body in ["waiting", "order.eu", "odd"] {
        assert_eq!(after.take("lasting").await?.text(), body);
    }
    after.call(queue).await?;
    // The ack had to be replicated before `close-ok` (A4).
    after.close().await?;
    let summary = queues::connect(cluster)
        .await?
        .admin()
        .tools()
        .queue_summary("lasting")
        .await?;
    assert_eq!(
        summary.counts.map(|counts| (counts.available, counts.acquired)),
        Some((3, 0))
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cut_off_broker_never_denies_a_new_exchange() -> Result<()> {
    let listen = |cluster: &mut Cluster| {
        for id in 1..=3 {
            cluster.broker(id).add_flags(LISTEN.map(str::to_owned));
        }
        Ok(())
    };
    let (cluster, links, ()) = links::start_prepared(3, false, listen).await?;
    let mut far = connect(&cluster, 3).await?;
    far.declare("jobs", Durable).await?;
    links.cut([(1, 3), (3, 1), (2, 3), (3, 2)]);
    wait::until("the declaration", READY, async || {
        connect(&cluster, 1).await?.call(exchange("new", "fanout")).await
    })
    .await?;
    // The broker may have hung up by now.
    let answer = Closure::of(far.call(exchange("new", "")).await);
    ensure!(
        !answer.is_ok_and(|closure| closure.code == 404),
        "broker 3 answers by old metadata"
    );
    Ok(())
}
