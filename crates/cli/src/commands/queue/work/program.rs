//! Runs the user's program for one message.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use clap::{Args, ValueEnum};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal};
use tidelog_client::Message;
use tidelog_toolkit::schemas::{Decoder, JsonParts};
use tidelog_toolkit::units::duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStderr, Command};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::reaper::Reaper;
use crate::exit::Failure;
use crate::output::{ShownRecord, write_json_line};
use crate::stderr;

/// Longest key that is passed in the environment, in bytes. A far longer one would keep the program
/// from starting.
const MAX_KEY_BYTES: usize = 32 * 1024;
/// Longer lines of the program's standard error are split.
const MAX_LINE_BYTES: u64 = 8 * 1024;
/// Time between SIGTERM and SIGKILL.
const KILL_AFTER: Duration = Duration::from_secs(2);
/// Time to wait for the end of standard error, which the program's own children may keep open.
const LAST_LINE_WAIT: Duration = Duration::from_millis(500);

/// Flags that describe the program.
#[derive(Debug, Args)]
pub(super) struct ProgramFlags {
    /// Program to run for each message, without a shell. Exit code 0 accepts the record, and any
    /// other releases it. The environment has TIDELOG_QUEUE, TIDELOG_TOPIC, TIDELOG_PARTITION,
    /// TIDELOG_OFFSET, TIDELOG_TIMESTAMP, TIDELOG_DELIVERY and TIDELOG_KEY
    #[arg(long, value_name = "PROGRAM")]
    exec: PathBuf,
    /// Arguments of the program
    #[arg(last = true, value_name = "ARGUMENT")]
    arguments: Vec<OsString>,
    /// The program's standard input
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t)]
    input: InputFormat,
    /// End a program that runs longer than this, and release its record
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    time_limit: Option<Duration>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum InputFormat {
    /// The record's value, byte for byte
    #[default]
    Value,
    /// The whole record with its headers, as `consume -o json` prints it
    Json,
}

impl ProgramFlags {
    /// Fails unless the program can be found and may be run.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let is_runnable =
            |path: &Path| path.is_file() && rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_ok();
        let (name, shown) = (self.exec.as_os_str().as_bytes(), self.exec.display());
        let is_path = name.contains(&b'/');
        let is_found = match std::env::var_os("PATH") {
            _ if is_path => is_runnable(&self.exec),
            Some(path) => std::env::split_paths(&path).any(|folder| is_runnable(&folder.join(&self.exec))),
            None => true,
        };
        let problem = match (is_path, self.exec.is_file()) {
            _ if is_found => return Ok(()),
            (true, true) => "is not executable; make it so with `chmod +x`".to_owned(),
            (false, true) => format!("is not in PATH; write ./{shown} for the file in this folder"),
            _ if name.contains(&b' ') => {
                "was not found; put its arguments after --, as in `--exec ./charge -- --live`".to_owned()
            }
            _ => "was not found; check its path".to_owned(),
        };
        Err(Failure::usage(format!("the program \"{shown}\" {problem}")))
    }

    /// Returns the program's input as a file in memory. With a pipe, a program whose worker is
    /// killed would take the beginning of a value for all of it.
    fn input_file(&self, message: &Message, json: &JsonParts) -> anyhow::Result<File> {
        let mut file = File::from(memfd_create("tidelog-record", MemfdFlags::CLOEXEC)?);
        match self.input {
            InputFormat::Value => file.write_all(message.value.as_deref().unwrap_or_default())?,
            InputFormat::Json => {
                let mut line = Vec::new();
                write_json_line(&mut line, &ShownRecord::from(&**message).with(json))?;
                file.write_all(&line)?;
            }
        }
        file.rewind()?;
        Ok(file)
    }

    /// Starts the program. With `keeps_stdout_clean`, its standard output goes to standard error.
    pub(super) async fn start(
        &self,
        queue: &str,
        (message, decoder): (&Message, &Decoder),
        keeps_stdout_clean: bool,
    ) -> anyhow::Result<Job> {
        let json = match self.input {
            InputFormat::Value => JsonParts::default(),
            InputFormat::Json => decoder
                .decode(message)
                .await
                .context("cannot look up the record's schema")?,
        };
        let input = self
            .input_file(message, &json)
            .context("cannot prepare the program's input")?;
        let mut command = Command::new(&self.exec);
        command
            .args(&self.arguments)
            .env("TIDELOG_QUEUE", queue)
            .env("TIDELOG_TOPIC", message.topic.as_str())
            .env("TIDELOG_PARTITION", message.partition.to_string())
            .env("TIDELOG_OFFSET", message.offset.to_string())
            .env("TIDELOG_TIMESTAMP", message.timestamp_ms.to_string())
            .env("TIDELOG_DELIVERY", message.delivery().to_string())
            .env_remove("TIDELOG_KEY")
            .stdin(input)
            .stderr(Stdio::piped())
            // A terminal's Ctrl-C must not reach the program, so that it can finish its job.
            .process_group(0)
            .kill_on_drop(true);
        let key = message.key.as_deref();
        if let Some(key) = key.filter(|key| key.len() <= MAX_KEY_BYTES && !key.contains(&0)) {
            command.env("TIDELOG_KEY", OsStr::from_bytes(key));
        }
        if keeps_stdout_clean {
            command.stdout(io::stderr());
        }
        let child = command.spawn().map_err(|error| {
            let program = self.exec.display();
            anyhow::anyhow!("cannot start the program \"{program}\": {error}; check it and its #! line")
        })?;
        Ok(Job {
            child,
            time_limit: self.time_limit,
        })
    }
}

