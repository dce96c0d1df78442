//! `tidelog bucket`: the cluster's object store.

mod access;
mod check;
mod claim;
mod status;

use anyhow::Result;
use clap::Subcommand;

pub(crate) use self::access::AccessFlags;
use super::{Effect, run_interruptible};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Have every broker write, read, list and delete an object
    Check(check::Flags),
    /// Show the newest restore point, the backlog and all problems
    Status(status::Flags),
    /// Use the bucket again, after the cluster found it emptied or in use by another
    Claim(claim::Flags),
}

pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Check(flags) => run_interruptible(Effect::Reads, check::run(flags)),
        Command::Status(flags) => run_interruptible(Effect::Reads, status::run(flags)),
        Command::Claim(flags) => claim::run(flags),
    }
}
