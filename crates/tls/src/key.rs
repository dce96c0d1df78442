//! Pairs a private key with its certificate, or says why that fails.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "yasna needs closures over any lifetime"
)]

use rustls::Error;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use yasna::{Tag, construct_der, parse_der};

use crate::der::{Fields, items};

const P256: &[u64] = &[1, 2, 840, 10045, 3, 1, 7];
const P384: &[u64] = &[1, 3, 132, 0, 34];
const P521: &[u64] = &[1, 3, 132, 0, 35];

const KINDS: &str = "P-256, P-384, Ed25519, or RSA of 2,048 to 4,096 bits";
const FOREIGN: &str = "this key does not belong to tls.crt; copy both files from the same folder";

/// Returns the holder's identity. The error describes the problem and its remedy.
pub(crate) fn certified(
    chain: &[CertificateDer<'static>],
    pem: &[u8],
    provider: &CryptoProvider,
) -> Result<CertifiedKey, String> {
    // The parser's error is dropped, because it may quote the key.
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| {
        "this is not a complete, unencrypted private key in PEM format; `openssl pkey` decrypts and converts keys"
    })?;
    let pair = |chain: &[CertificateDer<'static>]| {
        let with = |key| CertifiedKey::from_der(chain.to_vec(), key, provider);
        with(key.clone_key()).or_else(|error| {
            let whole = with_public_half(&key, &chain[0]);
            whole.and_then(|key| with(key).ok()).ok_or(error)
        })
    };
    let error = match pair(chain) {
        Ok(identity) => return Ok(identity),
        Err(error) => error,
    };
    if let Some(at) = (1..chain.len()).find(|at| pair(&chain[*at..]).is_ok()) {
        return Err(format!(
            "the certificates in tls.crt are in the wrong order; move certificate {}, which matches this \
             key, to the top, followed by its issuers",
            at + 1
        ));
    }
    let curve = Fields::of(&chain[0]).and_then(|fields| fields.curve_and_point());
    Err(match (error, curve.as_ref().map(|(curve, _)| curve.as_slice())) {
        (Error::InconsistentKeys(_), _) | (Error::General(_), Some(P256 | P384)) => FOREIGN.to_owned(),
        (Error::General(_), Some(P521)) => format!("the curve P-521 is not supported; use {KINDS}"),
        (Error::General(_), _) => format!("this key type is not supported; use {KINDS}"),
        (Error::InvalidCertificate(_), _) => {
            "cannot check this key, because the certificate in tls.crt is malformed or unsupported; \
             replace tls.crt"
                .to_owned()
        }
        (error, _) => format!(
            "cannot check this key against the certificate in tls.crt, which may be malformed: {error}"
        ),
    })
}

/// Adds the certificate's public key to an elliptic curve key (RFC 5915). Java leaves it out, and
/// ring needs it. ring then checks that the two halves belong together.
fn with_public_half(key: &PrivateKeyDer<'_>, certificate: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let (_, point) = Fields::of(certificate)?.curve_and_point()?;
    let octets =
        |der: &[u8], at: usize| parse_der(items(der).ok()?.get(at)?, |field| field.read_bytes()).ok();
    let scalar = match key {
        PrivateKeyDer::Pkcs8(_) => octets(&octets(key.secret_der(), 2)?, 1)?,
        _ => octets(key.secret_der(), 1)?,
    };
    // The point has a tag and two coordinates. Older tools drop the scalar's leading zeros.
    let scalar = [vec![0; (point.len() / 2).checked_sub(scalar.len())?], scalar].concat();
    let whole = construct_der(|key| {
        key.write_sequence(|fields| {
            fields.next().write_u8(1);
            fields.next().write_bytes(&scalar);
            let public = fields.next();
            public.write_tagged(Tag::context(1), |bits| {
                bits.write_bitvec_bytes(&point, point.len() * 8);
            });
        });
    });
    Some(PrivateKeyDer::Sec1(whole.into()))
}
