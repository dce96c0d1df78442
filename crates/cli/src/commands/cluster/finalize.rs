//! `tidelog cluster finalize`

use anyhow::Result;
use clap::Args;

use crate::args::ConnectFlags;

/// Flags of `tidelog cluster finalize`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let level = flags.connect.admin().await?.update_features().await?;
    crate::report!("the cluster is at feature level {level}; brokers of older versions cannot join it");
    Ok(())
}
