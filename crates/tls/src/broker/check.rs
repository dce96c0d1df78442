//! Checks of a broker's certificate and key.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error};
use tidelog_types::BrokerId;
use tidelog_types::shell::ShellWord;

use crate::certificate::{Certificate, Holder};
use crate::failure::foreign_fault;
use crate::folder::{CA_FILE, CertsError, KEY_FILE, unreadable};
use crate::trust::Trust;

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
        "other users have access to this key; run `chmod 600 {}`, or in Kubernetes give the secret's volume \
         `defaultMode: 0440` and the pod an `fsGroup`",
        ShellWord(file.display())
    );
    Err(CertsError::new(&file, problem))
}

/// Checks a broker's own chain as its clients and the other brokers will. The error describes the
/// problem and its remedy.
pub(super) fn certificate(
    chain: &[CertificateDer<'_>],
    (as_server, as_client): (&Trust, &dyn ClientCertVerifier),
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
    let renew = format!(
        "create a new broker certificate with `tidelog cert CA_FOLDER --broker {broker}={all_hosts}`"
    );
    let me = Holder::Broker(broker);
    match &certificate.holder {
        Some(holder) if *holder == me => {}
        Some(other) => {
            return Err(format!(
                "the certificate names {other}, but this is {me}; use this broker's own certificate \
                 folder"
            ));
        }
        None => {
            return Err(format!(
                "the certificate does not identify this broker, because it has no subject alternative \
                 name {}; {renew}",
                me.uri()
            ));
        }
    }
    let now = UnixTime::now();
    let verified = as_server.verify_server(own, intermediates, now);
    let verified = verified.and_then(|()| as_client.verify_client_cert(own, intermediates, now));
    verified.map_err(|error| {
        let has_expired =
            |der: &CertificateDer<'_>| Certificate::parse(der).is_some_and(|one| one.remaining_ms() <= 0);
        if !has_expired(own) && intermediates.iter().any(has_expired) {
            return "an intermediate certificate in this file has expired; get a new chain from its CA"
                .to_owned();
        }
        format!("the certificate {}; {renew}", describe(&error))
    })?;
    let parsed = ParsedCertificate::try_from(own).map_err(|_| malformed())?;
    let is_covered = |host: &&String| {
        ServerName::try_from(host.as_str()).is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
    };
    match hosts.iter().find(|host| !is_covered(host)) {
        Some(host) => Err(format!(
            "the certificate is not valid for this broker's advertised host {host:?}; {renew}"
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
            "is not valid yet according to this machine's clock".to_owned()
        }
        Bad::UnknownIssuer | Bad::BadSignature => {
            format!("is not signed by the CA in {CA_FILE}, or an intermediate certificate is missing")
        }
        Bad::InvalidPurpose | Bad::InvalidPurposeContext { .. } => {
            "must allow both server and client authentication".to_owned()
        }
        other => foreign_fault(other).unwrap_or_else(|| format!("is refused: {other}")),
    }
}
