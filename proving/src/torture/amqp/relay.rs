//! Delayed messages go to a queue, from which a policy that comes and goes sends them to a stream.
//! Its reader resumes at its own offset, and must get every confirmed message.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use tidelog_amqp::method::Consume;
use tidelog_amqp::{Content, Method, Properties, Value};
use tidelog_client::Client;
use tidelog_client::admin::Argument;
use tidelog_client::admin::v1::Policy;
use tidelog_tests::amqp::client::AmqpClient;
use tidelog_tests::amqp::methods::{
    Flag, ack, bind, declare, declare_with, exchange, exchange_with, prefetch, table, text,
};
use tidelog_tests::retry::{TIMEOUT, insist};
use tidelog_toolkit::admin::{ExchangesExt as _, new_policy};
use tokio::time::{Instant, sleep};

use super::{Load, PACE, tolerate};
use crate::torture::{DELAYED_EXCHANGE as DELAYED, RELAY_QUEUE as QUEUE};

const ONWARD: &str = "amqp-onward";
const STREAM: &str = "amqp-stream";
const BURST: u64 = 10;
const MAX_DELAY_MS: i64 = 3000;
/// The limits that the policy takes turns with.
const LIMITS: [(&str, i64); 2] = [("message-ttl", 100), ("max-length", 3)];

#[derive(Debug, Clone, Copy, Default)]
pub struct RelayCounts {
    pub confirmed: usize,
    pub policy_changes: usize,
}

#[derive(Default)]
struct Account {
    published: u64,
    confirmed: BTreeSet<u64>,
    read: BTreeSet<u64>,
    next_offset: i64,
}

impl Account {
    /// Returns the number of confirmed messages, and those that the reader lacks.
    fn balance(&self) -> (usize, BTreeSet<u64>) {
        (self.confirmed.len(), &self.confirmed - &self.read)
    }
}

pub(super) fn topology() -> [Method; 6] {
    [
        exchange_with(
            DELAYED,
            "x-delayed-message",
            &[("x-delayed-type", "fanout".into())],
        ),
        exchange(ONWARD, "fanout"),
        declare(QUEUE, Flag::Durable),
        declare_with(STREAM, Flag::Durable, &[("x-queue-type", "stream".into())]),
        bind(DELAYED, QUEUE, ""),
        bind(ONWARD, STREAM, ""),
    ]
}

fn policy((key, limit): (&str, i64)) -> Policy {
    let definition = [
        ("dead-letter-exchange", Argument::Text(ONWARD.to_owned())),
        (key, Argument::Integer(limit)),
    ];
    let definition = definition.map(|(key, value)| (key.to_owned(), value));
    new_policy(QUEUE, format!("^{QUEUE}$"), definition.into())
}

pub(super) async fn run(load: &Load, operator: &Client) -> Result<RelayCounts> {
    let (account, routing) = (Mutex::<Account>::default(), operator.admin().exchanges("/"));
    let govern = async {
        let mut changes = 0;
        while load.stop.run_until_cancelled(sleep(7 * PACE)).await.is_some() {
            // Faults make changes fail, and the next one follows soon.
            let changed = match LIMITS.get(rand::random_range(0..=LIMITS.len())) {
                Some(limit) => routing.tools().set_policy(&policy(*limit)).await,
                None => routing.tools().delete_policy(QUEUE, false).await,
            };
            changes += usize::from(changed.is_ok());
        }
        anyhow::Ok(changes)
    };
    let send = async {
        while load.stop.run_until_cancelled(sleep(3 * PACE)).await.is_some() {
            tolerate(publish(load, &account).await)?;
        }
        Ok(())
    };
    let settle = async {
        let (policy_changes, ()) = tokio::try_join!(govern, send)?;
        // A new time to live would spare the messages that wait.
        let (last, deadline) = (policy(("max-length", 0)), Instant::now() + 4 * TIMEOUT);
        loop {
            // A change that seemed to fail may take effect late.
            insist("setting the last policy", || routing.tools().set_policy(&last)).await?;
            let (confirmed, lost) = account.lock().balance();
            if lost.is_empty() {
                return Ok(RelayCounts {
                    confirmed,
                    policy_changes,
                });
            }
            ensure!(
                Instant::now() < deadline,
                "Q14: the confirmed messages {lost:?} never reach the stream"
            );
            sleep(5 * PACE).await;
        }
    };
    let reader = async {
        loop {
            tolerate(read(load, &account).await)?;
            sleep(PACE).await;
        }
    };
    tokio::select! {
        counts = settle => counts,
        failure = reader => failure,
    }
}

async fn publish(load: &Load, account: &Mutex<Account>) -> Result<()> {
    let (mut client, before) = (load.connect(None).await?, account.lock().published);
    account.lock().published += BURST;
    let outcome = publish_burst(&mut client, before).await;
    let confirmed = client.inbox.confirmed.iter().map(|number| before + number);
    account.lock().confirmed.extend(confirmed);
    outcome
}

async fn publish_burst(client: &mut AmqpClient, before: u64) -> Result<()> {
    for number in before + 1..=before + BURST {
        let headers = table(&[("x-delay", Value::Integer(rand::random_range(1..MAX_DELAY_MS)))]);
        let properties = Properties {
            headers: Some(headers.view()),
            ..Properties::default()
        };
        let content = Content {
            properties: properties.encode(),
            ..text(number.to_string())
        };
        client.publish(DELAYED, "", &content).await?;
    }
    client.until_unconfirmed(0).await
}

/// Uses one connection. The log has no gaps, so every offset must come, in order.
async fn read(load: &Load, account: &Mutex<Account>) -> Result<()> {
    let mut client = load.connect(None).await?;
    let from = Value::Integer(account.lock().next_offset);
    let consume = Method::BasicConsume(Consume {
        queue: STREAM.to_owned(),
        arguments: table(&[("x-stream-offset", from)]),
        ..Consume::default()
    });
    client.call_all([prefetch(20), consume]).await?;
    while !client.inbox.is_cancelled && !rand::random_ratio(1, 100) {
        sleep(PACE).await;
        client.flush().await?;
        for message in std::mem::take(&mut client.inbox.deliveries) {
            let headers = message.content.properties().headers.context("no headers")?;
            let (offset, due) = (headers.get("x-stream-offset"), account.lock().next_offset);
            ensure!(
                offset == Some(Value::Integer(due)),
                "the stream gave {offset:?} for offset {due}"
            );
            account.lock().read.insert(message.text().parse()?);
            account.lock().next_offset += 1;
            client.send(ack(message.tag)).await?;
        }
    }
    Ok(())
}
