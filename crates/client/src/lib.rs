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
//! - [`Admin`]: manages topics, groups, queues, exchanges, offsets, schemas and the cluster
//! - [`Consumer`]: reads records, as a member of a group ([`Client::group`]) or from manually
//!   assigned partitions ([`Client::consumer`])
//! - [`Producer`]: sends records and returns acknowledgements
//! - [`QueueSender`]: sends messages to a queue ([`Client::sender`])
//! - [`TransactionalProducer`]: sends records and commits offsets, all or nothing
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
//! It needs Rust 1.100, works with [any runtime](ClientBuilder::runtime), and needs no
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
mod admin;
mod admin_types;
mod backoff;
pub mod blocking;
mod client;
mod connection;
mod connector;
mod consumer;
mod coordinators;
mod duration;
mod encoded;
mod error;
mod leaders;
mod metadata;
mod offsets;
mod pace;
mod producer;
mod propagator;
mod queue;
mod queue_types;
mod reachability;
mod record;
mod refusal;
mod renewal;
mod runtime;
#[cfg(test)]
mod testing;
mod tokens;
mod transactions;
#[cfg(any(feature = "avro", feature = "protobuf", feature = "json"))]
pub mod typed;
mod wire;

pub use tidelog_record::{Compression, HeaderIter, HeaderView, Headers, SchemaFrame, SchemaKey};
pub use tidelog_types::{
    BrokerId, ChannelListing, ClusterId, ConnectionListing, DirectoryId, ErrorCode, InvalidName,
    PartitionIndex, QueueId, TopicId, TopicName, TopicPartition, UnknownOperation,
};

pub use tidelog_types::{
    Compatibility, CompatibilityPolicy, RecordPart, SchemaFormat, SchemaGuid, SchemaId, SchemaMode,
    SchemaReference, SchemaSettings, SchemaValidation, SchemaVersion, Subject,
};

pub use tidelog_types::{OldestRecord, RetentionRisk, SkipCounts, SkipReason, TopicProgress};

pub use acks::Acks;
pub use admin::Admin;
pub use admin::bucket::{ExpiredRecords, TopicCopy};
pub use admin::exchanges::Exchanges;
pub use admin::letters::DeadLetters;
pub use admin::read::{Excerpt, ExcerptBatch, OpenBatch, StoredBatch};
pub use admin::route::QueueRoute;
pub use admin_types::exchanges::{
    Argument, Arguments, BindingEnd, Destination, Exchange, ExchangeBinding, ExchangeDescription,
    ExchangeMessage, MessageRoute, Policy, QueueConsumer, QueueDeclaration, QueueUse,
};
pub use admin_types::load::{BrokerLoad, GroupLoad, HistoryQuery, LoadHistory, TopicLag, TopicLoad};
pub use admin_types::mirrors::{Mirror, MirrorChange, MirrorReport, MirrorTopic, PartitionCopy};
pub use admin_types::moves::{BrokerPlacements, BrokerRole, CopyState, PartitionMove, Placement, Retirement};
pub use admin_types::queues::{
    DeadLetterPage, DeadLetterRoute, NewQueue, ParkingQueue, PeekPage, PeekState, QueueChange, QueueConfig,
    QueueCounts, QueueDeletion, QueueDescription, QueueDetails, QueueOverview, QueuePartition, QueueRates,
    QueueSummary, QueueTotals, RecordState, RecordStatus, Redrive, RedriveCounts, RedriveStep,
    WorkerDescription,
};
pub use admin_types::schemas::{
    KnownSchema, NewSchema, RegisteredSchema, Registration, ResolvedSchema, SchemaFilter, SchemaName,
    SubjectSettings, SubjectVersion,
};
pub use admin_types::security::{
    AclHost, AclNames, AclOperation, AclResource, AclRule, CreatedAccessKey, CreatedToken, InvalidAclHost,
    IssuedSecret, MissingRight, OwnRights, Password, PasswordReceipt, QuotaListing, QuotaRate,
    RevokedCertificate, SecurityReceipt, TokenListing, UserListing,
};
pub use admin_types::transactions::{HangingTransaction, TransactionDescription};
pub use admin_types::vhosts::{VhostQueue, VhostQueueFigures};
pub use admin_types::{
    BrokerDescription, BrokerFigures, BrokerReport, BrokerStanding, ClusterDescription, CommittedOffset,
    ConfigChange, ConfigSource, CreatedTopic, DeletedListing, DeletedTopic, GroupCoordinator,
    GroupDescription, GroupListing, GroupListings, GroupMember, NewPartitions, NewTopic,
    PartitionDescription, TopicConfig, TopicDescription, TopicKey, TopicListing, TopicListings,
    UnavailablePartition, WholeGroup,
};
pub use client::{Client, ClientBuilder};
pub use consumer::{
    AssignedConsumerBuilder, Committer, Consumer, Ends, GroupConsumerBuilder, HookFuture, Marker,
    OffsetAndMetadata, OffsetReset, OffsetsFuture, RebalanceListener, StartAt,
};
pub use encoded::EncodedRecord;
pub use error::{Error, ErrorKind, Result};
pub use offsets::{OffsetAt, PartitionOffset};
pub use producer::{DeliveryFuture, OnceFuture, Producer, ProducerBuilder, SendError};
pub use propagator::Propagator;
pub use queue::{Confirmation, Message, QueueSender, Worker, WorkerBuilder};
pub use queue_types::{
    Acknowledgement, Hindrance, Outcome, QueueMessage, QueueRecord, ReceiveOptions, ReceivedMessages,
    RecordPosition,
};
pub use record::{ConsumedRecord, Header, IntoBytes, OnceMetadata, Record, RecordMetadata};
pub use refusal::Refusal;
pub use tidelog_types::bucket::{PartitionTiers, RestorePoint};
pub use transactions::{Transaction, TransactionalProducer, TransactionsBuilder};
