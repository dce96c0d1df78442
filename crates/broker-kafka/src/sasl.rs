//! The login of a Kafka connection: by its certificate, or by SASL.
//!
//! SASL requests are handled as they are read, because they decide who sends the requests behind
//! them. A client may log in again on the same connection (KIP-368), as the same user and by the
//! same mechanism.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tidelog_broker::service::access::authorizer::SecurityMode;
use tidelog_broker::service::login::scram::Exchange;
use tidelog_broker::service::login::{Attempt, FAILURE_DELAY, Login, LoginError, Logins};
use tidelog_broker::service::{LoginCheck, Principal};
use tidelog_broker_net::{Origin, Usage};
use tidelog_cluster::security::Mechanism as Scram;
use tidelog_kafka::Request;
use tidelog_kafka::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use tidelog_types::ErrorCode;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::call::Call;
use crate::convert::text;
use crate::oauthbearer;
use crate::response::Response;

/// Longest session lifetime that is announced. Some clients keep it in 32 bits of milliseconds.
const MAX_LIFETIME: Duration = Duration::from_hours(20 * 24);
const NO_SASL: &str = "authentication is off on this listener; set security.protocol=PLAINTEXT";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mechanism {
    Scram(Scram),
    Plain,
    OAuthBearer,
}

const MECHANISMS: [(&str, Mechanism); 4] = [
    ("SCRAM-SHA-512", Mechanism::Scram(Scram::ScramSha512)),
    ("SCRAM-SHA-256", Mechanism::Scram(Scram::ScramSha256)),
    ("PLAIN", Mechanism::Plain),
    ("OAUTHBEARER", Mechanism::OAuthBearer),
];

/// The message that an exchange awaits.
enum Step {
    First(Mechanism),
    Final(Scram, Box<Exchange>),
    /// The client acknowledges OAUTHBEARER's announcement of this error.
    Failure(LoginError),
}

/// The response to a SASL message.
pub(crate) struct Reply {
    pub(crate) response: Response,
    /// True if the connection ends after the response.
    pub(crate) is_last: bool,
}

impl Reply {
    const CLOSE: Self = Self::last(Response::Close);

    const fn last(response: Response) -> Self {
        Self {
            response,
            is_last: true,
        }
    }

    const fn then_continue(response: Response) -> Self {
        Self {
            response,
            is_last: false,
        }
    }
}

/// The login state of one connection.
pub(crate) struct Sasl {
    logins: Arc<Logins>,
    origin: Arc<Origin>,
    usage: Arc<Usage>,
    max_session: Option<Duration>,
    /// The current login, shared with the future that closes the connection when it ends.
    login: watch::Sender<Option<Arc<Login>>>,
    /// The mechanism of the current login, or `None` if SASL has not succeeded yet.
    mechanism: Option<Mechanism>,
    /// Time by which the client must have logged in again.
    renew_by: Option<Instant>,
    step: Option<Step>,
    /// True if the exchange began with version 0, after which tokens arrive without a header.
    has_bare_tokens: bool,
    has_tried_certificate: bool,
}

impl Sasl {
    pub(crate) fn new(
        logins: Arc<Logins>,
        origin: Arc<Origin>,
        usage: Arc<Usage>,
        max_session: Option<Duration>,
    ) -> Self {
        Self {
            logins,
            origin,
            usage,
            max_session,
            login: watch::Sender::new(None),
            mechanism: None,
            renew_by: None,
            step: None,
            has_bare_tokens: false,
            has_tried_certificate: false,
        }
    }

    /// Returns a future that completes when the connection's login is revoked or expires.
    pub(crate) fn invalidated(&self) -> impl Future<Output = ()> + use<> {
        let (logins, mut current) = (Arc::clone(&self.logins), self.login.subscribe());
        async move {
            loop {
                let login = current.borrow_and_update().clone();
                let invalidated = async {
                    match &login {
                        Some(login) => Box::pin(logins.invalidated(login)).await,
                        None => std::future::pending().await,
                    }
                };
                tokio::select! {
                    () = invalidated => return,
                    Ok(()) = current.changed() => {}
                }
            }
        }
    }

