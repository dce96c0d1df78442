//! `tidelog queue free-locks`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::plural;

use super::name::QueueName;
use crate::args::ConnectFlags;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::output::{self, OutputFlag};
use crate::suggest::for_queue;

/// Flags of `tidelog queue free-locks`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    queue: QueueName,
    /// The worker, as `tidelog queue describe` lists it; - for those without a name
    worker: String,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct FreeOutput<'a> {
    name: &'a str,
    worker: &'a str,
    /// Messages that the worker held.
    freed: u64,
}

/// Prompts for confirmation on a terminal.
pub(super) fn confirm(flags: &Flags) -> Result<()> {
    let question = format!(
        "Release the messages that worker {:?} holds in queue {}, although it may still work on them? \
         A message on its last attempt is then dead.",
        flags.worker, flags.queue
    );
    confirm::ask(flags.confirm, &question)
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (admin, name) = (flags.connect.admin().await?, &*flags.queue);
    let worker = flags.worker.as_str();
    let mut freed = for_queue(&admin, name, admin.tools().free_locks(name, worker).await).await?;
    // A description shows both this name and a missing one as a dash.
    if worker == "-" {
        freed += admin.tools().free_locks(name, "").await?;
    }
    let sentence = if freed == 0 {
        format!(
            "worker {worker:?} holds no message of queue {name}; `tidelog queue describe` lists the workers. \
             Locks from before a restart or change of the coordinator have no name, and belong to worker -"
        )
    } else {
        format!(
            "{} of queue {name} released; a message that was on its last attempt is now dead",
            plural(freed, "message")
        )
    };
    output::done(
        flags.output.output,
        &FreeOutput { name, worker, freed },
        &sentence,
    )
}
