//! A cluster's own CA, which makes the folders of brokers and users.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData, SanType,
};
use rustls::pki_types::ServerName;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::certificate::{Certificate, Holder};
use crate::der::Fields;
use crate::folder::{CA_FILE, CERTIFICATE_FILE, CertsError, KEY_FILE, certificates, unreadable};

/// The file with the CA's private key.
pub const CA_KEY_FILE: &str = "ca.key";
/// The file in which a renewal keeps the replaced certificate, so that it can be revoked.
pub const PREVIOUS_FILE: &str = "previous.crt";
use crate::certificate::{BACKDATING, CA_NAME, SERIAL_HASH_BYTES};

const DAY: Duration = Duration::from_hours(24);
const CA_DAYS: u32 = 3650;
/// Hosts that every broker's certificate is for.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The period in which a certificate is valid.
#[derive(Debug, Clone, Copy)]
pub struct Validity {
    /// The first moment of validity.
    pub from: SystemTime,
    /// The last moment of validity.
    pub until: SystemTime,
}

impl Validity {
    /// Returns the period from now on for this many days.
    pub fn days(days: u32) -> Self {
        let now = SystemTime::now();
        Self {
            from: now - BACKDATING,
            until: now + DAY * days,
        }
    }
}

/// A CA, with the folder that holds it and its holders' folders.
pub struct Authority {
    path: PathBuf,
    /// The contents of `ca.crt`, among whose certificates is the issuer.
    trusted: String,
    issuer: Issuer<'static, KeyPair>,
    expires_ms: i64,
}

impl Authority {
    /// Opens the CA in a folder, or makes one if the folder has none.
    pub fn open_or_create(path: &Path) -> Result<Self, CertsError> {
        let (file, key_file) = (path.join(CA_FILE), path.join(CA_KEY_FILE));
        match (file.exists(), key_file.exists()) {
            (false, false) => create(path)?,
            (true, false) => {
                let problem = format!(
                    "{CA_KEY_FILE} is missing; specify the CA's original folder, which contains that key"
                );
                return Err(CertsError::new(path, problem));
            }
            _ => {}
        }
        let read = |file: &Path| std::fs::read_to_string(file).map_err(|error| unreadable(file, &error));
        let trusted = read(&file)?;
        let key = KeyPair::from_pem(&read(&key_file)?).map_err(|_| {
            CertsError::new(&key_file, "this is not an unencrypted PKCS #8 key in PEM format")
        })?;
        let own = certificates(&file, trusted.as_bytes())?.into_iter().find(|der| {
            X509Certificate::from_der(der)
                .is_ok_and(|(_, ca)| ca.public_key().raw == key.subject_public_key_info())
        });
        let own =
            own.ok_or_else(|| CertsError::new(&key_file, format!("this key does not belong to {CA_FILE}")))?;
        if !Fields::of(&own).is_some_and(|fields| fields.is_authority()) {
            let problem = "this is not a CA certificate (it lacks CA:TRUE or keyCertSign), so brokers would reject \
                 the certificates that it signs; create a new CA in an empty folder";
            return Err(CertsError::new(&file, problem));
        }
        Ok(Self {
            path: path.to_owned(),
            issuer: Issuer::from_ca_cert_der(&own, key).map_err(|error| CertsError::new(&file, error))?,
            expires_ms: Certificate::parse(&own).map_or(i64::MAX, |own| own.expires_ms),
            trusted,
        })
    }

    /// Returns the end of the CA's validity, in milliseconds since the Unix epoch.
    pub const fn expires_ms(&self) -> i64 {
        self.expires_ms
    }

    /// Returns the folder of a holder within a CA's folder.
    pub fn folder_of(path: &Path, holder: &Holder) -> Result<PathBuf, CertsError> {
        let name = match holder {
            Holder::Broker(id) => return Ok(path.join(format!("broker-{id}"))),
            Holder::User(name) => name.as_str(),
        };
        let is_broker = name
            .strip_prefix("broker-")
            .is_some_and(|id| id.parse::<u32>().is_ok());
        if is_broker || name.starts_with('.') || [CA_FILE, CA_KEY_FILE].contains(&name) {
            return Err(CertsError::new(
                path,
                format!(
                    "user name {name:?} is reserved, because its folder could clash with broker-N, \
                     {CA_FILE}, {CA_KEY_FILE} or a hidden file; choose another name"
                ),
            ));
        }
        Ok(path.join(name))
    }

