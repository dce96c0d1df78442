//! The Kafka protocol layer. Kafka clients are served by the same services as native clients.
//!
//! The wire format is in the crate `tidelog-kafka`. The logic of topics, records and groups is in
//! [`tidelog_broker::service`]. This crate turns a request into a service call, and the result into
//! a response.
//!
//! - [`front_end`], [`settings`]: the value that a broker builds, and serves on its listeners
//! - [`connection`]: reads a connection's requests and writes the responses in the same order
//! - [`frames`]: reads requests within size and time limits
//! - [`rope`]: writes responses without copying
//! - [`sasl`]: the login of a connection
//! - [`dispatch`]: routes each API to its handler
//! - [`call`]: the context of a request
//! - [`convert`], [`retry`]: helpers of the handlers
//! - [`response`]: the outcome of a request
//! - [`draft`]: the memory of a response that is being built
//! - [`refused_requests`]: counts the requests that close their connection
//! - [`cluster`]: discovery of brokers, topics and coordinators
//! - [`produce`], [`fetch`], [`offsets`]: writing and reading records
//! - [`overtaking`]: keeps a producer's batches in order after one is refused
//! - [`parting`]: completes the last requests of a closed connection
//! - [`members`]: classic groups
//! - [`consumer_heartbeat`], [`connection_members`]: KIP-848 groups
//! - [`share`], [`share_members`], [`share_session`]: share groups, which are queues
//! - [`commits`], [`groups`]: committed offsets
//! - [`transactions`], [`transaction_admin`]: transactions, for producers and for tools
//! - [`topics`], [`partitions`], [`configs`], [`group_admin`]: administration
//! - [`acls`], [`credentials`], [`quotas`]: administration of security
//! - [`tools`]: other APIs that Kafka's tools use
//! - [`authorized`]: authorized operations
//! - [`producers`]: describes idempotent producers for tools
//! - [`unsupported`]: features that Tidelog lacks

mod acls;
mod authorized;
mod call;
mod cluster;
mod commits;
mod configs;
mod connection;
mod connection_members;
mod consumer_heartbeat;
mod convert;
mod credentials;
mod dispatch;
mod draft;
mod empty_batches;
mod fetch;
mod fetch_session;
mod frames;
mod front_end;
mod group_admin;
mod groups;
mod kept_positions;
mod lists;
mod members;
mod moves;
mod oauthbearer;
mod offsets;
mod overtaking;
mod parting;
mod partitions;
mod produce;
mod producers;
mod quotas;
mod refused_requests;
mod response;
mod retry;
mod rope;
mod sasl;
mod settings;
mod share;
mod share_members;
mod share_session;
mod tools;
mod topics;
mod transaction_admin;
mod transactions;
mod unsupported;

pub use front_end::Kafka;
pub use settings::KafkaSettings;
