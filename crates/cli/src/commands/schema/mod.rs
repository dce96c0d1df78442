//! `tidelog schema`

mod entries;
mod files;
mod merging;
mod naming;
mod register;
mod registry;
mod settings;
mod transfer;
mod versions;

use anyhow::Result;
use clap::{Args, Subcommand};
use tidelog_broker_server::Compiler;

pub(super) use self::registry::{Registry, skip_ids};
use super::{Effect, run_interruptible};
use crate::args::ConnectFlags;
use crate::output::OutputFlag;

/// The only argument of the child process in which a broker compiles a Protobuf schema.
pub(crate) const COMPILER_ARGUMENT: &str = "--compile-schema";

/// `tidelog schema …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a schema to a subject, after the files that it imports
    Register(register::Flags),
    /// Fail if registering a schema would fail, and change nothing
    Check(register::Flags),
    /// List subjects and their versions
    List(versions::ListFlags),
    /// Print a schema
    #[command(visible_alias = "describe")]
    Show(versions::ShowFlags),
    /// Delete a subject, or one of its versions
    Delete(versions::DeleteFlags),
    /// Show or set the compatibility level and the mode
    Config(settings::Flags),
    /// Print all schemas and settings as JSON
    Export(transfer::ExportFlags),
    /// Add the schemas of an export or of another registry, with their ids
    Import(transfer::ImportFlags),
}

#[derive(Debug, Args)]
struct CommonFlags {
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Register(flags) => run_interruptible(Effect::Changes, register::register(flags)),
        Command::Check(flags) => run_interruptible(Effect::Reads, register::check(flags)),
        Command::List(flags) => run_interruptible(Effect::Reads, versions::list(flags)),
        Command::Show(flags) => run_interruptible(Effect::Reads, versions::show(flags)),
        Command::Delete(flags) => run_interruptible(Effect::Changes, versions::delete(flags)),
        Command::Config(flags) => run_interruptible(flags.effect(), settings::run(flags)),
        Command::Export(flags) => run_interruptible(Effect::Reads, transfer::export(flags)),
        Command::Import(flags) => {
            let entries = transfer::read(flags)?;
            run_interruptible(Effect::Changes, transfer::import(flags, entries))
        }
    }
}

/// Returns this very program as the compiler, even after an upgrade has replaced its file.
pub(super) fn compiler() -> Compiler {
    Compiler::Child {
        program: "/proc/self/exe".into(),
        argument: COMPILER_ARGUMENT,
    }
}
