//! The parts of a connection that never change, and so can be shared with its running calls.

use std::fmt::Display;
use std::ops::Deref;
use std::sync::Arc;

use tidelog_amqp::Error;
use tidelog_amqp::handshake::Capabilities;
use tidelog_amqp::method::Tune;
use tidelog_broker::service::exchanges::Tenure;
use tidelog_broker::service::login::Login;
use tidelog_broker::service::{Caller, Services};
use tidelog_broker_net::{LogLimiter, Origin};
use tidelog_cluster::routing::Vhost;
use tidelog_fair::Pool;
use tidelog_types::Printable;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::metrics::AmqpMetrics;

/// The state that all connections of a broker share.
pub(crate) struct Shared {
    pub(crate) services: Services,
    pub(crate) counts: AmqpMetrics,
    pub(crate) parting_bytes: Pool,
    pub(crate) log_limiter: LogLimiter,
    /// Cancelled to close all connections in order.
    pub(crate) drain: CancellationToken,
    /// Tracks the connections that have not cleaned up yet.
    pub(crate) sessions: TaskTracker,
}

impl Shared {
    /// Counts and logs the error that closes a channel or a connection.
    pub(crate) fn report(&self, client: &dyn Display, error: &Error) {
        self.counts.count_error(error.code);
        if let Some(others) = self.log_limiter.due() {
            let text = error.to_string();
            tracing::info!(%client, others, "closing an AMQP channel or connection: {}", Printable(&text));
        }
    }
}

/// A client that has opened its connection.
pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) caller: Caller,
    pub(crate) login: Option<Login>,
    pub(crate) origin: Arc<Origin>,
    /// The only allowed `user-id`. Without a login it is the name that the client gave.
    pub(crate) user: String,
    pub(crate) vhost: Vhost,
    pub(crate) capabilities: Capabilities,
    pub(crate) tune: Tune,
    pub(crate) tenure: Tenure,
}

impl Client {
    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.is_cancelled() || self.shared.drain.is_cancelled()
    }
}

impl Deref for Client {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.shared.services
    }
}
