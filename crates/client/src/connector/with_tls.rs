//! Secures connections, in a build with the feature `tls`.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

pub(crate) use tidelog_tls::{ClientCerts, Identity};
use tidelog_tls::{HookedStream, ReadHook, Stream, TlsFailure};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;

use super::{SecurityFailure, is_loopback};
use crate::error::{Error, Result};

const NEEDS_TLS: &str = "TLS is required to send a password or token to another host; set TIDELOG_CERTS (in Rust, the client \
     builder's `certs`) to the folder that contains the cluster's ca.crt";

pub(crate) type Socket = HookedStream<FailureRecorder>;

pub(super) fn load(folder: &Path, identity: Identity) -> Result<ClientCerts> {
    ClientCerts::load_with(folder, identity).map_err(|error| Error::invalid(error.to_string()))
}

pub(super) async fn secure(
    socket: TcpStream,
    host: &str,
    certs: Option<Arc<ClientCerts>>,
    failure: SecurityFailure,
) -> Result<Socket, Box<dyn std::error::Error + Send + Sync>> {
    let stream = match certs {
        Some(certs) => certs.connect(host, socket).await,
        None if is_loopback(&socket)? => Ok(Stream::plain(socket)),
        None => Err(TlsFailure::Refusal(NEEDS_TLS.to_owned())),
    };
    *failure.lock() = match &stream {
        Err(refusal @ TlsFailure::Refusal(_)) => Some(refusal.to_string()),
        // A hangup may be a broker that is just stopping, so it does not count as lasting.
        Err(TlsFailure::Hangup) | Ok(_) => None,
    };
    Ok(HookedStream::new(stream?, FailureRecorder(failure)))
}

/// Records why the broker refused a connection's certificate.
pub(crate) struct FailureRecorder(SecurityFailure);

impl ReadHook for FailureRecorder {
    fn poll_read(
        &mut self,
        stream: Pin<&mut Stream>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = stream.poll_read(context, into);
        if let Poll::Ready(Err(error)) = &read {
            *self.0.lock() = TlsFailure::of_read(error).map(|failure| failure.to_string());
        }
        read
    }
}
