//! `tidelog bucket claim`.

use anyhow::Result;
use clap::Args;
use tidelog_toolkit::admin::AdminExt as _;

use crate::args::ConnectFlags;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::commands::{Effect, run_interruptible};
use crate::output::{self, OutputFlag};

#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

pub(super) fn run(flags: &Flags) -> Result<()> {
    confirm::ask(
        flags.confirm,
        "Claim the bucket? A copy or a successor of this cluster stops. Its restore points stay for bucket.history.",
    )?;
    run_interruptible(Effect::Changes, async {
        let claimed = flags.connect.admin().await?.tools().claim_bucket().await?;
        let sentence = if claimed {
            "claimed the bucket; uploads go on after the next restore point"
        } else {
            "the cluster has not stopped, so nothing was changed"
        };
        output::done(
            flags.output.output,
            &serde_json::json!({"claimed": claimed}),
            sentence,
        )
    })
}
