//! `tidelog transaction`

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde::Serialize;
use tidelog_client::admin::v1::{AbortHangingRequest, HangingTransaction, Transaction};
use tidelog_client::admin::{PartitionIndex, Route, TopicDescription};
use tidelog_client::{Admin, TopicPartition};
use tidelog_toolkit::admin::{AdminExt as _, each_partition};
use tidelog_toolkit::units::duration;
use tidelog_types::plural;

use super::{Effect, run_interruptible};
use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::{self, Columns, OutputFlag, moment, or_dash};
use crate::report;

/// `tidelog transaction …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the transactions that are open or ending
    List(ListFlags),
    /// Show a transactional id, and the partitions of its transaction
    Describe(DescribeFlags),
    /// Abort an open transaction, so that readers can go on
    Abort(AbortFlags),
}

#[derive(Debug, Args)]
struct CommonFlags {
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Flags of `tidelog transaction list`.
#[derive(Debug, Args)]
pub(crate) struct ListFlags {
    /// Also list the ids that have nothing open
    #[arg(long, conflicts_with_all = ["longer_than", "hanging"])]
    all: bool,
    /// List only transactions that began more than this long ago, e.g. 5m
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "hanging")]
    longer_than: Option<Duration>,
    /// List the transactions that are open in a log, although no coordinator will end them
    #[arg(long)]
    hanging: bool,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `tidelog transaction describe`.
#[derive(Debug, Args)]
pub(crate) struct DescribeFlags {
    /// Transactional id
    id: String,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `tidelog transaction abort`.
#[derive(Debug, Args)]
pub(crate) struct AbortFlags {
    /// Transactional id
    #[arg(required_unless_present = "hanging")]
    id: Option<String>,
    /// Abort the hanging transactions of this partition instead, e.g. invoices-3
    #[arg(long, value_name = "TOPIC-PARTITION", value_parser = partition, conflicts_with = "id")]
    hanging: Option<TopicPartition>,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Debug, Serialize)]
struct ShownTransaction<'a> {
    id: &'a str,
    state: &'a str,
    since: Option<i64>,
    timeout_ms: u64,
    producer_id: u64,
    producer_epoch: u32,
    open: Vec<ShownPartition<'a>>,
    owed: Vec<ShownPartition<'a>>,
}

#[derive(Debug, Serialize)]
struct ShownPartition<'a> {
    topic: &'a str,
    partition: u32,
}

#[derive(Debug, Serialize)]
struct ShownHanging<'a> {
    #[serde(flatten)]
    partition: ShownPartition<'a>,
    producer_id: u64,
    first_offset: u64,
    last_timestamp: i64,
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::List(flags) if flags.hanging => {
            run_interruptible(Effect::Reads, list_hanging(&flags.common))
        }
        Command::List(flags) => run_interruptible(Effect::Reads, list(flags)),
        Command::Describe(flags) => run_interruptible(Effect::Reads, describe(flags)),
        Command::Abort(AbortFlags {
            hanging: Some(partition),
            common,
            ..
        }) => run_interruptible(Effect::Changes, abort_hanging(partition, common)),
        Command::Abort(AbortFlags { id, common, .. }) => {
            run_interruptible(Effect::Changes, abort(id.as_deref().unwrap_or_default(), common))
        }
    }
}

fn partition(text: &str) -> Result<TopicPartition, String> {
    let parsed = text.rsplit_once('-').and_then(|(topic, number)| {
        Some(TopicPartition {
            topic: topic.parse().ok()?,
            partition: PartitionIndex(number.parse().ok()?),
        })
    });
    parsed.ok_or_else(|| "expected a topic and a partition, such as invoices-3".to_owned())
}

/// Warns if open transactions hold up the committed readers of these partitions of a topic. A
/// failure to find that out is ignored.
pub(super) async fn warn_of_open(admin: &Admin, topic: &TopicDescription, is_meant: impl Fn(u32) -> bool) {
    let mut held_up = admin.held_up_partitions(topic).await.unwrap_or_default();
    held_up.retain(|partition, _| is_meant(*partition));
    let Some((partition, offset)) = held_up.first_key_value() else {
        return;
    };
    let others = match held_up.len() - 1 {
        0 => String::new(),
        count => format!(", and in {}", plural(count, "other partition")),
    };
    report!(
        "tidelog: an open transaction holds up readers of {}-{partition} at offset {offset}{others}; see \
         `tidelog transaction list`",
        topic.name
    );
}

