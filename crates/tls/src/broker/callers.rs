//! Verifies the certificates that callers show to a broker.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use crate::folder::provider;
use crate::trust::Trust;

/// Verifies the chain of a user or a broker by the rules of [`Trust`].
#[derive(Debug, Clone)]
pub(super) struct CallerVerifier {
    trust: Arc<Trust>,
    /// `None` if `ca.crt` holds only pinned certificates.
    authorities: Option<Arc<dyn ClientCertVerifier>>,
    all: Arc<dyn ClientCertVerifier>,
    is_mandatory: bool,
}

impl CallerVerifier {
    /// Creates a verifier that demands a certificate.
    pub(super) fn new(trust: Arc<Trust>) -> Result<Self, VerifierBuilderError> {
        let by = |roots: &Arc<RootCertStore>| {
            WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider()).build()
        };
        Ok(Self {
            authorities: (!trust.authorities.is_empty())
                .then(|| by(&trust.authorities))
                .transpose()?,
            all: by(&trust.all)?,
            is_mandatory: true,
            trust,
        })
    }

    /// Returns a verifier that also admits callers without a certificate.
    pub(super) fn optional(&self) -> Self {
        Self {
            is_mandatory: false,
            ..self.clone()
        }
    }
}

impl ClientCertVerifier for CallerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.all.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust
            .verify(own, (self.authorities.as_ref(), &self.all), |roots| {
                roots.verify_client_cert(own, intermediates, now)
            })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.all.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.all.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.all.supported_verify_schemes()
    }
}
