//! Logins by certificate, password, token, access key or single sign-on, for every protocol.
//!
//! A [`Login`] remembers the credential that opened it. It stays valid only while the metadata on
//! this broker still has that credential, or while an identity provider's token lasts.

pub mod credentials;
mod decoy;
pub(crate) mod derived;
mod imported;
mod issued;
mod passwords;
pub mod scram;
mod signed;
pub mod sigv4;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::security::{Digest, Mechanism, SecurityImage, User, Verifier};
pub use tidelog_oidc::is_jwt;
use tidelog_oidc::{Providers, TokenError};
use tidelog_tls::{BrokerCerts, Certificate, Holder};
use tidelog_types::{AccessKeyId, Mutant, Printable, UserName, mutant};
use tokio::sync::watch;

use self::credentials::digest;
pub use self::imported::PasswordHash;
use self::imported::Replacements;
use self::issued::IssuedToken;
use self::passwords::Passwords;
use self::scram::{ClientFirst, Exchange};
pub use self::signed::SignedLogin;
use self::sigv4::SignatureError;
use crate::clock::{WallClock, machine_ms};
use crate::health::Health;
use crate::service::access::authorizer::{Authorizer, SecurityMode};
use crate::service::access::caller::LoginCheck;

/// Delay before a failed login is answered, which slows down guessing and tight retry loops.
pub const FAILURE_DELAY: Duration = Duration::from_secs(1);
/// Longest sleep while waiting for a login to expire. The clock may be set meanwhile.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// The reason for refusing a login. The texts go to strangers, so they do not reveal whether a user
/// exists.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("wrong user name or password")]
    Password,
    #[error("the token is invalid, revoked or expired; create a new one with `tidelog token create`")]
    Token,
    #[error("the access key is unknown, revoked or expired; ask the cluster's operator for a new one")]
    AccessKey,
    #[error(transparent)]
    Issued(#[from] TokenError),
    #[error("the token has expired, or the identity provider has withdrawn its key; get a new one")]
    IssuedEnded,
    #[error(
        "the token comes from an identity provider, but this broker has none; add [[security.oidc]] to its \
         configuration, or log in with a password"
    )]
    NoProvider,
    #[error("the user's teams have changed; open a new connection")]
    TeamsChanged,
    #[error("{0}")]
    NotUpgraded(String),
    #[error(transparent)]
    Signature(#[from] SignatureError),
    /// The caller has proved that it holds this certificate, so the text may be specific.
    #[error("the client certificate {0}")]
    Certificate(String),
    #[error("cannot log in: {0}")]
    Malformed(&'static str),
    #[error("too many password logins are in progress; try again")]
    Busy,
    #[error(
        "this broker has no room for another connection, and user {0} has its share of them; close unused \
         connections, or ask the operator to raise {1}"
    )]
    Connections(UserName, &'static str),
    #[error("this broker is starting and has not loaded its users yet; try again, or use another broker")]
    Starting,
    #[error(
        "this broker has lost contact with the cluster, so its user list may be out of date; try again, or \
         use another broker"
    )]
    OutOfTouch,
}

impl LoginError {
    /// True if the same login may succeed later.
    pub const fn is_temporary(&self) -> bool {
        match self {
            Self::Issued(error) => error.is_temporary(),
            _ => matches!(
                self,
                Self::Busy | Self::Connections(..) | Self::Starting | Self::OutOfTouch | Self::TeamsChanged
            ),
        }
    }
}

/// A user who has logged in.
#[derive(Debug, Clone)]
pub struct Login {
    pub user: UserName,
    credential: Credential,
    /// The connection's certificate. Revoking it ends the login, whatever the credential is.
    certificate: Option<Certificate>,
}

#[derive(Debug, Clone)]
enum Credential {
    Certificate,
    Password(Mechanism, Verifier),
    /// A password from RabbitMQ. The login outlasts its replacement by verifiers.
    Imported(Verifier),
    Token {
        digest: Digest,
        expires_ms: i64,
        /// The token's note, if it was given for a login to the console.
        origin: Option<Arc<str>>,
    },
    AccessKey {
        id: AccessKeyId,
        expires_ms: i64,
    },
    Issued(Arc<IssuedToken>),
}

/// The connection on which a login is attempted.
#[derive(Debug, Clone, Copy)]
pub struct Attempt<'a> {
    pub address: SocketAddr,
    pub certificate: Option<&'a Certificate>,
}

