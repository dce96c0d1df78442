//! `tidelog group reset-offsets`

mod scope;
mod target;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::{Admin, Client, ErrorCode, TopicPartition};
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::reset::{PartitionReset, Positions, Reset, ResetError, SkipLimit, positions};
use tidelog_types::plural;

use scope::Scope;
use target::TargetFlags;

use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::{self, Columns, OutputFlag, or_dash};
use crate::suggest;

/// Length of the longest plan that a dry run prints in its advice.
const MAX_SHOWN_PLAN: usize = 400;

/// Flags of `tidelog group reset-offsets`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Consumer group id; with --topic, the group need not exist yet
    group: String,
    /// Topic to reset, or TOPIC:0,2 for selected partitions; repeatable. By default all partitions
    /// in which the group has a position
    #[arg(long, value_name = "TOPIC[:PARTITIONS]", conflicts_with = "to_plan")]
    topic: Vec<Scope>,
    #[command(flatten)]
    to: TargetFlags,
    /// Apply the new offsets. Without this flag the command only shows them
    #[arg(long)]
    execute: bool,
    /// Allow the reset to skip up to this many unread records, or all. By default it skips none
    #[arg(long, value_name = "N|all")]
    allow_skip: Option<SkipLimit>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct ResetOutput {
    group: String,
    /// False after a dry run.
    executed: bool,
    /// Number of unread records that the group will not get.
    skipped: u64,
    /// The value for `--to-plan`.
    plan: String,
    partitions: Vec<ShownPartition>,
}

#[derive(Debug, Serialize)]
struct ShownPartition {
    topic: String,
    partition: u32,
    /// The previously committed offset.
    before: Option<u64>,
    /// The offset at which the group will resume.
    committed: u64,
    end: u64,
    lag: u64,
    skipped: u64,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let client = flags.connect.client().await?;
    let admin = client.admin().timeout(flags.connect.timeout());
    let members = members(&admin, flags).await?;
    if flags.execute && members > 0 {
        return Err(is_in_use(&flags.group, members).into());
    }
    let positions = positions(&admin, &flags.group).await?;
    let reset = match &flags.to.to_plan {
        Some(plan) => Reset::as_planned(&admin, &positions, plan).await,
        None => {
            let partitions = chosen(&client, flags, &positions).await?;
            Reset::to(&admin, &positions, &partitions, flags.to.target()?).await
        }
    };
    let reset = reset.map_err(|error| match error {
        ResetError::Cluster(error) => anyhow::Error::from(error),
        ResetError::Impossible(text) | ResetError::Outdated(text) => Failure::new(Exit::Failed, text).into(),
    })?;
    if flags.execute {
        let offsets = reset
            .offsets(flags.allow_skip.unwrap_or_default())
            .map_err(|refused| {
                let advice = format!(
                    "to skip them, add --allow-skip {} or --allow-skip all",
                    refused.skipped
                );
                Failure::new(Exit::Failed, format!("{refused}; {advice}"))
            })?;
        admin.tools().commit_offsets_by_id(&flags.group, offsets).await?;
    }
    for note in reset.partitions.values().filter_map(|new| new.note.as_deref()) {
        crate::report!("{note}");
    }
    show(flags, &reset)?;
    if flags.is_of_positions() {
        let partitions: Vec<_> = reset.partitions.keys().cloned().collect();
        report_left_out(&client, flags, &partitions).await?;
    }
    if reset.skipped() > 0 {
        let skips = if flags.execute {
            "has skipped"
        } else {
            "would skip"
        };
        crate::report!("the reset {skips} {}", reset.describe_skipped());
    }
    if !flags.execute {
        report_dry_run(flags, &reset, members);
    }
    Ok(())
}

impl Flags {
    /// True if the group's positions select the partitions.
    fn is_of_positions(&self) -> bool {
        self.topic.is_empty() && self.to.to_plan.is_none()
    }
}

