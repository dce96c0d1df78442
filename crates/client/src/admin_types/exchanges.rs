//! Arguments and results of the calls that manage exchanges and bindings.

use std::collections::BTreeMap;

/// The arguments of a binding or a queue, or the headers of a message.
pub type Arguments = BTreeMap<String, Argument>;

/// The value of an argument or a header. Values of different types never match.
#[derive(Debug, Clone, PartialEq)]
pub enum Argument {
    /// In a binding, it matches any value of its header.
    Void,
    /// AMQP's timestamps, decimals and byte arrays are listed as text too.
    Text(String),
    /// An integer of any width.
    Integer(i64),
    /// True or false.
    Flag(bool),
    /// A floating-point number.
    Number(f64),
    /// A list or a table, as JSON.
    Json(String),
}

/// An exchange's name and settings.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exchange {
    /// The name, of 1 to 255 bytes.
    pub name: String,
    /// The type: `direct`, `fanout`, `topic`, `headers`, `x-consistent-hash` or
    /// `x-delayed-message`.
    pub kind: String,
    /// Only compared with later declarations: every exchange survives restarts.
    pub durable: bool,
    /// True if the exchange is deleted with the last binding from it.
    pub auto_delete: bool,
    /// True if clients cannot publish to it.
    pub internal: bool,
    /// The exchange that takes the messages which match no binding.
    pub alternate: Option<String>,
    /// The arguments of the last two types: `hash-header`, `hash-property` and `x-delayed-type`.
    pub arguments: BTreeMap<String, String>,
}

impl Exchange {
    /// Creates the settings of a durable exchange.
    pub fn new(name: impl Into<String>, kind: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            kind: kind.into(),
            durable: true,
            auto_delete: false,
            internal: false,
            alternate: None,
            arguments: BTreeMap::new(),
        }
    }
}

/// The end of a binding that gets the messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// A stored queue, by its name.
    Queue(String),
    /// Another exchange, by its name.
    Exchange(String),
    /// A queue in the memory of one connection. Only that connection can bind it.
    ExclusiveQueue {
        /// `None` if the broker made the name.
        name: Option<String>,
        /// The broker of the connection.
        broker_id: u32,
    },
}

/// A binding. Its ends, key and arguments together identify it.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ExchangeBinding {
    /// The exchange from which the messages come.
    pub source: String,
    /// The queue or exchange that gets them.
    pub destination: Destination,
    /// The routing key, or at a topic exchange its pattern.
    pub key: String,
    /// At a headers exchange, the headers to match, and `x-match`.
    pub arguments: Arguments,
    /// The user who made the binding. Only lists set it.
    pub creator: Option<String>,
}

impl ExchangeBinding {
    /// Creates a binding without arguments.
    pub fn new(source: impl Into<String>, destination: Destination, key: impl Into<String>) -> Self {
        Self {
            source: source.into(),
            destination,
            key: key.into(),
            arguments: Arguments::new(),
            creator: None,
        }
    }
}

/// A queue as an AMQP client declares it.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct QueueDeclaration {
    /// The name within the vhost, also in a result.
    pub name: String,
    /// If false, the queue's topic cannot be restored once the queue is deleted.
    pub durable: bool,
    /// True if the queue is deleted with its last consumer.
    pub auto_delete: bool,
    /// Arguments such as `x-message-ttl`. Seeing them needs the right describe-configs.
    pub arguments: Arguments,
}

impl QueueDeclaration {
    /// Creates the declaration of a durable queue without arguments.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            durable: true,
            auto_delete: false,
            arguments: Arguments::new(),
        }
    }
}

/// The queues that a message would reach.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageRoute {
    /// Up to 500 queues. If several share a topic, only one of them is named.
    pub queues: Vec<Destination>,
    /// Number of further queues, including those that this client may not describe.
    pub others: u64,
}
