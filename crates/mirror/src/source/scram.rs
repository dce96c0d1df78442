//! A client's side of SCRAM (RFC 5802).

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hmac, pbkdf2};

/// Maximum number of iterations that a server may ask for.
const MAX_ITERATIONS: u32 = 100_000;

pub(super) struct Scram {
    is_sha512: bool,
    nonce: String,
    bare: String,
}

impl Scram {
    pub(super) fn new(mechanism: &str, user: &str) -> Self {
        let mut random = [0; 24];
        SystemRandom::new()
            .fill(&mut random)
            .expect("the system has random numbers");
        Self::with_nonce(mechanism, user, BASE64.encode(random))
    }

    fn with_nonce(mechanism: &str, user: &str, nonce: String) -> Self {
        Self {
            is_sha512: mechanism.ends_with("512"),
            bare: format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C")),
            nonce,
        }
    }

    pub(super) fn first(&self) -> String {
        format!("n,,{}", self.bare)
    }

    /// Returns the final message, and the answer by which the server proves that it has the user.
    pub(super) fn last(&self, password: &str, challenge: &str) -> Option<(String, String)> {
        let field = |prefix| challenge.split(',').find_map(|part| part.strip_prefix(prefix));
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let iterations: NonZeroU32 = field("i=")?.parse().ok()?;
        if iterations.get() > MAX_ITERATIONS {
            return None;
        }
        let (mac, kind) = if self.is_sha512 {
            (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512)
        } else {
            (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256)
        };
        let sign = |key: &[u8], text: &str| {
            hmac::sign(&hmac::Key::new(mac, key), text.as_bytes())
                .as_ref()
                .to_vec()
        };
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(
            kind,
            iterations,
            &BASE64.decode(field("s=")?).ok()?,
            password.as_bytes(),
            &mut salted,
        );
        let (key, head) = (sign(&salted, "Client Key"), format!("c=biws,r={nonce}"));
        let whole = format!("{},{challenge},{head}", self.bare);
        let signature = sign(digest::digest(mac.digest_algorithm(), &key).as_ref(), &whole);
        let proof: Vec<_> = key
            .iter()
            .zip(signature)
            .map(|(one, other)| one ^ other)
            .collect();
        let expected = sign(&sign(&salted, "Server Key"), &whole);
        Some((
            format!("{head},p={}", BASE64.encode(proof)),
            format!("v={}", BASE64.encode(expected)),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenge_must_extend_the_nonce_and_be_cheap() {
        let scram = Scram::with_nonce("SCRAM-SHA-256", "a,b", "own".to_owned());
        assert_eq!(scram.first(), "n,,n=a=2Cb,r=own");
        let answers = [
            "r=own2,s=AA==,i=4096",
            "r=other,s=AA==,i=4096",
            "r=own2,s=AA==,i=4000000000",
        ];
        assert_eq!(
            answers.map(|text| scram.last("secret", text).is_some()),
            [true, false, false]
        );
    }
}
