//! `tidelog group describe`

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::TopicPartition;
use tidelog_client::admin::v1::{self, DescribeGroupResponse};
use tidelog_toolkit::admin::{AdminExt as _, each_partition};
use tidelog_toolkit::lag::{self, TopicFigures, partitions_of, readable, skips_text};
use tidelog_toolkit::units::rough_duration;
use tidelog_types::plural;

use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, or_dash};
use crate::suggest;

/// Flags of `tidelog group describe`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Consumer group id
    group: String,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// A group in the JSON output.
#[derive(Debug, Serialize)]
struct ShownGroup {
    group: String,
    state: String,
    /// Null while no broker coordinates the group.
    coordinator: Option<ShownCoordinator>,
    assignor: String,
    epoch: u32,
    members: Vec<ShownMember>,
    offsets: Vec<ShownOffset>,
    /// Empty if the coordinator did not report them.
    topics: Vec<TopicFigures>,
}

#[derive(Debug, Serialize)]
struct ShownCoordinator {
    id: u32,
    address: String,
}

#[derive(Debug, Serialize)]
struct ShownMember {
    member_id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    epoch: u32,
    /// The topics to which the member subscribed.
    topics: Vec<String>,
    topic_regex: Option<String>,
    partitions: Vec<ShownPartition>,
}

#[derive(Debug, Serialize)]
struct ShownPartition {
    topic: String,
    partition: u32,
}

/// A group's progress in one partition.
#[derive(Debug, Serialize)]
pub(super) struct ShownOffset {
    pub(super) topic: String,
    pub(super) partition: u32,
    pub(super) committed: Option<u64>,
    pub(super) end: Option<u64>,
    pub(super) lag: Option<u64>,
    /// True if the committed offset lies beyond the end of the log.
    pub(super) beyond_end: bool,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let group = match admin.tools().describe_group(&flags.group).await {
        Ok(group) => group,
        Err(error) => return Err(suggest::group_error(&admin, &flags.group, error).await),
    };
    let (readable, coordinator) = tokio::join!(
        readable(&admin, partitions_of(&group)),
        admin.tools().group_coordinator(&flags.group)
    );
    // The coordinator lookup fails if the coordinator has just moved. The group is then shown
    // without one.
    let load = match &coordinator {
        Ok(broker) => admin
            .tools()
            .describe_group_load(&broker.address, &flags.group)
            .await
            .ok()
            .flatten(),
        Err(_) => None,
    };
    let mut shown = ShownGroup::new(group, coordinator.ok(), &readable);
    shown
        .topics
        .extend(load.iter().flat_map(|load| &load.topics).map(TopicFigures::from));
    report_beyond_end(&shown.group, &shown.offsets);
    output::show_all(flags.output.output, &shown, |wide| {
        vec![
            summary(&shown),
            members(&shown, wide),
            topics(&shown),
            offsets(&shown),
        ]
    })
}

impl ShownGroup {
    fn new(
        group: DescribeGroupResponse,
        coordinator: Option<v1::Leader>,
        readable: &BTreeMap<TopicPartition, Range<u64>>,
    ) -> Self {
        let offsets = progress(&group, readable);

        let partition = |(topic, partition): (&str, u32)| ShownPartition {
            topic: topic.to_owned(),
            partition,
        };
        let members = group.members.into_iter().map(|member| ShownMember {
            member_id: member.member_id,
            instance_id: member.instance_id,
            client_id: member.client_id,
            host: member.client_host,
            epoch: member.member_epoch,
            topics: member.topics,
            topic_regex: member.topic_regex,
            partitions: each_partition(&member.assigned).map(partition).collect(),
        });
        Self {
            members: members.collect(),
            group: group.group_id,
            state: group.state,
            coordinator: coordinator.map(|broker| ShownCoordinator {
                id: broker.broker_id,
                address: broker.address,
            }),
            assignor: group.assignor,
            epoch: group.group_epoch,
            offsets,
            topics: Vec::new(),
        }
    }

    fn owner(&self, offset: &ShownOffset) -> Option<&ShownMember> {
        let owns =
            |owned: &ShownPartition| owned.topic == offset.topic && owned.partition == offset.partition;
        self.members
            .iter()
            .find(|member| member.partitions.iter().any(owns))
    }
}

