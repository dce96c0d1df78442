//! `tidelog topic trim`

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::Result;
use clap::Args;
use indicatif::BinaryBytes;
use serde::Serialize;
use tidelog_client::admin::{PartitionOffset, TopicDescription};
use tidelog_client::{Admin, OffsetAt, TopicPartition};
use tidelog_types::plural;

use crate::args::{ConnectFlags, MOMENT_SYNTAX, looks_like_moment, moment};
use crate::commands::confirm::{self, ConfirmFlag};
use crate::exit::{Exit, Failure};
use crate::output::{self, Columns, OutputFlag, or_dash};

/// Flags of `tidelog topic trim`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Topic name
    name: String,
    /// First record to keep: an offset, a time such as @2026-11-30 or -7d, or `end` to delete all
    /// records
    #[arg(long, value_name = "OFFSET|MOMENT|end", allow_hyphen_values = true)]
    to: To,
    /// Trim only this partition; repeatable. By default all partitions
    #[arg(short, long, value_name = "N")]
    partition: Vec<u32>,
    /// Show what would be deleted, without deleting it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The first record to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum To {
    Offset(u64),
    /// A time in milliseconds since 1970.
    Timestamp(i64),
    End,
}

impl FromStr for To {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "end" | "latest" => Ok(Self::End),
            _ if looks_like_moment(text) => moment(text).map(Self::Timestamp),
            _ => text.parse().map(Self::Offset).map_err(|_| {
                format!("{text:?} is not an offset or a time; use end, an offset such as 42, {MOMENT_SYNTAX}")
            }),
        }
    }
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct TrimOutput<'a> {
    topic: &'a str,
    /// True if any record was deleted.
    trimmed: bool,
    partitions: Vec<PartitionTrim>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
struct PartitionTrim {
    partition: u32,
    /// Number of offsets deleted.
    records: u64,
    /// Estimated size of the deleted records in bytes, assuming that all records have the same
    /// size. `None` if the leader reported no size.
    about_bytes: Option<u64>,
    /// The new log start offset.
    log_start: u64,
    end: u64,
}

/// A log's start and end, and the first offset to keep.
#[derive(Debug, Clone, Copy)]
struct LogBounds {
    start: u64,
    end: u64,
    before: u64,
    /// Size of the whole log in bytes.
    size_bytes: Option<u64>,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let client = flags.connect.client().await?;
    let admin = client.admin().timeout(flags.connect.timeout());
    let all = crate::waiting::for_topic(&client, &flags.name, flags.connect.timeout()).await?;
    let described = admin.describe_topic(&flags.name).await.ok();
    let policy = described
        .as_ref()
        .and_then(|topic| topic.configs.get("cleanup.policy"));
    if flags.dry_run && policy.is_some_and(|policy| !policy.contains("delete")) {
        let text = format!(
            "topic {} cannot be trimmed: its cleanup.policy does not include `delete`",
            flags.name
        );
        return Err(Failure::new(Exit::Failed, text).into());
    }
    let sizes = sizes(described);
    let known = look_up(&admin, &sizes, chosen(flags, all)?, flags.to).await?;
    let planned = plan(&known)?;
    let records: u64 = planned.values().map(|trimmed| trimmed.records).sum();
    let mut shown = TrimOutput {
        topic: &flags.name,
        trimmed: false,
        partitions: planned.values().copied().collect(),
    };
    if !flags.dry_run && records > 0 {
        let question = format!(
            "Permanently delete {} of topic {}?",
            plural(records, "record"),
            flags.name
        );
        let confirm = flags.confirm;
        // Run the blocking prompt on another thread, because the user may take a long time or press
        // Ctrl-C.
        tokio::task::spawn_blocking(move || confirm::ask(confirm, &question)).await??;
        let before = known
            .iter()
            .map(|(partition, known)| (partition.clone(), known.before));
        let starts = admin.delete_records(before).await?;
        let gone = known.iter().map(|(partition, known)| {
            let log_start = starts.get(partition).copied();
            trimmed(partition, *known, log_start.unwrap_or(known.before))
        });
        shown.partitions = gone.collect();
        shown.trimmed = shown.partitions.iter().any(|trimmed| trimmed.records > 0);
    }
    output::show(flags.output.output, &shown, |_| columns(&shown, flags.dry_run))?;
    if flags.dry_run {
        crate::report!("dry run: nothing was deleted; omit --dry-run to delete the records");
    } else if records == 0 {
        crate::report!("nothing was deleted: the topic has no records before that point");
    } else if shown
        .partitions
        .iter()
        .map(|trimmed| trimmed.records)
        .sum::<u64>()
        < records
    {
        crate::report!(
            "some records were kept: at its current feature level, the cluster deletes only whole batches. \
             Run `tidelog cluster finalize`, then trim again"
        );
    }
    Ok(())
}

