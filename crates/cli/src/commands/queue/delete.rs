//! `tidelog queue delete`

use anyhow::Result;
use clap::Args;
use tidelog_client::Admin;

use crate::commands::delete::DeleteFlags;
use crate::commands::each::Undo;
use crate::suggest::for_queue;

/// Flags of `tidelog queue delete`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Queues to delete
    #[arg(required = true)]
    queues: Vec<String>,
    #[command(flatten)]
    delete: DeleteFlags,
}

/// Prompts for confirmation on a terminal.
pub(super) fn confirm(flags: &Flags) -> Result<()> {
    flags
        .delete
        .confirm("queue", &flags.queues, "forget which records are unfinished")
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    flags.delete.run("queue", &flags.queues, delete).await
}

async fn delete(admin: &Admin, queue: &str) -> Result<Option<Undo>> {
    for_queue(admin, queue, admin.delete_queue(queue).await).await?;
    Ok(None)
}
