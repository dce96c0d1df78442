//! A broker's certificate: checked when it is read, replaced while the broker runs, and used for
//! both ends of its connections.

mod callers;
mod check;
mod vouchers;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};
use tidelog_types::BrokerId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use self::callers::CallerVerifier;
use crate::certificate::{Certificate, Holder};
use crate::client::{dialling_config, handshake};
use crate::expiry::{ChainLink, first_to_expire};
use crate::failure::TlsFailure;
use crate::folder::{CERTIFICATE_FILE, CertsError, Folder, provider};
use crate::stream::{ReadAhead, Stream};
use crate::trust::{HostCheck, ServerVerifier, Trust};

/// Longest sleep while waiting for a certificate to expire. The clock may be set meanwhile.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// Time that a refused client gets to read the alert, and the most that it may still send.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES: u64 = 64 * 1024;
/// Minimum interval between log lines about failed handshakes with other brokers.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A function that returns true for the digest of a revoked certificate.
pub type Revocations = Arc<dyn Fn(&[u8; 32]) -> bool + Send + Sync>;

/// The certificate that a listener demands of its callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// A certificate is verified if the caller shows one.
    Optional,
    /// The caller must show a broker's certificate that is not revoked.
    Broker,
}

/// A broker's folder of certificates.
pub struct BrokerCerts {
    path: PathBuf,
    broker: BrokerId,
    /// The hosts that the broker advertises to clients.
    hosts: Vec<String>,
    current: watch::Sender<Arc<Configs>>,
    revocations: watch::Sender<Revocations>,
    logged: Mutex<Option<Instant>>,
}

/// The TLS configurations for one state of the folder.
struct Configs {
    /// Counts the states of the folder.
    generation: u64,
    folder: Folder,
    certificate: Certificate,
    first_to_expire: (ChainLink, Certificate),
    for_clients: Arc<ServerConfig>,
    for_peers: Arc<ServerConfig>,
    dialling: Arc<ClientConfig>,
    /// Verifies the chain of a user or a broker.
    verifier: CallerVerifier,
    /// All entries of `ca.crt`.
    anchors: Arc<RootCertStore>,
}

impl BrokerCerts {
    /// Reads and checks the folder. The certificate must name `broker`, and be for all `hosts`.
    pub fn load(path: &Path, broker: BrokerId, hosts: Vec<String>) -> Result<Self, CertsError> {
        let configs = Configs::new(path, Folder::read(path)?, broker, &hosts, 0)?;
        Ok(Self {
            path: path.to_owned(),
            broker,
            hosts,
            current: watch::Sender::new(Arc::new(configs)),
            revocations: watch::Sender::new(Arc::new(|_| false)),
            logged: Mutex::default(),
        })
    }

    /// Reads the folder again, which blocks. Returns true if new files are now in use. After an
    /// error, the previous files stay in use.
    pub fn reload(&self) -> Result<bool, CertsError> {
        let folder = Folder::read(&self.path)?;
        let known = self.configs();
        if folder == known.folder {
            return Ok(false);
        }
        let configs = Configs::new(&self.path, folder, self.broker, &self.hosts, known.generation + 1)?;
        self.current.send_replace(Arc::new(configs));
        Ok(true)
    }

    /// Returns the certificate in use.
    pub fn certificate(&self) -> Certificate {
        self.configs().certificate.clone()
    }

    /// Returns the certificate that expires first in the chain from this broker's to its CA.
    pub fn first_to_expire(&self) -> (ChainLink, Certificate) {
        self.configs().first_to_expire.clone()
    }

    /// Replaces the list of revoked certificates.
    pub fn set_revocations(&self, revocations: Revocations) {
        self.revocations.send_replace(revocations);
    }

    /// Waits until a certificate is revoked, expires or loses its CA.
    pub async fn invalidated(&self, certificate: &Certificate) {
        tokio::select! {
            () = self.revoked_or_expired(certificate) => {}
            () = self.distrusted(certificate) => {}
        }
    }

