//! `tidelog cluster moves`

use std::time::Duration;

use anyhow::Result;
use bytesize::ByteSize;
use clap::Args;
use indicatif::BinaryBytes;
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_toolkit::admin::{AdminExt as _, cancellation};
use tidelog_toolkit::moves::{RetiringBroker, Survey, Transfer, TransferState, cancel_all, time_to_copy};
use tidelog_toolkit::units::{duration, exact_duration, rough_duration};
use tidelog_types::plural;
use tokio::time::{Instant, sleep, timeout};

use crate::args::ConnectFlags;
use crate::commands::Effect;
use crate::exit::{Exit, Failure};
use crate::output::{self, Columns, OutputFlag, OutputFormat, or_dash};
use crate::staleness::refuse_stale;
use crate::suggest;

/// Time between two looks at the brokers.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time between two lines of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The value of a `--wait` without a duration.
const UNLIMITED: &str = "unlimited";

/// Printed after the voters have changed.
pub(super) const LIST_VOTERS: &str =
    "the voters have changed; list them in each broker's --cluster before its next start";

/// Flags of `tidelog cluster moves`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Wait until no partition moves, no broker retires, and the voters have changed; with a
    /// duration such as 10m, fail after that time
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = UNLIMITED, value_parser = time_limit)]
    wait: Option<Duration>,
    /// Set the bytes per second that each broker may copy, such as 20MiB, or `default` for 64MiB
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    rate: Option<Rate>,
    /// Return the moving partitions to where they were: those of one topic, or all
    #[arg(long, value_name = "TOPIC", num_args = 0..=1, default_missing_value = "")]
    cancel: Option<String>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Bytes per second. `None` is the default.
#[derive(Debug, Clone, Copy)]
struct Rate(Option<u64>);

fn rate(text: &str) -> Result<Rate, String> {
    match text.strip_suffix("/s").unwrap_or(text).parse::<ByteSize>() {
        _ if text == "default" => Ok(Rate(None)),
        Ok(size) if size.as_u64() > 0 => Ok(Rate(Some(size.as_u64()))),
        _ => Err("give a size above 0 such as 20MiB, or `default`".to_owned()),
    }
}

fn time_limit(text: &str) -> Result<Duration, String> {
    if text == UNLIMITED {
        Ok(Duration::MAX)
    } else {
        duration(text)
    }
}

impl Flags {
    pub(super) const fn effect(&self) -> Effect {
        if self.rate.is_some() || self.cancel.is_some() {
            Effect::Changes
        } else {
            Effect::Reads
        }
    }
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct MovesOutput {
    bytes_per_second: u64,
    transfers: Vec<Transfer>,
    retiring: Vec<RetiringBroker>,
    /// Describes a running change of the voters.
    voter_change: Option<String>,
}

impl MovesOutput {
    fn of(survey: &Survey, earlier: Option<&Survey>) -> Self {
        Self {
            retiring: survey.retiring(),
            voter_change: survey.voter_change(),
            bytes_per_second: survey.newest.bytes_per_second,
            transfers: survey.transfers(earlier),
        }
    }

    fn summary(&self) -> String {
        let rate = BinaryBytes(self.bytes_per_second);
        if self.transfers.is_empty() {
            return format!("no partition is moving; the rate is {rate}/s");
        }
        let copies = self
            .transfers
            .iter()
            .filter_map(|one| Some((one.to?, one.left_bytes())));
        let time = time_to_copy(copies.clone(), self.bytes_per_second).max(INTERVAL);
        format!(
            "{} to move: {} left, about {} at {rate}/s",
            plural(self.transfers.len(), "replica"),
            BinaryBytes(copies.map(|(_, bytes)| bytes).sum()),
            rough_duration(time.as_millis().try_into().unwrap_or(i64::MAX))
        )
    }