/// One run of the program.
pub(super) struct Job {
    child: Child,
    time_limit: Option<Duration>,
}

impl Job {
    /// Waits for the program, or ends it once `abort` is cancelled. The error is the reason for a
    /// release.
    pub(super) async fn finish(mut self, reaper: &Reaper, abort: &CancellationToken) -> Result<(), String> {
        let watch = self.child.id().map(|group| reaper.watch(group));
        let (lines, last_line) = watch::channel(String::new());
        let forwarding = tokio::spawn(forward(self.child.stderr.take(), lines));
        let limit = self.time_limit.unwrap_or(Duration::MAX);
        let ended = tokio::select! {
            biased;
            status = self.child.wait() => Ok(status),
            () = tokio::time::sleep(limit) => Err(format!("the program ran longer than {limit:?}")),
            () = abort.cancelled() => Err("the worker was stopped by a signal".to_owned()),
        };
        let result = match ended {
            Ok(status) => status.map_err(|error| error.to_string()).and_then(verdict),
            Err(why) => {
                self.end().await;
                Err(why)
            }
        };
        drop(watch);
        let _ = tokio::time::timeout(LAST_LINE_WAIT, forwarding).await;
        result.map_err(|why| match last_line.borrow().as_str() {
            "" => why,
            line => format!("{why}: {line}"),
        })
    }

    /// Ends the program and its children.
    async fn end(&mut self) {
        for signal in [Signal::TERM, Signal::KILL] {
            // The id is known only until the process is reaped, so it cannot name another one.
            if let Some(group) = self.child.id().and_then(|id| Pid::from_raw(id as i32)) {
                let _ = rustix::process::kill_process_group(group, signal);
                let _ = tokio::time::timeout(KILL_AFTER, self.child.wait()).await;
            }
        }
    }
}

fn verdict(status: ExitStatus) -> Result<(), String> {
    match (status.code(), status.signal()) {
        (Some(0), _) => Ok(()),
        (Some(code), _) => Err(format!("exit code {code}")),
        (None, signal) => Err(format!("killed by signal {}", signal.unwrap_or_default())),
    }
}

/// Copies the program's standard error to ours, and publishes its last line that is not blank.
async fn forward(errors: Option<ChildStderr>, last_line: watch::Sender<String>) -> Option<()> {
    let mut errors = BufReader::new(errors?);
    loop {
        let mut line = Vec::new();
        (&mut errors)
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut line)
            .await
            .ok()?;
        if *line.last()? != b'\n' {
            line.push(b'\n');
        }
        if !line.trim_ascii().is_empty() {
            last_line.send_replace(String::from_utf8_lossy(line.trim_ascii()).into_owned());
        }
        stderr::emit(line);
    }
}
