//! The server's side of SCRAM (RFC 5802, RFC 7677), without channel binding.
//!
//! The signature covers the client's bytes as they arrived, not what was parsed from them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::{digest, hmac};
use tidelog_cluster::security::{Mechanism, Verifier};
use tidelog_types::{Mutant, mutant};

use super::credentials::{hmac_algorithm, random};

/// Maximum size of a message, in bytes. It bounds what a connection holds before its login.
const MAX_MESSAGE_BYTES: usize = 2048;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScramError {
    /// The message does not follow the grammar.
    Malformed(&'static str),
    /// The proof, nonce or name is wrong.
    Refused,
}

/// The client's first message.
pub(crate) struct ClientFirst {
    pub(super) user: String,
    /// The GS2 header, which the final message must repeat.
    header: String,
    /// The message without that header.
    bare: String,
    nonce: String,
}

impl ClientFirst {
    pub(crate) fn parse(message: &[u8]) -> Result<Self, ScramError> {
        let message = text(message)?;
        let malformed = ScramError::Malformed(
            "the client's first SCRAM message is malformed; check the client's sasl.mechanism",
        );
        let mut parts = message.splitn(3, ',');
        let (Some(binding), Some(acting_as), Some(bare)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(malformed);
        };
        if !matches!(binding, "n" | "y") {
            return Err(ScramError::Malformed(
                "SCRAM channel binding is not supported; turn it off in the client",
            ));
        }
        // A mandatory extension, "m=", would stand before the name, and so is refused here.
        let mut attributes = bare.split(',');
        let mut next = |prefix| {
            attributes
                .next()
                .and_then(|part| part.strip_prefix(prefix))
                .ok_or(malformed)
        };
        let (user, nonce) = (next("n=")?, next("r=")?);
        if nonce.is_empty() || !nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(malformed);
        }
        if !acting_as.is_empty() && acting_as.strip_prefix("a=") != Some(user) {
            return Err(ScramError::Refused);
        }
        Ok(Self {
            // A valid user name has no character that SCRAM escapes.
            user: user.to_owned(),
            header: message[..message.len() - bare.len()].to_owned(),
            bare: bare.to_owned(),
            nonce: nonce.to_owned(),
        })
    }
}

/// An exchange that awaits the client's final message.
pub struct Exchange {
    pub(super) user: String,
    pub(super) mechanism: Mechanism,
    pub(super) verifier: Verifier,
    first: ClientFirst,
    /// The client's nonce followed by the server's.
    nonce: String,
    /// The server's first message.
    pub challenge: String,
}

impl Exchange {
    pub(crate) fn new(
        mechanism: Mechanism,
        first: ClientFirst,
        verifier: Verifier,
        server_nonce: &str,
    ) -> Self {
        let nonce = format!("{}{server_nonce}", first.nonce);
        Self {
            challenge: format!(
                "r={nonce},s={},i={}",
                BASE64.encode(&verifier.salt),
                verifier.iterations
            ),
            user: first.user.clone(),
            mechanism,
            verifier,
            first,
            nonce,
        }
    }

    /// Checks the client's final message, and returns the server's.
    pub(crate) fn finish(&self, message: &[u8]) -> Result<String, ScramError> {
        let malformed = ScramError::Malformed("the client's final SCRAM message is malformed");
        let (signed, proof) = text(message)?.rsplit_once(",p=").ok_or(malformed)?;
        let proof = BASE64.decode(proof).map_err(|_| malformed)?;
        let mut attributes = signed.split(',');
        let mut next = |prefix| {
            attributes
                .next()
                .and_then(|part| part.strip_prefix(prefix))
                .ok_or(malformed)
        };
        let (binding, nonce) = (next("c=")?, next("r=")?);
        // librdkafka before 2.6.1 repeats its own nonce in front of the combined one.
        let is_fresh = nonce.ends_with(&self.nonce) || mutant::is_on(Mutant::SkipNonce);
        if !is_fresh || binding != BASE64.encode(&self.first.header) {
            return Err(ScramError::Refused);
        }
        let transcript = format!("{},{},{signed}", self.first.bare, self.challenge);
        let (hash, mac) = algorithms(self.mechanism);
        let sign = |key| hmac::sign(&hmac::Key::new(mac, key), transcript.as_bytes());
        let signature = sign(&self.verifier.stored_key);
        let client_key = xor(&proof, signature.as_ref());
        if proof.len() != hash.output_len()
            || !is_equal(
                digest::digest(hash, &client_key).as_ref(),
                &self.verifier.stored_key,
            )
        {
            return Err(ScramError::Refused);
        }
        Ok(format!("v={}", BASE64.encode(sign(&self.verifier.server_key))))
    }
}

/// Returns a fresh server nonce.
pub(super) fn nonce() -> String {
    format!("{:032x}", u128::from_be_bytes(random()))
}

/// Compares two digests in a time that does not depend on where they differ.
pub(super) fn is_equal(left: &[u8], right: &[u8]) -> bool {
    let difference = xor(left, right)
        .into_iter()
        .fold(0, |all, byte| std::hint::black_box(all | byte));
    left.len() == right.len() && difference == 0
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

fn algorithms(mechanism: Mechanism) -> (&'static digest::Algorithm, hmac::Algorithm) {
    let algorithm = hmac_algorithm(mechanism);
    (algorithm.digest_algorithm(), algorithm)
}

fn text(message: &[u8]) -> Result<&str, ScramError> {
    if message.len() > MAX_MESSAGE_BYTES {
        return Err(ScramError::Malformed("a SCRAM message is longer than 2 KiB"));
    }
    std::str::from_utf8(message).map_err(|_| ScramError::Malformed("a SCRAM message is not UTF-8"))
}

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
