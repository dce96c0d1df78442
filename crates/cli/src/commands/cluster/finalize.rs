//! `tidelog cluster finalize`

use anyhow::Result;
use clap::Args;
use tidelog_cluster::FeatureLevel;
use tidelog_toolkit::admin::AdminExt as _;

use crate::args::ConnectFlags;

/// Flags of `tidelog cluster finalize`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let level = flags.connect.admin().await?.tools().update_features().await?;
    crate::report!("the cluster is at feature level {level}; brokers of older versions cannot join it");
    // An older broker knows no higher level, and so reports success.
    if level < FeatureLevel::NEWEST.0 {
        crate::report!(
            "tidelog: warning: level {} needs this version on every broker; find the older ones with \
             `tidelog cluster status`, upgrade them, and finalize again",
            FeatureLevel::NEWEST
        );
    }
    Ok(())
}
