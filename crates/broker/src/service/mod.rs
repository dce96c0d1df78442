//! The broker's client operations, independent of the protocol.
//!
//! A protocol handler decodes a request into the types of this module, makes one call, and encodes
//! the response. Name resolution, defaults, limits, waits and authorization are implemented here
//! once, so a new protocol needs only a listener and its encoding.
//!
//! Every call takes a [`Caller`] and reports errors as a [`Refusal`]. In a request for several
//! partitions, each partition succeeds or fails on its own. If the handler cannot decode a
//! partition's entry, it passes a [`DecodeResult`] error, which is returned as the result for that
//! entry.
//!
//! - [`access`]: the caller, its rights and its quotas
//! - [`login`]: establishes the caller's identity
//! - [`log`]: produces, fetches, and looks up offsets
//! - [`topics`]: creates, changes and describes topics
//! - [`cluster`]: describes and changes the cluster as a whole
//! - [`connections`]: lists and closes clients' connections
//! - [`groups`]: consumer groups
//! - [`queues`]: queues and their workers
//! - [`publishing`]: takes single messages to the queues of their routes
//! - [`exchanges`]: exchanges, bindings, and the queues that clients declare
//! - [`queue_partitions`]: limits the partitions of all queues
//! - [`transactions`]: begins, ends and describes transactions
//! - [`schemas`]: the schema registry
//! - [`security`]: lists and changes users, tokens, rules and quotas
//! - [`moves`]: moving partitions to other brokers
//! - [`bucket`]: describes, checks and claims the object store
//! - [`load`]: sizes, rates and lag, with their history
//! - `change`: proposes a caller's change of the metadata
//! - `audit`: logs each call that destroys or reconfigures

pub mod access;
mod audit;
pub mod bucket;
mod change;
pub mod cluster;
pub mod connections;
pub mod exchanges;
pub mod groups;
pub mod load;
pub mod log;
pub mod login;
pub mod moves;
pub mod publishing;
pub mod queue_partitions;
pub mod queues;
pub mod schemas;
pub mod security;
pub mod topics;
pub mod transactions;

use std::sync::Arc;

use tidelog_fair::Resources;
use tidelog_types::Refusal;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use crate::metrics::Metrics;
pub use crate::ticks;
pub use access::caller::{Caller, Listener, LoginCheck, Principal, client_id};
pub use access::teams::Teams;
pub use access::topic_ref::TopicRef;
pub use audit::AUDIT_TARGET;
pub use change::MAX_CHANGE_WAIT;

/// Everything that a front end needs from its broker. Cheap to clone.
#[derive(Clone)]
pub struct Services {
    pub log: log::LogService,
    pub topics: topics::TopicService,
    pub cluster: cluster::ClusterService,
    pub connections: Arc<connections::ConnectionService>,
    pub moves: moves::MoveService,
    pub bucket: bucket::BucketService,
    pub groups: groups::GroupService,
    pub queues: queues::QueueService,
    pub publisher: publishing::Publisher,
    pub exchanges: exchanges::ExchangeService,
    pub transactions: transactions::TransactionService,
    pub schemas: schemas::SchemaService,
    pub security: security::SecurityService,
    pub load: Arc<load::LoadService>,
    pub logins: Arc<login::Logins>,
    pub resources: Resources,
    pub metrics: Arc<Metrics>,
    /// True once the broker has caught up with the metadata after its start.
    pub is_caught_up: watch::Receiver<bool>,
    /// Tracks the tasks of front ends, so that a shutdown can wait for them.
    pub tasks: TaskTracker,
    /// Cancelled when the broker stops serving clients.
    pub stop: CancellationToken,
}

impl Services {
    /// Refers to the client listener with this name, for the callers that use it.
    pub fn listener(&self, name: &str) -> Listener {
        Listener::for_clients(name, &self.logins.authorizer)
    }
}

/// One decoded entry of a request. If decoding failed, the error is returned to the client as the
/// result for that entry.
pub type DecodeResult<T> = Result<T, Refusal>;
