//! `tidelog cluster`

mod balance;
mod decommission;
mod finalize;
mod health;
mod limits;
mod moves;
pub(super) mod plan;
pub(super) mod status;
mod voters;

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
    /// Show each broker's use of the limits that callers share, and the largest holders
    Limits(limits::Flags),
    /// Spread replicas and leaders evenly over brokers and racks, such as after adding a broker
    Balance(balance::Flags),
    /// Move everything off brokers, alive or dead, and remove them permanently
    Decommission(decommission::Flags),
    /// Show the partitions that move and the brokers that retire; wait for them, cancel moves, or
    /// set their speed
    Moves(moves::Flags),
    /// Show or change the brokers that vote on the metadata
    Voters(voters::Flags),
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
        Command::Limits(flags) => run_interruptible(Effect::Reads, limits::run(flags)),
        Command::Moves(flags) => run_interruptible(flags.effect(), moves::run(flags)),
        Command::Balance(flags) => run_interruptible(Effect::Changes, balance::run(flags)),
        Command::Decommission(flags) => run_interruptible(Effect::Changes, decommission::run(flags)),
        Command::Voters(flags) => run_interruptible(flags.effect(), voters::run(flags)),
        Command::Finalize(flags) => run_interruptible(Effect::Changes, finalize::run(flags)),
    }
}
