//! TLS on a listener. TLS and plain text share the port, and the first byte tells them apart.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tidelog_broker::metrics::ConnectionCounts;
use tidelog_tls::{BrokerCerts, Certificate, ClientAuth, Stream, TlsFailure};
use tokio::net::TcpStream;

use super::handshake_rate::HandshakeRate;
use super::log_limiter::LogLimiter;

/// The first byte of a TLS handshake. No other protocol of a broker begins with it: as the start of
/// a Kafka request it would announce more than 350 MiB.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The callers that may use plain text at a listener with TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlainText {
    Everywhere,
    /// Only callers on this host, such as probes and sidecars.
    Loopback,
    Nowhere,
}

/// A listener's TLS settings.
pub struct Encryption {
    pub certs: Arc<BrokerCerts>,
    pub client_auth: ClientAuth,
    pub plain_text: PlainText,
    pub rate: HandshakeRate,
    pub log_limiter: LogLimiter,
}

/// The facts about a connection's other end that its transport establishes.
#[derive(Debug)]
pub struct Origin {
    pub address: SocketAddr,
    pub is_encrypted: bool,
    /// The caller's verified certificate.
    pub certificate: Option<Certificate>,
}

impl Origin {
    pub(super) const fn plain(address: SocketAddr) -> Self {
        Self {
            address,
            is_encrypted: false,
            certificate: None,
        }
    }

    pub fn is_loopback(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// True if no other host can read what the caller sends.
    pub fn is_private(&self) -> bool {
        self.is_encrypted || self.is_loopback()
    }
}

impl Encryption {
    /// Waits for the first byte, and performs the TLS handshake if the client begins one. Returns
    /// `None` if the connection must be closed.
    pub(super) async fn accept(
        &self,
        socket: TcpStream,
        address: SocketAddr,
        timeout: Duration,
        counts: &ConnectionCounts,
    ) -> Option<(Stream, Origin)> {
        let mut first = [0];
        if socket.peek(&mut first).await.ok()? == 0 {
            return None;
        }
        if first != [HANDSHAKE_RECORD] {
            return Some((Stream::plain(socket), Origin::plain(address)));
        }
        let Some(wait) = self.rate.book(address.ip(), tokio::time::Instant::now()) else {
            counts.refused("handshakes");
            self.log(
                counts,
                address,
                "more than 200 TLS handshakes per second came from this client's IP address; reuse \
                 connections",
            );
            return None;
        };
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        // The handshake's state is large, so it must not be part of every connection's future.
        let handshake = Box::pin(self.certs.accept(socket, self.client_auth));
        let problem = match tokio::time::timeout(timeout, handshake).await {
            Ok(Ok((stream, certificate))) => {
                return Some((
                    stream,
                    Origin {
                        address,
                        is_encrypted: true,
                        certificate,
                    },
                ));
            }
            // Port scanners and cancelled dials do this.
            Ok(Err(TlsFailure::Hangup)) => return None,
            Ok(Err(refusal)) => refusal.to_string(),
            Err(_) => "the TLS handshake timed out".to_owned(),
        };
        counts.refused("tls");
        self.log(counts, address, &problem);
        None
    }

    /// True if the connection is refused for being in plain text. Counts and logs the refusal.
    pub(super) fn refuses(&self, origin: &Origin, counts: &ConnectionCounts) -> bool {
        let is_allowed = match self.plain_text {
            PlainText::Everywhere => true,
            PlainText::Loopback => origin.is_private(),
            PlainText::Nowhere => origin.is_encrypted,
        };
        if !is_allowed {
            counts.refused("plain_text");
            let problem = "the client does not use TLS. For a Kafka client, set security.protocol=SASL_SSL or SSL. \
                 For a Tidelog client or command, set TIDELOG_CERTS. For a broker, pass --certs";
            self.log(counts, origin.address, problem);
        }
        !is_allowed
    }

    /// Waits until the caller's certificate no longer counts. If a client's is revoked or expires,
    /// its login ends instead, because that can give it the reason.
    pub(super) async fn invalidated(&self, origin: &Origin) {
        match (&origin.certificate, self.client_auth) {
            (Some(certificate), ClientAuth::Broker) => Box::pin(self.certs.invalidated(certificate)).await,
            (Some(certificate), ClientAuth::Optional) => Box::pin(self.certs.distrusted(certificate)).await,
            (None, _) => std::future::pending().await,
        }
    }

    fn log(&self, counts: &ConnectionCounts, remote: SocketAddr, problem: &str) {
        if let Some(others) = self.log_limiter.due() {
            tracing::warn!(
                listener = counts.listener(),
                %remote,
                others,
                "rejected a connection: {problem}"
            );
        }
    }
}
