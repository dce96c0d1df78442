//! `tidelog topic add-partitions`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::admin::NewPartitions;
use tidelog_toolkit::reordering;

use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::{self, OutputFlag};
use crate::suggest;

/// Flags of `tidelog topic add-partitions`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Topic name
    name: String,
    /// The new total number of partitions; must be higher than the current one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    to: u32,
    /// Allow this although keys move to other partitions: a queue or a lagging group then loses
    /// their order, a compacted topic keeps their old values, and their message ids are forgotten
    #[arg(long)]
    force: bool,
    /// Validate the request without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct AddPartitionsOutput<'a> {
    name: &'a str,
    partitions: u32,
    /// False after a dry run.
    added: bool,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let (name, partitions) = (flags.name.as_str(), flags.to);
    let new = NewPartitions::increase_to(partitions).force(flags.force);
    let add = async |new: NewPartitions| match admin.add_partitions(name, new).await {
        Ok(()) => Ok(()),
        Err(error) => Err(suggest::topic_error(&admin, name, error).await),
    };
    add(new.validate_only(true)).await?;
    match reordering::find(&admin, &name.parse()?).await {
        None => {}
        Some(reordering) if flags.force => crate::report!("tidelog: warning: {reordering}"),
        Some(reordering) => {
            let text = format!("{reordering}; stop the producers until no group lags, or add --force");
            return Err(Failure::new(Exit::Failed, text).into());
        }
    }
    if !flags.dry_run {
        add(new).await?;
    }
    let shown = AddPartitionsOutput {
        name,
        partitions,
        added: !flags.dry_run,
    };
    let has = if flags.dry_run { "would have" } else { "has" };
    let sentence = format!(
        "topic {name} {has} {partitions} partitions; existing keys may now map to different partitions"
    );
    output::done(flags.output.output, &shown, &sentence)
}
