//! Builds the states that only AMQP can declare.

use anyhow::{Result, ensure};
use tidelog_amqp::method::ExchangeDeclare;
use tidelog_amqp::{Method, Value};
use tidelog_tests::amqp::client::AmqpClient;
use tidelog_tests::amqp::methods::Flag::{Durable, Exclusive};
use tidelog_tests::amqp::methods::{bind, declare, declare_with, exchange, table, text};

use super::row::pairs;
use super::site::Site;

/// Declares queues at a fanout exchange, and one that takes their dead letters.
pub(super) async fn queues(site: &Site, source: &str, names: &[String], arguments: &str) -> Result<()> {
    let mut client = site.amqp().await?;
    client
        .call_all([
            exchange(source, "fanout"),
            declare("parked", Durable),
            bind("amq.fanout", "parked", ""),
        ])
        .await?;
    let arguments: Vec<_> = pairs(arguments)
        .map(|(name, value)| (name, value.parse().map_or_else(|_| value.into(), Value::Integer)))
        .collect();
    for name in names {
        client
            .call_all([declare_with(name, Durable, &arguments), bind(source, name, "")])
            .await?;
    }
    client.close().await
}

pub(super) async fn publish(site: &Site, source: &str, count: usize) -> Result<()> {
    let mut client = site.amqp().await?;
    for _ in 0..count {
        client.publish(source, "", &text("a")).await?;
        client.until_unconfirmed(50).await?;
    }
    client.until_unconfirmed(0).await?;
    ensure!(
        client.inbox.nacks == 0,
        "{} messages got a nack",
        client.inbox.nacks
    );
    client.close().await
}

/// Declares exchanges that all end with the returned connection.
pub(super) async fn exchanges(site: &Site, prefix: &str, count: usize) -> Result<AmqpClient> {
    let mut client = site.amqp().await?;
    client.call(declare(prefix, Exclusive)).await?;
    for (number, kind) in (0..count).zip(["direct", "fanout", "topic", "headers"].iter().cycle()) {
        let [name, next] = [number, number + 1].map(|number| format!("{prefix}{number}"));
        let declaration = Method::ExchangeDeclare(ExchangeDeclare {
            exchange: name.clone(),
            kind: (*kind).to_owned(),
            durable: number % 3 > 0,
            auto_delete: true,
            internal: number % 5 == 0,
            arguments: table(&[("alternate-exchange", next.as_str().into())]),
            ..ExchangeDeclare::default()
        });
        client
            .call_all([declaration, bind(&name, prefix, "#.a.#.b.#")])
            .await?;
    }
    Ok(client)
}