    /// Waits until the CA of a connection's certificate is removed from `ca.crt`.
    pub async fn distrusted(&self, certificate: &Certificate) {
        let mut current = self.current.subscribe();
        // The files may have changed during the handshake, so the first look is not skipped.
        let mut checked = certificate.trusted_at;
        loop {
            let configs = Arc::clone(&current.borrow_and_update());
            if checked != configs.generation && configs.distrusts(certificate) {
                return;
            }
            checked = configs.generation;
            drop(configs);
            // The sender lives as long as `self`.
            let _ = current.changed().await;
        }
    }

    async fn revoked_or_expired(&self, certificate: &Certificate) {
        let mut revocations = self.revocations.subscribe();
        while let Ok(remaining @ 1..) = u64::try_from(certificate.remaining_ms()) {
            let pause = Duration::from_millis(remaining).min(EXPIRY_CHECK_INTERVAL);
            let revoked = revocations.wait_for(|is_revoked| is_revoked(&certificate.digest));
            if tokio::time::timeout(pause, revoked).await.is_ok() {
                return;
            }
        }
    }

    /// Performs the server's side of a handshake. Also returns the caller's certificate.
    pub async fn accept(
        &self,
        socket: TcpStream,
        auth: ClientAuth,
    ) -> Result<(Stream, Option<Certificate>), TlsFailure> {
        let configs = self.configs();
        let config = match auth {
            ClientAuth::Optional => Arc::clone(&configs.for_clients),
            ClientAuth::Broker => Arc::clone(&configs.for_peers),
        };
        let stream = match TlsAcceptor::from(config)
            .accept(ReadAhead::new(socket))
            .into_fallible()
            .await
        {
            Ok(stream) => Stream::encrypted(stream),
            Err((error, io)) => {
                linger(io.socket).await;
                return Err(TlsFailure::of_handshake(&error));
            }
        };
        let shown = configs.peer_certificate(&stream)?;
        let certificate = match auth {
            ClientAuth::Optional => shown,
            ClientAuth::Broker => Some(self.broker_certificate(shown, None)?),
        };
        Ok((stream, certificate))
    }

    /// Encrypts a connection to the broker `to`, and returns its certificate. A broker is known by
    /// the URI in its certificate, so it may be reached under any host name.
    pub async fn connect(
        &self,
        to: BrokerId,
        socket: TcpStream,
    ) -> Result<(Stream, Certificate), TlsFailure> {
        let address = socket.peer_addr().map_err(|_| TlsFailure::Hangup)?;
        let configs = self.configs();
        let config = Arc::clone(&configs.dialling);
        let stream = handshake(config, ServerName::from(address.ip()), socket).await?;
        let certificate = self.broker_certificate(configs.peer_certificate(&stream)?, Some(to))?;
        Ok((stream, certificate))
    }

    /// Logs a failed handshake with another broker, at a limited rate.
    pub fn log_failure(&self, broker: BrokerId, failure: &TlsFailure) {
        let mut logged = self.logged.lock();
        if logged.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return;
        }
        *logged = Some(Instant::now());
        match failure {
            TlsFailure::Hangup => tracing::warn!(
                "broker {broker} closed the connection during the TLS handshake, and may be running \
                 without TLS; restart it with --certs, or start this broker with --allow-open-network"
            ),
            TlsFailure::Refusal(_) => {
                tracing::warn!(
                    "this broker cannot connect to broker {broker} (the peer) over TLS: {failure}"
                );
            }
        }
    }

    fn broker_certificate(
        &self,
        shown: Option<Certificate>,
        expected: Option<BrokerId>,
    ) -> Result<Certificate, TlsFailure> {
        let refusal = |text: String| Err(TlsFailure::Refusal(format!("the peer's certificate {text}")));
        let Some(certificate) = shown else {
            return refusal("is missing".to_owned());
        };
        match (&certificate.holder, expected) {
            (Some(Holder::Broker(id)), Some(expected)) if *id != expected => refusal(format!(
                "names broker {id}, not broker {expected}; check the addresses in --cluster"
            )),
            (Some(Holder::Broker(id)), _) if self.revocations.borrow()(&certificate.digest) => refusal(
                format!("is revoked; renew it with `tidelog cert CA_FOLDER --broker {id}=HOST`"),
            ),
            (Some(Holder::Broker(_)), _) => Ok(certificate),
            (_, Some(expected)) => refusal(format!(
                "is not a broker certificate; check broker {expected}'s certificate, and its address in \
                 --cluster"
            )),
            _ => refusal("is not a broker certificate; clients must use a client listener".to_owned()),
        }
    }

    fn configs(&self) -> Arc<Configs> {
        Arc::clone(&self.current.borrow())
    }
}

