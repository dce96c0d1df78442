//! The calls of the Exchanges service for all queues and bindings of a vhost.

use std::time::Duration;

use tidelog_api::v1;
use tidelog_api::v1::list_bindings_request::End;

use super::exchanges::{decoded, listed_binding, next, page};
use super::{accepted, unary};
use crate::admin_types::exchanges::{ExchangeBinding, QueueDeclaration};
use crate::admin_types::queues::QueueCounts;
use crate::admin_types::vhosts::{VhostQueue, VhostQueueFigures};
use crate::connection::Channel;
use crate::error::Result;

/// Without names, it returns a page of all queues.
pub(crate) async fn queues(
    channel: Channel,
    vhost: &str,
    names: &[String],
    token: Option<&str>,
    timeout: Duration,
) -> Result<(Vec<VhostQueue>, Option<String>)> {
    let message = v1::ListVhostQueuesRequest {
        vhost: vhost.to_owned(),
        page: Some(page(0, token)),
        queues: names.to_vec(),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let all = response.queues.into_iter().map(queue).collect();
    Ok((all, next(response.next_token)))
}

pub(crate) async fn purge(channel: Channel, vhost: &str, queue: &str, timeout: Duration) -> Result<()> {
    let message = v1::PurgeVhostQueueRequest {
        vhost: vhost.to_owned(),
        queue: queue.to_owned(),
    };
    accepted(unary(channel, message, timeout).await?.error)
}

pub(crate) async fn delete(
    channel: Channel,
    vhost: &str,
    queue: &str,
    (if_unused, if_empty): (bool, bool),
    timeout: Duration,
) -> Result<()> {
    let message = v1::DeleteVhostQueueRequest {
        vhost: vhost.to_owned(),
        queue: queue.to_owned(),
        if_unused,
        if_empty,
    };
    accepted(unary(channel, message, timeout).await?.error)
}

/// Returns a page of the bindings that lead to an exchange, or of all.
pub(crate) async fn bindings(
    channel: Channel,
    vhost: &str,
    exchange: Option<&str>,
    token: Option<&str>,
    timeout: Duration,
) -> Result<(Vec<ExchangeBinding>, Option<String>)> {
    let message = v1::ListBindingsRequest {
        vhost: vhost.to_owned(),
        end: Some(exchange.map_or(End::All(true), |name| End::ToExchange(name.to_owned()))),
        page: Some(page(0, token)),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let all: Result<Vec<_>> = response.bindings.into_iter().map(listed_binding).collect();
    Ok((all?, next(response.next_token)))
}

fn queue(message: v1::VhostQueue) -> VhostQueue {
    VhostQueue {
        name: message.name,
        vhost: message.vhost,
        declaration: message.declaration.map(|one| QueueDeclaration {
            name: one.name,
            durable: one.durable,
            auto_delete: one.auto_delete,
            arguments: decoded(one.arguments),
        }),
        kind: message.kind,
        consumer_count: message.consumer_count,
        are_configs_hidden: message.configs_hidden,
        delivery_limit: message.delivery_limit,
        figures: message.figures.map(|one| VhostQueueFigures {
            counts: QueueCounts {
                available: one.available,
                acquired: one.acquired,
                delayed: one.delayed,
                dead: one.dead,
            },
            incoming: one.incoming,
            delivered: one.delivered,
            accepted: one.accepted,
            incoming_rate: one.incoming_rate,
            delivered_rate: one.delivered_rate,
            accepted_rate: one.accepted_rate,
        }),
        is_unavailable: message.unavailable,
        policy: Some(message.policy).filter(|name| !name.is_empty()),
        operator_policy: Some(message.operator_policy).filter(|name| !name.is_empty()),
        policy_definition: decoded(message.policy_definition),
    }
}
