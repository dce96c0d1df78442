//! `tidelog cert --revoke` and `--revoked`

use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::Serialize;
use tidelog_client::admin::v1::RevokedCertificate;
use tidelog_tls::{CERTIFICATE_FILE, Certificate, PREVIOUS_FILE};
use tidelog_toolkit::admin::AdminExt as _;

use super::{Flags, usage};
use crate::commands::confirm;
use crate::exit::Failure;
use crate::output::{self, Columns};
use crate::report;

#[derive(Serialize)]
struct ShownRevocation {
    digest: String,
    expires: String,
    /// The cluster stores only digests, so these two are known only from a file.
    holder: Option<String>,
    file: Option<PathBuf>,
}

pub(super) async fn revoke(file: &Path, flags: &Flags) -> Result<()> {
    let certificate = Certificate::read(file).map_err(usage)?;
    let Some(holder) = &certificate.holder else {
        let text = format!(
            "{} is not a broker or user certificate; specify the {CERTIFICATE_FILE} of a broker or user",
            file.display()
        );
        return Err(Failure::usage(text).into());
    };
    if certificate.remaining_ms() <= 0 {
        report!("the certificate of {holder} has expired, so it does not need to be revoked");
        return Ok(());
    }
    let own = flags
        .connect
        .certs()
        .and_then(|folder| Certificate::read(&folder.join(CERTIFICATE_FILE)).ok());
    if own.is_some_and(|own| own.digest == certificate.digest) {
        let text = format!(
            "cannot revoke the certificate of {holder}, because this command is logged in with it; \
             renew it first with `tidelog cert`, then revoke {PREVIOUS_FILE}"
        );
        return Err(Failure::usage(text).into());
    }
    let admin = flags.connect.admin().await?;
    let question =
        format!("Permanently revoke this certificate of {holder}? Connections that use it will be closed.");
    confirm::ask(flags.confirm, &question)?;
    admin
        .tools()
        .revoke_certificate(certificate.digest, certificate.expires_ms)
        .await?;
    report!("the certificate of {holder} was revoked");
    Ok(())
}

pub(super) async fn list(flags: &Flags) -> Result<()> {
    let revoked = flags
        .connect
        .admin()
        .await?
        .tools()
        .list_revoked_certificates()
        .await?;
    let files = flags.folder.as_deref().map_or_default(certificates_below);
    let show = |revoked: &RevokedCertificate| {
        let found = files.iter().find(|(_, known)| known.digest == *revoked.digest);
        ShownRevocation {
            digest: hex::encode(&revoked.digest),
            expires: output::moment(revoked.expires_ms),
            holder: found.and_then(|(_, known)| known.holder.as_ref().map(ToString::to_string)),
            file: found.map(|(file, _)| file.clone()),
        }
    };
    let shown: Vec<_> = revoked.iter().map(show).collect();
    output::show(flags.output.output, &shown, |_| {
        let mut columns = Columns::new(&["DIGEST", "EXPIRES", "HOLDER", "FILE"]);
        for shown in &shown {
            columns.row([
                format!("{:.16}", shown.digest),
                shown.expires.clone(),
                output::or_dash(shown.holder.as_ref()),
                output::or_dash(shown.file.as_ref().map(|file| file.display())),
            ]);
        }
        columns
    })
}

/// Reads the certificates in the holders' folders. Unreadable ones are left out.
fn certificates_below(folder: &Path) -> Vec<(PathBuf, Certificate)> {
    let entries = |folder: PathBuf| {
        std::fs::read_dir(folder)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    entries(folder.to_owned())
        .flat_map(entries)
        .filter(|file| file.extension().is_some_and(|extension| extension == "crt"))
        .filter_map(|file| {
            Certificate::read(&file)
                .ok()
                .map(|certificate| (file, certificate))
        })
        .collect()
}
