//! The login of a request, by its signature. The core decides; this file speaks HTTP and SQS.

use axum::http::request::Parts;
use axum::http::{header, response};
use tidelog_broker::service::login::sigv4::{Head, SignatureError};
use tidelog_broker::service::login::{Attempt, FAILURE_DELAY, Login, LoginError, Logins, SignedLogin};
use tidelog_broker_net::http::HttpConnection;
use tidelog_sqs::{Error, ErrorKind};

/// A login that waits for its request's body.
pub(crate) struct PendingLogin<'a> {
    logins: &'a Logins,
    connection: &'a HttpConnection,
    signed: SignedLogin,
}

/// Checks a request's key id and date. Call it before the body is read.
pub(crate) fn begin<'a>(
    logins: &'a Logins,
    connection: &'a HttpConnection,
    request: &Parts,
) -> Result<PendingLogin<'a>, Error> {
    // An authority takes the place of the header, and HTTP/2 sends nothing else.
    let authority = request
        .uri
        .authority()
        .map(|host| ("host", host.as_str().as_bytes()));
    let headers = request.headers.iter();
    let headers: Vec<_> = headers
        .filter(|(name, _)| authority.is_none() || *name != header::HOST)
        .map(|(name, value)| (name.as_str(), value.as_bytes()))
        .chain(authority)
        .collect();
    let head = Head {
        method: request.method.as_str(),
        path: request.uri.path(),
        has_query: request.uri.query().is_some_and(|query| !query.is_empty()),
        headers: &headers,
    };
    let signed = logins.begin_signed(&head, connection.origin.is_private(), attempt(connection));
    Ok(PendingLogin {
        logins,
        connection,
        signed: signed.map_err(|error| refused(&error))?,
    })
}

impl PendingLogin<'_> {
    /// Checks the signature. Returns `None` for an anonymous caller that the broker admits.
    pub(crate) fn finish(self, body: &[u8]) -> Result<Option<Login>, Error> {
        let login = self
            .logins
            .finish_signed(self.signed, body, attempt(self.connection));
        let login = login.map_err(|error| refused(&error))?;
        if let Some(login) = &login {
            self.connection
                .usage
                .logged_in(login)
                .map_err(|error| refused(&error))?;
        }
        Ok(login)
    }
}

/// Runs an action, and drops it if its login ends first.
pub(crate) async fn while_valid<T>(
    logins: &Logins,
    login: Option<&Login>,
    action: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let Some(login) = login else {
        return action.await;
    };
    tokio::select! {
        biased;
        () = logins.invalidated(login) => Err(refused(&LoginError::AccessKey)),
        result = action => result,
    }
}

/// Delays the response to a wrong key or secret, and adds the cluster's time for a client whose
/// clock is off. A broker that cannot serve closes the connection. Call it once the request holds
/// no memory.
pub(crate) async fn prepare_refusal(
    logins: &Logins,
    kind: ErrorKind,
    response: response::Builder,
) -> response::Builder {
    if matches!(
        kind,
        ErrorKind::InvalidClientTokenId | ErrorKind::SignatureDoesNotMatch
    ) {
        tokio::time::sleep(FAILURE_DELAY).await;
    }
    // An SDK would retry on the same connection, and never reach another broker behind its address.
    if kind == ErrorKind::ServiceUnavailable {
        return response.header(header::CONNECTION, "close");
    }
    match (kind == ErrorKind::RequestExpired)
        .then(|| logins.http_date())
        .flatten()
    {
        Some(date) => response.header(header::DATE, date),
        None => response,
    }
}

fn attempt(connection: &HttpConnection) -> Attempt<'_> {
    Attempt {
        address: connection.origin.address,
        certificate: connection.origin.certificate.as_ref(),
    }
}

fn refused(error: &LoginError) -> Error {
    let kind = match error {
        LoginError::Signature(signature) => match signature {
            SignatureError::Missing => ErrorKind::MissingAuthenticationToken,
            SignatureError::PlainText => ErrorKind::InvalidSecurity,
            SignatureError::Presigned => ErrorKind::UnsupportedOperation,
            SignatureError::SessionToken => ErrorKind::InvalidClientTokenId,
            SignatureError::Incomplete(_) | SignatureError::Unsigned(_) => ErrorKind::IncompleteSignature,
            SignatureError::Expired { .. } => ErrorKind::RequestExpired,
            SignatureError::Mismatch => ErrorKind::SignatureDoesNotMatch,
        },
        error if error.is_temporary() => ErrorKind::ServiceUnavailable,
        _ => ErrorKind::InvalidClientTokenId,
    };
    Error::new(kind, error.to_string())
}
