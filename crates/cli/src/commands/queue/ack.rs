//! `tidelog queue ack`

use std::collections::HashMap;
use std::time::Duration;

use anyhow::Result;
use clap::{ArgGroup, Args};
use tidelog_client::queue::{Acknowledgement, Outcome};
use tidelog_toolkit::units::duration;

use crate::args::ConnectFlags;
use crate::commands::each::Each;
use crate::exit::Failure;
use crate::output::OutputFlag;

/// Flags of `tidelog queue ack`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("outcome"))]
pub(crate) struct Flags {
    /// Receipts from `tidelog queue receive`
    #[arg(required = true)]
    receipts: Vec<String>,
    /// Finish the records; this is the default
    #[arg(long, group = "outcome")]
    accept: bool,
    /// Have the records delivered again; after its last delivery a record is dead instead
    #[arg(long, group = "outcome")]
    release: bool,
    /// Make the records dead letters
    #[arg(long, group = "outcome")]
    reject: bool,
    /// Begin new locks of this length, up to 12h
    #[arg(long, group = "outcome", value_name = "DURATION", value_parser = duration)]
    renew: Option<Duration>,
    /// Give the records back without counting this delivery
    #[arg(long, group = "outcome")]
    unused: bool,
    /// With --release: time until the next delivery, up to 14d; by default the queue's back-off
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    delay: Option<Duration>,
    /// With --release or --reject: the reason, which a dead letter keeps
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (outcome, done) = outcome(flags)?;
    let acknowledgement = |receipt: &String| Acknowledgement {
        receipt: receipt.clone(),
        outcome: outcome.clone(),
    };
    let all: Vec<_> = flags.receipts.iter().map(acknowledgement).collect();
    let results = flags.connect.admin().await?.acknowledge(None, &all).await?;
    let results: HashMap<&str, _> = flags.receipts.iter().map(String::as_str).zip(results).collect();
    let result_of = async |receipt: &str| Ok(results[receipt].clone().map(|()| None)?);
    Each::new("message", done, flags.output.output)
        .run(&flags.receipts, result_of)
        .await
}

/// Returns the outcome, and the word that reports it.
fn outcome(flags: &Flags) -> Result<(Outcome, &'static str), Failure> {
    if flags.delay.is_some() && !flags.release {
        return Err(Failure::usage(
            "--delay applies only when you release a message; add --release",
        ));
    }
    if flags.reason.is_some() && !flags.release && !flags.reject {
        return Err(Failure::usage(
            "--reason applies only when you release or reject a message; add --release or --reject",
        ));
    }
    let (delay, reason) = (flags.delay, flags.reason.clone().unwrap_or_default());
    Ok(match flags.renew {
        Some(lock) => (Outcome::Renew { lock: Some(lock) }, "renewed"),
        None if flags.release => (Outcome::Release { delay, reason }, "released"),
        None if flags.reject => (Outcome::Reject { reason }, "rejected"),
        None if flags.unused => (Outcome::Unused, "given back"),
        None => (Outcome::Accept, "accepted"),
    })
}
