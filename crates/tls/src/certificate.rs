//! The facts in a certificate: its holder, hosts and dates.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::pki_types::CertificateDer;
use tidelog_types::{BrokerId, UserName};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::folder::{CertsError, certificates, unreadable};

const SCHEME: &str = "tidelog://";
/// Begins the name of a CA that Tidelog has made.
pub(crate) const CA_NAME: &str = "Tidelog CA";
/// A serial number is 1, the milliseconds that the validity's start lacks, and so much of a hash.
pub(crate) const SERIAL_HASH_BYTES: usize = 13;
/// Such a CA's certificates are valid from this long before they were made, for clocks that lag.
pub(crate) const BACKDATING: std::time::Duration = std::time::Duration::from_hours(1);

/// The broker or user that a certificate names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// The broker with this id.
    Broker(BrokerId),
    /// The user with this name.
    User(UserName),
}

impl Holder {
    /// Returns the URI that names this holder in a certificate.
    pub fn uri(&self) -> String {
        match self {
            Self::Broker(id) => format!("{SCHEME}broker/{id}"),
            Self::User(name) => format!("{SCHEME}user/{name}"),
        }
    }

    fn from_uri(uri: &str) -> Option<Self> {
        let holder = match uri.strip_prefix(SCHEME)?.split_once('/')? {
            ("broker", id) => Self::Broker(BrokerId::new(id.parse().ok()?)?),
            ("user", name) => Self::User(UserName::local(name).ok()?),
            _ => return None,
        };
        // A holder has one spelling, so "broker/+01" is not broker 1.
        (holder.uri() == uri).then_some(holder)
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::User(name) => write!(f, "user {name}"),
        }
    }
}

/// The facts in one certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// `None` unless the certificate has exactly one Tidelog URI, and that is valid.
    pub holder: Option<Holder>,
    /// The host names and IP addresses that it is for.
    pub hosts: Vec<String>,
    /// The SHA-256 by which it is revoked. It covers the signed part only, because an ECDSA
    /// signature can be altered and stay valid.
    pub digest: [u8; 32],
    /// The time at which it was made, in milliseconds since the Unix epoch. For another CA than
    /// Tidelog's, that is the start of its validity.
    pub issued_ms: i64,
    /// The end of its validity, in milliseconds since the Unix epoch.
    pub expires_ms: i64,
    /// The chain that a connection showed, to verify it again when the CAs change.
    pub(crate) chain: Arc<[CertificateDer<'static>]>,
    /// The state of the broker's folder against which the handshake verified that chain.
    pub(crate) trusted_at: u64,
}

impl Certificate {
    /// Reads the first certificate of a PEM file, without verifying it.
    pub fn read(file: &Path) -> Result<Self, CertsError> {
        let pem = std::fs::read(file).map_err(|error| unreadable(file, &error))?;
        Self::parse(&certificates(file, &pem)?[0])
            .ok_or_else(|| CertsError::new(file, "the certificate is malformed"))
    }

    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let (mut uris, mut hosts) = (Vec::new(), Vec::new());
        let names = parsed.subject_alternative_name().ok()?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::URI(uri) if uri.starts_with(SCHEME) => uris.push(*uri),
                GeneralName::DNSName(host) => hosts.push((*host).to_owned()),
                GeneralName::IPAddress(bytes) => hosts.extend(ip_address(bytes).map(|ip| ip.to_string())),
                _ => {}
            }
        }
        let digest = ring::digest::digest(&ring::digest::SHA256, parsed.tbs_certificate.as_ref());
        let mut issuers = parsed.issuer().iter_common_name();
        let is_own = issuers.any(|name| name.as_str().is_ok_and(|name| name.starts_with(CA_NAME)));
        let late_ms = match parsed.raw_serial() {
            _ if !is_own => 0,
            [1, high, low, rest @ ..] if rest.len() == SERIAL_HASH_BYTES => {
                BACKDATING.as_millis() as i64 + i64::from(u16::from_be_bytes([*high, *low]))
            }
            _ => BACKDATING.as_millis() as i64,
        };
        Some(Self {
            issued_ms: (parsed.validity().not_before.timestamp().saturating_mul(1000))
                .saturating_add(late_ms),
            holder: match uris[..] {
                [uri] => Holder::from_uri(uri),
                _ => None,
            },
            hosts,
            digest: digest.as_ref().try_into().ok()?,
            expires_ms: parsed.validity().not_after.timestamp().saturating_mul(1000),
            chain: Arc::default(),
            trusted_at: 0,
        })
    }

    /// Returns the milliseconds until the certificate expires by this machine's clock, as TLS
    /// judges it. Negative once it has expired.
    pub fn remaining_ms(&self) -> i64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.expires_ms.saturating_sub(now.as_millis() as i64)
    }
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