/// Checks the logins of one broker.
pub struct Logins {
    pub authorizer: Arc<Authorizer>,
    passwords: Passwords,
    replacements: Replacements,
    clock: WallClock,
    /// True once the broker has caught up with the metadata after its start.
    is_caught_up: watch::Receiver<bool>,
    health: Arc<dyn Health>,
    certs: Option<Arc<BrokerCerts>>,
    providers: Arc<Providers>,
}

impl Logins {
    pub fn new(
        authorizer: Arc<Authorizer>,
        clock: WallClock,
        is_caught_up: watch::Receiver<bool>,
        health: Arc<dyn Health>,
        (certs, providers): (Option<Arc<BrokerCerts>>, Arc<Providers>),
    ) -> Arc<Self> {
        Arc::new(Self {
            authorizer,
            passwords: Passwords::new(),
            replacements: Replacements::default(),
            clock,
            is_caught_up,
            health,
            certs,
            providers,
        })
    }

    pub fn mode(&self) -> SecurityMode {
        self.authorizer.settings.mode
    }

    /// Logs in the user that the connection's certificate names.
    pub fn by_certificate(&self, attempt: Attempt<'_>) -> Result<Login, LoginError> {
        let refusal = |text: &str| Err(LoginError::Certificate(text.to_owned()));
        let (name, result) = match attempt
            .certificate
            .and_then(|certificate| certificate.holder.as_ref())
        {
            Some(Holder::User(user)) => (user.as_str(), self.admit(user, Credential::Certificate, attempt)),
            Some(Holder::Broker(_)) => ("", refusal("is a broker certificate; use a user certificate")),
            None => (
                "",
                refusal("does not name a user; it needs the URI tidelog://user/NAME"),
            ),
        };
        self.record("certificate", name, attempt, result)
    }

    /// Logs in the owner of a token, which may come from an identity provider.
    pub async fn by_token(&self, token: &[u8], attempt: Attempt<'_>) -> Result<Login, LoginError> {
        if is_jwt(token) {
            return self.by_issued(token, attempt).await;
        }
        let result = self
            .check_started()
            .and_then(|()| self.find_token(token, attempt));
        self.record("token", "", attempt, result)
    }

    /// Logs in a user by password. One of the user's tokens may stand for the password. With
    /// the token of an identity provider, `name` is not looked at, as in RabbitMQ.
    pub async fn by_password(
        &self,
        name: &str,
        password: &[u8],
        attempt: Attempt<'_>,
    ) -> Result<Login, LoginError> {
        self.check_started()?;
        if !self.providers.is_empty() && is_jwt(password) {
            return self.by_issued(password, attempt).await;
        }
        if let Ok(login) = self.find_token(password, attempt)
            && login.user.as_str() == name
        {
            return self.record("token", name, attempt, Ok(login));
        }
        let security = self.security();
        if let Ok(user) = name.parse()
            && let Some(imported) = security.user(&user).and_then(User::imported)
        {
            let result = Box::pin(self.by_imported(&user, (imported, password), attempt)).await;
            return self.record("password", name, attempt, result);
        }
        // SHA-256 is tried first, because its check is the cheaper one.
        let found = [Mechanism::ScramSha256, Mechanism::ScramSha512]
            .into_iter()
            .find_map(|mechanism| Some((mechanism, self.verifier(name, mechanism)?)));
        let (mechanism, verifier) =
            found.unwrap_or_else(|| (Mechanism::ScramSha256, self.decoy(name, Mechanism::ScramSha256)));
        let checking = self
            .passwords
            .check(mechanism, &verifier, password, attempt.address.ip());
        let result = match checking.await {
            Some(true) => self.admit_password(name, mechanism, verifier, attempt),
            Some(false) => Err(LoginError::Password),
            None => Err(LoginError::Busy),
        };
        self.record("password", name, attempt, result)
    }

    /// Answers the first message of a SCRAM exchange. An unknown user gets a made-up salt, and
    /// fails only at the end.
    pub fn begin_scram(
        &self,
        mechanism: Mechanism,
        message: &[u8],
        attempt: Attempt<'_>,
    ) -> Result<Exchange, LoginError> {
        self.check_started()?;
        let first = match ClientFirst::parse(message) {
            Ok(first) => first,
            Err(error) => return self.record("scram", "", attempt, Err(error.into())),
        };
        let verifier = self.verifier(&first.user, mechanism);
        let verifier = verifier.unwrap_or_else(|| self.decoy(&first.user, mechanism));
        Ok(Exchange::new(mechanism, first, verifier, &scram::nonce()))
    }