/// Returns the committed offset and the lag of every partition that the group reads.
pub(super) fn progress(
    group: &DescribeGroupResponse,
    readable: &BTreeMap<TopicPartition, Range<u64>>,
) -> Vec<ShownOffset> {
    let offset = |progress: lag::Progress| ShownOffset {
        topic: progress.partition.topic.to_string(),
        partition: progress.partition.partition.0,
        committed: progress.committed,
        end: progress.end,
        lag: progress.lag,
        beyond_end: progress.beyond_end,
    };
    lag::progress(group, readable).into_iter().map(offset).collect()
}

/// Prints a notice if the group has committed beyond the end of a log.
pub(super) fn report_beyond_end(group: &str, offsets: &[ShownOffset]) {
    let mut beyond = offsets.iter().filter(|offset| offset.beyond_end);
    if let Some(first) = beyond.next() {
        crate::report!(
            "tidelog: group {group} has committed offsets beyond the end of {}, such as {}-{}. The group \
             may skip new records, and its lag includes every record in those partitions. Correct the \
             offsets with `tidelog group reset-offsets`",
            plural(1 + beyond.count(), "partition"),
            first.topic,
            first.partition
        );
    }
}

fn summary(group: &ShownGroup) -> Columns {
    let coordinator = group
        .coordinator
        .as_ref()
        .map(|broker| format!("{} ({})", broker.id, broker.address));
    let mut columns = Columns::new(&["GROUP", "STATE", "COORDINATOR", "ASSIGNOR", "EPOCH", "MEMBERS"]);
    columns.row([
        group.group.clone(),
        group.state.clone(),
        or_dash(coordinator),
        group.assignor.clone(),
        group.epoch.to_string(),
        group.members.len().to_string(),
    ]);
    columns
}

fn members(group: &ShownGroup, wide: bool) -> Columns {
    let names = [
        "MEMBER",
        "CLIENT",
        "PARTITIONS",
        "EPOCH",
        "HOST",
        "INSTANCE",
        "SUBSCRIPTION",
    ];
    let mut columns = Columns::new(&names[..if wide { 7 } else { 3 }]);
    for member in &group.members {
        let mut row = vec![
            member.member_id.clone(),
            member.client_id.clone(),
            member.partitions.len().to_string(),
        ];
        if wide {
            row.push(member.epoch.to_string());
            row.push(member.host.clone());
            row.push(or_dash(member.instance_id.as_ref()));
            row.push(member.subscription());
        }
        columns.row(row);
    }
    columns
}

impl ShownMember {
    /// Formats the subscription for one table cell: topic names, and a pattern between slashes.
    fn subscription(&self) -> String {
        let pattern = self.topic_regex.iter().map(|regex| format!("/{regex}/"));
        let all: Vec<String> = self.topics.iter().cloned().chain(pattern).collect();
        or_dash((!all.is_empty()).then(|| all.join(",")))
    }
}

/// Builds one row per topic, which tells why the group is slow there.
fn topics(group: &ShownGroup) -> Columns {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let ago = |ms: Option<i64>| or_dash(ms.map(|ms| rough_duration(now_ms - ms)));
    let mut columns = Columns::new(&[
        "TOPIC",
        "OLDEST",
        "IN-PARTITION",
        "OF-MEMBER",
        "PROGRESS",
        "RECORDS/S",
        "SKIPPED",
    ]);
    for topic in &group.topics {
        let lost = (topic.lost > 0).then(|| format!("{} (deleted ahead)", topic.lost));
        let skipped = skips_text(&topic.skipped.clone().into_iter().collect());
        let missed: Vec<_> = skipped.into_iter().chain(lost).collect();
        columns.row([
            topic.topic.clone(),
            ago(topic.oldest_appended),
            or_dash(topic.oldest_partition),
            or_dash(topic.oldest_member.as_ref()),
            ago(topic.last_progress),
            or_dash(topic.records_per_second),
            if missed.is_empty() {
                "0".to_owned()
            } else {
                missed.join(", ")
            },
        ]);
    }
    columns
}

