//! Refuses all that needs TLS, in a build without the feature `tls`.

use std::path::Path;
use std::sync::Arc;

use tokio::net::TcpStream;

use super::{SecurityFailure, is_loopback};
use crate::error::{Error, Result};

const ADVICE: &str = "build this program with the cargo feature `tls` of tidelog-client";

pub(crate) type Socket = TcpStream;

#[derive(Debug)]
pub(crate) enum ClientCerts {}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Identity {
    Shown,
    Withheld,
}

pub(super) fn load(folder: &Path, _: Identity) -> Result<ClientCerts> {
    let text = format!(
        "the certificates in {} need TLS, which is not built in",
        folder.display()
    );
    Err(Error::invalid(text).with_advice(ADVICE))
}

#[expect(clippy::unused_async, reason = "a handshake waits")]
pub(super) async fn secure(
    socket: TcpStream,
    _host: &str,
    _: Option<Arc<ClientCerts>>,
    failure: SecurityFailure,
) -> Result<Socket, Box<dyn std::error::Error + Send + Sync>> {
    let refusal = (!is_loopback(&socket)?)
        .then(|| format!("TLS is required to send a password or token to another host; {ADVICE}"));
    failure.lock().clone_from(&refusal);
    refusal.map_or(Ok(socket), |refusal| Err(refusal.into()))
}
