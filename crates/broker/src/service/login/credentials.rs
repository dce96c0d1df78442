//! Makes passwords, tokens and access keys, and derives the values that the metadata stores.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{hmac, pbkdf2};
use tidelog_cluster::security::{AccessKey, Digest, Mechanism, User, Verifier};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{AccessKeyId, ErrorCode, Refusal};

/// The start of every token. It distinguishes a token from a password, and lets scanners find one.
pub const TOKEN_PREFIX: &str = "tidelog_";
/// Number of PBKDF2 iterations for a new password. This is the most that Kafka accepts.
pub const ITERATIONS: u32 = 16_384;
/// Size of a new salt, in bytes.
pub const SALT_BYTES: usize = 24;
/// Allowed sizes of a chosen password, in bytes.
pub const PASSWORD_BYTES: RangeInclusive<usize> = 12..=255;

/// A password or token. Its debug and display texts never show it (SEC9).
#[derive(Clone)]
pub struct Secret(String);

impl Secret {
    /// Wraps a text that must stay out of logs and errors.
    pub const fn new(text: String) -> Self {
        Self(text)
    }

    /// Returns the text, to check it or to hand it to its owner.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_shown = mutant::is_on(Mutant::PrintSecret);
        f.write_str(if is_shown { &self.0 } else { "<secret>" })
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns random bytes from the operating system.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.expect("the operating system provides random bytes");
    bytes
}

/// Hex digits need no quoting in a shell, a URL or a JAAS file.
fn with_hex(prefix: &str, bytes: &[u8]) -> Secret {
    Secret(format!("{prefix}{}", hex::encode(bytes)))
}

/// Returns a password of 128 random bits.
pub fn new_password() -> Secret {
    with_hex("", &random::<16>())
}

/// Returns a token of 256 random bits, and the digest of its whole text.
pub fn new_token() -> (Secret, Digest) {
    let token = with_hex(TOKEN_PREFIX, &random::<32>());
    let digest = digest(token.0.as_bytes());
    (token, digest)
}

/// Returns a random id, and a secret of letters and digits, which holds 238 random bits.
pub fn new_access_key() -> (AccessKeyId, [u8; AccessKey::SECRET_BYTES]) {
    let mut bytes = std::iter::repeat_with(random::<256>).flatten();
    let secret = std::array::from_fn(|_| {
        let found = bytes.find(u8::is_ascii_alphanumeric);
        found.expect("the random bytes never end")
    });
    (AccessKeyId(u64::from_be_bytes(random())), secret)
}

/// Returns the SHA-256 hash of a secret, such as a token's text.
pub fn digest(bytes: &[u8]) -> Digest {
    let hash = ring::digest::digest(&ring::digest::SHA256, bytes);
    Digest(hash.as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

/// Refuses a chosen password that is outside the limits, or that a login would take for a token.
pub fn check_password(password: &Secret) -> Result<(), Refusal> {
    let (shortest, longest) = PASSWORD_BYTES.into_inner();
    let text = if !PASSWORD_BYTES.contains(&password.0.len()) {
        format!("the password is too short or too long: use {shortest} to {longest} bytes")
    } else if password.0.starts_with(TOKEN_PREFIX) {
        format!("a password must not start with {TOKEN_PREFIX}, which marks tokens: choose another")
    } else if password.0.contains(char::is_control) {
        "the password contains a control character, such as a line break: remove it".to_owned()
    } else {
        return Ok(());
    };
    Err(Refusal::new(ErrorCode::UnacceptableCredential, text))
}

/// Returns the HMAC algorithm of a mechanism.
pub const fn hmac_algorithm(mechanism: Mechanism) -> hmac::Algorithm {
    match mechanism {
        Mechanism::ScramSha256 => hmac::HMAC_SHA256,
        Mechanism::ScramSha512 => hmac::HMAC_SHA512,
    }
}

/// Derives a password's verifier (RFC 5802, section 3). As in Kafka, the password is not
/// normalized. This takes milliseconds: call it on the blocking pool, a bounded number at a time.
pub fn derive_verifier(mechanism: Mechanism, password: &[u8], salt: &[u8], iterations: u32) -> Verifier {
    let algorithm = match mechanism {
        Mechanism::ScramSha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        Mechanism::ScramSha512 => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let rounds = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    let mut salted = vec![0; mechanism.key_bytes()];
    pbkdf2::derive(algorithm, rounds, salt, password, &mut salted);
    verifier_of_salted(mechanism, &salted, salt, iterations)
}

/// Returns the verifier of a password that a client has salted and hashed already. This is cheap.
pub fn verifier_of_salted(
    mechanism: Mechanism,
    salted_password: &[u8],
    salt: &[u8],
    iterations: u32,
) -> Verifier {
    let algorithm = hmac_algorithm(mechanism);
    let key = hmac::Key::new(algorithm, salted_password);
    let client_key = hmac::sign(&key, b"Client Key");
    let stored_key = ring::digest::digest(algorithm.digest_algorithm(), client_key.as_ref());
    Verifier {
        salt: salt.to_vec(),
        iterations,
        stored_key: stored_key.as_ref().to_vec(),
        server_key: hmac::sign(&key, b"Server Key").as_ref().to_vec(),
    }
}

/// Derives a user with a freshly salted verifier for each mechanism. Slow, as [`derive_verifier`].
pub fn derive_user(password: &Secret) -> User {
    Mechanism::ALL
        .into_iter()
        .fold(User::default(), |user, mechanism| {
            let salt = random::<SALT_BYTES>();
            let verifier = derive_verifier(mechanism, password.0.as_bytes(), &salt, ITERATIONS);
            user.with(mechanism, Some(verifier))
        })
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn verifier_gives_server_signature_of_rfc_7677() {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let verifier = derive_verifier(Mechanism::ScramSha256, b"pencil", &salt, 4096);
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let signed = format!(
            "n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,r={nonce}"
        );
        let key = hmac::Key::new(hmac::HMAC_SHA256, &verifier.server_key);
        let signature = STANDARD.encode(hmac::sign(&key, signed.as_bytes()));
        assert_eq!(signature, "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        let stored_key = STANDARD.encode(verifier.stored_key);
        assert_eq!(stored_key, "WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=");
    }

    #[test]
    fn new_secrets_differ_and_only_passwords_pass_as_passwords() {
        let (token, hash) = new_token();
        assert_eq!(digest(token.expose().as_bytes()), hash);
        assert_ne!(new_token().1, hash);
        assert_ne!(new_password().expose(), new_password().expose());
        check_password(&new_password()).unwrap();
        for bad in [
            token.expose(),
            "eleven byte",
            "a line\nand another",
            &"x".repeat(256),
        ] {
            let refusal = check_password(&Secret::new(bad.to_owned())).unwrap_err();
            assert!(!refusal.message.contains(bad), "{refusal}");
        }
    }

    fn is_hidden() -> bool {
        let secret = new_password();
        !format!("{secret} {secret:?}").contains(secret.expose())
    }

    #[test]
    fn secret_is_hidden_in_debug_and_display() {
        assert!(is_hidden());
    }

    #[cfg(feature = "mutants")]
    #[test]
    fn mutant_that_prints_secrets_is_caught() {
        mutant::switch_here(Some(Mutant::PrintSecret));
        assert!(!is_hidden());
    }
}
