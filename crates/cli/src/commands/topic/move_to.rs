//! `tidelog topic move`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::ErrorCode;
use tidelog_toolkit::admin::{AdminExt as _, move_to};
use tidelog_types::plural;

use crate::args::ConnectFlags;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::output::{self, OutputFlag, join};
use crate::suggest;

/// Flags of `tidelog topic move`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Topic name
    name: String,
    /// The partition to move
    #[arg(short, long, value_name = "N")]
    partition: u32,
    /// The brokers that shall hold it, the preferred leader first
    #[arg(long, value_name = "ID,ID,…", value_delimiter = ',', required = true)]
    to: Vec<u32>,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct MoveOutput<'a> {
    topic: &'a str,
    partition: u32,
    replicas: &'a [u32],
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (admin, name, partition) = (flags.connect.admin().await?, &flags.name, flags.partition);
    // The move itself reports a topic or a partition that does not exist.
    if let Ok(topic) = admin.describe_topic(name).await
        && let Some(now) = topic.partitions.get(partition as usize)
        && flags.to.len() < now.replicas.len()
    {
        crate::report!(
            "tidelog: warning: {name}-{partition} has {} and would keep only {}; --to lists all brokers that \
             shall hold it",
            plural(now.replicas.len(), "replica"),
            flags.to.len()
        );
        confirm::ask(flags.confirm, "Delete the other replicas?")?;
    }
    let moves = [move_to(name, partition, flags.to.as_slice())];
    if let Some(Err(error)) = admin.tools().move_partitions(&moves).await?.pop() {
        // The code also stands for a partition that an existing topic lacks.
        if error.code() == Some(ErrorCode::UnknownTopicOrPartition)
            && admin.describe_topic(name).await.is_err()
        {
            return Err(suggest::topic_error(&admin, name, error).await);
        }
        return Err(error.into());
    }
    let shown = MoveOutput {
        topic: name,
        partition,
        replicas: &flags.to,
    };
    let brokers = if flags.to.len() == 1 { "broker" } else { "brokers" };
    let sentence = format!(
        "{name}-{partition} is moving to {brokers} {}; see `tidelog cluster moves`",
        join(&flags.to)
    );
    output::done(flags.output.output, &shown, &sentence)
}
