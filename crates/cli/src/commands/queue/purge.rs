//! `tidelog queue purge`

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

/// Flags of `tidelog queue purge`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    queue: QueueName,
    /// Count the records, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct PurgeOutput<'a> {
    name: &'a str,
    dry_run: bool,
    /// Records that were unfinished, dead ones in the queue included.
    purged: u64,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (admin, name) = (flags.connect.admin().await?, &*flags.queue);
    let preview = async || for_queue(&admin, name, admin.tools().preview_purge(name).await).await;
    let (purged, done) = if flags.dry_run {
        (preview().await?, "would be purged (dry run)")
    } else {
        if confirm::would_ask(flags.confirm) {
            let records = plural(preview().await?, "record");
            let question = format!("Purge queue {name}, so that its {records} will never be delivered?");
            confirm::ask(flags.confirm, &question)?;
        }
        (
            for_queue(&admin, name, admin.tools().purge_queue(name).await).await?,
            "purged",
        )
    };
    let shown = PurgeOutput {
        name,
        dry_run: flags.dry_run,
        purged,
    };
    let sentence = format!("{} of queue {name} {done}", plural(purged, "record"));
    output::done(flags.output.output, &shown, &sentence)
}
