//! Conversions of exchanges, bindings and their arguments.

use std::collections::BTreeMap;

use tidelog_api::v1;
use tidelog_api::v1::argument::Value;
use tidelog_api::v1::destination::Target;

use super::malformed;
use crate::admin_types::exchanges::{Argument, Arguments, Destination, Exchange, ExchangeBinding};

use crate::error::{Error, Result};

impl From<&v1::Exchange> for Exchange {
    fn from(one: &v1::Exchange) -> Self {
        Self {
            name: one.name.clone(),
            kind: one.kind.clone(),
            durable: one.durable,
            auto_delete: one.auto_delete,
            internal: one.internal,
            alternate: one.alternate.clone(),
            arguments: one.texts(),
        }
    }
}

impl From<&ExchangeBinding> for v1::ExchangeBinding {
    fn from(binding: &ExchangeBinding) -> Self {
        let target = match binding.destination.clone() {
            Destination::Queue(name) => Target::Queue(name),
            Destination::Exchange(name) => Target::Exchange(name),
            Destination::ExclusiveQueue { name, broker_id } => {
                Target::ExclusiveQueue(v1::ExclusiveQueue { name, broker_id })
            }
        };
        Self {
            stopped: false,
            source: binding.source.clone(),
            destination: Some(v1::Destination { target: Some(target) }),
            key: binding.key.clone(),
            arguments: encoded(&binding.arguments),
            creator: None,
        }
    }
}

impl TryFrom<v1::ExchangeBinding> for ExchangeBinding {
    type Error = Error;

    fn try_from(message: v1::ExchangeBinding) -> Result<Self> {
        Ok(Self {
            source: message.source,
            destination: destination(message.destination.unwrap_or_default())?,
            key: message.key,
            arguments: message
                .arguments
                .into_iter()
                .map(|(name, one)| (name, one.into()))
                .collect(),
            creator: message.creator,
        })
    }
}

pub(crate) fn destination(message: v1::Destination) -> Result<Destination> {
    Ok(match message.target.ok_or_else(|| malformed("destination"))? {
        Target::Queue(name) => Destination::Queue(name),
        Target::Exchange(name) => Destination::Exchange(name),
        Target::ExclusiveQueue(v1::ExclusiveQueue { name, broker_id }) => {
            Destination::ExclusiveQueue { name, broker_id }
        }
    })
}

pub(crate) fn encoded(all: &Arguments) -> BTreeMap<String, v1::Argument> {
    all.iter()
        .map(|(name, one)| (name.clone(), one.clone().into()))
        .collect()
}

impl From<Argument> for v1::Argument {
    fn from(argument: Argument) -> Self {
        let value = match argument {
            Argument::Void => None,
            Argument::Text(text) => Some(Value::Text(text)),
            Argument::Integer(number) => Some(Value::Integer(number)),
            Argument::Flag(flag) => Some(Value::Flag(flag)),
            Argument::Number(number) => Some(Value::Number(number)),
            Argument::Json(text) => Some(Value::Json(text)),
        };
        Self { value }
    }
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
