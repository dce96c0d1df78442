//! `tidelog mirror`

mod check;
mod copy;
mod promote;
mod source;
mod status;

use anyhow::Result;
use clap::Subcommand;

use super::{Effect, run_interruptible, with_cluster};

/// `tidelog mirror …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Say what would break in a move from a running Kafka; changes nothing
    Check(check::Flags),
    /// Copy topics, configs and groups' offsets until it is stopped; a new run goes on from there
    Run(copy::Flags),
    /// Show the mirrors' progress and problems
    Status(status::Flags),
    /// Make mirrored topics ordinary ones, once they stand still at the source
    Promote(promote::Flags),
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Check(flags) => run_interruptible(Effect::Reads, check::run(flags, flags.source.client()?)),
        Command::Run(flags) => {
            let source = flags.source.client()?;
            with_cluster(|signalled| copy::run(flags, source, signalled))
        }
        Command::Status(flags) => run_interruptible(Effect::Reads, status::run(flags)),
        Command::Promote(flags) => {
            promote::confirm(flags)?;
            run_interruptible(Effect::Changes, promote::run(flags))
        }
    }
}
