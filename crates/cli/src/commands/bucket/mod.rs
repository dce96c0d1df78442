//! `tidelog bucket`: the cluster's object store.

mod access;
mod check;
mod claim;
mod points;
mod reading;
mod restore;
mod resume;
mod status;
mod verify;

use anyhow::Result;
use clap::Subcommand;

pub(crate) use self::access::AccessFlags;
pub(crate) use self::reading::{find_point, reporting};
use super::{Effect, run_interruptible};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Have every broker write, read, list and delete an object
    Check(check::Flags),
    /// Show the newest restore point, the backlog and all problems
    Status(status::Flags),
    /// List the restore points that the bucket keeps
    Points(points::Flags),
    /// Read every object of a restore point
    Verify(verify::Flags),
    /// Bring a topic back as it was at a time, under a new name
    Restore(restore::RestoreFlags),
    /// Bring back the partitions that have lost all replicas
    Refill(restore::RefillFlags),
    /// Show what retention would delete after a restore, and let it go on
    ResumeRetention(resume::Flags),
    /// Use the bucket again, after the cluster found it emptied or in use by another
    Claim(claim::Flags),
}

pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Check(flags) => run_interruptible(Effect::Reads, check::run(flags)),
        Command::Status(flags) => run_interruptible(Effect::Reads, status::run(flags)),
        Command::Points(flags) => run_interruptible(Effect::Reads, points::run(flags)),
        Command::Verify(flags) => run_interruptible(Effect::Reads, verify::run(flags)),
        Command::Restore(flags) => run_interruptible(Effect::Changes, restore::restore(flags)),
        Command::Refill(flags) => run_interruptible(Effect::Changes, restore::refill(flags)),
        Command::ResumeRetention(flags) => run_interruptible(Effect::Changes, resume::run(flags)),
        Command::Claim(flags) => claim::run(flags),
    }
}
