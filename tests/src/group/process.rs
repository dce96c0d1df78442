//! A test's handle to a member process.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal};

use super::event_log::{self, LoggedEvent, MemberEvent, now_us};
use crate::wait;

/// Time allowed for a graceful exit.
const END: Duration = Duration::from_secs(45);

/// The state of a member process: running, or the way it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Running,
    /// Killed at this time, in microseconds since 1970.
    Killed(u64),
    /// Left the group gracefully.
    Left,
}

/// One member's process, which is killed on drop.
pub struct MemberProcess {
    /// The member's name, which is also its client id at the coordinator.
    pub name: String,
    /// The way the process ended, if it has.
    pub end: End,
    diary: PathBuf,
    output: PathBuf,
    child: Child,
}

impl MemberProcess {
    /// Starts a member whose event log and output go to `folder`. `program` is the `member` binary.
    pub fn start(
        program: &Path,
        folder: &Path,
        bootstrap: &str,
        group: &str,
        topic: &str,
        name: &str,
    ) -> Result<Self> {
        let diary = folder.join(format!("{name}.diary"));
        let output = folder.join(format!("{name}.log"));
        let log = File::create(&output).context("making a member's log")?;
        let child = Command::new(program)
            .args([
                "--bootstrap",
                bootstrap,
                "--group",
                group,
                "--topic",
                topic,
                "--name",
                name,
            ])
            .arg("--diary")
            .arg(&diary)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("starting member {name}"))?;
        Ok(Self {
            name: name.to_owned(),
            end: End::Running,
            diary,
            output,
            child,
        })
    }

    /// Returns the events that the member has logged so far.
    pub fn logged(&self) -> Result<Vec<LoggedEvent>> {
        event_log::read(&self.diary)
    }

    /// Returns the partitions that the member believes it owns.
    pub fn owned(&self) -> Result<BTreeSet<u32>> {
        let mut owned = BTreeSet::new();
        for logged in self.logged()? {
            match logged.what {
                MemberEvent::Assigned(partitions) => owned.extend(partitions),
                MemberEvent::Revoked(partitions) | MemberEvent::Lost(partitions) => {
                    owned.retain(|partition| !partitions.contains(partition));
                }
                _ => {}
            }
        }
        Ok(owned)
    }

    /// Fails if the process has exited unexpectedly.
    pub fn check_alive(&mut self) -> Result<()> {
        let ended = self.child.try_wait()?;
        ensure!(
            ended.is_none(),
            "member {} ended with {ended:?}: {}",
            self.name,
            self.log()
        );
        Ok(())
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(i32::try_from(self.child.id())?).context("a process id above 0")?;
        rustix::process::kill_process(pid, signal).with_context(|| format!("signalling member {}", self.name))
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        self.end = End::Killed(now_us());
        Ok(())
    }

    /// Sends SIGTERM, and waits until the member has committed and left.
    pub async fn leave(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        let child = &mut self.child;
        let status = wait::until("a member's orderly end", END, async || {
            child.try_wait()?.context("the process is still there")
        })
        .await?;
        ensure!(
            status.success(),
            "member {} ended with {status}: {}",
            self.name,
            self.log()
        );
        self.end = End::Left;
        Ok(())
    }

    /// Returns the member's output, for error messages.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.output).unwrap_or_default()
    }
}

impl Drop for MemberProcess {
    fn drop(&mut self) {
        if self.end == End::Running {
            // If the process cannot be killed, there is nothing more to do.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}
