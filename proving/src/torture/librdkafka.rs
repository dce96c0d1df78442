//! Runs librdkafka alongside Tidelog's own client. It is the C client underlying those of Python,
//! Go, Node and .NET. It runs in child processes that report their events
//! (`clients/kafka/recorded.py`).

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::{kafka, python};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::TOPIC;

/// Starts librdkafka processes.
#[derive(Debug, Clone)]
pub struct Librdkafka {
    python: PathBuf,
    pub(super) brokers: String,
    /// The settings with which it logs in.
    pub(super) login: Value,
}

/// The standard input of a librdkafka process.
pub struct ProcessInput(ChildStdin);

/// The standard output of a librdkafka process. Dropping this kills the process.
pub struct ProcessOutput {
    lines: Lines<BufReader<ChildStdout>>,
    process: Child,
}

impl Librdkafka {
    /// Creates a launcher for a running cluster with Kafka listeners.
    pub fn with(cluster: &Cluster, login: Value) -> Result<Self> {
        Ok(Self {
            python: python::with_kafka_libraries(&python::scratch()?, "requirements.txt")?,
            brokers: kafka::addresses(cluster)?,
            login,
        })
    }

    /// Starts a process in the given role: `send`, `read` or `join`.
    pub fn start(&self, role: &str, words: &[String]) -> Result<(ProcessInput, ProcessOutput)> {
        let mut process = Command::new(&self.python)
            .arg(python::kafka_programs().join("recorded.py"))
            .args([role, &self.brokers, TOPIC])
            .args(words)
            .env("KAFKA_LOGIN", self.login.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("starting librdkafka")?;
        let input = ProcessInput(process.stdin.take().context("its standard input")?);
        let lines = BufReader::new(process.stdout.take().context("its standard output")?).lines();
        Ok((input, ProcessOutput { lines, process }))
    }
}

impl ProcessInput {
    /// Sends one line to the process.
    pub async fn send_line(&mut self, line: &str) -> Result<()> {
        let line = format!("{line}\n");
        let written = self.0.write_all(line.as_bytes()).await;
        written.context("telling librdkafka what to do")
    }
}

impl ProcessOutput {
    /// Returns the next line, or `None` after a clean exit. If the process fails, the reason is on
    /// standard error.
    pub async fn next(&mut self) -> Result<Option<String>> {
        let line = self.lines.next_line().await?;
        if line.is_none() {
            let ended = self.process.wait().await?;
            ensure!(
                ended.success(),
                "librdkafka ended with {ended}, and says why above"
            );
        }
        Ok(line)
    }
}

/// Parses a line of `N` numbers.
pub fn numbers<const N: usize>(line: &str) -> Result<[u64; N]> {
    let numbers = line.split(' ').map(str::parse).collect::<Result<Vec<u64>, _>>();
    let numbers = numbers.ok().and_then(|numbers| numbers.try_into().ok());
    numbers.with_context(|| format!("librdkafka says {line:?}, not {N} numbers"))
}
