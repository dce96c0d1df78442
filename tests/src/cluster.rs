//! Runs brokers as real processes, which tests can start, kill, pause and restart.

pub mod api;
pub mod crowd;

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal};
use serde_json::Value;
use tempfile::TempDir;

use crate::ports::{self, ReservedPort};
use crate::{launcher, wait};

/// Time allowed for a cluster to become ready.
pub const READY: Duration = Duration::from_secs(30);
/// Time allowed for a graceful stop.
const STOP: Duration = Duration::from_secs(30);

/// A cluster of broker processes on this machine. Dropping it kills them and removes their data.
pub struct Cluster {
    brokers: Vec<Broker>,
    folder: PathBuf,
    // Removes the folder when dropped, unless it is to be kept.
    temporary: Option<TempDir>,
}

/// The layout of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Layout<'a> {
    /// Number of brokers.
    pub brokers: u32,
    /// Number of brokers that are metadata voters and are listed in `--cluster`; 0 means all.
    pub voters: u32,
    /// True to keep the data when the cluster is dropped.
    pub keep: bool,
    /// More arguments for every broker's command line.
    pub extra: &'a [&'a str],
    /// Ports of the test's own proxies for the brokers' peer listeners, by broker id; empty without
    /// proxies.
    pub peers_behind: Vec<u16>,
}

impl Layout<'_> {
    /// Returns the default layout with this many brokers.
    pub fn of(brokers: u32) -> Self {
        Self {
            brokers,
            ..Self::default()
        }
    }
}

/// One broker: its ports and data, and its process while it runs.
pub struct Broker {
    /// The broker's id, starting at 1.
    pub id: u32,
    client: ReservedPort,
    peer: ReservedPort,
    http: ReservedPort,
    /// The fixed port for Kafka clients, if the broker has one.
    kafka: Option<ReservedPort>,
    /// The port to which other brokers connect.
    advertised_peer: u16,
    data_dir: PathBuf,
    log: PathBuf,
    cluster: String,
    extra: Vec<String>,
    environment: Vec<(String, OsString)>,
    /// Arguments of `ulimit`.
    limits: Vec<String>,
    /// The program to run, if it is not the one under test.
    program: Option<PathBuf>,
    launcher: Option<PathBuf>,
    child: Option<Child>,
}

/// Returns the loopback address at which `broker` reaches the test's proxies, if there are any.
/// Each broker has its own address, so that a proxy knows which broker is connecting.
pub fn proxies_of(broker: u32) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 1, broker as u8)
}

/// Returns the path of the program under test.
pub fn binary() -> Result<PathBuf> {
    std::env::var_os("TIDELOG_BIN")
        .map(PathBuf::from)
        .context("TIDELOG_BIN is not set: run this by `cargo xtask`, or name the tidelog binary in it")
}

impl Cluster {
    /// Starts brokers on fresh data, and waits until they serve.
    pub async fn start(brokers: u32) -> Result<Self> {
        Self::prepare(brokers, false, &[])?.started().await
    }

    /// Like [`Self::start`], with [`Self::disable_sick_marks`].
    pub async fn start_without_sick_marks(brokers: u32) -> Result<Self> {
        let mut cluster = Self::prepare(brokers, false, &[])?;
        cluster.disable_sick_marks();
        cluster.started().await
    }

    /// Starts a cluster that is laid out, and waits until it serves.
    pub async fn started(mut self) -> Result<Self> {
        self.start_all()?;
        self.wait_ready(READY).await?;
        Ok(self)
    }

    /// Sets `replication.slow_replica = "stay"` for the brokers' next starts.
    ///
    /// On a busy machine, one of three or more brokers may be marked as sick at any time. Call this
    /// only if a test needs fixed leaders, whole ISRs or even placement, and cannot wait for them.
    pub fn disable_sick_marks(&mut self) {
        for broker in &mut self.brokers {
            broker.set_env("TIDELOG__REPLICATION__SLOW_REPLICA", "stay");
        }
    }

    /// Lays out a cluster without starting it. With `keep` the data stays when the cluster is
    /// dropped.
    pub fn prepare(brokers: u32, keep: bool, extra: &[&str]) -> Result<Self> {
        Self::lay_out(&Layout {
            keep,
            extra,
            ..Layout::of(brokers)
        })
    }

