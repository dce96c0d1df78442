//! The rights of each AMQP method (SEC1). A method may depend on earlier ones of its channel, so
//! this table has its own walk.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use tidelog_amqp::message::REPLY_TO;
use tidelog_amqp::method::{Close, Consume, UpdateSecret};
use tidelog_amqp::{Method, MethodKind, Value};
use tidelog_cluster::security::Operation::{All, Alter, AlterConfigs, Create, Delete, Describe, Read, Write};
use tidelog_cluster::security::Resource::{Group, Topic};

use super::amqp_site::client::{AmqpClient, Closure, Login};
use super::amqp_site::methods::Flag::{AutoDelete, Durable, Exclusive, Passive};
use super::amqp_site::methods::{
    DEAD_LETTER_EXCHANGE, ack, bind, binding, cancel, consume, declare, declare_with, delete,
    delete_exchange, exchange, exchange_with, get, prefetch, publish, purge, reject, requeue, unbind,
};
use super::amqp_site::{EVENTS, JOBS, Need, Site};
use super::audit::Trail;
use super::rig::{TOPIC, USER, allow};

/// The name of an exclusive queue.
const MINE: &str = "mine";

struct Row {
    /// The methods that come first, while the user has all rights.
    before: Vec<Method>,
    method: Method,
    needs: Vec<Need>,
}

fn row(method: Method, needs: &[Need]) -> Row {
    after(&[], method, needs)
}

fn after(before: &[Method], method: Method, needs: &[Need]) -> Row {
    Row {
        before: before.to_vec(),
        method,
        needs: needs.to_vec(),
    }
}

/// Returns the rows that need only a login.
fn free_rows() -> Vec<Row> {
    let (own, close) = ([declare("", Exclusive)], Method::ChannelClose(Close::default()));
    let replies = Consume {
        queue: REPLY_TO.to_owned(),
        no_ack: true,
        ..Consume::default()
    };
    let alone = [
        Method::ConnectionUpdateSecret(UpdateSecret::default()),
        Method::ChannelFlow(true),
        close.clone(),
        Method::ChannelCloseOk,
        Method::ConfirmSelect(false),
        Method::TxSelect,
        Method::BasicCancelOk(String::new()),
        Method::BasicConsume(replies),
        prefetch(1),
        declare("", Exclusive),
        declare(REPLY_TO, Passive),
    ];
    let mut rows = Vec::from(alone.map(|method| row(method, &[])));
    rows.extend([consume(""), get(""), purge(""), delete("")].map(|method| after(&own, method, &[])));
    rows.extend([
        after(&[close], Method::ChannelOpen, &[]),
        after(&[Method::TxSelect], Method::TxRollback, &[]),
        row(cancel("any"), &[]),
    ]);
    rows
}

fn declaring_rows(queue: &'static str, source: &'static str) -> Vec<Row> {
    let create = |name| {
        vec![
            (AlterConfigs, Group(name)),
            (Create, Topic(name)),
            (Read, Topic(name)),
        ]
    };
    let alternate = exchange_with("outer", "direct", &[("alternate-exchange", source.into())]);
    let mut rows = vec![
        row(exchange(source, ""), &[(Describe, Topic(source))]),
        row(exchange(source, "fanout"), &[(Describe, Topic(source))]),
        row(exchange("inner", "direct"), &[(Create, Topic("inner"))]),
        row(
            alternate,
            &[
                (Create, Topic("outer")),
                (Read, Topic("outer")),
                (Write, Topic(source)),
            ],
        ),
        row(declare(queue, Passive), &[(Describe, Group(queue))]),
        row(declare(queue, Durable), &[(Describe, Group(queue))]),
        row(declare("fresh", Durable), &create("fresh")),
        row(declare(MINE, Exclusive), &create(MINE)),
        row(
            declare(TOPIC, Durable),
            &[
                (AlterConfigs, Group(TOPIC)),
                (Read, Topic(TOPIC)),
                (AlterConfigs, Topic(TOPIC)),
            ],
        ),
    ];
    let by_default = (DEAD_LETTER_EXCHANGE, Value::from(""));
    for (name, arguments, target) in [
        (
            "by-exchange",
            vec![(DEAD_LETTER_EXCHANGE, Value::from(source))],
            source,
        ),
        (
            "by-key",
            vec![by_default, ("x-dead-letter-routing-key", queue.into())],
            queue,
        ),
        ("by-any-key", vec![by_default], "amq.default"),
    ] {
        let write = vec![(Write, Topic(target))];
        rows.push(row(declare_with("", Exclusive, &arguments), &write));
        rows.push(row(
            declare_with(name, Durable, &arguments),
            &[create(name), write].concat(),
        ));
    }
    rows
}

