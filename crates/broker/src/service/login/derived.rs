//! Tokens that a user gets by logging in to the console.
//!
//! Such a token must not outlive the password or certificate for which it was given. Its note names
//! that credential, by the certificate's digest or by the digest of the password's salt.

use tidelog_cluster::security::{Digest, SecurityImage, Token, Verifier};

use super::{Credential, Login};
use crate::service::credentials::digest;

const PREFIX: &str = "console login by ";
const PASSWORD: &str = "password ";
const CERTIFICATE: &str = "certificate ";

impl Login {
    /// Returns the note of a token that stands for this login. A token has none, so that it cannot
    /// prolong itself.
    pub(crate) fn note(&self) -> Option<String> {
        match (&self.credential, &self.certificate) {
            (Credential::Password(_, verifier), _) => Some(password_note(verifier)),
            (Credential::Certificate, Some(certificate)) => Some(format!(
                "{PREFIX}{CERTIFICATE}{}",
                certificate.digest.map(|byte| format!("{byte:02x}")).concat()
            )),
            _ => None,
        }
    }

    /// Returns the end of the connection's certificate, in milliseconds since 1970.
    pub(crate) fn certificate_expires_ms(&self) -> Option<i64> {
        self.certificate
            .as_ref()
            .map(|certificate| certificate.expires_ms)
    }

    /// Returns the digest of the token with which the user logged in.
    pub(crate) const fn token(&self) -> Option<Digest> {
        match self.credential {
            Credential::Token { digest, .. } => Some(digest),
            _ => None,
        }
    }
}

fn password_note(verifier: &Verifier) -> String {
    format!("{PREFIX}{PASSWORD}{}", digest(&verifier.salt).id())
}

/// True if the token was given for a login.
pub(crate) fn is_derived(token: &Token) -> bool {
    token.note.starts_with(PREFIX)
}

/// True if the token was given for a password that has changed, or for a revoked certificate.
pub(super) fn is_orphaned(token: &Token, security: &SecurityImage) -> bool {
    let Some(origin) = token.note.strip_prefix(PREFIX) else {
        return false;
    };
    match origin.strip_prefix(CERTIFICATE) {
        Some(hex) => parse_digest(hex).is_none_or(|digest| security.is_revoked(&digest)),
        None => !security.user(&token.user).is_some_and(|user| {
            user.verifiers()
                .any(|(_, verifier)| password_note(verifier) == token.note)
        }),
    }
}

fn parse_digest(hex: &str) -> Option<Digest> {
    let mut digest = Digest([0; 32]);
    for (at, byte) in digest.0.iter_mut().enumerate() {
        *byte = u8::from_str_radix(hex.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    Some(digest)
}
