//! `tidelog group lag`

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::admin::v1::DescribeGroupResponse;
use tidelog_client::{Admin, ErrorCode, TopicPartition};
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::lag::{partitions_of, readable, sum};

use super::describe::{ShownOffset, progress, report_beyond_end};
use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, or_dash};
use crate::staleness::refuse_stale;
use crate::suggest;

/// Flags of `tidelog group lag`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Groups to show; by default all groups
    groups: Vec<String>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// A group's lag in the JSON output.
#[derive(Debug, Serialize)]
struct ShownLag {
    group: String,
    state: String,
    /// The sum over all partitions whose lag is known. Null in place of a 0 that leaves some out.
    lag: Option<u64>,
    partitions: Vec<ShownOffset>,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let groups = described(&admin, &flags.groups).await?;
    // Groups share topics, so query each partition only once.
    let partitions: BTreeSet<TopicPartition> = groups.iter().flat_map(partitions_of).collect();
    let readable = readable(&admin, partitions).await;
    let shown: Vec<ShownLag> = groups
        .iter()
        .map(|group| ShownLag::new(group, &readable))
        .collect();
    for group in &shown {
        report_beyond_end(&group.group, &group.partitions);
    }
    output::show(flags.output.output, &shown, |wide| {
        if wide {
            by_partition(&shown)
        } else {
            by_topic(&shown)
        }
    })
}

async fn described(admin: &Admin, names: &[String]) -> Result<Vec<DescribeGroupResponse>> {
    let all = names.is_empty();
    let names = if all {
        let listed = admin.list_groups().await?;
        refuse_stale(listed.answered_by.as_ref())?;
        listed.groups.into_iter().map(|group| group.group_id).collect()
    } else {
        names.to_vec()
    };
    let mut groups = Vec::with_capacity(names.len());
    for name in names {
        match admin.tools().describe_group(&name).await {
            Ok(group) => groups.push(group),
            // The group was deleted after it was listed.
            Err(error) if all && error.code() == Some(ErrorCode::GroupIdNotFound) => {}
            // Describe on the cluster lists groups whose offsets the caller may not see.
            Err(error) if all && error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
                crate::report!("skipped a group: {}", error.message());
            }
            Err(error) => return Err(suggest::group_error(admin, &name, error).await),
        }
    }
    Ok(groups)
}

impl ShownLag {
    fn new(group: &DescribeGroupResponse, readable: &BTreeMap<TopicPartition, Range<u64>>) -> Self {
        let partitions = progress(group, readable);
        Self {
            group: group.group_id.clone(),
            state: group.state.clone(),
            lag: sum(partitions.iter().map(|partition| partition.lag)),
            partitions,
        }
    }
}

/// Builds one row per topic: its partition count, the number of partitions with unknown lag, and
/// the total lag of the rest.
fn by_topic(groups: &[ShownLag]) -> Columns {
    let mut columns = Columns::new(&["GROUP", "STATE", "TOPIC", "PARTITIONS", "UNKNOWN", "LAG"]);
    for group in groups {
        let mut topics: BTreeMap<&str, (usize, usize, u64)> = BTreeMap::new();
        for partition in &group.partitions {
            let (count, unknown, lag) = topics.entry(&partition.topic).or_default();
            *count += 1;
            *unknown += usize::from(partition.lag.is_none());
            *lag += partition.lag.unwrap_or(0);
        }
        for (topic, (count, unknown, lag)) in topics {
            columns.row([
                group.group.clone(),
                group.state.clone(),
                topic.to_owned(),
                count.to_string(),
                unknown.to_string(),
                or_dash((lag > 0 || unknown == 0).then_some(lag)),
            ]);
        }
    }
    columns
}

fn by_partition(groups: &[ShownLag]) -> Columns {
    let mut columns = Columns::new(&["GROUP", "STATE", "TOPIC", "PARTITION", "COMMITTED", "END", "LAG"]);
    for group in groups {
        for partition in &group.partitions {
            columns.row([
                group.group.clone(),
                group.state.clone(),
                partition.topic.clone(),
                partition.partition.to_string(),
                or_dash(partition.committed),
                or_dash(partition.end),
                or_dash(partition.lag),
            ]);
        }
    }
    columns
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(topic: &str, partition: u32, lag: Option<u64>) -> ShownOffset {
        ShownOffset {
            topic: topic.to_owned(),
            partition,
            committed: lag.map(|lag| 100 - lag),
            end: Some(100),
            lag,
            beyond_end: false,
        }
    }

    #[test]
    fn entirely_unknown_lag_is_not_shown_as_zero() {
        let group = ShownLag {
            group: "g".to_owned(),
            state: "Stable".to_owned(),
            lag: None,
            partitions: vec![offset("a", 0, None)],
        };
        assert_eq!(by_topic(&[group]).text().split_whitespace().last(), Some("-"));
    }

    #[test]
    fn topic_row_sums_lag_and_counts_unknown() {
        let group = ShownLag {
            group: "g".to_owned(),
            state: "Stable".to_owned(),
            lag: Some(12),
            partitions: vec![
                offset("a", 0, Some(5)),
                offset("a", 1, None),
                offset("a", 2, Some(7)),
                offset("b", 0, Some(0)),
            ],
        };
        let text = by_topic(std::slice::from_ref(&group)).text();
        let rows: Vec<Vec<&str>> = text
            .lines()
            .skip(1)
            .map(|line| line.split_whitespace().collect())
            .collect();
        assert_eq!(
            rows,
            [
                ["g", "Stable", "a", "3", "1", "12"],
                ["g", "Stable", "b", "1", "0", "0"]
            ]
        );
        let text = by_partition(&[group]).text();
        assert!(
            text.lines().any(|line| line
                .split_whitespace()
                .eq(["g", "Stable", "a", "1", "-", "100", "-"])),
            "{text}"
        );
    }
}