fn chosen(flags: &Flags, all: Vec<TopicPartition>) -> Result<Vec<TopicPartition>, Failure> {
    let count = all.len();
    if let Some(missing) = flags.partition.iter().find(|number| **number as usize >= count) {
        let text = format!(
            "topic {} has no partition {missing}; it has {}, numbered from 0",
            flags.name,
            plural(count, "partition")
        );
        return Err(Failure::new(Exit::NotFound, text));
    }
    let is_selected = |partition: &TopicPartition| {
        flags.partition.is_empty() || flags.partition.contains(&partition.partition.0)
    };
    Ok(all.into_iter().filter(is_selected).collect())
}

/// Returns the known log sizes by partition, in bytes. They are used only for display.
fn sizes(described: Option<TopicDescription>) -> BTreeMap<u32, u64> {
    let partitions = described.into_iter().flat_map(|topic| topic.partitions);
    partitions
        .filter_map(|partition| Some((partition.partition, partition.size_bytes?)))
        .collect()
}

async fn look_up(
    admin: &Admin,
    sizes: &BTreeMap<u32, u64>,
    partitions: Vec<TopicPartition>,
    to: To,
) -> Result<BTreeMap<TopicPartition, LogBounds>> {
    let list_offsets =
        |at| admin.list_offsets(partitions.iter().map(move |partition| (partition.clone(), at)));
    let starts = list_offsets(OffsetAt::Earliest).await?;
    let by_time = match to {
        To::Timestamp(timestamp_ms) => list_offsets(OffsetAt::Timestamp(timestamp_ms)).await?,
        To::Offset(_) | To::End => BTreeMap::new(),
    };
    let ends = list_offsets(OffsetAt::Latest).await?;
    let known = |(partition, end): (&TopicPartition, &PartitionOffset)| {
        let known = LogBounds {
            start: offset_of(partition, &starts).unwrap_or_default(),
            end: end.offset,
            before: match to {
                To::Offset(before) => before,
                To::Timestamp(_) => offset_of(partition, &by_time).unwrap_or(end.offset),
                To::End => end.offset,
            },
            size_bytes: sizes.get(&partition.partition.0).copied(),
        };
        (partition.clone(), known)
    };
    Ok(ends.iter().map(known).collect())
}

fn offset_of(partition: &TopicPartition, found: &BTreeMap<TopicPartition, PartitionOffset>) -> Option<u64> {
    found.get(partition).map(|at| at.offset)
}

/// Computes what to delete from each partition. Fails if any partition ends before the target
/// offset.
fn plan(
    known: &BTreeMap<TopicPartition, LogBounds>,
) -> Result<BTreeMap<TopicPartition, PartitionTrim>, Failure> {
    if let Some((partition, known)) = known.iter().find(|(_, known)| known.before > known.end) {
        let text = format!(
            "nothing was deleted, because {partition} ends at offset {}, before the requested offset {}; \
             select partitions with --partition, or use --to end",
            known.end, known.before
        );
        return Err(Failure::new(Exit::Failed, text));
    }
    let one = |(partition, known): (&TopicPartition, &LogBounds)| {
        (partition.clone(), trimmed(partition, *known, known.before))
    };
    Ok(known.iter().map(one).collect())
}

