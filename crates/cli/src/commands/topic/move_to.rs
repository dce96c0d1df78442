//! `tidelog topic move`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::{ErrorCode, PartitionMove};

use crate::args::ConnectFlags;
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
    let moves = [PartitionMove::to(name, partition, flags.to.as_slice())];
    if let Some(Err(error)) = admin.move_partitions(&moves).await?.pop() {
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