    /// True if the client may send only small requests, because it has not logged in yet.
    pub(crate) fn is_stranger(&self) -> bool {
        self.logins.mode() == SecurityMode::Secure && self.login.borrow().is_none()
    }

    /// True if the next frame is a SASL token without a request header.
    pub(crate) const fn awaits_bare_token(&self) -> bool {
        self.has_bare_tokens && self.step.is_some()
    }

    /// Logs in by the connection's certificate, unless that was tried or SASL has begun. SASL may
    /// still replace this login.
    pub(crate) fn try_certificate(&mut self) {
        if self.has_tried_certificate || self.mechanism.is_some() || self.origin.certificate.is_none() {
            return;
        }
        let result = self
            .logins
            .by_certificate(self.attempt())
            .and_then(|login| self.set(login));
        self.has_tried_certificate = !result.is_err_and(|error| error.is_temporary());
    }

    /// Returns the sender of an ordinary request, or the reason for closing the connection.
    pub(crate) fn principal(&self) -> Result<Principal, &'static str> {
        match &*self.login.borrow() {
            None if self.logins.mode() == SecurityMode::Secure => Err(
                "the client has not authenticated; set security.protocol=SASL_SSL, or use a user \
                 certificate",
            ),
            None => Ok(Principal::Anonymous),
            Some(login) if !self.logins.is_valid(login) => {
                Err("the client's login was revoked or has expired")
            }
            // As in Kafka, an idle client may log in again late, so this is checked per request.
            Some(_) if self.renew_by.is_some_and(|by| Instant::now() > by) => {
                Err("the client did not re-authenticate within kafka.connections_max_reauth_ms")
            }
            Some(login) => Ok(login.principal()),
        }
    }

    /// Returns the check of whichever login the connection has at the time.
    pub(crate) fn checker(&self) -> LoginCheck {
        let (logins, login) = (Arc::clone(&self.logins), self.login.subscribe());
        LoginCheck::new(move || login.borrow().as_ref().is_none_or(|login| logins.is_valid(login)))
    }

    /// Begins an exchange by the mechanism that the client chose.
    pub(crate) fn handshake(&mut self, call: &Call, request: Request) -> Reply {
        let request = match call.read::<SaslHandshakeRequest>(request) {
            Ok(request) => request,
            Err(closed) => return Reply::last(closed),
        };
        let has_providers = !self.logins.providers().is_empty();
        let offered = offered(self.logins.mode(), &self.origin, has_providers);
        let response = SaslHandshakeResponse::default()
            .with_mechanisms(offered.clone().map(|(name, _)| text(name)).collect());
        let respond =
            |code: i16| call.respond::<SaslHandshakeRequest>(&response.clone().with_error_code(code));
        let chosen = offered
            .clone()
            .find(|(name, _)| *name == request.mechanism.as_str());
        match chosen {
            // Some clients send this request to find out whether they must log in.
            _ if self.logins.mode() == SecurityMode::Open => {
                Reply::then_continue(respond(code(ErrorCode::IllegalSaslState)))
            }
            _ if self.step.is_some() => Reply::last(respond(code(ErrorCode::IllegalSaslState))),
            None => {
                let names: Vec<_> = offered.map(|(name, _)| *name).collect();
                tracing::warn!(
                    remote = %self.origin.address,
                    "login failed: the SASL mechanism is not enabled on this connection; use one of {}",
                    names.join(", ")
                );
                Reply::last(respond(code(ErrorCode::UnsupportedSaslMechanism)))
            }
            Some((_, mechanism)) => {
                self.step = Some(Step::First(*mechanism));
                self.has_bare_tokens = call.version() == 0;
                Reply::then_continue(respond(0))
            }
        }
    }

    /// Continues the exchange with the token in a SaslAuthenticate request.
    pub(crate) async fn authenticate(&mut self, call: &Call, request: Request) -> Reply {
        let request = match call.read::<SaslAuthenticateRequest>(request) {
            Ok(request) => request,
            Err(closed) => return Reply::last(closed),
        };
        let respond = |response| call.respond::<SaslAuthenticateRequest>(&response);
        let refusal = |error: ErrorCode, message: &str| {
            respond(
                SaslAuthenticateResponse::default()
                    .with_error_code(code(error))
                    .with_error_message(Some(text(message))),
            )
        };
        if self.logins.mode() == SecurityMode::Open {
            return Reply::then_continue(refusal(ErrorCode::IllegalSaslState, NO_SASL));
        }
        let Some(step) = self.step.take() else {
            return Reply::last(refusal(
                ErrorCode::IllegalSaslState,
                "unexpected SaslAuthenticate request; send SaslHandshake first",
            ));
        };
        match self.advance(step, &request.auth_bytes).await {
            Ok(token) => {
                let lifetime_ms = self
                    .lifetime()
                    .filter(|_| call.version() > 0)
                    .map_or(0, |left| left.as_millis().max(1));
                let response = SaslAuthenticateResponse::default()
                    .with_error_message(None)
                    .with_auth_bytes(token.into())
                    .with_session_lifetime_ms(lifetime_ms as i64);
                Reply::then_continue(respond(response))
            }
            // Clients retry after a closed connection, but not after an error.
            Err(error) if error.is_temporary() => Reply::CLOSE,
            Err(error) => Reply::last(refusal(ErrorCode::SaslAuthenticationFailed, &error.to_string())),
        }
    }

    /// Handles a token that follows version 0 of SaslHandshake. It has no way to report an error.
    pub(crate) async fn bare_token(&mut self, token: &[u8]) -> Reply {
        let Some(step) = self.step.take() else {
            return Reply::CLOSE;
        };
        let Ok(token) = self.advance(step, token).await else {
            return Reply::CLOSE;
        };
        let mut frame = BytesMut::new();
        frame.put_u32(token.len() as u32);
        frame.put_slice(token.as_bytes());
        Reply::then_continue(Response::frame(Bytes::from(frame)))
    }

    /// Takes one token, and returns the broker's. A failure is returned after a delay.
    async fn advance(&mut self, step: Step, token: &[u8]) -> Result<String, LoginError> {
        let has_waited = matches!(step, Step::Failure(_));
        let result = self.try_advance(step, token).await;
        if !has_waited && result.as_ref().is_err_and(|error| !error.is_temporary()) {
            tokio::time::sleep(FAILURE_DELAY).await;
        }
        result
    }

    async fn try_advance(&mut self, step: Step, token: &[u8]) -> Result<String, LoginError> {
        let (mechanism, (login, reply)) = match step {
            Step::First(Mechanism::Scram(scram)) => {
                let exchange = self.logins.begin_scram(scram, token, self.attempt())?;
                let challenge = exchange.challenge.clone();
                self.step = Some(Step::Final(scram, Box::new(exchange)));
                return Ok(challenge);
            }
            Step::First(Mechanism::Plain) => {
                let (user, password) = parse_plain(token)?;
                let login = self.logins.by_password(user, password, self.attempt()).await?;
                (Mechanism::Plain, (login, String::new()))
            }
            Step::First(Mechanism::OAuthBearer) => match self.by_bearer(token).await {
                Ok(login) => (Mechanism::OAuthBearer, (login, String::new())),
                Err(error) if error.is_temporary() => return Err(error),
                Err(error) => {
                    // Some clients hang up after this challenge.
                    tokio::time::sleep(FAILURE_DELAY).await;
                    let challenge = oauthbearer::failure(&error);
                    self.step = Some(Step::Failure(error));
                    return Ok(challenge);
                }
            },
            Step::Failure(error) => return Err(error),
            Step::Final(scram, exchange) => (
                Mechanism::Scram(scram),
                self.logins.finish_scram(*exchange, token, self.attempt())?,
            ),
        };
        let known = self.login.borrow().clone();
        let is_same_user = known.as_ref().is_some_and(|known| known.user == login.user);
        if self
            .mechanism
            .is_some_and(|earlier| earlier != mechanism || !is_same_user)
        {
            return Err(LoginError::Malformed(
                "re-authentication cannot change the user or mechanism; open a new connection",
            ));
        }
        if is_same_user && known.is_some_and(|known| known.principal().teams() != login.principal().teams()) {
            tracing::info!(user = %login.user, remote = %self.origin.address, "closing a Kafka connection: the user's teams have changed");
            return Err(LoginError::TeamsChanged);
        }
        self.mechanism = Some(mechanism);
        self.renew_by = self
            .max_session
            .and_then(|limit| Instant::now().checked_add(limit));
        self.set(login)?;
        Ok(reply)
    }

    async fn by_bearer(&self, message: &[u8]) -> Result<Login, LoginError> {
        let (token, acting_as) = oauthbearer::parse(message)?;
        let login = self.logins.by_token(token.as_bytes(), self.attempt()).await?;
        let name = login.user.as_str();
        let at_provider = name.split_once(':').map_or(name, |(_, rest)| rest);
        if ["", name, at_provider].contains(&acting_as) {
            return Ok(login);
        }
        Err(LoginError::Malformed(
            "the authorization id must be empty, or the token's user",
        ))
    }

    /// Returns the time until the client must log in again. It is `None` during an exchange.
    fn lifetime(&self) -> Option<Duration> {
        let login = self.login.borrow().clone().filter(|_| self.step.is_none())?;
        let limits = self.logins.remaining(&login).into_iter().chain(self.max_session);
        limits.min().map(|limit| limit.min(MAX_LIFETIME))
    }

    fn set(&self, login: Login) -> Result<(), LoginError> {
        self.usage.logged_in(&login)?;
        self.login.send_replace(Some(Arc::new(login)));
        Ok(())
    }

    fn attempt(&self) -> Attempt<'_> {
        Attempt {
            address: self.origin.address,
            certificate: self.origin.certificate.as_ref(),
        }
    }
}

