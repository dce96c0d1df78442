//! `tidelog queue alter`

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_toolkit::admin::AdminExt as _;

use super::name::QueueName;
use super::options::OptionFlags;
use crate::args::ConnectFlags;
use crate::exit::Failure;
use crate::output::{self, OutputFlag};
use crate::suggest::for_queue;

/// Flags of `tidelog queue alter`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    queue: QueueName,
    #[command(flatten)]
    options: OptionFlags<false>,
    /// A config to reset to its default, as `tidelog queue describe -o wide` names it; repeatable
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct AlterOutput<'a> {
    name: &'a str,
    altered: bool,
    set: BTreeMap<String, String>,
    deleted: &'a [String],
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (name, options) = (&*flags.queue, flags.queue.vhost.options(&flags.options.0));
    let set = options.to_configs().map_err(Failure::usage)?;
    if set.is_empty() && flags.delete_config.is_empty() {
        return Err(Failure::usage(
            "the command specifies nothing to change; pass a setting, such as --attempts 10",
        )
        .into());
    }
    let change = options.change(&flags.delete_config).map_err(Failure::usage)?;
    let admin = flags.connect.admin().await?;
    for_queue(&admin, name, admin.tools().alter_queue(name, change).await).await?;
    let shown = AlterOutput {
        name,
        altered: true,
        set,
        deleted: &flags.delete_config,
    };
    output::done(flags.output.output, &shown, &format!("queue {name} altered"))
}
