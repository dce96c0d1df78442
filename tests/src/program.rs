//! The `tidelog` program as a user runs it against a cluster.

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cluster::{Cluster, binary};

/// Returns the folder of the client's example programs.
pub fn examples() -> Result<PathBuf> {
    std::env::var_os("TIDELOG_EXAMPLES")
        .map(PathBuf::from)
        .context("TIDELOG_EXAMPLES is not set: run this by `cargo xtask test --all`, or name the folder of the client's built examples in it")
}

/// Runs the program with the cluster's addresses in its environment.
#[derive(Debug, Clone)]
pub struct Program {
    bootstrap: String,
    environment: Vec<(&'static str, OsString)>,
}

impl Program {
    /// Creates a runner for a cluster.
    pub fn of(cluster: &Cluster) -> Self {
        Self::at(&cluster.bootstrap().join(","))
    }

    /// Creates a runner for brokers at these comma-separated addresses.
    pub fn at(bootstrap: &str) -> Self {
        Self {
            bootstrap: bootstrap.to_owned(),
            environment: Vec::new(),
        }
    }

    /// Sets an environment variable for every command.
    #[must_use]
    pub fn with_env(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.environment.push((name, value.into()));
        self
    }

    /// Returns the command, so that the caller can modify it before running it.
    pub fn command(&self, words: &[&str]) -> Result<Command> {
        let mut command = Command::new(binary()?);
        command
            .args(words)
            .env("TIDELOG_BOOTSTRAP", &self.bootstrap)
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null());
        Ok(command)
    }

    /// Runs the program to completion, whether it succeeds or not.
    pub fn run(&self, words: &[&str]) -> Result<Output> {
        self.command(words)?
            .output()
            .with_context(|| format!("running tidelog {words:?}"))
    }

    /// Runs the program to completion, with `input` on its standard input.
    pub fn run_with_input(&self, words: &[&str], input: &str) -> Result<Output> {
        let mut child = self
            .command(words)?
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("starting tidelog {words:?}"))?;
        let mut stdin = child.stdin.take().context("no standard input")?;
        // A program that refuses its input may close it early.
        let _ = stdin.write_all(input.as_bytes());
        drop(stdin);
        Ok(child.wait_with_output()?)
    }

    /// Runs the program, which must succeed, and returns its standard output.
    pub fn ok(&self, words: &[&str]) -> Result<String> {
        let output = self.run(words)?;
        ensure!(
            output.status.success(),
            "tidelog {words:?} ended with {}: {}",
            output.status,
            stderr(&output)
        );
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs the program, which must succeed, and parses its output as one JSON value.
    pub fn json(&self, words: &[&str]) -> Result<Value> {
        serde_json::from_str(&self.ok(words)?).with_context(|| format!("the output of tidelog {words:?}"))
    }

    /// Runs the program, which must succeed, and parses its output as one JSON value per line.
    pub fn json_lines(&self, words: &[&str]) -> Result<Vec<Value>> {
        let text = self.ok(words)?;
        text.lines()
            .map(|line| serde_json::from_str(line).with_context(|| format!("the line {line:?}")))
            .collect()
    }
}

/// Returns a program's standard error as text.
pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Fails unless the program exited with `code` and its last message on standard error contains all
/// of `words`. Earlier messages only report what it was waiting for.
pub fn refused(output: &Output, code: i32, words: &[&str]) -> Result<()> {
    let errors = stderr(output);
    ensure!(
        output.status.code() == Some(code),
        "it ended with {}, not {code}: {errors}",
        output.status
    );
    let line = errors
        .lines()
        .rfind(|line| line.starts_with("tidelog: "))
        .with_context(|| format!("no line says why: {errors}"))?;
    for word in words {
        ensure!(line.contains(word), "{line:?} does not say {word:?}");
    }
    Ok(())
}