    /// Makes a new key and certificate in the holder's folder, and returns that folder. `hosts` are
    /// the names and IP addresses under which clients reach a broker.
    pub fn issue(
        &self,
        holder: &Holder,
        hosts: &[String],
        validity: Validity,
    ) -> Result<PathBuf, CertsError> {
        let folder = Self::folder_of(&self.path, holder)?;
        if let Some(host) = hosts.iter().find(|host| !Self::is_host(host)) {
            return Err(CertsError::new(
                &folder,
                format!("{host:?} is neither a host name nor an IP address"),
            ));
        }
        let (certificate, key) = self
            .sign(holder, hosts, validity)
            .map_err(|error| CertsError::new(&folder, error))?;
        make_folder(&folder)?;
        if let Ok(previous) = std::fs::read_to_string(folder.join(CERTIFICATE_FILE)) {
            // An even older certificate may still be valid, and revoking it needs its file.
            if let Ok(older) = std::fs::read_to_string(folder.join(PREVIOUS_FILE)) {
                let mut files = (1..=u32::MAX).map(|number| folder.join(format!("replaced-{number}.crt")));
                let free = files.find(|file| !file.exists());
                write(&free.expect("an unused file name exists"), &older, 0o644)?;
            }
            write(&folder.join(PREVIOUS_FILE), &previous, 0o644)?;
        }
        write(&folder.join(CA_FILE), &self.trusted, 0o644)?;
        write(&folder.join(KEY_FILE), &key, 0o600)?;
        write(&folder.join(CERTIFICATE_FILE), &certificate, 0o644)?;
        Ok(folder)
    }

    /// True if a certificate can be for `host`: a name, a wildcard name or an IP address.
    pub fn is_host(host: &str) -> bool {
        ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_ok()
    }

    /// Returns a certificate and its key, both in PEM format.
    fn sign(
        &self,
        holder: &Holder,
        hosts: &[String],
        validity: Validity,
    ) -> Result<(String, String), rcgen::Error> {
        let mut names = Vec::new();
        let mut purposes = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if matches!(holder, Holder::Broker(_)) {
            purposes.push(ExtendedKeyUsagePurpose::ServerAuth);
            for host in hosts.iter().map(String::as_str).chain(LOCAL_HOSTS) {
                if !names.iter().any(|name| name == host) {
                    names.push(host.to_owned());
                }
            }
        }
        // X.509 limits a common name to 64 characters. Only the URI identifies the holder.
        let mut params = params(&format!("{:.64}", holder.to_string()), names, validity)?;
        params
            .subject_alt_names
            .push(SanType::URI(holder.uri().try_into()?));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes;
        params.use_authority_key_identifier_extension = true;
        let key = new_key()?;
        let hash = ring::digest::digest(&ring::digest::SHA256, key.der_bytes());
        let since = validity.from.duration_since(SystemTime::UNIX_EPOCH);
        let ms = since
            .map_or(0, |since| since.subsec_millis() as u16)
            .to_be_bytes();
        params.serial_number = Some(
            [&[1], &ms[..], &hash.as_ref()[..SERIAL_HASH_BYTES]]
                .concat()
                .into(),
        );
        Ok((params.signed_by(&key, &self.issuer)?.pem(), key.serialize_pem()))
    }
}

/// Makes a P-256 key. rcgen's default is P-384, with which a handshake costs ten times as much.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn create(path: &Path) -> Result<(), CertsError> {
    let made = || {
        let key = new_key()?;
        // The name tells two clusters' CAs apart.
        let id = key
            .der_bytes()
            .iter()
            .skip(1)
            .take(4)
            .fold(0, |id, byte| id << 8 | u32::from(*byte));
        let mut params = params(
            &format!("{CA_NAME} {id:08x}"),
            Vec::new(),
            Validity::days(CA_DAYS),
        )?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
    };
    let (certificate, key) = made().map_err(|error: rcgen::Error| CertsError::new(path, error))?;
    make_folder(path)?;
    write(&path.join(CA_KEY_FILE), &key, 0o600)?;
    write(&path.join(CA_FILE), &certificate, 0o644)
}

fn params(name: &str, hosts: Vec<String>, validity: Validity) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = validity.from.into();
    params.not_after = validity.until.into();
    Ok(params)
}

fn make_folder(path: &Path) -> Result<(), CertsError> {
    let made = DirBuilder::new().recursive(true).mode(0o755).create(path);
    made.map_err(|error| CertsError::new(path, format!("cannot create the folder: {error}")))
}

/// Replaces a file in one step, so that a running broker never reads half of it.
fn write(file: &Path, text: &str, mode: u32) -> Result<(), CertsError> {
    let partial = file.with_added_extension("partial");
    let written = || -> io::Result<()> {
        let _ = std::fs::remove_file(&partial);
        let mut out = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&partial)?;
        out.write_all(text.as_bytes())?;
        out.sync_all()?;
        std::fs::rename(&partial, file)
    };
    written().map_err(|error| CertsError::new(file, format!("this file cannot be written: {error}")))
}
