//! The Rust client of Tidelog.
//!
//! ```no_run
//! use std::time::Duration;
//! use tidelog_client::{Client, NewTopic, Record};
//!
//! #[tokio::main]
//! async fn main() -> tidelog_client::Result<()> {
//!     let client = Client::builder(["localhost:7171"]).client_id("billing").connect().await?;
//!     client.admin().create_topic(NewTopic::new("orders").partitions(6)).await?;
//!
//!     let producer = client.producer().build().await?;
//!     let stored = producer.send(Record::to("orders").key("ada").value("two bolts")).await?;
//!     println!("stored in partition {} at offset {}", stored.partition, stored.offset);
//!     producer.close(Duration::from_secs(10)).await?;
//!
//!     let group = client.group("inventory").topics(["orders"]);
//!     let mut consumer = group.build().await?;
//!     let record = consumer.recv().await?;
//!     println!("{:?}: {:?}", record.key, record.value);
//!     // Only what is marked is committed.
//!     consumer.mark(&record);
//!     consumer.close(Duration::from_secs(10)).await
//! }
//! ```
//!
//! Start with a [`Client`], which holds the cluster's metadata and the connections. It creates:
//!
//! - [`Admin`]: manages topics, groups, queues and offsets, and makes [any other call](Admin::call)
//! - [`Consumer`]: reads records, as a member of a group ([`Client::group`]) or from manually
//!   assigned partitions ([`Client::consumer`])
//! - [`Producer`]: sends records and returns acknowledgements
//! - [`queue::QueueSender`]: sends messages to a queue ([`Client::sender`])
//! - [`transaction::TransactionalProducer`]: sends records and commits offsets, all or nothing
//!   ([`Client::transactions`])
//! - [`Worker`]: works off a queue, record by record ([`Client::queue`])
//!
//! # Depending on it
//!
//! The crate is not on crates.io. Use a checkout or the Git repository:
//!
//! ```toml
//! [dependencies]
//! tidelog-client = { path = "../tidelog/crates/client" }       # or { git = "…" }
//! tokio = { version = "1", features = ["rt-multi-thread", "macros"] }
//! ```
//!
//! It needs Rust 1.100, works with [any runtime](client::ClientBuilder::runtime), and needs no
//! `protoc`. The Cargo features `avro`, `protobuf` and `json` add the module `typed`, which encodes
//! and decodes values by the registry's schemas.
//!
//! # Errors and the log
//!
//! An [`Error`] describes the failure, whether the same call may succeed later
//! ([`Error::is_retriable`]), and whether a record may have been written anyway. Retriable errors
//! are retried internally with backoff before they are returned, so a loop that only logs errors
//! does not spin.
//!
//! The client logs through `tracing`. At WARN it logs once when a broker's address stops
//! responding, with the cause, and once when it recovers. While no broker responds, it logs a
//! warning every minute. These messages need a subscriber: `tracing_subscriber::fmt::init()` is
//! enough.
//!
//! # Examples
//!
//! Each is a program in `crates/client/examples`: `cargo run -p tidelog-client --example NAME --
//! localhost:7171`
//!
//! | name | shows |
//! | --- | --- |
//! | `shop` | three services with [`handler`]s: concurrent, with offsets in a database, and with transactions |
//! | `order_service` | one publishing and three consuming services, which are scaled, killed and restarted; payment is a queue |
//! | `graceful_shutdown` | shutdown on Ctrl-C or SIGTERM: nothing is lost, and partitions are handed over at once |
//! | `dead_letter` | retries, and a dead-letter topic for records that cannot be processed |
//! | `billing` | a transaction for each order: exactly one invoice, whatever crashes |
//! | `json` | values in JSON with serde |
//! | `order_schemas` | `OrderPlaced` gains a field, and an incompatible change is refused; needs `--features avro` |
//! | `typed_values` | one type in Avro, Protobuf and JSON Schema; needs `--all-features` |
//! | `headers` | headers, timestamps, null values |
//! | `errors` | how to handle each [`ErrorKind`] |

#![warn(missing_docs)]

mod acks;
pub mod admin;
mod admin_types;
mod backoff;
pub mod blocking;
pub mod client;
mod connection;
mod connector;
pub mod consumer;
mod coordinators;
mod duration;
mod encoded;
mod error;
mod failure;
#[cfg(test)]
mod fake;
mod grant;
pub mod handler;
mod leaders;
mod metadata;
mod offsets;
mod pace;
pub mod producer;
mod propagator;
pub mod queue;
mod queue_types;
mod reachability;
mod record;
mod refusal;
mod renewal;
mod runtime;
pub mod testing;
mod tokens;
pub mod transaction;
#[cfg(any(feature = "avro", feature = "protobuf", feature = "json"))]
pub mod typed;
mod wire;

pub use acks::Acks;
pub use admin::Admin;
pub use admin_types::NewTopic;
pub use admin_types::exchanges::{Arguments, Destination, Exchange, ExchangeBinding, QueueDeclaration};
pub use admin_types::queues::NewQueue;
pub use bytes::Bytes;
pub use client::Client;
pub use consumer::{Committer, Consumer, HookFuture, OffsetReset, RebalanceListener};
pub use error::{Error, ErrorKind, Result};
pub use failure::Failure;
pub use handler::input::Delivery;
#[cfg(feature = "json")]
pub use handler::json::Json;
pub use offsets::OffsetAt;
pub use producer::Producer;
pub use queue::{Message, Worker};
pub use record::{ConsumedRecord, Header, Record};
pub use tidelog_types::{ErrorCode, TopicPartition};
