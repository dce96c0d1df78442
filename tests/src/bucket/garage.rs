//! Garage, a real S3 server, on loopback.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use super::store::Store;
use crate::cluster::READY;
use crate::ports::{self, ReservedPort};
use crate::program::stderr;
use crate::wait;

const VERSION: &str = "2.2.0";

/// A server with one bucket. Dropping it kills the process and removes its data.
pub struct Garage {
    /// The key in the file of [`Self::credentials`].
    pub key: Key,
    program: PathBuf,
    server: Child,
    folder: TempDir,
    api: ReservedPort,
    _rpc: ReservedPort,
}

#[derive(Debug, Clone)]
pub struct Key {
    pub id: String,
    pub secret: String,
}

impl Key {
    fn random() -> Self {
        Self {
            id: format!("GK{}", hex::encode(rand::random::<[u8; 12]>())),
            secret: hex::encode(rand::random::<[u8; 32]>()),
        }
    }
}

impl Garage {
    pub const BUCKET: &str = "logs";
    pub const REGION: &str = "us-east-1";

    /// Returns the program, which micromamba installs in `scratch` once.
    pub fn install(scratch: &Path) -> Result<PathBuf> {
        let folder = std::path::absolute(scratch.join(format!("garage-{VERSION}")))?;
        fs::create_dir_all(&folder)?;
        let one_at_a_time = File::create(folder.join("lock"))?;
        one_at_a_time.lock()?;
        let (prefix, stamp) = (folder.join("conda"), folder.join("installed"));
        if !stamp.exists() {
            if prefix.exists() {
                fs::remove_dir_all(&prefix)?;
            }
            let mut micromamba = Command::new("micromamba");
            micromamba
                .args("create --yes --quiet --override-channels --channel conda-forge --prefix".split(' '));
            output_of(micromamba.arg(&prefix).arg(format!("garage=={VERSION}")))
                .context("the tests of S3 need Garage, and install it with micromamba")?;
            fs::write(stamp, "")?;
        }
        Ok(prefix.join("bin/garage"))
    }

    pub async fn start(scratch: &Path) -> Result<Self> {
        let program = Self::install(scratch)?;
        let folder = tempfile::Builder::new().prefix("garage-").tempdir()?;
        let (api, rpc) = (ports::reserve()?, ports::reserve()?);
        configure(folder.path(), api.get(), rpc.get())?;
        let log = folder.path().join("garage.log");
        let server = command(&program, folder.path(), "server")
            .stderr(File::create(&log)?)
            .spawn()?;
        let garage = Self {
            key: Key::random(),
            program,
            server,
            folder,
            api,
            _rpc: rpc,
        };
        let serving = wait::until("Garage to serve", READY, async || {
            TcpStream::connect(garage.address())?;
            garage.run("status")
        });
        serving
            .await
            .with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
        let node = garage.run("node id -q")?;
        garage.run(&format!("layout assign -z a -c 100G {node:.16}"))?;
        garage.run("layout apply --version 1")?;
        garage.run(&format!("bucket create {}", Self::BUCKET))?;
        garage.admit_key()?;
        Ok(garage)
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.api.get()).into()
    }

    /// Returns the file for `--bucket-credentials`.
    pub fn credentials(&self) -> PathBuf {
        self.folder.path().join("credentials")
    }

    /// Returns a new prefix of the bucket. `address` is this server's, or that of a proxy.
    pub fn store_at(&self, address: SocketAddr) -> Store {
        let flags = vec![
            format!("--bucket-credentials={}", self.credentials().display()),
            format!("--bucket-option=endpoint=http://{address}"),
            format!("--bucket-option=region={}", Self::REGION),
            "--bucket-option=allow_http=true".to_owned(),
        ];
        Store::new(
            format!("s3://{}/{:08x}", Self::BUCKET, rand::random::<u32>()),
            flags,
        )
    }

    /// Puts a new key into the file of credentials. The earlier key stays valid.
    pub fn replace_key(&mut self) -> Result<()> {
        self.key = Key::random();
        self.admit_key()
    }

    /// Runs a command of the program `garage`, and returns its output.
    pub fn run(&self, line: &str) -> Result<String> {
        output_of(&mut command(&self.program, self.folder.path(), line))
    }

    /// Returns the names of up to 1,000 objects that begin with a prefix, in their order.
    pub fn objects(&self, prefix: &str) -> Result<Vec<String>> {
        let listing = self.request(
            "GET",
            &format!("?list-type=2&prefix={}", prefix.replace('/', "%2F")),
        )?;
        let names = listing
            .split("<Key>")
            .skip(1)
            .filter_map(|rest| rest.split('<').next());
        Ok(names.map(str::to_owned).collect())
    }

    pub fn delete(&self, object: &str) -> Result<()> {
        self.request("DELETE", &format!("/{object}")).map(drop)
    }

    fn request(&self, method: &str, rest: &str) -> Result<String> {
        let mut curl = Command::new("curl");
        curl.args([
            "-sSf",
            "--noproxy",
            "*",
            "-X",
            method,
            "-H",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        ])
        .args(["--aws-sigv4", &format!("aws:amz:{}:s3", Self::REGION)])
        .args(["--user", &format!("{}:{}", self.key.id, self.key.secret)]);
        output_of(curl.arg(format!("http://{}/{}{rest}", self.address(), Self::BUCKET)))
    }

    /// Keeps the data when the server is dropped, and returns their folder.
    pub fn keep(&mut self) -> &Path {
        self.folder.disable_cleanup(true);
        self.folder.path()
    }

    fn admit_key(&self) -> Result<()> {
        let Key { id, secret } = &self.key;
        self.run(&format!("key import --yes -n {id} {id} {secret}"))?;
        self.run(&format!(
            "bucket allow --read --write {} --key {id}",
            Self::BUCKET
        ))?;
        let staged = self.credentials().with_extension("new");
        fs::write(
            &staged,
            format!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={secret}\n"),
        )?;
        fs::set_permissions(&staged, fs::Permissions::from_mode(0o600))?;
        Ok(fs::rename(staged, self.credentials())?)
    }
}

impl Drop for Garage {
    fn drop(&mut self) {
        // If the process cannot be killed, there is nothing more to do.
        let _ = self.server.kill().and_then(|()| self.server.wait());
    }
}

fn configure(folder: &Path, api: u16, rpc: u16) -> Result<()> {
    let text = format!(
        "metadata_dir = 'meta'\n\
         data_dir = 'data'\n\
         db_engine = 'sqlite'\n\
         replication_factor = 1\n\
         compression_level = 'none'\n\
         rpc_bind_addr = '127.0.0.1:{rpc}'\n\
         rpc_public_addr = '127.0.0.1:{rpc}'\n\
         rpc_secret = '{}'\n\
         [s3_api]\n\
         s3_region = '{}'\n\
         api_bind_addr = '127.0.0.1:{api}'\n",
        Key::random().secret,
        Garage::REGION
    );
    Ok(fs::write(folder.join("garage.toml"), text)?)
}

fn command(program: &Path, folder: &Path, line: &str) -> Command {
    let mut command = Command::new(program);
    command
        .args(line.split(' '))
        .current_dir(folder)
        .env("GARAGE_CONFIG_FILE", "garage.toml")
        .env("RUST_LOG", "warn")
        .stdin(Stdio::null());
    command
}

fn output_of(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("running {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", stderr(&output));
    Ok(String::from_utf8(output.stdout)?)
}
