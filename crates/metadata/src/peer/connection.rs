//! Connections that the dialling broker can abort, along with all their streams.
//!
//! Dropping a channel closes its connection only if no stream is open. If the remote host is gone,
//! an open stream would hang until keep-alive ends it, which takes a whole session timeout.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tidelog_proto::liveness::Lively;
use tidelog_tls::{BrokerCerts, Certificate, HookedStream, ReadHook, Stream, TlsFailure};
use tidelog_types::BrokerId;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;

/// Time that in-flight requests get to finish after their connection is aborted. A working peer
/// responds much faster than this.
const GRACE: Duration = Duration::from_millis(200);

type ConnectFuture<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

/// The TLS settings for connections to other brokers.
#[derive(Debug, Clone)]
pub struct PeerTls {
    /// This broker's certificate, and the CA that it trusts.
    pub certs: Arc<BrokerCerts>,
    /// True if a broker that does not speak TLS is dialled again in plain text.
    pub allows_plain_text: bool,
}

/// Opens connections to one broker. The host name is resolved on every dial.
#[derive(Clone)]
pub(super) struct Connector {
    http: HttpConnector,
    to: BrokerId,
    tls: Option<PeerTls>,
    /// Cancelling this token aborts every connection that this connector opened.
    given_up: CancellationToken,
}

impl Connector {
    pub(super) fn new(to: BrokerId, tls: Option<PeerTls>, given_up: CancellationToken) -> Self {
        let mut http = HttpConnector::new();
        http.enforce_http(false);
        http.set_nodelay(true);
        http.set_connect_timeout(Some(super::CONNECT_TIMEOUT));
        Self {
            http,
            to,
            tls,
            given_up,
        }
    }

    async fn socket(&mut self, address: &Uri) -> io::Result<TcpStream> {
        let connected = self.http.call(address.clone()).await.map_err(|error| {
            let kind = refusal(&error).unwrap_or(io::ErrorKind::Other);
            io::Error::new(kind, error)
        });
        Ok(connected?.into_inner())
    }

    /// Connects, and returns the other broker's certificate if the connection is encrypted.
    async fn stream(&mut self, address: &Uri) -> io::Result<(Stream, Option<Certificate>)> {
        let socket = self.socket(address).await?;
        let Some(tls) = self.tls.clone() else {
            return Ok((Stream::plain(socket), None));
        };
        match tls.certs.connect(self.to, socket).await {
            Ok((stream, certificate)) => Ok((stream, Some(certificate))),
            Err(TlsFailure::Hangup) if tls.allows_plain_text => {
                Ok((Stream::plain(self.socket(address).await?), None))
            }
            Err(TlsFailure::Hangup) => {
                // A broker that is dying also hangs up. A second dial shows that as a refusal.
                self.socket(address).await?;
                tls.certs.log_failure(self.to, &TlsFailure::Hangup);
                Err(io::Error::other(TlsFailure::Hangup))
            }
            Err(failure) => {
                tls.certs.log_failure(self.to, &failure);
                Err(io::Error::other(failure))
            }
        }
    }

    /// Waits until a connection must be aborted, and returns the reason.
    async fn abort_reason(self, certificate: Option<Certificate>) -> &'static str {
        let invalidated = async {
            match self.tls.as_ref().zip(certificate.as_ref()) {
                Some((tls, certificate)) => tls.certs.invalidated(certificate).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = invalidated => "the other broker's certificate is revoked, expired or no longer signed by a trusted CA",
            () = self.given_up.cancelled() => {
                tokio::time::sleep(GRACE).await;
                "the broker has since registered from another process or address"
            }
        }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Lively<HookedStream<State>>>;
    type Error = io::Error;
    type Future = ConnectFuture<Self::Response>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.http.poll_ready(context).map_err(io::Error::other)
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let mut connector = self.clone();
        Box::pin(async move {
            let (stream, certificate) = connector.stream(&address).await?;
            let state = State::Open(Box::pin(connector.abort_reason(certificate)));
            let stream = Lively::new(HookedStream::new(stream, state));
            Ok(TokioIo::new(stream.watched(super::KEEP_ALIVE, super::KEEP_ALIVE)))
        })
    }
}

/// Returns the kind of the I/O error behind a failed connection attempt.
fn refusal(error: &(dyn std::error::Error + 'static)) -> Option<io::ErrorKind> {
    let mut source = Some(error);
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return Some(error.kind());
        }
        source = error.source();
    }
    None
}

/// The state of a connection, whose reads fail after it is aborted.
pub(super) enum State {
    /// The future completes when the connection is aborted.
    Open(Pin<Box<dyn Future<Output = &'static str> + Send>>),
    Aborted(&'static str),
}

impl State {
    /// Returns an error if the connection is aborted. Otherwise registers the task to be woken by
    /// the abort.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if let Self::Open(abort) = self
            && let Poll::Ready(reason) = abort.as_mut().poll(context)
        {
            *self = Self::Aborted(reason);
        }
        match *self {
            Self::Open(_) => Ok(()),
            Self::Aborted(reason) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason)),
        }
    }
}

impl ReadHook for State {
    fn poll_read(
        &mut self,
        stream: Pin<&mut Stream>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // HTTP/2 always has a read pending, so checking here is enough to notice the abort.
        self.check(context)?;
        stream.poll_read(context, into)
    }
}