async fn list(flags: &ListFlags) -> Result<()> {
    let mut listed = flags
        .common
        .connect
        .admin()
        .await?
        .tools()
        .list_transactions(flags.all)
        .await?;
    if let Some(age) = flags.longer_than {
        let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        let before = jiff::Timestamp::now().as_millisecond().saturating_sub(age_ms);
        listed.retain(|one| one.since_ms.is_some_and(|since| since < before));
    }
    let shown: Vec<ShownTransaction<'_>> = listed.iter().map(Into::into).collect();
    output::show(flags.common.output.output, &shown, |_| summaries(&shown))
}

async fn describe(flags: &DescribeFlags) -> Result<()> {
    let described = flags
        .common
        .connect
        .admin()
        .await?
        .tools()
        .describe_transaction(&flags.id)
        .await?;
    let shown = ShownTransaction::from(&described);
    output::show_all(flags.common.output.output, &shown, |_| {
        let mut partitions = Columns::new(&["TOPIC", "PARTITION", "STATE"]);
        for (state, of_state) in [("open", &shown.open), ("marker owed", &shown.owed)] {
            for one in of_state {
                partitions.row([one.topic.to_owned(), one.partition.to_string(), state.to_owned()]);
            }
        }
        let mut tables = vec![summaries(std::slice::from_ref(&shown))];
        tables.extend((shown.open.len() + shown.owed.len() > 0).then_some(partitions));
        tables
    })
}

async fn abort(id: &str, flags: &CommonFlags) -> Result<()> {
    flags.connect.admin().await?.tools().abort_transaction(id).await?;
    let shown = serde_json::json!({ "id": id });
    output::done(
        flags.output.output,
        &shown,
        &format!("aborted the open transaction of {id}"),
    )
}

async fn list_hanging(flags: &CommonFlags) -> Result<()> {
    let found = flags
        .connect
        .admin()
        .await?
        .tools()
        .list_hanging_transactions()
        .await?;
    let shown: Vec<ShownHanging<'_>> = found.iter().map(Into::into).collect();
    output::show(flags.output.output, &shown, |_| {
        let mut columns = Columns::new(&["PARTITION", "PRODUCER", "FIRST-OFFSET", "LAST-WRITE"]);
        for one in &shown {
            columns.row([
                format!("{}-{}", one.partition.topic, one.partition.partition),
                one.producer_id.to_string(),
                one.first_offset.to_string(),
                moment(one.last_timestamp),
            ]);
        }
        columns
    })
}

async fn abort_hanging(partition: &TopicPartition, flags: &CommonFlags) -> Result<()> {
    let request = AbortHangingRequest {
        topic: partition.topic.to_string(),
        partition: partition.partition.0,
    };
    let admin = flags.connect.admin().await?;
    let aborted = admin.call(Route::Any, request).await?.transactions;
    if aborted.is_empty() {
        let text =
            format!("{partition} has no hanging transaction; `tidelog transaction list` shows the open ones");
        return Err(Failure::new(Exit::NotFound, text).into());
    }
    let shown: Vec<ShownHanging<'_>> = aborted.iter().map(Into::into).collect();
    let sentence = format!(
        "aborted {} in {partition}",
        plural(aborted.len(), "hanging transaction")
    );
    output::done(flags.output.output, &shown, &sentence)
}

fn summaries(transactions: &[ShownTransaction<'_>]) -> Columns {
    let mut columns = Columns::new(&["ID", "STATE", "SINCE", "TIMEOUT", "PRODUCER", "PARTITIONS"]);
    for one in transactions {
        columns.row([
            one.id.to_owned(),
            one.state.to_owned(),
            or_dash(one.since.map(moment)),
            format!("{}s", one.timeout_ms as f64 / 1000.0),
            format!("{}/{}", one.producer_id, one.producer_epoch),
            (one.open.len() + one.owed.len()).to_string(),
        ]);
    }
    columns
}

impl<'a> From<&'a Transaction> for ShownTransaction<'a> {
    fn from(described: &'a Transaction) -> Self {
        let producer = described.producer.unwrap_or_default();
        Self {
            id: &described.transactional_id,
            state: &described.state,
            since: described.since_ms,
            timeout_ms: described.timeout_ms,
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            open: each_partition(&described.open).map(Into::into).collect(),
            owed: each_partition(&described.owed).map(Into::into).collect(),
        }
    }
}

impl<'a> From<(&'a str, u32)> for ShownPartition<'a> {
    fn from((topic, partition): (&'a str, u32)) -> Self {
        Self { topic, partition }
    }
}

impl<'a> From<&'a HangingTransaction> for ShownHanging<'a> {
    fn from(hanging: &'a HangingTransaction) -> Self {
        Self {
            partition: (hanging.topic.as_str(), hanging.partition).into(),
            producer_id: hanging.producer.unwrap_or_default().producer_id,
            first_offset: hanging.first_offset,
            last_timestamp: hanging.last_timestamp_ms,
        }
    }
}
