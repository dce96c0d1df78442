//! `tidelog cluster`

mod finalize;
mod health;
mod moves;
mod status;

use anyhow::Result;
use clap::Subcommand;

use super::{Effect, run_interruptible};

/// `tidelog cluster …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show brokers, the metadata leader and unhealthy partitions; exit code 5 if no broker has
    /// current metadata
    Status(status::Flags),
    /// Check the health of the cluster, or of this host's broker; exit code 5 if unhealthy
    Health(health::Flags),
    /// Show the partitions that move to other brokers; wait for them, cancel them, or set their
    /// speed
    Moves(moves::Flags),
    /// Finish an upgrade and enable its new features; brokers cannot be downgraded afterwards. This
    /// happens automatically one hour after the last broker is upgraded
    Finalize(finalize::Flags),
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Status(flags) => run_interruptible(Effect::Reads, status::run(flags)),
        Command::Health(flags) if flags.local => health::local(flags),
        Command::Health(flags) => run_interruptible(Effect::Reads, health::run(flags)),
        Command::Moves(flags) => run_interruptible(flags.effect(), moves::run(flags)),
        Command::Finalize(flags) => run_interruptible(Effect::Changes, finalize::run(flags)),
    }
}
