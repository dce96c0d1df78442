//! `tidelog group delete`

use anyhow::Result;
use clap::Args;
use tidelog_client::Admin;

use crate::commands::delete::DeleteFlags;
use crate::commands::each::Undo;
use crate::suggest;

/// Flags of `tidelog group delete`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Groups to delete
    #[arg(required = true)]
    groups: Vec<String>,
    #[command(flatten)]
    delete: DeleteFlags,
}

/// Prompts for confirmation on a terminal.
pub(super) fn confirm(flags: &Flags) -> Result<()> {
    flags.delete.confirm("group", &flags.groups, "its offsets")
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    flags.delete.run("group", &flags.groups, delete).await
}

async fn delete(admin: &Admin, group: &str) -> Result<Option<Undo>> {
    match admin.delete_group(group).await {
        Ok(()) => Ok(None),
        Err(error) => Err(suggest::group_error(admin, group, error).await),
    }
}
