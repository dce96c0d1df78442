//! Opens a client's connections.

#[cfg(feature = "tls")]
mod with_tls;
#[cfg(not(feature = "tls"))]
mod without_tls;

use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tidelog_api::liveness::Lively;
use tokio::net::TcpStream;
use tower_service::Service;

use self::tls::ClientCerts;
pub(crate) use self::tls::Identity;
#[cfg(feature = "tls")]
use self::with_tls as tls;
#[cfg(not(feature = "tls"))]
use self::without_tls as tls;
use crate::error::{Error, Result};
use crate::tokens::Tokens;

/// The value of an `authorization` header. Its debug text does not show it.
#[derive(Clone)]
pub(crate) struct Authorization(String);

impl Authorization {
    pub(crate) fn password(user: &str, password: &str) -> Self {
        let password = password.trim_end_matches(['\r', '\n']);
        Self(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    }

    pub(crate) fn token(token: &str) -> Self {
        Self(format!("Bearer {}", token.trim()))
    }
}

impl fmt::Debug for Authorization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// A client's certificates and its password or token.
#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    pub(crate) certs: Option<Arc<ClientCerts>>,
    /// It is marked as sensitive, which hides it from debug text.
    pub(crate) header: Option<HeaderValue>,
    /// Set instead of `header` if the token changes.
    pub(crate) tokens: Option<Arc<Tokens>>,
}

impl Credentials {
    pub(crate) fn load(
        certs: Option<(PathBuf, Identity)>,
        authorization: Option<Authorization>,
    ) -> Result<Self> {
        let certs = certs
            .map(|(path, identity)| tls::load(&path, identity))
            .transpose();
        let header = authorization
            .map(|value| HeaderValue::try_from(value.0))
            .transpose();
        let mut header = header.map_err(|_| {
            Error::invalid("the token contains invalid characters; check that it was copied correctly")
        })?;
        if let Some(header) = &mut header {
            header.set_sensitive(true);
        }
        Ok(Self {
            certs: certs?.map(Arc::new),
            header,
            tokens: None,
        })
    }
}

/// The reason why the newest connection to an address could not be secured. HTTP/2 would report
/// only that the connection closed.
pub(crate) type SecurityFailure = Arc<Mutex<Option<String>>>;

/// Dials one broker address.
pub(crate) struct Connector {
    http: HttpConnector,
    certs: Option<Arc<ClientCerts>>,
    failure: SecurityFailure,
}

impl Connector {
    /// Without `certs`, only loopback addresses are dialled, so that no secret crosses a network in
    /// plain text.
    pub(crate) fn new(certs: Option<Arc<ClientCerts>>, failure: SecurityFailure) -> Self {
        let http = plain();
        Self { http, certs, failure }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<tls::Socket>;
    type Error = Box<dyn std::error::Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.http.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let connecting = self.http.call(address.clone());
        let (certs, failure) = (self.certs.clone(), Arc::clone(&self.failure));
        Box::pin(async move {
            let connected = connecting.await.inspect_err(|_| *failure.lock() = None);
            let socket = connected?.into_inner();
            let stream = tls::secure(socket, address.host().unwrap_or_default(), certs, failure).await?;
            Ok(TokioIo::new(stream))
        })
    }
}

/// Returns the connector of a client without TLS, a password or a token.
pub(crate) fn plain() -> HttpConnector {
    let mut http = HttpConnector::new();
    http.set_nodelay(true);
    http
}

/// Makes a connector's connections fail when they fall silent, by [`Lively::watched`].
pub(crate) struct Watcher<C>(pub(crate) C, pub(crate) (Duration, Duration));

impl<C, T> Service<Uri> for Watcher<C>
where
    C: Service<Uri, Response = TokioIo<T>, Future: Send + 'static>,
{
    type Response = TokioIo<Lively<T>>;
    type Error = C::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let (connecting, (ping_after, answer_within)) = (self.0.call(address), self.1);
        Box::pin(async move {
            let stream = Lively::new(connecting.await?.into_inner());
            Ok(TokioIo::new(stream.watched(ping_after, answer_within)))
        })
    }
}

fn is_loopback(socket: &TcpStream) -> io::Result<bool> {
    Ok(socket.peer_addr()?.ip().to_canonical().is_loopback())
}
