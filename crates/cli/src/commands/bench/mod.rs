//! `tidelog bench`: measures a cluster's throughput and latency from a client.

mod consume;
mod figures;
mod latency;
mod payload;
mod produce;
mod progress;
mod topic;

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use tidelog_types::plural;
use tokio_util::sync::CancellationToken;

use super::with_cluster;
use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::OutputFlag;
use crate::{interrupt, logging};

/// `tidelog bench …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Measure produce throughput: send as fast as the cluster accepts, with many records in flight
    Produce(produce::Flags),
    /// Measure consume throughput: read from the beginning as fast as the cluster delivers
    Consume(consume::Flags),
    /// Measure latency at a fixed rate, from each record's scheduled send time (no coordinated
    /// omission) to its acknowledgement
    Latency(latency::Flags),
}

/// The topic and the output format.
#[derive(Debug, Args)]
pub(crate) struct CommonFlags {
    /// Topic name; `produce` and `latency` create the topic if it does not exist
    #[arg(default_value = "bench")]
    topic: String,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Time to wait for pending records after a signal. Short enough to leave time to delete the topic.
const SETTLE: Duration = Duration::from_secs(3);

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    with_cluster(|signalled| async move {
        logging::warn_if_unoptimised();
        match command {
            Command::Produce(flags) => produce::run(flags, &signalled).await,
            Command::Consume(flags) => consume::run(flags, &signalled).await,
            Command::Latency(flags) => latency::run(flags, &signalled).await,
        }
    })
}

/// Prepares a run, unless a signal arrives first.
async fn prepared<T>(signalled: &CancellationToken, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        biased;
        prepared = work => prepared,
        () = signalled.cancelled() => Err(interrupt::ended("nothing was measured")),
    }
}

/// Waits for pending records, for at most [`SETTLE`] after a signal. Returns true if `work`
/// completed.
async fn settled(signalled: &CancellationToken, work: impl Future<Output = ()>) -> bool {
    let too_late = async {
        signalled.cancelled().await;
        tokio::time::sleep(SETTLE).await;
    };
    tokio::select! {
        biased;
        () = work => true,
        () = too_late => false,
    }
}

/// Returns the command's result, after the measurements were printed.
fn ended(signalled: &CancellationToken, failed: u64) -> Result<()> {
    if signalled.is_cancelled() {
        return Err(interrupt::ended(
            "the results cover only the time before the interruption",
        ));
    }
    if failed > 0 {
        return Err(Failure::new(Exit::Failed, format!("{} failed", plural(failed, "record"))).into());
    }
    Ok(())
}
