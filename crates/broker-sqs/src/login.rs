//! The login of a request. A broker that needs none takes any signature.

use std::sync::Arc;

use axum::http::request::Parts;
use tidelog_broker::service::access::authorizer::SecurityMode;
use tidelog_broker::service::login::{Login, Logins};
use tidelog_broker_net::http::HttpConnection;
use tidelog_sqs::{Error, ErrorKind};

/// Returns the request's login, or `None` for an anonymous caller. Call it before the body is read.
pub(crate) fn begin(
    logins: &Arc<Logins>,
    _: &Arc<HttpConnection>,
    _: &Parts,
) -> Result<Option<Login>, Error> {
    if logins.mode() != SecurityMode::Secure {
        return Ok(None);
    }
    let text = "this cluster requires a login, and knows no access keys; use another of its protocols";
    Err(Error::new(ErrorKind::InvalidClientTokenId, text))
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
        () = logins.invalidated(login) => {
            let text = "the request's access key was revoked or has expired; use another";
            Err(Error::new(ErrorKind::InvalidClientTokenId, text))
        }
        result = action => result,
    }
}