/// Returns the mechanisms that a connection may use. Only SCRAM hides its secret from the network.
fn offered(
    mode: SecurityMode,
    origin: &Origin,
    has_providers: bool,
) -> impl Iterator<Item = &'static (&'static str, Mechanism)> + Clone + use<> {
    let is_private = origin.is_private();
    let all = MECHANISMS.iter().filter(move |_| mode != SecurityMode::Open);
    all.filter(move |(_, mechanism)| match mechanism {
        Mechanism::Scram(_) => true,
        Mechanism::Plain => is_private,
        Mechanism::OAuthBearer => is_private && has_providers,
    })
}

const fn code(code: ErrorCode) -> i16 {
    code.number() as i16
}

/// Splits a PLAIN token (RFC 4616) into user and password. A user cannot act as another one.
fn parse_plain(token: &[u8]) -> Result<(&str, &[u8]), LoginError> {
    let mut parts = token.splitn(3, |byte| *byte == 0);
    let (Some(acting_as), Some(user), Some(password)) = (parts.next(), parts.next(), parts.next()) else {
        return Err(LoginError::Malformed(
            "the SASL PLAIN message is malformed; it must be the authorization id, user and password, \
             separated by NUL bytes",
        ));
    };
    match std::str::from_utf8(user) {
        Ok(name) if acting_as.is_empty() || acting_as == user => Ok((name, password)),
        _ => Err(LoginError::Password),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_needs_tls_or_loopback() {
        let names = |address: &str, is_encrypted| -> Vec<_> {
            let origin = Origin {
                address: address.parse().unwrap(),
                is_encrypted,
                certificate: None,
            };
            offered(SecurityMode::Migrating, &origin, true)
                .map(|(name, _)| *name)
                .collect()
        };
        assert_eq!(names("192.0.2.1:1", false), ["SCRAM-SHA-512", "SCRAM-SHA-256"]);
        for (address, is_encrypted) in [
            ("192.0.2.1:1", true),
            ("127.0.0.1:1", false),
            ("[::ffff:127.0.0.1]:1", false),
        ] {
            assert!(names(address, is_encrypted).contains(&"PLAIN"), "{address}");
        }
    }
}