    /// Checks the final message of a SCRAM exchange. Also returns the server's final message.
    pub fn finish_scram(
        &self,
        exchange: Exchange,
        message: &[u8],
        attempt: Attempt<'_>,
    ) -> Result<(Login, String), LoginError> {
        let result = exchange
            .finish(message)
            .map_err(LoginError::from)
            .and_then(|signature| {
                let login = self.admit_password(
                    &exchange.user,
                    exchange.mechanism,
                    exchange.verifier.clone(),
                    attempt,
                )?;
                Ok((login, signature))
            });
        self.record("scram", &exchange.user, attempt, result)
    }

    /// True if the login's user and credential still exist, and have not expired.
    pub fn is_valid(&self, login: &Login) -> bool {
        mutant::is_on(Mutant::KeepRevokedLogin) || self.check(login).is_ok()
    }

    /// Returns the check of a login that its requests carry.
    pub fn checker(self: &Arc<Self>, login: Login) -> LoginCheck {
        let logins = Arc::clone(self);
        LoginCheck::new(move || logins.is_valid(&login))
    }

    /// True if a rule that applies to the user names an address.
    pub fn depends_on_address(&self, login: &Login) -> bool {
        let principal = login.principal();
        let (user, teams) = (&login.user, principal.teams());
        !self.authorizer.is_above_rules(user)
            && self.authorizer.by_rules((user, teams), |security, grantee| {
                // The rules for every user sort first.
                let common = security.rules(None).take_while(|rule| rule.user.is_none());
                let own = grantee.names().flat_map(|name| security.rules_of(name));
                common.chain(own).any(|rule| rule.host.is_some())
            })
    }

    /// Returns the time until a login expires, if it ever does.
    pub fn remaining(&self, login: &Login) -> Option<Duration> {
        let token = match &login.credential {
            Credential::Token { expires_ms, .. } | Credential::AccessKey { expires_ms, .. } => {
                Some(expires_ms.saturating_sub(self.now_ms()))
            }
            Credential::Issued(issued) => Some(issued.expires_ms().saturating_sub(self.now_ms())),
            _ => None,
        };
        let certificate = login.certificate.as_ref().map(Certificate::remaining_ms);
        let ms = token.into_iter().chain(certificate).min()?;
        Some(Duration::from_millis(ms.max(0).unsigned_abs()))
    }

    /// Waits until a login is no longer valid.
    pub async fn invalidated(&self, login: &Login) {
        tokio::select! {
            () = self.revoked_or_expired(login) => {}
            () = self.authority_removed(login) => {}
            () = login.key_withdrawn() => {}
        }
    }

    async fn revoked_or_expired(&self, login: &Login) {
        let mut images = self.authorizer.images.clone();
        loop {
            let known = self.security();
            if !self.is_valid(login) {
                return;
            }
            let remaining = self.remaining(login).unwrap_or(EXPIRY_CHECK_INTERVAL);
            let pause = remaining.clamp(Duration::from_millis(1), EXPIRY_CHECK_INTERVAL);
            let changed = images.wait_for(|image| !Arc::ptr_eq(&image.security, &known));
            if matches!(tokio::time::timeout(pause, changed).await, Ok(Err(_))) {
                // The broker is stopping, and closes its connections in order.
                return std::future::pending().await;
            }
        }
    }

    fn check(&self, login: &Login) -> Result<(), LoginError> {
        let security = self.security();
        if let Some(certificate) = &login.certificate {
            let is_revoked = security.is_revoked(&Digest(certificate.digest));
            if is_revoked || certificate.remaining_ms() <= 0 {
                let state = if is_revoked { "is revoked" } else { "has expired" };
                return Err(LoginError::Certificate(format!(
                    "{state}; ask the cluster's operator for a new one"
                )));
            }
        }
        let user = security.user(&login.user);
        match &login.credential {
            // An administrator can look at a broker that cannot catch up. A change is authorized
            // again before it is appended.
            Credential::Certificate if self.authorizer.settings.super_users.contains(&login.user) => Ok(()),
            Credential::Certificate if mutant::is_on(Mutant::EmptyMeansOpen) && !security.has_users() => {
                Ok(())
            }
            Credential::Certificate => {
                self.check_started()?;
                let issued_ms = login.certificate.as_ref().map(|own| own.issued_ms);
                if user.is_some() && issued_ms < security.deleted_ms(&login.user) {
                    let name = &login.user;
                    return Err(LoginError::Certificate(format!(
                        "was made for an earlier user {name}, which was deleted; make a new one with \
                         `tidelog cert --user {name}`"
                    )));
                }
                user.map(|_| ()).ok_or_else(|| {
                    let name = &login.user;
                    LoginError::Certificate(format!(
                        "names user {name}, which does not exist; run `tidelog user create {name}`"
                    ))
                })
            }
            Credential::Password(mechanism, verifier) => {
                let is_current = user.and_then(|user| user.verifier(*mechanism)) == Some(verifier);
                is_current.then_some(()).ok_or(LoginError::Password)
            }
            Credential::Imported(verifier) => {
                let is_current = user.is_some_and(|user| user.salts().any(|salt| salt == verifier.salt));
                is_current.then_some(()).ok_or(LoginError::Password)
            }
            Credential::Token {
                digest, expires_ms, ..
            } => {
                let token = security
                    .token(digest)
                    .filter(|token| !self.is_orphaned(token, &security));
                let is_current = token.is_some() && self.now_ms() < *expires_ms;
                is_current.then_some(()).ok_or(LoginError::Token)
            }
            Credential::AccessKey { id, expires_ms } => {
                let is_current = security.access_key(*id).is_some() && self.now_ms() < *expires_ms;
                is_current.then_some(()).ok_or(LoginError::AccessKey)
            }
            Credential::Issued(issued) => issued
                .is_valid(self.now_ms())
                .then_some(())
                .ok_or(LoginError::IssuedEnded),
        }
    }

