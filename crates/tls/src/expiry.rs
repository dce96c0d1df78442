//! Finds the certificate of a chain that expires first.

use std::fmt;

use rustls::pki_types::CertificateDer;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::certificate::Certificate;

/// The place of a certificate in a broker's chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChainLink {
    /// The broker's certificate.
    Own,
    /// A later certificate of `tls.crt`.
    Intermediate,
    /// A certificate of `ca.crt`. Tidelog ignores its dates, but clients on OpenSSL do not.
    Authority,
}

impl fmt::Display for ChainLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Own => "this broker's certificate",
            Self::Intermediate => "the intermediate certificate in tls.crt",
            Self::Authority => "the CA in ca.crt",
        })
    }
}

/// Follows the issuers from the first certificate of `chain`, and returns the one that expires
/// first. Other certificates in the files do not count, such as a CA that is being replaced. Of two
/// editions of an issuer, the one that lasts longer counts.
pub(crate) fn first_to_expire(
    chain: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
) -> Option<(ChainLink, Certificate)> {
    let (own, intermediates) = chain.split_first()?;
    let issuers = intermediates.iter().map(|der| (ChainLink::Intermediate, der));
    let issuers = issuers.chain(trusted.iter().map(|der| (ChainLink::Authority, der)));
    let mut issuers: Vec<_> = issuers
        .filter_map(|(link, der)| Some((link, der, X509Certificate::from_der(der).ok()?.1)))
        .collect();
    issuers.sort_by_key(|(.., issuer)| issuer.validity().not_after.timestamp());
    let mut path = vec![(ChainLink::Own, own)];
    let mut current = X509Certificate::from_der(own).ok()?.1;
    while let Some(at) = issuers
        .iter()
        .rposition(|(.., issuer)| is_issued_by(&current, issuer))
    {
        let (link, der, issuer) = issuers.remove(at);
        path.push((link, der));
        if is_issued_by(&issuer, &issuer) {
            break;
        }
        current = issuer;
    }
    let path = path
        .into_iter()
        .filter_map(|(link, der)| Some((link, Certificate::parse(der)?)));
    path.min_by_key(|(_, certificate)| certificate.expires_ms)
}

/// Compares names, and key identifiers if both certificates have them. No signature is checked.
fn is_issued_by(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    let wanted = certificate
        .iter_extensions()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0),
            _ => None,
        });
    let key = issuer
        .iter_extensions()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        });
    certificate.issuer().as_raw() == issuer.subject().as_raw()
        && wanted.zip(key).is_none_or(|(wanted, key)| wanted == key)
}