fn message_rows(queue: &'static str, source: &'static str) -> Vec<Row> {
    let work = |name| [(Read, Group(name)), (Read, Topic(name))];
    let (mine, held) = ([declare(MINE, Exclusive)], [publish("", queue), get(queue)]);
    let mut rows = vec![
        row(publish(source, ""), &[(Write, Topic(source))]),
        row(publish("", queue), &[(Write, Topic(queue))]),
        row(publish("amq.default", queue), &[(Write, Topic(queue))]),
        after(&mine, publish("", MINE), &[(Write, Topic(MINE))]),
        after(
            &[Method::TxSelect, publish(source, "")],
            Method::TxCommit,
            &[(Write, Topic(source))],
        ),
        after(
            &[exchange_with(
                "detour",
                "direct",
                &[("alternate-exchange", "amq.default".into())],
            )],
            publish("detour", queue),
            &[(Write, Topic("detour")), (Write, Topic(queue))],
        ),
        row(get(queue), &work(queue)),
        row(consume(queue), &work(queue)),
        after(&mine, get(MINE), &work(MINE)),
        after(&mine, consume(MINE), &work(MINE)),
    ];
    let verdicts = [
        ack(1),
        requeue(1),
        reject(1),
        Method::BasicRecover(true),
        Method::BasicRecoverAsync(true),
    ];
    rows.extend(verdicts.map(|verdict| after(&held, verdict, &work(queue))));
    rows
}

fn changing_rows(queue: &'static str, source: &'static str) -> Vec<Row> {
    let ends = |destination| [(Read, Topic(source)), (Write, Topic(destination))];
    let (mine, onward) = ([declare(MINE, Exclusive)], binding(source, "amq.topic", ""));
    vec![
        row(bind(source, queue, "k"), &ends(queue)),
        row(unbind(source, queue, ""), &ends(queue)),
        after(&mine, bind(source, MINE, ""), &ends(MINE)),
        after(
            &[declare("", Exclusive)],
            bind(source, "", "k"),
            &[(Read, Topic(source))],
        ),
        row(Method::ExchangeBind(onward.clone()), &ends("amq.topic")),
        row(Method::ExchangeUnbind(onward), &ends("amq.topic")),
        after(&mine, purge(MINE), &[(Delete, Group(MINE))]),
        after(&mine, delete(MINE), &[(Delete, Group(MINE))]),
        after(
            &[declare("passing", AutoDelete)],
            delete("passing"),
            &[(Delete, Group("passing"))],
        ),
        row(purge(queue), &[(Delete, Group(queue)), (Describe, Topic(queue))]),
        row(delete(queue), &[(Delete, Group(queue)), (Delete, Topic(queue))]),
        row(delete_exchange(source, false), &[(Delete, Topic(source))]),
    ]
}

fn rows(queue: &'static str, source: &'static str) -> Vec<Row> {
    let all = [
        free_rows(),
        declaring_rows(queue, source),
        message_rows(queue, source),
        changing_rows(queue, source),
    ];
    all.into_iter().flatten().collect()
}

/// Returns a new connection that is ready for a row's method.
async fn prepare(site: &Site, row: &Row) -> Result<AmqpClient> {
    if !row.before.is_empty() {
        site.allow_all_but(&[]).await;
    }
    let mut user = site.connect(USER).await?;
    user.call_all(row.before.clone()).await?;
    Ok(user)
}

