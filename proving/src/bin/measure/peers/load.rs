//! Starts a load program, and takes its result.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

pub(crate) const RECORD_BYTES: usize = 1024;
/// Time after which a program that prints nothing has failed.
const TIMEOUT: Duration = Duration::from_mins(5);

/// Connections that each write to a log of their own.
#[derive(Clone, Copy, clap::Args)]
pub(crate) struct Load {
    #[arg(long)]
    pub(crate) senders: usize,
    /// The records that each has in flight. With 0, it sends 1,000 a second, to a consumer.
    #[arg(long)]
    pub(crate) window: usize,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Figures {
    pub(crate) records: u64,
    /// For a paced load, each record's time from its send to its acknowledgement.
    pub(crate) acknowledged_ms: Vec<f64>,
    /// Its time until a consumer has it.
    pub(crate) delivered_ms: Vec<f64>,
}

/// A program that has connected, and waits for its start.
pub(crate) struct PreparedLoad {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Load {
    pub(crate) const MANY: Self = Self {
        senders: 32,
        window: 3,
    };
    pub(crate) const PACED: Self = Self {
        senders: 1,
        window: 0,
    };
    pub(crate) const FLOOD: Self = Self {
        senders: 1,
        window: 4096,
    };

    /// Returns the names of the senders' logs.
    pub(crate) fn logs(self, prefix: &str) -> impl Iterator<Item = String> {
        (0..self.senders).map(move |index| format!("{prefix}-{index}"))
    }

    pub(crate) async fn prepare(
        self,
        mut program: Command,
        prefix: &str,
        seconds: u64,
    ) -> Result<PreparedLoad> {
        let mut child = program
            .args([format!("--log={prefix}"), format!("--seconds={seconds}")])
            .args([
                format!("--senders={}", self.senders),
                format!("--window={}", self.window),
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("starting the load program")?;
        let output = child.stdout.take().context("the load program has no output")?;
        let lines = BufReader::new(output).lines();
        let mut prepared = PreparedLoad { child, lines };
        prepared.next_line().await?;
        Ok(prepared)
    }
}

impl PreparedLoad {
    pub(crate) async fn run(mut self) -> Result<Figures> {
        let input = self
            .child
            .stdin
            .as_mut()
            .context("the load program has no input")?;
        input.write_all(b"\n").await?;
        let line = self.next_line().await?;
        self.child.kill().await?;
        serde_json::from_str(&line).with_context(|| format!("the load program printed {line:.200}"))
    }

    async fn next_line(&mut self) -> Result<String> {
        let line = tokio::time::timeout(TIMEOUT, self.lines.next_line()).await;
        let line = line.context("the load program hangs")??;
        line.context("the load program ended without a result; its error is above")
    }
}
