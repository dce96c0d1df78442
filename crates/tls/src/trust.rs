//! Decides which certificates a `ca.crt` vouches for.
//!
//! rustls lets every trusted certificate sign others. Here only a CA may. Any other certificate in
//! the file is *pinned*: it vouches for itself alone, so its holder cannot make further holders.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};

use crate::der::Fields;
use crate::failure::WrongRole;
use crate::folder::{CA_FILE, CertsError, Folder, provider};

/// The certificates of a `ca.crt`.
#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) authorities: Arc<RootCertStore>,
    /// The authorities and the pinned certificates.
    pub(crate) all: Arc<RootCertStore>,
    pinned: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    pub(crate) fn new(path: &Path, folder: &Folder) -> Result<Self, CertsError> {
        let (mut authorities, mut all) = (RootCertStore::empty(), RootCertStore::empty());
        let mut pinned = Vec::new();
        let malformed = |_| {
            CertsError::new(
                &path.join(CA_FILE),
                "this file contains a malformed or unsupported certificate; copy the cluster's ca.crt again",
            )
        };
        for certificate in folder.trusted()? {
            all.add(certificate.clone()).map_err(malformed)?;
            if Fields::of(&certificate).is_some_and(|fields| fields.is_authority()) {
                authorities.add(certificate).map_err(malformed)?;
            } else {
                pinned.push(certificate);
            }
        }
        Ok(Self {
            authorities: Arc::new(authorities),
            all: Arc::new(all),
            pinned,
            algorithms: provider().signature_verification_algorithms,
        })
    }

    /// Verifies the chain of `own`. `check` does so against one of the pair, which stands for
    /// `authorities` and `all`.
    pub(crate) fn verify<R, T>(
        &self,
        own: &CertificateDer<'_>,
        (authorities, all): (Option<R>, R),
        check: impl Fn(R) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let wrong = |role| Err(CertificateError::Other(OtherError(Arc::new(role))).into());
        if Fields::of(own).is_some_and(|fields| fields.has_ca_flag()) {
            return wrong(WrongRole::HolderIsCa);
        }
        if self.pinned.iter().any(|pinned| pinned == own) {
            return check(all);
        }
        match authorities.map_or_else(|| Err(CertificateError::UnknownIssuer.into()), &check) {
            Err(_) if !self.pinned.is_empty() && check(all).is_ok() => wrong(WrongRole::SignerIsNoCa),
            verdict => verdict,
        }
    }

    /// Verifies a server's chain, but not its host name.
    pub(crate) fn verify_server(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(own)?;
        self.verify(own, (Some(&*self.authorities), &*self.all), |roots| {
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all)
        })
    }
}

/// Verifies the broker that was dialled.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) trust: Arc<Trust>,
    pub(crate) hosts: HostCheck,
}

/// The way in which a server's certificate must name the host that was dialled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostCheck {
    AlternativeNames,
    /// Also by its common name, if it has no DNS names. Java and OpenSSL allow that.
    OrCommonName,
    /// Not at all. Brokers check each other's holder instead.
    None,
}

fn has_common_name(own: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    let (ServerName::DnsName(host), Some(name)) = (host, Fields::of(own).and_then(|own| own.sole_host()))
    else {
        return false;
    };
    let host = host.as_ref();
    let (name, host) = match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, own))) => (domain, own),
        _ => (name.as_str(), host),
    };
    name.eq_ignore_ascii_case(host)
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.verify_server(own, intermediates, now)?;
        let is_excused = match self.hosts {
            HostCheck::AlternativeNames => false,
            HostCheck::OrCommonName => has_common_name(own, host),
            HostCheck::None => true,
        };
        if !is_excused {
            verify_server_name(&ParsedCertificate::try_from(own)?, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
