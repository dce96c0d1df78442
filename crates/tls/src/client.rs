//! Dials a broker as a client.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::failure::TlsFailure;
use crate::folder::{CertsError, Folder, Identity, provider};
use crate::stream::{ReadAhead, Stream};
use crate::trust::{HostCheck, ServerVerifier, Trust};

/// A client's folder of certificates. It is read again for each new connection, so a renewed
/// certificate needs no restart.
pub struct ClientCerts {
    path: PathBuf,
    identity: Identity,
    hosts: HostCheck,
    current: Mutex<(Folder, Arc<ClientConfig>)>,
}

impl ClientCerts {
    /// Reads a folder with `ca.crt`, and optionally `tls.crt` and `tls.key`.
    pub fn load(path: &Path) -> Result<Self, CertsError> {
        Self::load_with(path, Identity::Shown)
    }

    /// Like [`Self::load`], but may leave the holder's files alone.
    pub fn load_with(path: &Path, identity: Identity) -> Result<Self, CertsError> {
        Self::load_for(path, identity, HostCheck::AlternativeNames)
    }

    /// Like [`Self::load_with`], for servers other than Tidelog's brokers.
    pub fn load_for(path: &Path, identity: Identity, hosts: HostCheck) -> Result<Self, CertsError> {
        let folder = Folder::read_with(path, identity)?;
        let config = config(path, &folder, hosts)?;
        Ok(Self {
            path: path.to_owned(),
            identity,
            hosts,
            current: Mutex::new((folder, config)),
        })
    }

    /// Encrypts a connection. The broker's certificate must be for `host`.
    pub async fn connect(self: &Arc<Self>, host: &str, socket: TcpStream) -> Result<Stream, TlsFailure> {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| TlsFailure::Refusal(format!("{host:?} is not a valid IP address or host name")))?;
        let certs = Arc::clone(self);
        let config = tokio::task::spawn_blocking(move || certs.newest()).await;
        handshake(config.map_err(|_| TlsFailure::Hangup)?, name, socket).await
    }

    /// Returns the configuration for the newest usable files. Files that are being replaced leave
    /// the previous ones in use.
    fn newest(&self) -> Arc<ClientConfig> {
        let read = Folder::read_with(&self.path, self.identity);
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(folder) = read
            && folder != current.0
            && let Ok(config) = config(&self.path, &folder, self.hosts)
        {
            *current = (folder, config);
        }
        Arc::clone(&current.1)
    }
}

impl fmt::Debug for ClientCerts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCerts")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

fn config(path: &Path, folder: &Folder, hosts: HostCheck) -> Result<Arc<ClientConfig>, CertsError> {
    let trust = Arc::new(Trust::new(path, folder)?);
    dialling_config(folder, ServerVerifier { trust, hosts })
}

/// Builds the configuration for HTTP/2 connections to a broker.
pub(crate) fn dialling_config(
    folder: &Folder,
    verifier: ServerVerifier,
) -> Result<Arc<ClientConfig>, CertsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has cipher suites for the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match folder.identity()? {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

pub(crate) async fn handshake(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    socket: TcpStream,
) -> Result<Stream, TlsFailure> {
    match TlsConnector::from(config)
        .connect(name, ReadAhead::new(socket))
        .await
    {
        Ok(stream) => Ok(Stream::encrypted(stream)),
        Err(error) => Err(TlsFailure::of_handshake(&error)),
    }
}
