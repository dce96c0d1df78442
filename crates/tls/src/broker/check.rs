//! Checks of a broker's certificate and key.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tidelog_types::BrokerId;

use crate::certificate::{Certificate, Holder};
use crate::folder::{CA_FILE, CertsError, KEY_FILE, provider, unreadable};

/// Refuses a key that other users can read. Its group may read it if root owns it, which is how
/// Kubernetes mounts a secret.
pub(super) fn key_permissions(folder: &Path) -> Result<(), CertsError> {
    let file = folder.join(KEY_FILE);
    let metadata = std::fs::metadata(&file).map_err(|error| unreadable(&file, &error))?;
    let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
    if metadata.mode() & forbidden == 0 {
        return Ok(());
    }
    let problem = format!(
        "other users have access to this key; run `chmod 600 {}`",
        file.display()
    );
    Err(CertsError::new(&file, problem))
}

/// Checks a broker's own chain as its clients and the other brokers will. The error describes the
/// problem and its remedy.
pub(super) fn certificate(
    chain: &[CertificateDer<'_>],
    (as_server, as_client): (&ChainVerifier, &dyn ClientCertVerifier),
    broker: BrokerId,
    hosts: &[String],
) -> Result<Certificate, String> {
    let malformed = || "the certificate is malformed".to_owned();
    let (own, intermediates) = chain.split_first().ok_or_else(malformed)?;
    let certificate = Certificate::parse(own).ok_or_else(malformed)?;
    let all_hosts = if hosts.is_empty() {
        "HOST".to_owned()
    } else {
        hosts.join(",")
    };
    let renew = format!("make a new one with `tidelog cert DIR --broker {broker}={all_hosts}`");
    let me = Holder::Broker(broker);
    match &certificate.holder {
        Some(holder) if *holder == me => {}
        Some(other) => {
            return Err(format!(
                "the certificate names {other}, but this is {me}; use this broker's folder"
            ));
        }
        None => return Err(format!("the certificate lacks the URI {}; {renew}", me.uri())),
    }
    let now = UnixTime::now();
    let verified = as_server.verify(own, intermediates, now);
    let verified = verified.and_then(|()| as_client.verify_client_cert(own, intermediates, now));
    verified.map_err(|error| format!("the certificate {}; {renew}", describe(&error)))?;
    let parsed = ParsedCertificate::try_from(own).map_err(|_| malformed())?;
    let is_covered = |host: &&String| {
        ServerName::try_from(host.as_str()).is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
    };
    match hosts.iter().find(|host| !is_covered(host)) {
        Some(host) => Err(format!(
            "the certificate is not for {host}, which this broker advertises; {renew}"
        )),
        None => Ok(certificate),
    }
}

fn describe(error: &Error) -> String {
    use CertificateError as Bad;
    let Error::InvalidCertificate(bad) = error else {
        return format!("is refused: {error}");
    };
    match bad {
        Bad::Expired | Bad::ExpiredContext { .. } => "has expired".to_owned(),
        Bad::NotValidYet | Bad::NotValidYetContext { .. } => {
            "is not valid yet by this machine's clock".to_owned()
        }
        Bad::UnknownIssuer | Bad::BadSignature => format!("is not from the CA in {CA_FILE}"),
        Bad::InvalidPurpose | Bad::InvalidPurposeContext { .. } => {
            "must allow both server and client authentication".to_owned()
        }
        other => format!("is refused: {other}"),
    }
}

/// Verifies a server's chain, but not its host name. The caller checks the holder instead.
#[derive(Debug)]
pub(super) struct ChainVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ChainVerifier {
    pub(super) fn new(roots: Arc<RootCertStore>) -> Self {
        Self {
            roots,
            algorithms: provider().signature_verification_algorithms,
        }
    }

    fn verify(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(own)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )
    }
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(own, intermediates, now)
            .map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
