//! Exchanges and bindings as JSON, and their arguments as users write them.

use crate::admin::arguments_of;
use serde_json::{Map, Value, json};
use tidelog_client::admin::v1::{DescribeDeclaredQueueResponse, ExchangeDescription, Policy};
use tidelog_client::admin::{Argument, MessageRoute};
use tidelog_client::{Arguments, Destination, ExchangeBinding};

/// Parses `NAME=TEXT`, or `NAME:=JSON` for a value of another type.
pub fn parse_argument(text: &str) -> Result<(String, Argument), String> {
    let Some((name, value)) = text
        .split_once('=')
        .filter(|(name, _)| !matches!(*name, "" | ":"))
    else {
        return Err("use NAME=TEXT, or NAME:=JSON for a number, true, false or null".to_owned());
    };
    let Some(name) = name.strip_suffix(':') else {
        return Ok((name.to_owned(), Argument::Text(value.to_owned())));
    };
    match serde_json::from_str::<Value>(value) {
        Ok(json) => Ok((name.to_owned(), from_json(&json))),
        Err(error) => Err(format!(
            "the value after := is not valid JSON ({error}); use = for text"
        )),
    }
}

/// Writes arguments as [`parse_argument`] reads them, with spaces between them.
pub fn arguments_text(all: &Arguments) -> String {
    let words = all.iter().map(|(name, argument)| match argument {
        Argument::Text(text) if !text.contains(' ') && !name.ends_with(':') => format!("{name}={text}"),
        other => format!("{name}:={}", to_json(other)),
    });
    words.collect::<Vec<_>>().join(" ")
}

pub fn arguments_from_json(fields: &Map<String, Value>) -> Arguments {
    fields
        .iter()
        .map(|(name, json)| (name.clone(), from_json(json)))
        .collect()
}

pub fn arguments_json(all: &Arguments) -> Map<String, Value> {
    all.iter()
        .map(|(name, one)| (name.clone(), to_json(one)))
        .collect()
}

fn from_json(json: &Value) -> Argument {
    match json {
        Value::Null => Argument::Void,
        Value::Bool(flag) => Argument::Flag(*flag),
        Value::Number(number) => match number.as_i64() {
            Some(whole) => Argument::Integer(whole),
            None => Argument::Number(number.as_f64().unwrap_or_default()),
        },
        Value::String(text) => Argument::Text(text.clone()),
        Value::Array(_) | Value::Object(_) => Argument::Json(json.to_string()),
    }
}

fn to_json(argument: &Argument) -> Value {
    match argument {
        Argument::Void => Value::Null,
        Argument::Text(text) => json!(text),
        Argument::Integer(number) => json!(number),
        Argument::Flag(flag) => json!(flag),
        Argument::Number(number) => json!(number),
        Argument::Json(text) => serde_json::from_str(text).unwrap_or_else(|_| json!(text)),
    }
}

pub fn exchange_json(one: &ExchangeDescription) -> Value {
    json!({
        "name": one.exchange().name,
        "type": one.exchange().kind,
        "durable": one.exchange().durable,
        "auto_delete": one.exchange().auto_delete,
        "internal": one.exchange().internal,
        "alternate": one.exchange().alternate,
        "arguments": one.exchange().texts(),
        "policy": one.policy,
        "binding_count": one.binding_count,
        "creator": one.creator,
    })
}

pub fn policy_json(one: &Policy) -> Value {
    json!({
        "vhost": one.vhost,
        "name": one.name,
        "pattern": one.pattern,
        "apply_to": one.apply_to,
        "priority": one.priority,
        "definition": arguments_json(&arguments_of(&one.definition)),
        "operator": one.operator,
        "owner": one.owner,
    })
}

fn destination_json(destination: &Destination) -> Value {
    match destination {
        Destination::Queue(name) => json!({"type": "queue", "name": name}),
        Destination::Exchange(name) => json!({"type": "exchange", "name": name}),
        Destination::ExclusiveQueue { name, broker_id } => {
            json!({"type": "exclusive_queue", "name": name, "broker": broker_id})
        }
    }
}

pub fn binding_json(one: &ExchangeBinding) -> Value {
    json!({
        "source": one.source,
        "destination": destination_json(&one.destination),
        "key": one.key,
        "arguments": arguments_json(&one.arguments),
        "creator": one.creator,
        "stopped": false,
    })
}

pub fn route_json(route: &MessageRoute) -> Value {
    let queues: Vec<_> = route.queues.iter().map(destination_json).collect();
    json!({"queues": queues, "others": route.others})
}

/// Returns an object with `declaration` and `consumers`.
pub fn queue_use_json(queue: &DescribeDeclaredQueueResponse) -> Value {
    let declaration = queue.declaration.as_ref().map(|one| {
        json!({
            "vhost": queue.vhost,
            "name": one.name,
            "durable": one.durable,
            "auto_delete": one.auto_delete, "arguments": arguments_json(&arguments_of(&one.arguments)),
        })
    });
    let consumers = queue.consumers.iter().map(|one| {
        json!({
            "tag": one.tag,
            "broker": one.broker_id,
            "user": one.user,
            "exclusive": one.exclusive,
            "active": one.active,
        })
    });
    json!({"declaration": declaration, "consumers": consumers.collect::<Vec<_>>()})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_keeps_its_type_through_text() {
        for text in [
            "a=1",
            "a:=1",
            "a:=1.0",
            "a=",
            "a=b=c",
            "a:=null",
            "a:=[true]",
            r#"a:="b c""#,
        ] {
            assert_eq!(
                arguments_text(&Arguments::from([parse_argument(text).unwrap()])),
                text
            );
        }
        for text in ["a", "=1", ":=1", "a:=b"] {
            parse_argument(text).unwrap_err();
        }
    }
}