    fn admit(
        &self,
        user: &UserName,
        credential: Credential,
        attempt: Attempt<'_>,
    ) -> Result<Login, LoginError> {
        let login = Login {
            user: user.clone(),
            credential,
            certificate: attempt.certificate.cloned(),
        };
        self.check(&login).map(|()| login)
    }

    fn admit_password(
        &self,
        name: &str,
        mechanism: Mechanism,
        verifier: Verifier,
        attempt: Attempt<'_>,
    ) -> Result<Login, LoginError> {
        let user = name.parse().map_err(|_| LoginError::Password)?;
        self.admit(&user, Credential::Password(mechanism, verifier), attempt)
    }

    fn find_token(&self, secret: &[u8], attempt: Attempt<'_>) -> Result<Login, LoginError> {
        let (security, digest) = (self.security(), digest(secret));
        let token = security.token(&digest).ok_or(LoginError::Token)?;
        self.admit(
            &token.user,
            Credential::Token {
                digest,
                expires_ms: token.expires_ms,
                origin: derived::is_derived(token).then(|| token.note.as_str().into()),
            },
            attempt,
        )
    }

    fn verifier(&self, name: &str, mechanism: Mechanism) -> Option<Verifier> {
        self.security()
            .user(&name.parse().ok()?)?
            .verifier(mechanism)
            .cloned()
    }

    fn decoy(&self, name: &str, mechanism: Mechanism) -> Verifier {
        decoy::verifier(&self.authorizer.images.borrow(), name, mechanism)
    }

    /// Refuses while the metadata may be stale. Clients would not retry after "wrong password".
    fn check_started(&self) -> Result<(), LoginError> {
        self.is_caught_up
            .borrow()
            .then_some(())
            .ok_or(LoginError::Starting)
    }

    fn security(&self) -> Arc<SecurityImage> {
        Arc::clone(&self.authorizer.images.borrow().security)
    }

    fn now_ms(&self) -> i64 {
        self.clock.expiry_ms().unwrap_or_else(machine_ms)
    }

    /// Counts an attempt, and logs it if it failed.
    fn record<T>(
        &self,
        method: &'static str,
        name: &str,
        attempt: Attempt<'_>,
        result: Result<T, LoginError>,
    ) -> Result<T, LoginError> {
        if matches!(result, Err(LoginError::Starting)) {
            return result;
        }
        self.authorizer.metrics.logins.count(method, result.is_ok());
        if let Err(error) = &result {
            // An unknown name is not logged, because it may be a password in the wrong field.
            let is_known = name
                .parse()
                .is_ok_and(|name| self.security().user(&name).is_some());
            let user = Printable(if is_known { name } else { "(unknown)" });
            tracing::warn!(%user, method, remote = %attempt.address, "login failed: {error}");
        }
        // Clients give up after a refusal, so only a broker with current metadata may refuse.
        result.map_err(|error| match error {
            LoginError::Password
            | LoginError::Token
            | LoginError::AccessKey
            | LoginError::Certificate(_)
            | LoginError::NotUpgraded(_)
                if !self.health.unready_reasons().is_empty() =>
            {
                LoginError::OutOfTouch
            }
            error => error,
        })
    }
}

impl From<scram::ScramError> for LoginError {
    fn from(error: scram::ScramError) -> Self {
        match error {
            scram::ScramError::Malformed(what) => Self::Malformed(what),
            scram::ScramError::Refused => Self::Password,
        }
    }
}