impl fmt::Debug for BrokerCerts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerCerts")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl Configs {
    fn new(
        path: &Path,
        folder: Folder,
        broker: BrokerId,
        hosts: &[String],
        generation: u64,
    ) -> Result<Self, CertsError> {
        let Some(identity) = folder.identity()? else {
            let problem = format!(
                "no {CERTIFICATE_FILE} found in that folder; specify the broker's own folder, such as \
                 certs/broker-{broker}"
            );
            return Err(CertsError::new(path, problem));
        };
        let trust = Arc::new(Trust::new(path, &folder)?);
        let required =
            CallerVerifier::new(Arc::clone(&trust)).map_err(|error| CertsError::new(path, error))?;
        check::key_permissions(path)?;
        let certificate = check::certificate(&identity.cert, (&trust, &required), broker, hosts)
            .map_err(|problem| CertsError::new(&path.join(CERTIFICATE_FILE), problem))?;
        let server = |verifier: CallerVerifier| {
            let mut config = ServerConfig::builder_with_provider(provider())
                .with_safe_default_protocol_versions()
                .expect("the provider has cipher suites for the default versions")
                .with_client_cert_verifier(Arc::new(verifier))
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&identity))));
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            config.ignore_client_order = true;
            // No session is resumed, because the client's certificate would not be verified again.
            config.send_tls13_tickets = 0;
            config.session_storage = Arc::new(NoServerSessionStorage {});
            Arc::new(config)
        };
        Ok(Self {
            generation,
            first_to_expire: first_to_expire(&identity.cert, &folder.trusted()?)
                .unwrap_or_else(|| (ChainLink::Own, certificate.clone())),
            certificate,
            for_clients: server(required.optional()),
            for_peers: server(required.clone()),
            verifier: required,
            anchors: Arc::clone(&trust.all),
            dialling: dialling_config(
                &folder,
                ServerVerifier {
                    trust,
                    hosts: HostCheck::None,
                },
            )?,
            folder,
        })
    }

    /// Returns the certificate of a handshake that used these configurations.
    fn peer_certificate(&self, stream: &Stream) -> Result<Option<Certificate>, TlsFailure> {
        let Some(chain @ [own, ..]) = stream.peer_chain() else {
            return Ok(None);
        };
        let malformed = || TlsFailure::Refusal("the peer's certificate is malformed".to_owned());
        let mut certificate = Certificate::parse(own).ok_or_else(malformed)?;
        (certificate.chain, certificate.trusted_at) = (chain.into(), self.generation);
        Ok(Some(certificate))
    }

    /// True if none of these CAs has signed the certificate. Its dates are checked elsewhere.
    fn distrusts(&self, certificate: &Certificate) -> bool {
        certificate
            .chain
            .split_first()
            .is_some_and(|(own, intermediates)| {
                matches!(
                    self.verifier.verify_client_cert(own, intermediates, UnixTime::now()),
                    Err(Error::InvalidCertificate(bad))
                        if !matches!(bad, CertificateError::Expired | CertificateError::ExpiredContext { .. })
                )
            })
    }
}

/// Reads what a refused client still sends. Closing with unread bytes would reset the connection,
/// and the client would lose the alert that gives the reason.
async fn linger(mut socket: TcpStream) {
    let drained = async {
        socket.shutdown().await?;
        tokio::io::copy(&mut socket.take(LINGER_BYTES), &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(LINGER, drained).await;
}
