//! Ends the programs of a `queue work` that was killed. Their messages go to other workers, so
//! they would do each job a second time.
//!
//! No code runs after SIGKILL, and Linux's parent-death signal reaches no grandchild. So a second
//! process, the *reaper*, reads the programs' process groups from a pipe. The pipe closes however
//! `queue work` ends.

use std::collections::HashSet;
use std::io::{self, BufRead, Write};
use std::os::unix::process::CommandExt;
use std::process::{ChildStdin, Command, Stdio};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process_group};

/// The only argument of the reaper's process.
pub(crate) const REAPER_ARGUMENT: &str = "--reap-programs";

/// The pipe to the reaper. A line has a group that has begun, or the negative of one that has
/// ended.
pub(super) struct Reaper(ChildStdin);

/// A process group that the reaper ends, until this is dropped.
pub(super) struct Watch<'a> {
    reaper: &'a Reaper,
    group: i64,
}

impl Reaper {
    pub(super) fn start() -> Result<Self> {
        // With its own name and group, it survives a signal to ours.
        let child = Command::new("/proc/self/exe")
            .arg0("reaper")
            .arg(REAPER_ARGUMENT)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let mut child = child.context("cannot start the process that watches the programs")?;
        Ok(Self(child.stdin.take().context("the reaper has no input")?))
    }

    pub(super) fn watch(&self, group: u32) -> Watch<'_> {
        let group = group.into();
        self.write(group);
        Watch { reaper: self, group }
    }

    /// The work goes on if the reaper was killed.
    fn write(&self, number: i64) {
        let _ = (&self.0).write_all(format!("{number}\n").as_bytes());
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        self.reaper.write(-self.group);
    }
}

/// Runs the reaper's process.
pub(crate) fn reap() {
    let mut groups = HashSet::new();
    let lines = io::stdin().lock().lines().map_while(io::Result::ok);
    for number in lines.filter_map(|line| line.parse::<i32>().ok()) {
        if number > 1 {
            groups.insert(number);
        } else {
            groups.remove(&number.saturating_neg());
        }
    }
    for group in groups.into_iter().filter_map(Pid::from_raw) {
        let _ = kill_process_group(group, Signal::KILL);
    }
}
