//! `tidelog queue redrive`

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_client::admin::v1;
use tidelog_client::admin::v1::{ParkingQueue, RecordPosition, RedriveResponse};
use tidelog_toolkit::admin::{AdminExt as _, DeadLetters};
use tidelog_toolkit::queue::record_position;
use tidelog_types::plural;
use tokio::time::Instant;

use super::name::QueueName;
use super::parking::FromFlag;
use crate::args::ConnectFlags;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::exit::{Exit, Failure};
use crate::output::{self, OutputFlag};
use crate::suggest::for_queue;
use crate::{report, waiting};

/// Flags of `tidelog queue redrive`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    queue: QueueName,
    /// Only these records, as `tidelog queue dead-letters` lists them; by default all
    #[arg(value_parser = record_position)]
    records: Vec<RecordPosition>,
    /// Only the dead letters whose reason contains this text, in the same case
    #[arg(long, value_name = "TEXT", conflicts_with = "records", value_parser = NonEmptyStringValueParser::new())]
    reason: Option<String>,
    #[command(flatten)]
    from: FromFlag,
    /// Discard the dead letters instead
    #[arg(long, conflicts_with = "republish")]
    discard: bool,
    /// If an original record is deleted, or its letter went through an exchange, produce the letter
    /// to the original's topic even if other readers see it; never on a compacted topic
    #[arg(long)]
    republish: bool,
    /// Count the dead letters, without changing anything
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
struct RedriveOutput<'a> {
    name: &'a str,
    dry_run: bool,
    /// The parking queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<&'a str>,
    /// Dead letters that were redriven or discarded, or would be.
    changed: u64,
    /// Dead letters that stay, because their originals are deleted or purged.
    gone: u64,
    /// Dead letters that stay, because a worker holds them or has delayed them.
    held: u64,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (admin, name) = (flags.connect.admin().await?, &*flags.queue);
    let (verb, done) = if flags.discard {
        ("Discard", "discarded")
    } else {
        ("Redrive", "redriven")
    };
    // A queue with workers may be no parking place, and a bare position names no queue.
    let is_obvious = |only: &ParkingQueue| {
        !flags.discard && only.worker_count == 0 && flags.records.iter().all(|one| !one.topic.is_empty())
    };
    let place = flags.from.place(&admin, &flags.queue, is_obvious).await;
    let from = place.parking.as_deref();
    let letters = admin
        .tools()
        .dead_letters(name)
        .parked_in(from)
        .with_reason(flags.reason.as_deref());
    let whence = from.map_or_else(String::new, |from| format!(" from queue {from}"));
    if !flags.dry_run && confirm::would_ask(flags.confirm) {
        let planned = steps(&admin, letters, flags, true, "counted").await?.changed;
        if planned > 0 {
            let question = format!(
                "{verb} {} of queue {name}{whence}?",
                plural(planned, "dead letter")
            );
            confirm::ask(flags.confirm, &question)?;
        }
    }
    let progress_word = if flags.dry_run { "counted" } else { done };
    let counts = steps(&admin, letters, flags, flags.dry_run, progress_word).await?;
    let RedriveResponse {
        changed, gone, held, ..
    } = counts;
    let number = plural(changed, "dead letter");
    let sentence = if flags.dry_run {
        format!("{number} of queue {name} would be {done}{whence} (dry run)")
    } else {
        format!("{number} of queue {name} {done}{whence}")
    };
    let shown = RedriveOutput {
        name,
        dry_run: flags.dry_run,
        from,
        changed,
        gone,
        held,
    };
    output::done(flags.output.output, &shown, &sentence)?;
    place.report_rest(name);
    let why_gone = if from.is_some() {
        "they do not fit the queue's topic or filter; raise its max.message.bytes, or use --discard"
    } else if gone > 0 && !flags.republish && would_republish(letters, flags, gone).await {
        "the original records are deleted or purged; use --discard, or --republish to give copies to \
         every reader of the topic"
    } else {
        "the original records are gone, and their copies cannot be published: they would replace newer \
         values on a compacted topic, have no content, or do not fit the topic or the queue's filter. If one \
         of the queue's topics is deleted, restore it. Otherwise use --discard"
    };
    report_left(flags, counts, why_gone, done)
}

/// Fails if letters stay that the command was asked to change.
fn report_left(flags: &Flags, counts: RedriveResponse, why_gone: &str, done: &str) -> Result<()> {
    let RedriveResponse {
        changed, gone, held, ..
    } = counts;
    let named: BTreeSet<_> = flags.records.iter().map(ToString::to_string).collect();
    let reasons = [
        (gone, why_gone),
        (
            held,
            "a worker of the dead-letter queue holds them or has delayed them, or an interrupted redrive \
             holds them for up to a minute; try again later. With order per key, first redrive or discard the \
             older dead letters of their keys, also those of other queues",
        ),
        (
            (named.len() as u64).saturating_sub(changed + gone + held),
            "the queue has none at the given position; `tidelog queue dead-letters` lists its dead letters",
        ),
    ];
    let reasons = reasons.iter().filter(|(count, _)| *count > 0);
    let mut texts: Vec<_> = reasons
        .map(|(count, why)| {
            format!(
                "{} cannot be {done}, because {why}",
                plural(*count, "dead letter")
            )
        })
        .collect();
    let error = texts.pop_if(|_| !flags.dry_run);
    for text in texts {
        report!("tidelog: warning: {text}");
    }
    error.map_or(Ok(()), |text| Err(Failure::new(Exit::Failed, text).into()))
}

/// False if `--republish` is known to help none of the dead letters whose originals are gone.
async fn would_republish(letters: DeadLetters<'_>, flags: &Flags, gone: u64) -> bool {
    let redrive = v1::RedriveRequest {
        only: flags.records.clone(),
        republish: true,
        preview: true,
        ..Default::default()
    };
    let counts = letters.redrive(&redrive, |_| ()).await;
    counts.ok().is_none_or(|counts| counts.gone < gone)
}

/// Does all steps, and reports their progress once a second.
async fn steps(
    admin: &Admin,
    letters: DeadLetters<'_>,
    flags: &Flags,
    preview: bool,
    done: &str,
) -> Result<RedriveResponse> {
    let redrive = v1::RedriveRequest {
        only: flags.records.clone(),
        discard: flags.discard,
        republish: flags.republish,
        preview,
        ..Default::default()
    };
    let mut reported = Instant::now();
    let progress = |so_far: &RedriveResponse| {
        waiting::answered();
        if reported.elapsed() >= waiting::NOTICE_DELAY {
            reported = Instant::now();
            report!("tidelog: {} {done} so far", plural(so_far.changed, "dead letter"));
        }
    };
    for_queue(admin, &flags.queue, letters.redrive(&redrive, progress).await).await
}
