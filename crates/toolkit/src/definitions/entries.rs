//! Queues, exchanges, bindings and policies as RabbitMQ writes them. Names are those within their
//! vhosts.

use serde::Serialize;
use serde_json::{Map, Value};
use tidelog_client::admin::v1::Policy;

use crate::admin::arguments_of;
use crate::exchanges::arguments_json;

/// The exchanges that every vhost has, with their types.
const BUILT_IN: [(&str, &str); 6] = [
    ("", "direct"),
    ("amq.direct", "direct"),
    ("amq.fanout", "fanout"),
    ("amq.headers", "headers"),
    ("amq.match", "headers"),
    ("amq.topic", "topic"),
];

#[derive(Debug, Clone, Serialize)]
pub struct QueueEntry {
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vhost: String,
    pub durable: bool,
    pub auto_delete: bool,
    pub arguments: Map<String, Value>,
}

#[derive(Debug, Clone, Serialize)]
pub struct ExchangeEntry {
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vhost: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub durable: bool,
    pub auto_delete: bool,
    pub internal: bool,
    pub arguments: Map<String, Value>,
    /// The policy that applies, which is no part of the definition.
    #[serde(skip)]
    pub policy: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
pub struct BindingEntry {
    pub source: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vhost: String,
    pub destination: String,
    pub destination_type: DestinationKind,
    pub routing_key: String,
    pub arguments: Map<String, Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DestinationKind {
    Queue,
    Exchange,
}

#[derive(Debug, Clone, Serialize)]
pub struct PolicyEntry {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vhost: String,
    pub name: String,
    #[serde(flatten)]
    pub rule: PolicyRule,
    #[serde(skip)]
    pub is_operator: bool,
}

#[derive(Debug, Clone, Serialize)]
pub struct PolicyRule {
    pattern: String,
    #[serde(rename = "apply-to")]
    apply_to: String,
    definition: Map<String, Value>,
    priority: i32,
}

impl PolicyEntry {
    pub(super) fn new(vhost: &str, policy: &Policy) -> Self {
        Self {
            vhost: vhost.to_owned(),
            name: policy.name.clone(),
            rule: PolicyRule {
                pattern: policy.pattern.clone(),
                apply_to: policy.apply_to.clone(),
                definition: arguments_json(&arguments_of(&policy.definition)),
                priority: policy.priority,
            },
            is_operator: policy.operator,
        }
    }
}

impl ExchangeEntry {
    /// Returns the exchanges that every vhost has. The default one comes first.
    pub fn built_in(vhost: &str) -> [Self; 6] {
        BUILT_IN.map(|(name, kind)| Self {
            name: name.to_owned(),
            vhost: vhost.to_owned(),
            kind: kind.to_owned(),
            durable: true,
            auto_delete: false,
            internal: false,
            policy: None,
            arguments: Map::new(),
        })
    }

    pub(super) fn is_built_in(&self) -> bool {
        is_built_in(&self.name)
    }
}

pub(super) fn is_built_in(exchange: &str) -> bool {
    BUILT_IN.iter().any(|(name, _)| *name == exchange)
}

impl BindingEntry {
    /// Returns the binding that every queue has at the default exchange.
    pub fn implicit(vhost: &str, queue: &str) -> Self {
        Self {
            source: String::new(),
            vhost: vhost.to_owned(),
            destination: queue.to_owned(),
            destination_type: DestinationKind::Queue,
            routing_key: queue.to_owned(),
            arguments: Map::new(),
        }
    }
}
