//! A client's side of SCRAM, for tests.

use base64::Engine as _;
use ring::{digest, hmac, pbkdf2};

use super::{BASE64, Mechanism, algorithms, xor};

/// Returns a client's final message: `signed` followed by its proof.
pub fn prove(mechanism: Mechanism, password: &str, bare: &str, challenge: &str, signed: &str) -> String {
    let field = |prefix| {
        challenge
            .split(',')
            .find_map(|part| part.strip_prefix(prefix))
            .expect("the challenge is well-formed")
    };
    let (hash, mac) = algorithms(mechanism);
    let kind = match mechanism {
        Mechanism::ScramSha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        Mechanism::ScramSha512 => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let mut salted = vec![0; hash.output_len()];
    let salt = BASE64.decode(field("s=")).expect("the challenge is well-formed");
    pbkdf2::derive(
        kind,
        field("i=").parse().expect("the challenge is well-formed"),
        &salt,
        password.as_bytes(),
        &mut salted,
    );
    let client_key = hmac::sign(&hmac::Key::new(mac, &salted), b"Client Key");
    let stored_key = hmac::Key::new(mac, digest::digest(hash, client_key.as_ref()).as_ref());
    let signature = hmac::sign(&stored_key, format!("{bare},{challenge},{signed}").as_bytes());
    format!(
        "{signed},p={}",
        BASE64.encode(xor(client_key.as_ref(), signature.as_ref()))
    )
}
