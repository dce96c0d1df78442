//! Azurite, Microsoft's emulator of Azure's blob storage, on loopback and without telemetry.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::store::Store;
use crate::cluster::READY;
use crate::kafka::node;
use crate::ports::{self, ReservedPort};
use crate::wait;

const ACCOUNT: &str = "tests";
const CONTAINER: &str = "logs";
const API_VERSION: &str = "2021-08-06";

/// A server with one container. Dropping it kills the process and removes its data.
pub struct Azurite {
    _server: Child,
    folder: TempDir,
    port: ReservedPort,
}

impl Azurite {
    pub async fn start(scratch: &Path) -> Result<Self> {
        let packages =
            node::install("clients/azurite", std::path::absolute(scratch.join("azurite"))?).await?;
        let (folder, port, key) = (
            tempfile::tempdir()?,
            ports::reserve()?,
            rand::random::<[u8; 32]>(),
        );
        let shown = STANDARD.encode(key);
        fs::write(
            folder.path().join("credentials"),
            format!("AZURE_STORAGE_ACCOUNT_KEY={shown}\n"),
        )?;
        let server = Command::new("node")
            .arg(packages.join("node_modules/azurite/dist/src/blob/main.js"))
            .args(
                "--silent --disableTelemetry --skipApiVersionCheck --blobHost 127.0.0.1 --blobPort"
                    .split(' '),
            )
            .arg(port.get().to_string())
            .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{shown}"))
            .current_dir(folder.path())
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        let azurite = Self {
            _server: server,
            folder,
            port,
        };
        wait::until("Azurite to serve", READY, async || {
            azurite.create_container(&key).await
        })
        .await?;
        Ok(azurite)
    }

    pub fn store(&self) -> Store {
        let flags = vec![
            format!(
                "--bucket-credentials={}",
                self.folder.path().join("credentials").display()
            ),
            format!("--bucket-option=endpoint={}", self.endpoint()),
            format!("--bucket-option=account_name={ACCOUNT}"),
            "--bucket-option=allow_http=true".to_owned(),
        ];
        Store::new(format!("az://{CONTAINER}/prod"), flags)
    }

    fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}/{ACCOUNT}", self.port.get())
    }

    /// Signs the request by Azure's scheme "Shared Key".
    async fn create_container(&self, key: &[u8]) -> Result<()> {
        let date = format!(
            "x-ms-date:{}",
            jiff::Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S GMT")
        );
        let (version, unset) = (format!("x-ms-version:{API_VERSION}"), "\n".repeat(11));
        let signed =
            format!("PUT\n{unset}{date}\n{version}\n/{ACCOUNT}/{ACCOUNT}/{CONTAINER}\nrestype:container");
        let signature = STANDARD.encode(hmac::sign(
            &hmac::Key::new(hmac::HMAC_SHA256, key),
            signed.as_bytes(),
        ));
        let output = Command::new("curl")
            .args([
                "-sSf",
                "--noproxy",
                "*",
                "-X",
                "PUT",
                "-H",
                &date,
                "-H",
                &version,
                "-H",
            ])
            .arg(format!("authorization: SharedKey {ACCOUNT}:{signature}"))
            .arg(format!("{}/{CONTAINER}?restype=container", self.endpoint()))
            .output()
            .await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    }
}