    /// Lays out a cluster without starting it.
    pub fn lay_out(layout: &Layout<'_>) -> Result<Self> {
        let temporary = tempfile::Builder::new()
            .prefix("tidelog-")
            .tempdir()
            .context("making a folder")?;
        let (folder, temporary) = if layout.keep {
            (temporary.keep(), None)
        } else {
            (temporary.path().to_owned(), Some(temporary))
        };
        let ports = (0..layout.brokers)
            .map(|_| Ok((ports::reserve()?, ports::reserve()?, ports::reserve()?)))
            .collect::<Result<Vec<_>>>()?;
        let behind = |id: u32, peer: &ReservedPort| {
            let behind = layout.peers_behind.get(id as usize - 1);
            behind.copied().unwrap_or_else(|| peer.get())
        };
        let peers: Vec<_> = ports
            .iter()
            .zip(1..)
            .filter(|(_, id)| layout.voters == 0 || *id <= layout.voters)
            .map(|((_, peer, _), id)| (id, behind(id, peer)))
            .collect();
        let voters_for = |broker: u32| {
            let address = if layout.peers_behind.is_empty() {
                Ipv4Addr::LOCALHOST
            } else {
                proxies_of(broker)
            };
            let voters = peers.iter().map(|(id, port)| format!("{id}={address}:{port}"));
            voters.collect::<Vec<_>>().join(",")
        };
        let brokers = ports.into_iter().zip(1..).map(|(ports, id)| Broker {
            advertised_peer: behind(id, &ports.1),
            extra: layout.extra.iter().map(ToString::to_string).collect(),
            ..Broker::new(id, ports, &folder, voters_for(id))
        });
        Ok(Self {
            brokers: brokers.collect(),
            folder,
            temporary,
        })
    }

    /// Lays out one more broker, which does not vote and has no proxy.
    pub fn add_broker(&mut self) -> Result<&mut Broker> {
        let id = self.brokers.len() as u32 + 1;
        let first = self.brokers.first().context("the cluster has no broker")?;
        let voters = first
            .cluster
            .replace(&proxies_of(first.id).to_string(), "127.0.0.1");
        let ports = (ports::reserve()?, ports::reserve()?, ports::reserve()?);
        self.brokers.push(Broker::new(id, ports, &self.folder, voters));
        Ok(self.broker(id))
    }

    /// Kills the broker with the highest id, and deletes its data. Its log stays.
    pub fn remove_last_broker(&mut self) -> Result<()> {
        let mut broker = self.brokers.pop().context("the cluster has no broker")?;
        broker.kill()?;
        Ok(std::fs::remove_dir_all(broker.data_dir)?)
    }

    /// Keeps data and logs when the cluster is dropped. Returns their folder.
    pub fn keep(&mut self) -> PathBuf {
        if let Some(temporary) = self.temporary.take() {
            return temporary.keep();
        }
        self.folder.clone()
    }

    /// Returns the folder that holds the data and logs.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The brokers, running or not.
    pub fn brokers(&self) -> &[Broker] {
        &self.brokers
    }

    /// Returns the broker with this id.
    ///
    /// # Panics
    ///
    /// If there is no such broker.
    pub fn broker(&mut self, id: u32) -> &mut Broker {
        self.brokers
            .iter_mut()
            .find(|broker| broker.id == id)
            .expect("a broker of this cluster")
    }

    /// Returns the client addresses of all brokers, running or not.
    pub fn bootstrap(&self) -> Vec<String> {
        self.brokers.iter().map(Broker::client_address).collect()
    }

    /// Starts every broker that is not running.
    pub fn start_all(&mut self) -> Result<()> {
        self.brokers
            .iter_mut()
            .filter(|broker| broker.child.is_none())
            .try_for_each(Broker::start)
    }

    /// Kills every broker at once.
    pub fn kill_all(&mut self) -> Result<()> {
        // All signals are sent before any wait, so that the brokers die together.
        for broker in self.brokers.iter().filter(|broker| broker.child.is_some()) {
            broker.signal(Signal::KILL)?;
        }
        self.brokers.iter_mut().try_for_each(Broker::kill)
    }

    /// Kills every broker at once, and empties their data directories.
    pub fn destroy(&mut self) -> Result<()> {
        self.kill_all()?;
        self.brokers.iter().try_for_each(Broker::empty_directory)
    }

    /// Waits until every running broker is ready.
    pub async fn wait_ready(&mut self, deadline: Duration) -> Result<()> {
        let end = Instant::now() + deadline;
        for broker in self.brokers.iter_mut().filter(|broker| broker.child.is_some()) {
            broker
                .wait_ready(end.saturating_duration_since(Instant::now()))
                .await?;
        }
        Ok(())
    }
}

impl Broker {
    fn new(
        id: u32,
        (client, peer, http): (ReservedPort, ReservedPort, ReservedPort),
        folder: &Path,
        cluster: String,
    ) -> Self {
        Self {
            id,
            advertised_peer: peer.get(),
            client,
            peer,
            http,
            kafka: None,
            data_dir: folder.join(format!("broker-{id}")),
            log: folder.join(format!("broker-{id}.log")),
            cluster,
            extra: Vec::new(),
            environment: Vec::new(),
            limits: Vec::new(),
            program: None,
            launcher: None,
            child: None,
        }
    }