fn offsets(group: &ShownGroup) -> Columns {
    let mut columns = Columns::new(&["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER"]);
    for offset in &group.offsets {
        let owner = group.owner(offset);
        columns.row([
            offset.topic.clone(),
            offset.partition.to_string(),
            or_dash(offset.committed),
            or_dash(offset.end),
            or_dash(offset.lag),
            or_dash(owner.map(|member| &member.member_id)),
        ]);
    }
    columns
}

#[cfg(test)]
mod tests {
    use tidelog_client::admin::v1::{CommittedOffset, GroupMember};

    use super::*;

    fn partition(number: u32) -> TopicPartition {
        TopicPartition {
            topic: "flights".parse().unwrap(),
            partition: tidelog_types::PartitionIndex(number),
        }
    }

    fn group() -> DescribeGroupResponse {
        DescribeGroupResponse {
            group_id: "g".to_owned(),
            state: "Stable".to_owned(),
            assignor: "uniform".to_owned(),
            group_epoch: 2,
            members: vec![GroupMember {
                member_id: "m".to_owned(),
                instance_id: None,
                client_id: "c".to_owned(),
                client_host: "127.0.0.1".to_owned(),
                member_epoch: 2,
                assigned: vec![v1::TopicPartitions {
                    topic: "flights".to_owned(),
                    partitions: vec![0, 1],
                    ..Default::default()
                }],
                target: vec![],
                topics: vec!["flights".to_owned()],
                topic_regex: None,
            }],
            offsets: vec![CommittedOffset {
                topic: "flights".to_owned(),
                partition: 0,
                offset: 5,
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    #[test]
    fn lag_is_end_minus_committed() {
        let readable = BTreeMap::from([(partition(0), 0..8), (partition(1), 0..3)]);
        let shown = serde_json::to_value(ShownGroup::new(group(), None, &readable)).unwrap();
        assert_eq!(
            shown["offsets"],
            serde_json::json!([
                { "topic": "flights", "partition": 0, "committed": 5, "end": 8, "lag": 3, "beyond_end": false },
                { "topic": "flights", "partition": 1, "committed": null, "end": 3, "lag": 3, "beyond_end": false },
            ])
        );
        assert_eq!(shown["members"][0]["member_id"], "m");
        assert_eq!(shown["members"][0]["partitions"][1]["partition"], 1);
    }

    #[test]
    fn deleted_records_do_not_count_as_lag() {
        for (readable, lag) in [(4..8, 3), (6..8, 2), (8..8, 0)] {
            let readable = BTreeMap::from([(partition(0), readable)]);
            assert_eq!(progress(&group(), &readable)[0].lag, Some(lag));
        }
    }

    #[test]
    fn unreachable_partition_has_no_end() {
        let shown = ShownGroup::new(group(), None, &BTreeMap::new());
        assert_eq!((shown.offsets[0].end, shown.offsets[0].lag), (None, None));
        let text = offsets(&shown).text();
        assert!(text.lines().nth(1).unwrap().contains('-'), "{text}");
    }

    #[test]
    fn member_without_partitions_is_shown() {
        let mut idle = group();
        idle.members[0].assigned.clear();
        idle.members[0].topic_regex = Some("fl.*".to_owned());
        idle.offsets.clear();
        let coordinator = v1::Leader {
            broker_id: 2,
            leader_epoch: 0,
            address: "127.0.0.1:7271".to_owned(),
        };
        let shown = ShownGroup::new(idle, Some(coordinator), &BTreeMap::new());
        let line = |columns: &Columns| {
            let text = columns.text();
            let words: Vec<&str> = text.lines().nth(1).unwrap().split_whitespace().collect();
            words.join(" ")
        };
        assert_eq!(line(&summary(&shown)), "g Stable 2 (127.0.0.1:7271) uniform 2 1");
        assert_eq!(line(&members(&shown, false)), "m c 0");
        assert_eq!(line(&members(&shown, true)), "m c 0 2 127.0.0.1 - flights,/fl.*/");
        assert_eq!(offsets(&shown).text().lines().count(), 1);
    }
}
