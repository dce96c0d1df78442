//! The accept loop of a listener.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tidelog_broker::metrics::ConnectionCounts;
use tidelog_broker::service::connections::{ConnectionService, Visitor};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::{Connection, Protocol};
use super::deadlines::Deadlines;
use super::encryption::Encryption;
use super::gate::Gate;
use super::sniff::ListenerHint;

/// Pause after a failed `accept`, so that closing connections can free resources.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A bound listener and the limits for its connections.
pub struct Listener {
    pub socket: TcpListener,
    pub hint: Arc<ListenerHint>,
    /// `None` if the broker has no certificate.
    pub encryption: Option<Arc<Encryption>>,
    pub gate: Arc<Gate>,
    /// The protocol's name for operators.
    pub label: &'static str,
    /// `None` for the connections of other brokers, which are not listed.
    pub list: Option<Arc<ConnectionService>>,
    pub counts: ConnectionCounts,
    pub deadlines: Deadlines,
    pub protocol: Arc<dyn Protocol>,
    /// Tracks the connection tasks.
    pub tasks: TaskTracker,
}

impl Listener {
    /// Accepts connections until `stop` is cancelled, then closes the listening socket. Each open
    /// connection is shut down gracefully, and ends once its requests in flight have finished.
    pub fn start(self, stop: CancellationToken) {
        self.tasks.clone().spawn(self.serve(stop));
    }

    async fn serve(self, stop: CancellationToken) {
        while let Some(accepted) = stop.run_until_cancelled(self.socket.accept()).await {
            let (io, remote) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    if !ended_early(&error) {
                        self.gate.cannot_accept(&error, &self.counts);
                        stop.run_until_cancelled(tokio::time::sleep(ACCEPT_BACKOFF)).await;
                    }
                    continue;
                }
            };
            let Some((slot, evict)) = self
                .gate
                .admit(Visitor::new(self.label, remote), &self.counts)
                .await
            else {
                continue;
            };
            // Disable Nagle's algorithm: a single-record produce must not wait for more data to
            // fill a segment.
            if let Err(error) = io.set_nodelay(true) {
                tracing::debug!(%error, %remote, "cannot set TCP_NODELAY on a connection");
            }
            let visit = self.list.as_ref().map(|list| list.add(&slot.load.visitor));
            let connection = Connection {
                slot,
                evict,
                remote,
                encryption: self.encryption.clone(),
                counts: self.counts.clone(),
                deadlines: self.deadlines,
                stop: stop.clone(),
            };
            let (protocol, hint) = (Arc::clone(&self.protocol), Arc::clone(&self.hint));
            self.tasks.spawn(async move {
                connection.serve(&*protocol, io, hint).await;
                drop(visit);
            });
        }
    }
}

/// True if the error concerns only the new connection, not the listener.
fn ended_early(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::Interrupted
    )
}