/// Describes everything that a row's method could change. A refused verdict frees its lock.
async fn state(site: &Site, row: &Row) -> String {
    let (queue, image) = (site.summary(JOBS).await, site.rig.image());
    let (counts, totals) = (queue.counts.unwrap(), queue.totals.unwrap());
    let released = (!row.before.contains(&get(JOBS))).then_some(totals.released);
    let messages = (counts.available + counts.acquired, totals.deliveries, released);
    let topics: Vec<_> = image.topics_by_name(None).map(|topic| &topic.name).collect();
    format!("{messages:?} {topics:?} {:?} {:?}", image.queues, image.routing)
}

#[test]
fn sec1_every_amqp_method_has_a_row() {
    // The test of absent names opens and closes a connection without any right.
    let handshake = Login::GUEST.handshake().map(|method| method.kind());
    let ending = [MethodKind::ConnectionClose, MethodKind::ConnectionCloseOk];
    let unsupported = [MethodKind::ConnectionSecureOk];
    let in_table = rows(JOBS, EVENTS).into_iter().map(|row| row.method.kind());
    assert_eq!(
        in_table
            .chain(handshake)
            .chain(ending)
            .chain(unsupported)
            .collect::<BTreeSet<_>>(),
        MethodKind::of_clients().collect()
    );
}

#[tokio::test]
async fn sec1_amqp_methods_are_refused_without_any_one_right() -> Result<()> {
    let (site, mut faults) = (Site::start().await?, Vec::new());
    for row in rows(JOBS, EVENTS) {
        for &(operation, resource) in &row.needs {
            let mut user = prepare(&site, &row).await?;
            // The right to create also allows a declaration of something that exists.
            let denied = if operation == Describe { All } else { operation };
            // The owner of an exchange needs no other right to unbind.
            site.allow_all_but(&[(denied, resource), (Alter, Topic(EVENTS))])
                .await;
            let before = state(&site, &row).await;
            let refusal = Closure::of(user.call(row.method.clone()).await);
            let has_effect = state(&site, &row).await != before;
            if has_effect || !refusal.as_ref().is_ok_and(|closure| closure.code == 403) {
                faults.push(format!(
                    "{:?} without {operation:?} on {resource:?}: {refusal:?}, effect: {has_effect}",
                    row.method
                ));
            }
            user.close().await?;
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}

#[tokio::test]
async fn sec1_amqp_refusals_are_equal_for_absent_names() -> Result<()> {
    let site = Site::start().await?;
    let mut user = site.connect(USER).await?;
    // A long refusal is truncated, so these names have the lengths of the real ones.
    let (queue, source) = ("qqqq", "xxxxxx");
    for (real, absent) in rows(JOBS, EVENTS).into_iter().zip(rows(queue, source)) {
        if real.before.is_empty() && real.method != absent.method {
            let (real, absent) = (
                user.refusal(real.method).await?,
                user.refusal(absent.method).await?,
            );
            assert_eq!(
                absent.text.replace(queue, JOBS).replace(source, EVENTS),
                real.text
            );
        }
    }
    user.close().await
}

#[tokio::test]
async fn sec1_amqp_methods_succeed_with_exactly_their_rights() -> Result<()> {
    let mut trail = Trail::default();
    let (site, mut faults) = (Site::start().await?, Vec::new());
    for row in rows(JOBS, EVENTS) {
        let mut user = prepare(&site, &row).await?;
        site.rig
            .set_rules(
                row.needs
                    .iter()
                    .map(|(operation, resource)| allow(*operation, *resource)),
            )
            .await;
        let reply = trail
            .watch(
                &site.rig,
                format!("{:?}", row.method.kind()),
                user.call(row.method.clone()),
            )
            .await;
        if reply.is_err() || user.inbox.returns > 0 {
            faults.push(format!("{:?}: {reply:?}, {:?}", row.method, user.inbox));
        }
        user.close().await?;
    }
    faults.extend(trail.faults());
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}
