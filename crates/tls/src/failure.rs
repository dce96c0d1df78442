//! Explains why a TLS handshake failed.

use std::io;

use rustls::{AlertDescription, CertificateError};

/// The reason why a TLS connection was not established.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsFailure {
    /// The other side closed the connection during the handshake.
    #[error(
        "the connection was closed during the TLS handshake; if the broker runs without --certs, connect without TIDELOG_CERTS, --certs or the builder's `certs`"
    )]
    Hangup,
    /// One side refused the other. The text gives the reason and the remedy.
    #[error("TLS: {0}")]
    Refusal(String),
}

/// A chain ends at a certificate in `ca.crt` that may not sign others.
#[derive(Debug, thiserror::Error)]
#[error("is signed by a certificate in ca.crt that is not a CA (it lacks CA:TRUE or keyCertSign)")]
pub(crate) struct SignerIsNoCa;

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
    let text = match error {
        InvalidCertificate(Bad::UnknownIssuer | Bad::BadSignature) => {
            "the other side's certificate is not from the CA in ca.crt; use this cluster's ca.crt on both sides"
        }
        InvalidCertificate(Bad::Expired | Bad::ExpiredContext { .. }) => {
            "the other side's certificate has expired; renew it with `tidelog cert`, or check this machine's clock"
        }
        InvalidCertificate(Bad::NotValidYet | Bad::NotValidYetContext { .. }) => {
            "the other side's certificate is not valid yet; check this machine's clock"
        }
        InvalidCertificate(Bad::NotValidForNameContext { expected, .. }) => {
            return format!(
                "the broker's certificate is not for the host {host}; connect by a name that it has, or renew it with \
                 `tidelog cert DIR --broker ID={host}`",
                host = expected.to_str()
            );
        }
        InvalidCertificate(Bad::Other(other)) if other.0.is::<SignerIsNoCa>() => {
            return format!("the other side's certificate {SignerIsNoCa}; get one from the cluster's CA");
        }
        NoCertificatesPresented => "the other side showed no certificate, and this listener is for brokers",
        AlertReceived(Alert::CertificateExpired) => {
            "the other side refused this side's certificate as expired or not valid yet; renew it with `tidelog cert`, \
             or check both clocks"
        }
        AlertReceived(
            Alert::UnknownCA | Alert::DecryptError | Alert::BadCertificate | Alert::CertificateUnknown,
        ) => {
            "the other side does not trust this side's certificate; both sides need this cluster's ca.crt, and certificates from its CA"
        }
        AlertReceived(Alert::CertificateRequired) => {
            "this listener needs a broker's certificate; clients use a client listener"
        }
        InvalidMessage(_) => "the other side does not speak TLS; check the address and port",
        other => return other.to_string(),
    };
    text.to_owned()
}
