//! `tidelog group`

mod delete;
mod describe;
mod lag;
mod list;
mod reset;

use anyhow::Result;
use clap::Subcommand;

use super::{Effect, run_interruptible};

/// `tidelog group …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List groups
    List(list::Flags),
    /// Show a group's members, committed offsets and lag
    Describe(describe::Flags),
    /// Show the consumer lag of groups
    Lag(lag::Flags),
    /// Set the committed offsets of a group that has no members; a dry run unless --execute is
    /// given
    ResetOffsets(reset::Flags),
    /// Delete groups that have no members, and their offsets; asks for confirmation on a terminal
    Delete(delete::Flags),
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    if let Command::Delete(flags) = command {
        delete::confirm(flags)?;
    }
    let effect = match command {
        Command::List(_) | Command::Describe(_) | Command::Lag(_) => Effect::Reads,
        Command::ResetOffsets(_) | Command::Delete(_) => Effect::Changes,
    };
    run_interruptible(effect, async {
        match command {
            Command::List(flags) => list::run(flags).await,
            Command::Describe(flags) => describe::run(flags).await,
            Command::Lag(flags) => lag::run(flags).await,
            Command::ResetOffsets(flags) => reset::run(flags).await,
            Command::Delete(flags) => delete::run(flags).await,
        }
    })
}
