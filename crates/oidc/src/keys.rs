//! A provider's keys for signatures, from its JSON Web Key Set (RFC 7517).

use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde::Deserialize;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

const MAX_KEYS: usize = 100;

/// One public key of a provider.
#[derive(Debug)]
pub struct Key {
    fields: Fields,
    /// The key, not the token, decides which algorithms are possible.
    algorithms: Vec<Algorithm>,
    pub(crate) material: DecodingKey,
    /// Cancelled when the key leaves the provider's set.
    pub(crate) withdrawal: CancellationToken,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Fields {
    kid: String,
    kty: String,
    crv: String,
    alg: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    key_ops: Option<Vec<String>>,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl Key {
    /// True once the provider no longer lists this key.
    pub fn is_withdrawn(&self) -> bool {
        self.withdrawal.is_cancelled()
    }

    /// Waits until the provider no longer lists this key.
    pub async fn withdrawn(&self) {
        self.withdrawal.cancelled().await;
    }

    pub(crate) fn id(&self) -> &str {
        &self.fields.kid
    }

    pub(crate) fn allows(&self, algorithm: Algorithm) -> bool {
        self.algorithms.contains(&algorithm)
    }

    /// True if both have the same id and the same numbers.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        let [own, others] =
            [&self.fields, &other.fields].map(|all| [&all.kid, &all.n, &all.e, &all.x, &all.y]);
        own == others
    }

    fn parse(jwk: &Value) -> Option<Self> {
        let fields = Fields::deserialize(jwk).ok()?;
        let verifies = |operations: &Vec<String>| operations.iter().any(|one| one == "verify");
        if fields.purpose.as_ref().is_some_and(|purpose| purpose != "sig")
            || !fields.key_ops.as_ref().is_none_or(verifies)
        {
            return None;
        }
        let point = || DecodingKey::from_ec_components(&fields.x, &fields.y);
        let (material, possible): (_, &[Algorithm]) = match (fields.kty.as_str(), fields.crv.as_str()) {
            ("RSA", _) => (
                DecodingKey::from_rsa_components(&fields.n, &fields.e),
                AlgorithmFamily::Rsa.algorithms(),
            ),
            ("EC", "P-256") => (point(), &[Algorithm::ES256]),
            ("EC", "P-384") => (point(), &[Algorithm::ES384]),
            ("OKP", "Ed25519") => (DecodingKey::from_ed_components(&fields.x), &[Algorithm::EdDSA]),
            _ => return None,
        };
        let named = fields
            .alg
            .as_deref()
            .map(str::parse::<Algorithm>)
            .transpose()
            .ok()?;
        let mut algorithms = possible.to_vec();
        algorithms.retain(|one| named.is_none_or(|named| named == *one));
        Some(Self {
            material: material.ok().filter(|_| !algorithms.is_empty())?,
            fields,
            algorithms,
            withdrawal: CancellationToken::new(),
        })
    }
}

/// Returns the keys of a set that can check a signature. Others, such as keys for encryption, are
/// skipped.
pub(crate) fn parse_set(set: &Value) -> Result<Vec<Key>, String> {
    let listed = set["keys"].as_array().map_or_default(Vec::as_slice);
    let keys: Vec<_> = listed.iter().filter_map(Key::parse).take(MAX_KEYS + 1).collect();
    match keys.len() {
        0 => Err("the key set has no RSA, P-256, P-384 or Ed25519 key for signatures".to_owned()),
        1..=MAX_KEYS => Ok(keys),
        _ => Err(format!("the key set has more than {MAX_KEYS} keys")),
    }
}
