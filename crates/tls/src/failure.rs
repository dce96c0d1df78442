//! Explains why a TLS handshake failed.

use std::io;

use rustls::{AlertDescription, CertificateError};

/// The reason why a TLS connection was not established.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsFailure {
    /// The other side closed the connection during the handshake.
    #[error(
        "the connection was closed during the TLS handshake; if the broker is running without TLS, \
         unset TIDELOG_CERTS and omit --certs (in Rust, the client builder's `certs`)"
    )]
    Hangup,
    /// One side refused the other. The text gives the reason and the remedy.
    #[error("TLS: {0}")]
    Refusal(String),
}

/// A certificate in the wrong role. The text continues "the certificate".
#[derive(Debug, thiserror::Error)]
pub(crate) enum WrongRole {
    #[error(
        "was signed by ca.crt, but ca.crt is not a CA certificate (it lacks CA:TRUE or keyCertSign); use \
         a real CA"
    )]
    SignerIsNoCa,
    #[error("is a CA certificate; broker and user certificates must not have CA:TRUE, even if self-signed")]
    HolderIsCa,
}

/// Describes the faults that certificates from other tools have. The text continues "the
/// certificate".
pub(crate) fn foreign_fault(bad: &CertificateError) -> Option<String> {
    match bad {
        CertificateError::Other(other) => Some(
            other
                .0
                .downcast_ref::<WrongRole>()
                .map_or_else(|| chain_fault(&other.0.to_string()), ToString::to_string),
        ),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => Some(
            "chain uses an unsupported signature algorithm (such as SHA-1, P-521, or ECDSA with SHA-512); \
             sign it with RSA and SHA-2, Ed25519, or ECDSA P-256 or P-384 with SHA-256 or SHA-384"
                .to_owned(),
        ),
        _ => None,
    }
}

/// Describes an error of the verifier, of which rustls passes on only the name.
fn chain_fault(name: &str) -> String {
    let text = match name {
        "NameConstraintViolation" => {
            "breaks a name constraint of its CA; use hosts that the CA permits, and a CA that constrains only \
             DNS names and IP addresses"
        }
        "PathLenConstraintViolated" => {
            "has more intermediate CAs than a CA above them allows (pathlen); have a higher CA sign it"
        }
        "EndEntityUsedAsCa" => "was signed by a certificate without CA:TRUE; have a real CA sign it",
        "UnsupportedCriticalExtension" => {
            "chain has a critical extension that is not supported; issue it again without that extension"
        }
        "UnsupportedCertVersion" => {
            "chain has a certificate older than X.509 v3; issue it again with extensions"
        }
        _ => {
            return format!(
                "chain is invalid ({name}); check it with `openssl verify`, or use `tidelog cert`"
            );
        }
    };
    text.to_owned()
}

impl TlsFailure {
    /// Explains the error of a handshake.
    pub(crate) fn of_handshake(error: &io::Error) -> Self {
        Self::of_read(error).unwrap_or(Self::Hangup)
    }

    /// Explains a read error, if TLS caused it. In TLS 1.3, a client learns only with its first
    /// read that its certificate was refused.
    pub fn of_read(error: &io::Error) -> Option<Self> {
        let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
        Some(Self::Refusal(explain(error)))
    }
}

fn explain(error: &rustls::Error) -> String {
    use AlertDescription as Alert;
    use CertificateError as Bad;
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage, NoCertificatesPresented};
    if let InvalidCertificate(bad) = error
        && let Some(fault) = foreign_fault(bad)
    {
        return format!("the peer's certificate {fault}");
    }
    let text = match error {
        InvalidCertificate(Bad::UnknownIssuer | Bad::BadSignature) => {
            "the peer's certificate is not signed by the CA in ca.crt; use the cluster's ca.crt on both \
             sides, and include any intermediate certificates in tls.crt"
        }
        InvalidCertificate(Bad::Expired | Bad::ExpiredContext { .. }) => {
            "the peer's certificate has expired; renew it with `tidelog cert`, or check this machine's \
             clock"
        }
        InvalidCertificate(Bad::NotValidYet | Bad::NotValidYetContext { .. }) => {
            "the peer's certificate is not valid yet; check this machine's clock"
        }
        InvalidCertificate(Bad::NotValidForNameContext { expected, .. }) => {
            return format!(
                "the broker's certificate is not valid for the host {host}; connect with a host name \
                 that the certificate lists, or reissue the certificate with `tidelog cert CA_FOLDER \
                 --broker ID={host}`",
                host = expected.to_str()
            );
        }
        NoCertificatesPresented => {
            "the peer sent no certificate, but this listener requires a broker certificate"
        }
        AlertReceived(Alert::CertificateExpired) => {
            "the peer rejected the local certificate as expired or not valid yet; renew it with `tidelog \
             cert`, or check both clocks"
        }
        AlertReceived(
            Alert::UnknownCA | Alert::DecryptError | Alert::BadCertificate | Alert::CertificateUnknown,
        ) => {
            "the peer does not trust the local certificate; both sides need this cluster's ca.crt, and \
             certificates signed by its CA"
        }
        AlertReceived(Alert::CertificateRequired) => {
            "this listener requires a broker certificate; clients must use a client listener"
        }
        InvalidMessage(_) => "the peer does not speak TLS; check the address and port",
        other => return other.to_string(),
    };
    text.to_owned()
}
