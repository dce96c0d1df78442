//! The lifecycle of one connection.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tidelog_broker::metrics::ConnectionCounts;
use tidelog_tls::Stream;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::deadlines::{Deadlines, TimeoutKind, Verdict};
use super::encryption::{Encryption, Origin};
use super::gate::{CloseGuard, Slot};
use super::sniff::{ListenerHint, SniffedStream};
use super::usage::Usage;

/// Time for the requests of a connection that an operator closes.
const DISMISSAL_GRACE: Duration = Duration::from_secs(4);

/// The protocol that a listener serves.
pub trait Protocol: Send + Sync + 'static {
    /// Serves a client's requests until the connection ends. The future is boxed, so that it is
    /// compiled once, in the protocol's own crate.
    fn serve(&self, context: ConnectionContext) -> BoxFuture<'_, ()>;
}

/// A connection, as passed to its protocol.
pub struct ConnectionContext {
    pub io: SniffedStream,
    pub origin: Arc<Origin>,
    /// Usage tracker to which the protocol must report each request.
    pub usage: Arc<Usage>,
    /// Time allowed for the rest of a partially received request.
    pub message_timeout: Duration,
    /// Cancelled to start a graceful shutdown: requests in flight are completed, and no new ones
    /// are accepted.
    pub shutdown: CancellationToken,
}

/// An admitted connection.
pub(super) struct Connection {
    pub(super) slot: Slot,
    /// Signals that this connection has been evicted to make room for another connection.
    pub(super) evict: oneshot::Receiver<CloseGuard>,
    pub(super) remote: SocketAddr,
    pub(super) encryption: Option<Arc<Encryption>>,
    pub(super) counts: ConnectionCounts,
    pub(super) deadlines: Deadlines,
    /// Cancelled when the listener stops.
    pub(super) stop: CancellationToken,
}

impl Connection {
    /// Serves requests until either side closes the connection.
    pub(super) async fn serve(self, protocol: &dyn Protocol, io: TcpStream, hint: Arc<ListenerHint>) {
        let _open = self.counts.open();
        let usage = Usage::new(self.slot, self.deadlines.login.is_some());
        let watchdog = Watchdog {
            usage: &usage,
            counts: &self.counts,
            deadlines: self.deadlines,
            stop: &self.stop,
            shutdown: CancellationToken::new(),
        };
        let serve = |io, origin| {
            protocol.serve(ConnectionContext {
                io,
                origin,
                usage: Arc::clone(&usage),
                message_timeout: self.deadlines.message,
                shutdown: watchdog.shutdown.clone(),
            })
        };
        let sniff = |io| SniffedStream::new(io, hint, Arc::clone(usage.visitor()));
        let serving = async {
            let (io, origin) = match &self.encryption {
                None => (sniff(Stream::plain(io)), Origin::plain(self.remote)),
                Some(encryption) => {
                    let accepting =
                        encryption.accept(io, self.remote, self.deadlines.handshake, &self.counts);
                    let Some(Some((io, origin))) = watchdog.shutdown.run_until_cancelled(accepting).await
                    else {
                        return;
                    };
                    if encryption.refuses(&origin, &self.counts) {
                        return sniff(io).refuse_plain_text().await;
                    }
                    (sniff(io), origin)
                }
            };
            let origin = Arc::new(origin);
            let invalidated = async {
                match &self.encryption {
                    Some(encryption) => encryption.invalidated(&origin).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = serve(io, Arc::clone(&origin)) => {}
                () = invalidated => {}
            }
        };
        // If this connection was evicted, a new connection is waiting for its slot. Dropping the
        // guard at the end of this function notifies that connection that the socket is closed.
        let _gone = watchdog.run(pin!(serving), self.evict).await;
        usage.slot().release();
    }
}

struct Watchdog<'a> {
    usage: &'a Arc<Usage>,
    counts: &'a ConnectionCounts,
    deadlines: Deadlines,
    stop: &'a CancellationToken,
    shutdown: CancellationToken,
}

impl Watchdog<'_> {
    /// Runs the protocol and enforces the deadlines until the socket is closed. If the connection
    /// was evicted, returns a guard. Dropping the guard lets the new connection that caused the
    /// eviction proceed.
    async fn run(
        &self,
        mut serving: Pin<&mut impl Future<Output = ()>>,
        mut evict: oneshot::Receiver<CloseGuard>,
    ) -> Option<CloseGuard> {
        let mut timer = pin!(tokio::time::sleep(self.deadlines.first_check()));
        let mut shutdown_at = None;
        let mut dismissed = pin!(async {
            self.usage.visitor().dismissal.cancelled().await;
            self.shutdown.cancel();
            tokio::time::sleep(DISMISSAL_GRACE).await;
        });
        loop {
            tokio::select! {
                () = serving.as_mut() => return None,
                () = dismissed.as_mut() => return None,
                gone = &mut evict => return gone.ok(),
                () = self.stop.cancelled(), if shutdown_at.is_none() => {
                    self.shutdown.cancel();
                    shutdown_at = Some(self.usage.since().elapsed());
                    timer.as_mut().reset(tokio::time::Instant::now());
                }
                () = timer.as_mut() => {
                    let age = self.usage.since().elapsed();
                    match self.deadlines.check(self.usage.activity(shutdown_at), age) {
                        Verdict::CheckAt(age) => timer.as_mut().reset(self.usage.since() + age),
                        Verdict::Shutdown(late) => {
                            self.count_timeout(late);
                            self.shutdown.cancel();
                            shutdown_at = Some(age);
                        }
                        Verdict::Close(late) => {
                            self.count_timeout(late);
                            return None;
                        }
                    }
                }
            }
        }
    }

    fn count_timeout(&self, late: TimeoutKind) {
        let reason = match late {
            TimeoutKind::Request => "no_request",
            TimeoutKind::Login => "no_login",
            TimeoutKind::Response => "answer_not_taken",
            // Neither case counts as a refused connection. Closing an idle connection is normal,
            // and a connection that ignores a graceful shutdown was already counted when the
            // shutdown began.
            TimeoutKind::Idle | TimeoutKind::Shutdown => return,
        };
        self.counts.refused(reason);
    }
}
