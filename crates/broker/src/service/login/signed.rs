//! Logins by a signed request, in two steps, so that no body is read for an unknown key.
//!
//! An open broker takes every request as anonymous. A migrating broker does so with a request that
//! a secure one would refuse, and therefore lists it among the refusals.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use tidelog_cluster::security::AccessKey;
use tidelog_types::AccessKeyId;

use super::sigv4::{Claim, Head, SignatureError};
use super::{Attempt, Credential, Login, LoginError, Logins};
use crate::service::access::authorizer::SecurityMode;

/// The label in metrics and logs.
const METHOD: &str = "access_key";

/// A request whose signature remains to be checked against its body. It gives no rights.
pub struct SignedLogin(Option<Candidate>);

struct Candidate {
    claim: Claim,
    key: Arc<AccessKey>,
    login: Login,
}

impl Logins {
    /// Checks a request's key id and date. `is_private` is true if no other host can read it.
    pub fn begin_signed(
        &self,
        head: &Head<'_>,
        is_private: bool,
        attempt: Attempt<'_>,
    ) -> Result<SignedLogin, LoginError> {
        let claim = match self.mode() {
            SecurityMode::Open => return Ok(SignedLogin(None)),
            SecurityMode::Migrating | SecurityMode::Secure => Claim::of(head),
        };
        let id = claim.as_ref().ok().and_then(|claim| claim.key_id.parse().ok());
        // SDKs always sign. Until they get a key, they use a made-up one, which is no failed login.
        if id.is_none() && self.mode() == SecurityMode::Migrating {
            return Ok(SignedLogin(None));
        }
        let found = match claim {
            Err(SignatureError::Missing) => return Err(SignatureError::Missing.into()),
            Err(error) => Err(error.into()),
            Ok(_) if !is_private => Err(SignatureError::PlainText.into()),
            Ok(claim) => self.find_access_key(claim, id, attempt),
        };
        let found = found.or_else(|error| {
            let security = self.security();
            let key = id.and_then(|id| security.access_key(id));
            let owner = key.map_or("", |key| key.terms.user.as_str());
            self.record(METHOD, owner, attempt, Err(error))
        });
        self.anonymous_unless_secure(found).map(SignedLogin)
    }

    /// Checks the signature against the whole body. Returns `None` for an anonymous caller that the
    /// broker admits.
    pub fn finish_signed(
        &self,
        signed: SignedLogin,
        body: &[u8],
        attempt: Attempt<'_>,
    ) -> Result<Option<Login>, LoginError> {
        let Some(Candidate { claim, key, login }) = signed.0 else {
            return Ok(None);
        };
        let result = claim
            .verify(&key.secret, body)
            .map_err(LoginError::from)
            // The key may have been revoked while the body arrived.
            .and_then(|()| self.check(&login))
            .map(|()| login);
        self.anonymous_unless_secure(self.record(METHOD, key.terms.user.as_str(), attempt, result))
    }

    /// Returns the time by which signatures are judged, as HTTP's `Date` header writes it.
    pub fn http_date(&self) -> Option<String> {
        let now = Timestamp::from_millisecond(self.now_ms()).ok()?;
        DateTimePrinter::new().timestamp_to_rfc9110_string(&now).ok()
    }

    fn find_access_key(
        &self,
        claim: Claim,
        id: Option<AccessKeyId>,
        attempt: Attempt<'_>,
    ) -> Result<Candidate, LoginError> {
        self.check_started()?;
        let id = id.ok_or(LoginError::AccessKey)?;
        let key = self.security().access_key(id).cloned();
        let key = key.ok_or(LoginError::AccessKey)?;
        let expires_ms = key.terms.expires_ms;
        let login = self.admit(&key.terms.user, Credential::AccessKey { id, expires_ms }, attempt)?;
        claim.check_time(self.now_ms())?;
        Ok(Candidate { claim, key, login })
    }

    fn anonymous_unless_secure<T>(&self, result: Result<T, LoginError>) -> Result<Option<T>, LoginError> {
        match result {
            Err(_) if self.mode() != SecurityMode::Secure => Ok(None),
            result => result.map(Some),
        }
    }
}
