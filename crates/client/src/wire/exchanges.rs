//! The Exchanges service.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_api::v1;
use tidelog_api::v1::argument::Value;
use tidelog_api::v1::destination::Target;
use tidelog_api::v1::list_bindings_request::End;
use tidelog_types::ErrorCode;

use super::{accepted, malformed, unary};
use crate::admin_types::exchanges::{
    Argument, Arguments, BindingEnd, Destination, Exchange, ExchangeBinding, ExchangeDescription,
    ExchangeMessage, MessageRoute, Policy, QueueConsumer, QueueDeclaration, QueueUse,
};
use crate::connection::Channel;
use crate::error::{Error, ErrorKind, Result};

fn page(size: u32, token: Option<&str>) -> v1::PageRequest {
    v1::PageRequest {
        size,
        token: token.unwrap_or_default().to_owned(),
    }
}

fn next(token: String) -> Option<String> {
    (!token.is_empty()).then_some(token)
}

pub(crate) async fn list(
    channel: Channel,
    vhost: &str,
    token: Option<&str>,
    timeout: Duration,
) -> Result<(Vec<ExchangeDescription>, Option<String>)> {
    let message = v1::ListExchangesRequest {
        vhost: vhost.to_owned(),
        page: Some(page(0, token)),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let all: Result<Vec<_>> = response.exchanges.into_iter().map(description).collect();
    Ok((all?, next(response.next_token)))
}

pub(crate) async fn describe(
    channel: Channel,
    vhost: &str,
    exchange: &str,
    timeout: Duration,
) -> Result<ExchangeDescription> {
    let message = v1::DescribeExchangeRequest {
        vhost: vhost.to_owned(),
        exchange: exchange.to_owned(),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    description(response.description.unwrap_or_default())
}

pub(crate) async fn bindings(
    channel: Channel,
    vhost: &str,
    end: BindingEnd<'_>,
    (size, token): (u32, Option<&str>),
    timeout: Duration,
) -> Result<(Vec<ExchangeBinding>, Option<String>)> {
    let message = v1::ListBindingsRequest {
        vhost: vhost.to_owned(),
        end: Some(match end {
            BindingEnd::Exchange(name) => End::Exchange(name.to_owned()),
            BindingEnd::Queue(name) => End::Queue(name.to_owned()),
        }),
        page: Some(page(size, token)),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let all: Result<Vec<_>> = response.bindings.into_iter().map(TryInto::try_into).collect();
    Ok((all?, next(response.next_token)))
}

pub(crate) async fn queue_use(
    channel: Channel,
    vhost: &str,
    queue: &str,
    (size, token): (u32, Option<&str>),
    timeout: Duration,
) -> Result<(QueueUse, Option<String>)> {
    let message = v1::DescribeDeclaredQueueRequest {
        vhost: vhost.to_owned(),
        queue: queue.to_owned(),
        page: Some(page(size, token)),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let consumers = response.consumers.into_iter().map(|one| QueueConsumer {
        tag: one.tag,
        broker_id: one.broker_id,
        user: one.user,
        exclusive: one.exclusive,
        active: one.active,
    });
    let found = QueueUse {
        declaration: response.declaration.map(|one| QueueDeclaration {
            name: one.name,
            durable: one.durable,
            auto_delete: one.auto_delete,
            arguments: decoded(one.arguments),
        }),
        vhost: response.vhost,
        consumers: consumers.collect(),
    };
    Ok((found, next(response.next_token)))
}

pub(crate) async fn route(
    channel: Channel,
    vhost: &str,
    exchange: &str,
    (key, headers): (&str, &Arguments),
    timeout: Duration,
) -> Result<MessageRoute> {
    let message = v1::RouteRequest {
        vhost: vhost.to_owned(),
        exchange: exchange.to_owned(),
        key: key.to_owned(),
        headers: encoded(headers),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let queues: Result<Vec<_>> = response.queues.into_iter().map(destination).collect();
    Ok(MessageRoute {
        queues: queues?,
        others: response.others,
    })
}

pub(crate) async fn publish(
    channel: Channel,
    vhost: &str,
    exchange: &str,
    new: &ExchangeMessage,
    timeout: Duration,
) -> Result<bool> {
    let message = v1::PublishRequest {
        vhost: vhost.to_owned(),
        exchange: exchange.to_owned(),
        key: new.key.clone(),
        body: new.body.clone(),
        headers: encoded(&new.headers),
        properties: encoded(&new.properties),
    };
    if new.body.len() > ExchangeMessage::MAX_BODY_BYTES {
        let error = Error::new(
            ErrorKind::Refused(ErrorCode::MessageTooLarge),
            "the message's body has more than 3 MiB",
        );
        return Err(error.with_advice("publish it with an AMQP client"));
    }
    let judge = |error: Error, maybe_stored: bool| {
        if maybe_stored {
            error.into_final().with_maybe_written(true)
        } else {
            error
        }
    };
    let response = unary(channel, message, timeout).await.map_err(|error| {
        let is_unknown = error.is_outcome_unknown();
        judge(error, is_unknown)
    })?;
    accepted(response.error).map_err(|error| judge(error, response.maybe_stored))?;
    Ok(response.routed)
}

pub(crate) async fn declare(channel: Channel, vhost: &str, new: &Exchange, timeout: Duration) -> Result<()> {
    let texts = new
        .arguments
        .iter()
        .map(|(name, text)| (name.clone(), Argument::Text(text.clone())));
    let message = v1::DeclareExchangeRequest {
        vhost: vhost.to_owned(),
        exchange: Some(v1::Exchange {
            name: new.name.clone(),
            kind: new.kind.clone(),
            durable: new.durable,
            auto_delete: new.auto_delete,
            internal: new.internal,
            alternate: new.alternate.clone(),
            arguments: encoded(&texts.collect()),
        }),
    };
    accepted(unary(channel, message, timeout).await?.error)
}

pub(crate) async fn delete(
    channel: Channel,
    vhost: &str,
    exchange: &str,
    if_unused: bool,
    timeout: Duration,
) -> Result<()> {
    let message = v1::DeleteExchangeRequest {
        vhost: vhost.to_owned(),
        exchange: exchange.to_owned(),
        if_unused,
    };
    accepted(unary(channel, message, timeout).await?.error)
}

pub(crate) async fn bind(
    channel: Channel,
    vhost: &str,
    binding: &ExchangeBinding,
    timeout: Duration,
) -> Result<()> {
    let message = bind_request(vhost, binding);
    accepted(unary(channel, message, timeout).await?.error)
}

pub(crate) async fn unbind(
    channel: Channel,
    vhost: &str,
    binding: &ExchangeBinding,
    timeout: Duration,
) -> Result<()> {
    let v1::BindRequest { vhost, binding } = bind_request(vhost, binding);
    let message = v1::UnbindRequest { vhost, binding };
    accepted(unary(channel, message, timeout).await?.error)
}

pub(crate) async fn declare_queue(
    channel: Channel,
    vhost: &str,
    new: &QueueDeclaration,
    timeout: Duration,
) -> Result<()> {
    let message = v1::DeclareQueueRequest {
        vhost: vhost.to_owned(),
        declaration: Some(v1::QueueDeclaration {
            name: new.name.clone(),
            durable: new.durable,
            auto_delete: new.auto_delete,
            arguments: encoded(&new.arguments),
        }),
    };
    accepted(unary(channel, message, timeout).await?.error)
}

pub(crate) async fn policies(
    channel: Channel,
    vhost: &str,
    token: Option<&str>,
    timeout: Duration,
) -> Result<(Vec<Policy>, Option<String>)> {
    let message = v1::ListPoliciesRequest {
        vhost: vhost.to_owned(),
        page: Some(page(0, token)),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let all = response.policies.into_iter().map(|one| Policy {
        name: one.name,
        pattern: one.pattern,
        apply_to: one.apply_to,
        priority: one.priority,
        definition: decoded(one.definition),
        is_operator: one.operator,
        vhost: one.vhost,
        owner: one.owner,
    });
    Ok((all.collect(), next(response.next_token)))
}

pub(crate) async fn set_policy(channel: Channel, vhost: &str, new: &Policy, timeout: Duration) -> Result<()> {
    let message = v1::SetPolicyRequest {
        vhost: vhost.to_owned(),
        policy: Some(v1::Policy {
            name: new.name.clone(),
            pattern: new.pattern.clone(),
            apply_to: new.apply_to.clone(),
            priority: new.priority,
            definition: encoded(&new.definition),
            operator: new.is_operator,
            ..v1::Policy::default()
        }),
    };
    accepted(unary(channel, message, timeout).await?.error)
}

pub(crate) async fn delete_policy(
    channel: Channel,
    vhost: &str,
    (name, operator): (&str, bool),
    timeout: Duration,
) -> Result<()> {
    let message = v1::DeletePolicyRequest {
        vhost: vhost.to_owned(),
        name: name.to_owned(),
        operator,
    };
    accepted(unary(channel, message, timeout).await?.error)
}

fn bind_request(vhost: &str, binding: &ExchangeBinding) -> v1::BindRequest {
    let target = match binding.destination.clone() {
        Destination::Queue(name) => Target::Queue(name),
        Destination::Exchange(name) => Target::Exchange(name),
        Destination::ExclusiveQueue { name, broker_id } => {
            Target::ExclusiveQueue(v1::ExclusiveQueue { name, broker_id })
        }
    };
    v1::BindRequest {
        vhost: vhost.to_owned(),
        binding: Some(v1::ExchangeBinding {
            stopped: false,
            source: binding.source.clone(),
            destination: Some(v1::Destination { target: Some(target) }),
            key: binding.key.clone(),
            arguments: encoded(&binding.arguments),
            creator: None,
        }),
    }
}

fn description(message: v1::ExchangeDescription) -> Result<ExchangeDescription> {
    let one = message.exchange.ok_or_else(|| malformed("exchange"))?;
    let texts = one
        .arguments
        .into_iter()
        .filter_map(|(name, argument)| match argument.value? {
            Value::Text(text) => Some((name, text)),
            _ => None,
        });
    Ok(ExchangeDescription {
        exchange: Exchange {
            name: one.name,
            kind: one.kind,
            durable: one.durable,
            auto_delete: one.auto_delete,
            internal: one.internal,
            alternate: one.alternate,
            arguments: texts.collect(),
        },
        vhost: message.vhost,
        policy: message.policy,
        binding_count: message.binding_count,
        creator: message.creator,
    })
}

impl TryFrom<v1::ExchangeBinding> for ExchangeBinding {
    type Error = Error;

    fn try_from(message: v1::ExchangeBinding) -> Result<Self> {
        Ok(Self {
            is_stopped: message.stopped,
            source: message.source,
            destination: destination(message.destination.unwrap_or_default())?,
            key: message.key,
            arguments: decoded(message.arguments),
            creator: message.creator,
        })
    }
}

fn destination(message: v1::Destination) -> Result<Destination> {
    Ok(match message.target.ok_or_else(|| malformed("destination"))? {
        Target::Queue(name) => Destination::Queue(name),
        Target::Exchange(name) => Destination::Exchange(name),
        Target::ExclusiveQueue(v1::ExclusiveQueue { name, broker_id }) => {
            Destination::ExclusiveQueue { name, broker_id }
        }
    })
}

fn encoded(all: &Arguments) -> BTreeMap<String, v1::Argument> {
    let encode = |argument: &Argument| v1::Argument {
        value: match argument.clone() {
            Argument::Void => None,
            Argument::Text(text) => Some(Value::Text(text)),
            Argument::Integer(number) => Some(Value::Integer(number)),
            Argument::Flag(flag) => Some(Value::Flag(flag)),
            Argument::Number(number) => Some(Value::Number(number)),
            Argument::Json(text) => Some(Value::Json(text)),
        },
    };
    all.iter()
        .map(|(name, one)| (name.clone(), encode(one)))
        .collect()
}

fn decoded(all: BTreeMap<String, v1::Argument>) -> Arguments {
    all.into_iter().map(|(name, one)| (name, one.into())).collect()
}

impl From<v1::Argument> for Argument {
    fn from(argument: v1::Argument) -> Self {
        match argument.value {
            None => Self::Void,
            Some(Value::Text(text)) => Self::Text(text),
            Some(Value::Integer(number)) => Self::Integer(number),
            Some(Value::Flag(flag)) => Self::Flag(flag),
            Some(Value::Number(number)) => Self::Number(number),
            Some(Value::Json(text)) => Self::Json(text),
        }
    }
}
