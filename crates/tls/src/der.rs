//! Reads the few fields of a certificate that a client needs too. Clients do not build the
//! certificate parser. The layout is that of RFC 5280, section 4.1.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "yasna needs closures over any lifetime"
)]

use yasna::{ASN1Result, Tag, parse_der};

const BASIC_CONSTRAINTS: [u64; 4] = [2, 5, 29, 19];
const KEY_USAGE: [u64; 4] = [2, 5, 29, 15];
const ALTERNATIVE_NAMES: [u64; 4] = [2, 5, 29, 17];
const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];
/// The first byte of an alternative name that is a DNS name.
const DNS_NAME: u8 = 0x82;
/// The bit `keyCertSign` in the first byte of a key usage.
const KEY_CERT_SIGN: u8 = 0x04;

/// Some fields of a certificate, each in DER.
pub(crate) struct Fields {
    /// False for version 1, which has no extensions.
    has_version: bool,
    issuer: Vec<u8>,
    subject: Vec<u8>,
    key: Vec<u8>,
    extensions: Vec<Vec<u8>>,
}

impl Fields {
    /// Returns `None` for a malformed certificate.
    pub(crate) fn of(certificate: &[u8]) -> Option<Self> {
        let signed = items(items(certificate).ok()?.first()?).ok()?;
        let has_version = tagged(signed.first()?, 0).is_ok();
        let [_serial, _algorithm, issuer, _validity, subject, key, rest @ ..] =
            &signed[usize::from(has_version)..]
        else {
            return None;
        };
        Some(Self {
            has_version,
            issuer: issuer.clone(),
            subject: subject.clone(),
            key: key.clone(),
            extensions: match rest.iter().find_map(|field| tagged(field, 3).ok()) {
                Some(extensions) => items(&extensions).ok()?,
                None => Vec::new(),
            },
        })
    }

    /// True if the certificate may sign others: it has `CA:TRUE`, and no key usage forbids it. A
    /// self-issued certificate of version 1 counts too, because it cannot name a holder or a host.
    pub(crate) fn is_authority(&self) -> bool {
        if !self.has_version {
            return self.issuer == self.subject;
        }
        let may_sign = self.extension(KEY_USAGE).is_none_or(|usage| {
            parse_der(&usage, |usage| usage.read_bitvec_bytes())
                .is_ok_and(|(bits, _)| bits.first().is_some_and(|byte| byte & KEY_CERT_SIGN != 0))
        });
        self.has_ca_flag() && may_sign
    }

    /// True if the certificate has `CA:TRUE`.
    pub(crate) fn has_ca_flag(&self) -> bool {
        self.extension(BASIC_CONSTRAINTS).is_some_and(|constraints| {
            let first = items(&constraints).unwrap_or_default().into_iter().next();
            first.is_some_and(|flag| parse_der(&flag, |flag| flag.read_bool()) == Ok(true))
        })
    }

    /// Returns the curve and the point of an elliptic curve key. `None` for other kinds of keys.
    pub(crate) fn curve_and_point(&self) -> Option<(Vec<u64>, Vec<u8>)> {
        let [algorithm, point] = &items(&self.key).ok()?[..] else {
            return None;
        };
        let curve = parse_der(items(algorithm).ok()?.get(1)?, |curve| curve.read_oid()).ok()?;
        let (point, _) = parse_der(point, |point| point.read_bitvec_bytes()).ok()?;
        Some((curve.components().clone(), point))
    }

    /// Returns the subject's last common name, unless the certificate has DNS names.
    pub(crate) fn sole_host(&self) -> Option<String> {
        let others = self
            .extension(ALTERNATIVE_NAMES)
            .map_or(Ok(Vec::new()), |names| items(&names));
        if others.ok()?.iter().any(|name| name.first() == Some(&DNS_NAME)) {
            return None;
        }
        let sets = items(&self.subject).ok()?.into_iter();
        let pairs =
            sets.filter_map(|set| parse_der(&set, |all| all.collect_set_of(|one| one.read_der())).ok());
        pairs.flatten().rev().find_map(|pair| {
            let [kind, value] = &items(&pair).ok()?[..] else {
                return None;
            };
            let (kind, value) = (
                parse_der(kind, |id| id.read_oid()).ok()?,
                parse_der(value, |any| any.read_tagged_der()).ok()?,
            );
            (*kind.components() == COMMON_NAME).then(|| String::from_utf8_lossy(value.value()).into_owned())
        })
    }

    fn extension(&self, id: [u64; 4]) -> Option<Vec<u8>> {
        self.extensions.iter().find_map(|extension| {
            let parts = items(extension).ok()?;
            let found = parse_der(parts.first()?, |id| id.read_oid()).ok()?;
            let value = parse_der(parts.last()?, |value| value.read_bytes()).ok()?;
            (*found.components() == id).then_some(value)
        })
    }
}

/// Splits a SEQUENCE.
pub(crate) fn items(der: &[u8]) -> ASN1Result<Vec<Vec<u8>>> {
    parse_der(der, |all| all.collect_sequence_of(|item| item.read_der()))
}

/// Returns the value within an explicit tag.
fn tagged(der: &[u8], tag: u64) -> ASN1Result<Vec<u8>> {
    parse_der(der, |outer| {
        outer.read_tagged(Tag::context(tag), |inner| inner.read_der())
    })
}