    /// Returns the address for clients.
    pub fn client_address(&self) -> String {
        format!("127.0.0.1:{}", self.client.get())
    }

    /// Returns the address for health checks and metrics.
    pub fn http_address(&self) -> String {
        format!("127.0.0.1:{}", self.http.get())
    }

    /// Returns the address for other brokers.
    pub fn peer_address(&self) -> String {
        format!("127.0.0.1:{}", self.peer.get())
    }

    /// Returns the address of a started broker's optional listener: `sqs` or `registry`.
    pub fn bound(&self, listener: &str) -> Result<String> {
        let addresses: Value =
            serde_json::from_slice(&std::fs::read(self.data_dir().join("addresses.json"))?)?;
        let address = addresses[listener].as_str();
        Ok(address
            .with_context(|| format!("the broker has no {listener} listener"))?
            .to_owned())
    }

    /// The broker's data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Deletes a stopped broker's data. The directory stays, because it may be a mount point.
    pub fn empty_directory(&self) -> Result<()> {
        for entry in std::fs::read_dir(&self.data_dir)? {
            let path = entry?.path();
            if path.is_dir() {
                std::fs::remove_dir_all(path)?;
            } else {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Returns the sum of the series in `/metrics` that begin with `prefix`.
    pub fn metric(&self, prefix: &str) -> Result<u64> {
        let (status, text) = http_get(&self.http_address(), "/metrics")?;
        ensure!(status == 200, "{status}: {text}");
        let value = |line: &str| Ok(line.rsplit(' ').next().unwrap_or(line).parse::<f64>()? as u64);
        text.lines()
            .filter(|line| line.starts_with(prefix))
            .map(value)
            .sum()
    }

    /// Returns the process id while the broker is running.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the command that runs the broker, for tests that modify it.
    pub fn command(&self) -> Result<Command> {
        let program = self.program.clone().map_or_else(binary, Ok)?;
        let mut command = Command::new(&program);
        if !self.limits.is_empty() {
            let limited = format!("ulimit {} && exec \"$0\" \"$@\"", self.limits.join(" && ulimit "));
            command = Command::new("sh");
            command.args(["-c", &limited]).arg(program);
        }
        command
            .arg("server")
            .args(["--node-id", &self.id.to_string()])
            .arg("--data-dir")
            .arg(&self.data_dir)
            .args(["--cluster", &self.cluster])
            .args(["--listen", &self.client_address()])
            .arg("--peer-listen")
            .arg(format!(
                "{}@127.0.0.1:{}",
                self.peer_address(),
                self.advertised_peer
            ))
            .args(["--http-listen", &self.http_address()])
            .args(&self.extra)
            .envs(self.environment.iter().map(|(name, value)| (name, value)));
        Ok(launcher::through(self.launcher.as_deref(), &command))
    }

    /// Sets the program for the broker's next starts; `None` means the one under test.
    pub fn run_program(&mut self, program: Option<&Path>) {
        self.program = program.map(Path::to_path_buf);
    }

    /// Sets the [`launcher`] for the broker's next starts.
    pub fn run_through(&mut self, launcher: Option<&Path>) {
        self.launcher = launcher.map(Path::to_path_buf);
    }

    /// Adds to the command line of the broker's next starts.
    pub fn add_flags(&mut self, flags: impl IntoIterator<Item = String>) {
        self.extra.extend(flags);
    }

    /// Sets an environment variable for the broker's next starts.
    pub fn set_env(&mut self, name: &str, value: impl Into<OsString>) {
        self.remove_env(name);
        self.environment.push((name.to_owned(), value.into()));
    }

    /// Returns a variable that was set for this broker.
    pub fn env(&self, name: &str) -> Option<OsString> {
        let found = self.environment.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.clone())
    }

    /// Removes an environment variable for the broker's next starts.
    pub fn remove_env(&mut self, name: &str) {
        self.environment.retain(|(known, _)| known != name);
    }

    /// Enables a Kafka listener on a fixed port for the broker's next starts.
    pub fn serve_kafka(&mut self) -> Result<()> {
        let port = self.kafka.insert(ports::reserve()?);
        let address = format!("127.0.0.1:{}", port.get());
        self.extra.extend(["--kafka-listen".to_owned(), address]);
        Ok(())
    }

    /// Gives the broker a new peer port for its next starts, as if it came back on another host. If
    /// the broker is not a voter, the others learn the new port when it registers.
    pub fn move_peer(&mut self) -> Result<()> {
        self.peer = ports::reserve()?;
        self.advertised_peer = self.peer.get();
        Ok(())
    }

    /// Gives the broker a new port for clients, for its next starts.
    pub fn move_client(&mut self) -> Result<()> {
        self.client = ports::reserve()?;
        Ok(())
    }

    /// Sets the peer port that the broker advertises from its next start, regardless of the port it
    /// listens on.
    pub fn advertise_peer(&mut self, port: u16) {
        self.advertised_peer = port;
    }

    /// Limits the broker's open files from its next start.
    pub fn limit_open_files(&mut self, limit: u32) {
        self.limits.push(format!("-n {limit}"));
    }

    /// Gives the broker the memory limit and the budget of the compose files, from its next start.
    pub fn limit_memory(&mut self) {
        self.set_env("TIDELOG__BROKER__MEMORY_BUDGET", "256MiB");
        self.limits.push(format!("-d {}", crowd::CAP_BYTES / 1024));
    }

    /// Waits until the process exits by itself, and returns its exit code.
    pub async fn wait_ended(&mut self, deadline: Duration) -> Result<Option<i32>> {
        let child = self.child.as_mut().context("the broker does not run")?;
        let status = wait::until("a broker's end", deadline, async || {
            child.try_wait()?.context("the process is still there")
        })
        .await?;
        self.child = None;
        Ok(status.code())
    }

    /// Returns true if the process is still running.
    pub fn is_running(&mut self) -> Result<bool> {
        match &mut self.child {
            Some(child) => Ok(child.try_wait()?.is_none()),
            None => Ok(false),
        }
    }

    /// Starts the broker, with its output going to its log file.
    pub fn start(&mut self) -> Result<()> {
        ensure!(self.child.is_none(), "broker {} runs already", self.id);
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log)
            .context("opening a broker's log")?;
        let mut command = self.command()?;
        command.stdout(log.try_clone()?).stderr(log);
        self.child = Some(command.spawn().context("starting a broker")?);
        Ok(())
    }

    /// Sends a signal to the broker.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self
            .pid()
            .with_context(|| format!("broker {} does not run", self.id))?;
        let pid = Pid::from_raw(i32::try_from(pid)?).context("a process id above 0")?;
        rustix::process::kill_process(pid, signal).with_context(|| format!("signalling broker {}", self.id))
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().context("killing a broker")?;
            child.wait().context("waiting for a broker's end")?;
        }
        Ok(())
    }

    /// Sends SIGTERM, and waits for a graceful exit.
    pub async fn stop(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        self.stopped().await
    }

    /// Waits for a graceful exit after a signal has been sent.
    pub async fn stopped(&mut self) -> Result<()> {
        let id = self.id;
        let child = self.child.as_mut().context("a running broker")?;
        let status = wait::until("an orderly stop", STOP, async || {
            child.try_wait()?.context("the process is still there")
        })
        .await?;
        self.child = None;
        ensure!(
            status.success(),
            "broker {id} stopped with {status}: {}",
            self.log_tail()
        );
        Ok(())
    }

    /// Waits until `/readyz` reports ready.
    pub async fn wait_ready(&mut self, deadline: Duration) -> Result<()> {
        let address = self.http_address();
        let child = self.child.as_mut().context("the broker does not run")?;
        let ready = wait::until("a broker to be ready", deadline, async || {
            if let Some(status) = child.try_wait()? {
                return Ok(Err(status));
            }
            let (status, body) = http_get(&address, "/readyz")?;
            ensure!(status == 200, "{status}: {body}");
            Ok(Ok(()))
        })
        .await;
        match ready {
            Ok(Ok(())) => Ok(()),
            Ok(Err(status)) => bail!("broker {} ended with {status}: {}", self.id, self.log_tail()),
            Err(error) => Err(error.context(format!("broker {}: {}", self.id, self.log_tail()))),
        }
    }

    /// Returns the broker's log lines so far, parsed as JSON.
    pub fn log_lines(&self) -> Result<Vec<Value>> {
        let text = std::fs::read_to_string(&self.log).context("reading a broker's log")?;
        // The last line may be incomplete.
        let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
        let parse = |line| serde_json::from_str(line).with_context(|| format!("the line {line:?}"));
        whole.lines().map(parse).collect()
    }

    /// Returns the end of the broker's log, for error messages.
    pub fn log_tail(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for broker in &mut self.brokers {
            // If the process cannot be killed, there is nothing more to do.
            let _ = broker.kill();
        }
    }
}

/// Sends a GET request over HTTP/1.0. Returns the status and the body.
pub fn http_get(address: &str, path: &str) -> Result<(u16, String)> {
    http_get_with(address, path, "")
}

/// Like [`http_get`], with more header lines. Each ends with CR LF.
pub fn http_get_with(address: &str, path: &str, headers: &str) -> Result<(u16, String)> {
    let timeout = Duration::from_secs(2);
    let mut stream = TcpStream::connect_timeout(&address.parse()?, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n{headers}\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer
        .split_once("\r\n\r\n")
        .context("an answer without a body")?;
    let status = head
        .split_whitespace()
        .nth(1)
        .context("an answer without a status")?
        .parse()?;
    Ok((status, body.to_owned()))
}