fn trimmed(partition: &TopicPartition, known: LogBounds, log_start: u64) -> PartitionTrim {
    let log_start = log_start.max(known.start);
    let records = log_start - known.start;
    let all = u128::from(known.end - known.start).max(1);
    let part_of = |size_bytes: u64| (u128::from(size_bytes) * u128::from(records) / all) as u64;
    PartitionTrim {
        partition: partition.partition.0,
        records,
        about_bytes: known.size_bytes.map(part_of),
        log_start,
        end: known.end,
    }
}

fn columns(shown: &TrimOutput<'_>, dry_run: bool) -> Columns {
    let (deleted, begins) = if dry_run {
        ("WOULD-DELETE", "WOULD-BEGIN")
    } else {
        ("DELETED", "BEGINS")
    };
    let mut columns = Columns::new(&["PARTITION", deleted, "ABOUT", begins, "END"]);
    for trimmed in &shown.partitions {
        columns.row([
            trimmed.partition.to_string(),
            trimmed.records.to_string(),
            or_dash(trimmed.about_bytes.map(BinaryBytes)),
            trimmed.log_start.to_string(),
            trimmed.end.to_string(),
        ]);
    }
    columns
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tidelog_client::admin::PartitionIndex;

    use super::*;

    #[test]
    fn trim_target_is_offset_moment_or_end() {
        let parse = |text: &str| text.parse::<To>();
        assert_eq!(parse("42"), Ok(To::Offset(42)));
        assert_eq!(parse("end"), Ok(To::End));
        assert_eq!(parse("@1700000000000"), Ok(To::Timestamp(1_700_000_000_000)));
        assert_matches!(parse("-7d"), Ok(To::Timestamp(_)));
        assert!(parse("all").unwrap_err().contains("not an offset or a time"));
    }

    #[test]
    fn size_estimate_is_proportional_to_records() {
        let partition = TopicPartition {
            topic: "orders".parse().unwrap(),
            partition: PartitionIndex(3),
        };
        let about = |before, size_bytes| {
            let known = LogBounds {
                start: 10,
                end: 90,
                before,
                size_bytes,
            };
            trimmed(&partition, known, before).about_bytes
        };
        assert_eq!(about(30, Some(8000)), Some(2000));
        assert_eq!(about(90, Some(u64::MAX)), Some(u64::MAX));
        assert_eq!((about(10, Some(8000)), about(30, None)), (Some(0), None));
        let empty = LogBounds {
            start: 5,
            end: 5,
            before: 5,
            size_bytes: Some(0),
        };
        assert_eq!(trimmed(&partition, empty, 5).about_bytes, Some(0));
    }

    fn planned(start: u64, end: u64, before: u64) -> Result<(u64, u64), String> {
        let partition = TopicPartition {
            topic: "orders".parse().unwrap(),
            partition: PartitionIndex(3),
        };
        let known = LogBounds {
            start,
            end,
            before,
            size_bytes: None,
        };
        let known = BTreeMap::from([(partition.clone(), known)]);
        let planned = plan(&known).map_err(|refused| refused.to_string())?;
        Ok((planned[&partition].records, planned[&partition].log_start))
    }

    #[test]
    fn deleted_records_are_counted_from_log_start() {
        assert_eq!(planned(10, 90, 40), Ok((30, 40)));
        assert_eq!(planned(10, 90, 90), Ok((80, 90)));
        assert_eq!(planned(10, 90, 4), Ok((0, 10)), "it is gone already");
    }

    #[test]
    fn offset_past_end_error_names_both_offsets() {
        let refused = planned(10, 90, 91).unwrap_err();
        assert!(
            refused.contains("orders-3") && refused.contains("90") && refused.contains("91"),
            "{refused}"
        );
    }
}