fn report_dry_run(flags: &Flags, reset: &Reset, members: usize) {
    let execute = match reset.skipped() {
        0 => "--execute".to_owned(),
        skipped => format!("--execute --allow-skip {skipped}"),
    };
    let plan = match reset.plan().to_string() {
        plan if plan.len() <= MAX_SHOWN_PLAN => plan,
        _ => "PLAN, with the `plan` of `-o json`".to_owned(),
    };
    crate::report!("dry run: nothing was changed; add {execute} to compute the offsets again and apply them");
    crate::report!("to apply exactly these offsets, use {execute} --to-plan {plan}");
    if members > 0 {
        let members = plural(members, "active member");
        crate::report!("group {} has {members}; stop its consumers first", flags.group);
    }
}

/// Returns the number of members in the group. With named topics, a group that does not exist
/// counts as empty, so that offsets can be set before its first member joins.
async fn members(admin: &Admin, flags: &Flags) -> Result<usize> {
    match admin.tools().describe_group(&flags.group).await {
        Ok(group) => Ok(group.members.len()),
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && !flags.is_of_positions() => Ok(0),
        Err(error) => Err(suggest::group_error(admin, &flags.group, error).await),
    }
}

fn is_in_use(group: &str, members: usize) -> Failure {
    let message = format!(
        "cannot reset offsets: group {group} has {}; stop its consumers first, or wait until their \
         sessions expire",
        plural(members, "active member")
    );
    Failure::new(Exit::Failed, message)
}

async fn chosen(client: &Client, flags: &Flags, positions: &Positions) -> Result<Vec<TopicPartition>> {
    let mut chosen = Vec::new();
    for scope in &flags.topic {
        let there = crate::waiting::for_topic(client, &scope.topic, flags.connect.timeout()).await?;
        chosen.extend(scope.of(there)?);
    }
    if flags.topic.is_empty() {
        chosen.extend(positions.keys().cloned());
    }
    chosen.sort_unstable();
    chosen.dedup();
    if chosen.is_empty() {
        let message = format!(
            "group {} has no committed offsets; specify a topic with --topic",
            flags.group
        );
        return Err(Failure::new(Exit::NotFound, message).into());
    }
    Ok(chosen)
}

/// Warns of the partitions without a committed offset in the topics of `chosen`, which is sorted.
async fn report_left_out(client: &Client, flags: &Flags, chosen: &[TopicPartition]) -> Result<()> {
    for of_topic in chosen.chunk_by(|one, other| one.topic == other.topic) {
        let topic = of_topic[0].topic.as_str();
        let all = crate::waiting::for_topic(client, topic, flags.connect.timeout()).await?;
        if let count @ 1.. = all.len().saturating_sub(of_topic.len()) {
            crate::report!(
                "tidelog: warning: the reset leaves out {} of {topic} without a committed offset; add \
                 `--topic {topic}` to reset all",
                plural(count, "partition")
            );
        }
    }
    Ok(())
}

fn show(flags: &Flags, reset: &Reset) -> Result<()> {
    let partition = |(partition, new): (&TopicPartition, &PartitionReset)| ShownPartition {
        topic: partition.topic.to_string(),
        partition: partition.partition.0,
        before: new.known.committed,
        committed: new.offset,
        end: new.known.end,
        lag: new.lag(),
        skipped: new.skipped_count(),
    };
    let shown = ResetOutput {
        group: flags.group.clone(),
        executed: flags.execute,
        skipped: reset.skipped(),
        plan: reset.plan().to_string(),
        partitions: reset.partitions.iter().map(partition).collect(),
    };
    output::show(flags.output.output, &shown, |_| columns(&shown))
}

fn columns(shown: &ResetOutput) -> Columns {
    let new = if shown.executed {
        "COMMITTED"
    } else {
        "WOULD-COMMIT"
    };
    let mut columns = Columns::new(&["TOPIC", "PARTITION", "BEFORE", new, "END", "LAG", "SKIPPED"]);
    for partition in &shown.partitions {
        columns.row([
            partition.topic.clone(),
            partition.partition.to_string(),
            or_dash(partition.before),
            partition.committed.to_string(),
            partition.end.to_string(),
            partition.lag.to_string(),
            partition.skipped.to_string(),
        ]);
    }
    columns
}
