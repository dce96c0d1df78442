//! `tidelog completions SHELL`, and the completion requests from the script that it prints.
//!
//! The script calls this program with the words typed so far, and with [`VARIABLE`] set.
//! `args/names.rs` lists the arguments that complete with names from the cluster.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use clap_complete::env::Shells;
use clap_complete::{CompleteEnv, Shell};

use crate::args::command;
use crate::output;

/// The environment variable that marks a completion request. Its value names the shell.
const VARIABLE: &str = "TIDELOG_COMPLETE";
/// Flags of `tidelog completions`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Shell to generate completions for
    #[arg(value_enum)]
    shell: Shell,
}

/// Prints the script.
pub(crate) fn run(flags: &Flags) -> Result<()> {
    let shells = Shells::builtins();
    let shell = shells
        .completer(&flags.shell.to_string())
        .context("completions are not available for this shell")?;
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "tidelog", "tidelog", &program(), &mut script)?;
    output::print(&script)
}

/// Returns the command that the completion script uses to run this program. This is the full path
/// if the program was invoked by a path, and otherwise just `tidelog`.
fn program() -> String {
    let called = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    match std::env::current_exe() {
        Ok(path) if called.components().count() > 1 => path.display().to_string(),
        _ => "tidelog".to_owned(),
    }
}

/// Handles a completion request from a shell. Returns false if the program was not started for
/// completion.
pub(crate) fn try_complete() -> bool {
    if std::env::var_os(VARIABLE).is_none() {
        return false;
    }
    let completer = CompleteEnv::with_factory(command).var(VARIABLE);
    // Treat a failure as an empty completion. An error message would disturb the user at the
    // prompt.
    completer.try_complete(std::env::args_os(), None).unwrap_or(true)
}
