//! Connections that the dialling broker can abort, along with all their streams.
//!
//! Dropping a channel closes its connection only if no stream is open. If the remote host is gone,
//! an open stream would hang until keep-alive ends it, which takes a whole session timeout.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;

/// Time that in-flight requests get to finish after their connection is aborted. A working peer
/// responds much faster than this.
const GRACE: Duration = Duration::from_millis(200);

type ConnectFuture<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

/// Opens connections to one broker. The host name is resolved on every dial.
pub(super) struct Connector {
    http: HttpConnector,
    /// Cancelling this token aborts every connection that this connector opened.
    given_up: CancellationToken,
}

impl Connector {
    pub(super) fn new(given_up: CancellationToken) -> Self {
        let mut http = HttpConnector::new();
        http.enforce_http(false);
        http.set_nodelay(true);
        http.set_connect_timeout(Some(super::CONNECT_TIMEOUT));
        Self { http, given_up }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = io::Error;
    type Future = ConnectFuture<Self::Response>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.http.poll_ready(context).map_err(io::Error::other)
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let connecting = self.http.call(address);
        let given_up = self.given_up.clone();
        Box::pin(async move {
            let stream = connecting.await.map_err(|error| {
                let kind = refusal(&error).unwrap_or(io::ErrorKind::Other);
                io::Error::new(kind, error)
            })?;
            let ends = async move {
                given_up.cancelled().await;
                tokio::time::sleep(GRACE).await;
            };
            Ok(TokioIo::new(Connection {
                stream: stream.into_inner(),
                ends: Some(Box::pin(ends)),
            }))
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

/// A TCP connection that fails after it is aborted.
pub(super) struct Connection {
    stream: TcpStream,
    /// Completes when the connection is aborted and the grace period has passed. `None` afterwards.
    ends: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Connection {
    /// Returns an error if the connection is aborted. Otherwise registers the task to be woken by
    /// the abort.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if let Some(ends) = &mut self.ends
            && ends.as_mut().poll(context).is_ready()
        {
            self.ends = None;
        }
        match self.ends {
            Some(_) => Ok(()),
            None => Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the broker has registered from elsewhere since",
            )),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // HTTP/2 always has a read pending, so checking here is enough to notice the abort.
        self.check(context)?;
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