    fn columns(&self) -> Columns {
        let mut columns = Columns::new(&["PARTITION", "FROM", "TO", "COPIED", "SIZE", "STATE"]);
        for one in &self.transfers {
            columns.row([
                format!("{}-{}", one.topic, one.partition),
                or_dash(one.from),
                or_dash(one.to),
                or_dash(one.copied_bytes.map(BinaryBytes)),
                or_dash(one.size_bytes.map(BinaryBytes)),
                one.description.clone(),
            ]);
        }
        columns
    }
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    if let Some(Rate(bytes_per_second)) = flags.rate {
        admin.tools().set_move_rate(bytes_per_second).await?;
    }
    if let Some(topic) = &flags.cancel {
        cancel(&admin, Some(topic.as_str()).filter(|topic| !topic.is_empty())).await?;
    }
    let first = survey(&admin).await?;
    let mut shown = MovesOutput::of(&first, None);
    if let Some(limit) = flags.wait {
        let Ok(ended) = timeout(limit, wait(&admin, first, &shown)).await else {
            let text = format!(
                "the cluster is still changing after {}; the changes continue, and `tidelog cluster moves` shows them",
                exact_duration(limit.as_millis())
            );
            return Err(Failure::new(Exit::Unreachable, text).into());
        };
        shown = ended?;
    } else if shown
        .transfers
        .iter()
        .any(|one| one.state == TransferState::Copying)
    {
        sleep(INTERVAL).await;
        shown = MovesOutput::of(&survey(&admin).await?, Some(&first));
    }
    if flags.output.output == OutputFormat::Json {
        return output::json_line(&shown);
    }
    if !shown.transfers.is_empty() {
        shown.columns().print()?;
    }
    crate::report!("{}", shown.summary());
    for line in shown
        .retiring
        .iter()
        .map(|one| &one.description)
        .chain(&shown.voter_change)
    {
        crate::report!("{line}");
    }
    Ok(())
}

pub(super) async fn survey(admin: &Admin) -> Result<Survey> {
    let survey = Survey::take(admin, true).await?;
    crate::waiting::answered();
    refuse_stale(survey.newest.answered_by.as_ref())?;
    Ok(survey)
}

async fn cancel(admin: &Admin, topic: Option<&str>) -> Result<()> {
    if let Some(topic) = topic
        && let Err(error) = admin.describe_topic(topic).await
    {
        return Err(suggest::topic_error(admin, topic, error).await);
    }
    let moving = survey(admin).await?.newest.placements.into_iter();
    let chosen = moving.filter(|one| topic.is_none_or(|topic| one.topic == topic));
    let moves: Vec<_> = chosen.map(|one| cancellation(one.topic, one.partition)).collect();
    crate::report!("cancelled {}", plural(cancel_all(admin, &moves).await?, "move"));
    Ok(())
}

/// Returns once nothing changes by itself any more. Fails if a broker cannot retire then.
async fn wait(admin: &Admin, first: Survey, before: &MovesOutput) -> Result<MovesOutput> {
    let last = follow(admin, first, |now, earlier| {
        progress(MovesOutput::of(now, Some(earlier)))
    })
    .await?;
    let is_gone = |one: &&RetiringBroker| {
        last.newest
            .brokers
            .iter()
            .all(|known| known.broker_id != one.broker)
    };
    for one in before.retiring.iter().filter(is_gone) {
        crate::report!("broker {} is removed; delete its data directory", one.broker);
    }
    let shown = MovesOutput::of(&last, None);
    match shown.retiring.first() {
        Some(stuck) => Err(Failure::new(Exit::Failed, &stuck.description).into()),
        None => Ok(shown),
    }
}

/// Surveys the cluster until `progress`, given a survey and the one before it, has nothing to
/// report. It outlasts elections and restarts of brokers.
pub(super) async fn follow(
    admin: &Admin,
    mut last: Survey,
    progress: impl Fn(&Survey, &Survey) -> Option<String>,
) -> Result<Survey> {
    let (mut line, mut report_at) = (progress(&last, &last), Instant::now());
    while let Some(text) = &line {
        if report_at <= Instant::now() {
            crate::report!("{text}");
            report_at = Instant::now() + REPORT_INTERVAL;
        }
        sleep(INTERVAL / 2).await;
        match survey(admin).await {
            // The brokers with newer metadata may have just died.
            Ok(now) if now.newest.metadata_index < last.newest.metadata_index => {}
            Ok(now) => (line, last) = (progress(&now, &last), now),
            Err(error) if error.downcast_ref().is_some_and(tidelog_client::Error::is_denied) => {
                return Err(error);
            }
            Err(error) => line = Some(format!("tidelog: warning: {error}")),
        }
    }
    Ok(last)
}

/// Describes what is running, with the first transfer that needs an operator.
fn progress(shown: MovesOutput) -> Option<String> {
    let is_stuck = |one: &&Transfer| !matches!(one.state, TransferState::Copying | TransferState::Queued);
    if let Some(one) = shown.transfers.iter().find(is_stuck) {
        return Some(format!(
            "{}; {}-{} {}",
            shown.summary(),
            one.topic,
            one.partition,
            one.description
        ));
    }
    if !shown.transfers.is_empty() {
        return Some(shown.summary());
    }
    let running = shown.retiring.into_iter().find(|one| !one.needs_operator);
    shown.voter_change.or(running.map(|one| one.description))
}
