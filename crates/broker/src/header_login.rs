//! Logins of gRPC and HTTP requests: by the `authorization` header, or else by the connection's
//! certificate.

use std::sync::Arc;

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tidelog_cluster::security::Digest;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::config::SecurityMode;
use crate::net::http::HttpConnection;
use crate::service::credentials::digest;
use crate::service::login::{Attempt, Login, LoginError, Logins};

/// The reason for refusing a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HeaderLoginError {
    #[error(
        "this cluster needs a login: use a user's certificate (TIDELOG_CERTS), a token (TIDELOG_TOKEN) or a password \
         (TIDELOG_USER, TIDELOG_PASSWORD); other programs send an authorization header, Bearer or Basic"
    )]
    Missing,
    #[error("a password or token was sent in plain text from another host; use TLS, and replace the secret")]
    PlainText,
    #[error(transparent)]
    Login(#[from] LoginError),
}

impl HeaderLoginError {
    pub(crate) const fn is_temporary(&self) -> bool {
        matches!(self, Self::Login(error) if error.is_temporary())
    }
}

/// A login on one connection. The connection remembers the newest, and each request holds its own.
pub(crate) struct Session {
    pub(crate) login: Login,
    /// Cancelled once the login is no longer valid.
    pub(crate) ended: CancellationToken,
    /// The digest of the header that opened it, or `None` for a certificate.
    header: Option<Digest>,
    _watcher: AbortOnDropHandle<()>,
}

/// Marks a connection whose certificate was refused while logins are optional, so that it is not
/// tried and logged again for every request.
#[derive(Clone, Copy)]
struct UselessCertificate;

/// Returns the request's session, or `None` for an anonymous caller that the broker admits.
pub(crate) async fn session(
    logins: &Arc<Logins>,
    connection: &HttpConnection,
    headers: &HeaderMap,
) -> Result<Option<Arc<Session>>, HeaderLoginError> {
    let is_required = match logins.mode() {
        SecurityMode::Open => return Ok(None),
        SecurityMode::Migrating => false,
        SecurityMode::Secure => true,
    };
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let value = values.next().map(header::HeaderValue::as_bytes);
    if values.next().is_some() {
        return Err(LoginError::Malformed("there is more than one authorization header").into());
    }
    let header = value.map(digest);
    let known = connection.state.lock().get::<Arc<Session>>().cloned();
    if let Some(known) = known.filter(|known| known.header == header && logins.is_valid(&known.login)) {
        return Ok(Some(known));
    }
    let origin = &connection.origin;
    let attempt = Attempt {
        address: origin.address,
        certificate: origin.certificate.as_ref(),
    };
    let login = match (value, attempt.certificate) {
        (Some(_), _) if !origin.is_private() => return Err(HeaderLoginError::PlainText),
        (Some(value), _) => by_header(logins, value, attempt).await?,
        (None, None) if is_required => return Err(HeaderLoginError::Missing),
        (None, None) => return Ok(None),
        (None, Some(_)) if connection.state.lock().get::<UselessCertificate>().is_some() => return Ok(None),
        (None, Some(_)) => match logins.by_certificate(attempt) {
            Ok(login) => login,
            Err(error) if is_required => return Err(error.into()),
            Err(error) => {
                if !error.is_temporary() {
                    connection.state.lock().insert(UselessCertificate);
                }
                return Ok(None);
            }
        },
    };
    let session = Session::start(logins, login, header);
    connection.usage.logged_in();
    connection.state.lock().insert(Arc::clone(&session));
    Ok(Some(session))
}

async fn by_header(logins: &Logins, value: &[u8], attempt: Attempt<'_>) -> Result<Login, LoginError> {
    let malformed = || LoginError::Malformed("write `Bearer TOKEN`, or `Basic` and USER:PASSWORD in base64");
    let parts = std::str::from_utf8(value)
        .ok()
        .and_then(|value| value.split_once(' '));
    match parts.map(|(scheme, rest)| (scheme.to_ascii_lowercase(), rest.trim())) {
        Some((scheme, token)) if scheme == "bearer" => logins.by_token(token.as_bytes(), attempt),
        Some((scheme, encoded)) if scheme == "basic" => {
            let decoded = BASE64.decode(encoded).map_err(|_| malformed())?;
            let colon = decoded
                .iter()
                .position(|byte| *byte == b':')
                .ok_or_else(malformed)?;
            let name = String::from_utf8_lossy(&decoded[..colon]);
            logins.by_password(&name, &decoded[colon + 1..], attempt).await
        }
        _ => Err(malformed()),
    }
}

impl Session {
    fn start(logins: &Arc<Logins>, login: Login, header: Option<Digest>) -> Arc<Self> {
        let ended = CancellationToken::new();
        let (logins, watched, cancel) = (Arc::clone(logins), login.clone(), ended.clone());
        let watcher = tokio::spawn(async move {
            logins.invalidated(&watched).await;
            cancel.cancel();
        });
        Arc::new(Self {
            login,
            ended,
            header,
            _watcher: AbortOnDropHandle::new(watcher),
        })
    }
}
