//! A real broker for an application's tests.
//!
//! ```no_run
//! # async fn test() -> tidelog_client::Result<()> {
//! let cluster = tidelog_client::testing::Cluster::start()?;
//! let client = cluster.client().await?;
//! client.admin().create_topic(tidelog_client::NewTopic::new("orders")).await?;
//! # Ok(())
//! # }
//! ```

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};

const START_TIMEOUT: Duration = Duration::from_mins(1);
/// Time after which a cluster that does not stop is killed, and the interval of looks at it.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_INTERVAL: Duration = Duration::from_millis(5);

/// An empty cluster on free loopback ports, in a process of `tidelog dev`. It stops and deletes its
/// data when this is dropped, or when the test's process ends in any way. So tests may share one in
/// a `static`.
///
/// The program is the one in `TIDELOG_BIN`, or else `tidelog` on the path. Its warnings are part of
/// the test's output.
#[derive(Debug)]
pub struct Cluster {
    _process: Process,
    bootstrap: String,
    kafka_bootstrap: String,
    http: String,
}

#[derive(Debug)]
struct Process(Child);

impl Cluster {
    /// Starts one broker, and blocks until it is ready.
    pub fn start() -> Result<Self> {
        Self::with_brokers(1)
    }

    /// Like [`start`](Self::start), with up to nine brokers.
    pub fn with_brokers(brokers: u32) -> Result<Self> {
        let program = std::env::var_os("TIDELOG_BIN").unwrap_or_else(|| "tidelog".into());
        let failed = |kind, cause: &str| {
            Error::new(kind, format!("cannot start `{} dev`: {cause}", program.display()))
        };
        let child = Command::new(&program)
            .args([
                "dev",
                "--port",
                "0",
                "--until-stdin-ends",
                "--output",
                "json",
                "--brokers",
            ])
            .arg(brokers.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut process = Process(child.map_err(|error| {
            let cause = format!("{error}; put tidelog on the path, or name the program in TIDELOG_BIN");
            failed(ErrorKind::InvalidArgument, &cause)
        })?);
        let (log, output) = (process.0.stderr.take(), process.0.stdout.take());
        // The test harness captures what a test's threads print.
        let logging = thread::spawn(move || {
            let lines = log.into_iter().flat_map(|log| BufReader::new(log).lines());
            let printed = lines.map_while(Result::ok).inspect(|line| eprintln!("{line}"));
            printed.fold(None, |error, line| error.or(is_error(&line).then_some(line)))
        });
        let (sender, first_line) = mpsc::channel();
        thread::spawn(move || {
            sender.send(output.and_then(|output| BufReader::new(output).lines().next()?.ok()))
        });
        let json = match first_line.recv_timeout(START_TIMEOUT) {
            Ok(Some(json)) => json,
            Ok(None) => {
                let cause = logging.join().ok().flatten();
                return Err(failed(
                    ErrorKind::Closed,
                    cause.as_deref().unwrap_or("it has ended"),
                ));
            }
            Err(_) => return Err(failed(ErrorKind::TimedOut, "it was not ready within a minute")),
        };
        // Addresses have nothing that JSON would escape.
        let field = |name: &str| {
            let rest = json.split_once(&format!("\"{name}\":\"")).map(|(_, rest)| rest);
            let value = rest.and_then(|rest| rest.split('"').next()).map(str::to_owned);
            value.ok_or_else(|| failed(ErrorKind::Unsupported, &format!("it printed no {name}: {json}")))
        };
        Ok(Self {
            bootstrap: field("bootstrap")?,
            kafka_bootstrap: field("kafka_bootstrap")?,
            http: field("http")?,
            _process: process,
        })
    }

    /// Connects a client with the default settings.
    pub async fn client(&self) -> Result<Client> {
        Client::builder([&self.bootstrap]).connect().await
    }

    /// Returns the addresses for [`Client::builder`] and `--bootstrap`, with commas between them.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Returns the addresses for Kafka's clients, with commas between them.
    pub fn kafka_bootstrap(&self) -> &str {
        &self.kafka_bootstrap
    }

    /// Returns the `host:port` of the HTTP API and the console.
    pub fn http_address(&self) -> &str {
        &self.http
    }
}

fn is_error(line: &str) -> bool {
    line.starts_with("error:") || line.starts_with("tidelog:")
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let deadline = Instant::now() + STOP_TIMEOUT;
        while matches!(self.0.try_wait(), Ok(None)) && Instant::now() < deadline {
            thread::sleep(STOP_INTERVAL);
        }
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
