//! `tidelog topic describe`

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use indicatif::BinaryBytes;
use serde::Serialize;
use tidelog_client::admin::{
    ConfigSource, PartitionDescription, PartitionTiers, TopicConfig, TopicDescription,
};
use tidelog_toolkit::tiers::{ShownTiers, TierSizes};

use super::configs::{finds_bucket, without_effect};
use super::readers;
use super::retention::kept;
use crate::args::ConnectFlags;
use crate::commands::transaction::warn_of_open;
use crate::output::{self, Columns, OutputFlag, join, or_dash};
use crate::report;
use crate::staleness::refuse_stale;
use crate::suggest;

/// Flags of `tidelog topic describe`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Topic name
    name: String,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// A topic in the JSON output.
#[derive(Debug, Serialize)]
struct ShownTopic {
    name: String,
    topic_id: String,
    internal: bool,
    /// The configs that were set for the topic.
    configs: BTreeMap<String, String>,
    effective_configs: Vec<ShownConfig>,
    /// The topic's retention, in words.
    kept: String,
    /// The total number of records, summed over all partitions whose leaders responded.
    records: u64,
    /// The total size, summed over all partitions whose leaders reported a size.
    size_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    tiers: Option<TierSizes>,
    partitions: Vec<ShownPartition>,
    /// The queues that read the topic. Null if they cannot be listed.
    queues: Option<Vec<String>>,
}

#[derive(Debug, Serialize)]
struct ShownConfig {
    name: String,
    value: String,
    source: &'static str,
    /// True if the config has no effect on this topic.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    without_effect: bool,
}

#[derive(Debug, Serialize)]
struct ShownPartition {
    partition: u32,
    leader: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_known_leader: Option<u32>,
    leader_epoch: u32,
    replicas: Vec<u32>,
    isr: Vec<u32>,
    elr: Vec<u32>,
    hw: Option<u64>,
    start: Option<u64>,
    /// The number of readable offsets. Null if the leader did not respond.
    records: Option<u64>,
    /// The size of the log, on the leader or in the bucket. Null if the leader did not report it.
    size_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tiers: Option<ShownTiers>,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let (topic, tiers) = match admin.describe_topic_with_tiers(&flags.name).await {
        Ok(topic) => topic,
        Err(error) => return Err(suggest::topic_error(&admin, &flags.name, error).await),
    };
    let answered_by = topic.answered_by.clone();
    if topic.effective_configs.is_empty() {
        report!(
            "tidelog: configs are omitted: reading them requires the describe-configs permission on \
             topic:{}",
            topic.name
        );
    }
    warn_of_open(&admin, &topic, |_| true).await;
    let set = topic.configs.keys().map(String::as_str);
    let has_bucket = !tiers.is_empty() || finds_bucket(&admin, &topic.name, set).await;
    let shown = ShownTopic {
        queues: readers::queues(&admin, &flags.name).await,
        ..ShownTopic::new(topic, &tiers, has_bucket)
    };
    output::show_all(flags.output.output, &shown, |_| {
        let mut tables = vec![summary(&shown)];
        tables.extend(queues(&shown));
        tables.extend([configs(&shown), partitions(&shown)]);
        tables.extend(tier_table(&shown));
        tables
    })?;
    Ok(refuse_stale(answered_by.as_ref())?)
}

fn summary(topic: &ShownTopic) -> Columns {
    let mut columns = Columns::new(&[
        "NAME",
        "TOPIC-ID",
        "PARTITIONS",
        "REPLICAS",
        "RECORDS",
        "SIZE",
        "KEPT",
    ]);
    let replicas = topic
        .partitions
        .iter()
        .map(|partition| partition.replicas.len())
        .max();
    columns.row([
        topic.name.clone(),
        topic.topic_id.clone(),
        topic.partitions.len().to_string(),
        or_dash(replicas),
        topic.records.to_string(),
        BinaryBytes(topic.size_bytes).to_string(),
        topic.kept.clone(),
    ]);
    columns
}

fn queues(topic: &ShownTopic) -> Option<Columns> {
    let mut columns = Columns::new(&["READ-BY-QUEUE"]);
    for name in topic.queues.as_ref().filter(|names| !names.is_empty())? {
        columns.row([name.clone()]);
    }
    Some(columns)
}

fn configs(topic: &ShownTopic) -> Columns {
    let mut columns = Columns::new(&["CONFIG", "VALUE", "SOURCE"]);
    for config in &topic.effective_configs {
        columns.row([
            config.name.clone(),
            config.value.clone(),
            if config.without_effect {
                format!("{}, without effect", config.source)
            } else {
                config.source.to_owned()
            },
        ]);
    }
    columns
}

fn partitions(topic: &ShownTopic) -> Columns {
    let mut columns = Columns::new(&[
        "PARTITION",
        "LEADER",
        "EPOCH",
        "REPLICAS",
        "ISR",
        "ELR",
        "START",
        "END",
        "RECORDS",
        "SIZE",
    ]);
    for partition in &topic.partitions {
        columns.row([
            partition.partition.to_string(),
            or_dash(partition.leader),
            partition.leader_epoch.to_string(),
            join(&partition.replicas),
            join(&partition.isr),
            join(&partition.elr),
            or_dash(partition.start),
            or_dash(partition.hw),
            or_dash(partition.records),
            or_dash(partition.size_bytes.map(BinaryBytes)),
        ]);
    }
    columns
}

fn tier_table(topic: &ShownTopic) -> Option<Columns> {
    let total = topic.tiers?;
    let mut columns = Columns::new(&["PARTITION", "LOCAL-START", "LOCAL", "ARCHIVED"]);
    let mut row = |name, local_start: Option<u64>, sizes: Option<TierSizes>| {
        columns.row([
            name,
            or_dash(local_start),
            or_dash(sizes.map(|sizes| BinaryBytes(sizes.local_bytes))),
            or_dash(sizes.map(|sizes| BinaryBytes(sizes.archived_bytes))),
        ]);
    };
    for ShownPartition { partition, tiers, .. } in &topic.partitions {
        row(
            partition.to_string(),
            tiers.map(|own| own.local_start),
            tiers.map(|own| own.sizes),
        );
    }
    row("total".to_owned(), None, Some(total));
    Some(columns)
}

impl ShownTopic {
    fn new(topic: TopicDescription, tiers: &BTreeMap<u32, PartitionTiers>, has_bucket: bool) -> Self {
        let shown = |partition: PartitionDescription| ShownPartition {
            tiers: tiers.get(&partition.partition).map(ShownTiers::from),
            ..ShownPartition::from(partition)
        };
        let partitions: Vec<_> = topic.partitions.into_iter().map(shown).collect();
        let mut configs = topic.effective_configs.iter();
        let policy = configs.find(|config| config.name == "cleanup.policy");
        let policy = policy.map_or("delete", |policy| policy.value.as_str());
        let set = topic.configs.keys().map(String::as_str);
        let idle: Vec<_> = without_effect(set, policy, has_bucket)
            .into_iter()
            .map(str::to_owned)
            .collect();
        Self {
            name: topic.name,
            topic_id: topic.topic_id.to_string(),
            internal: topic.internal,
            configs: topic.configs,
            kept: kept(&topic.effective_configs),
            effective_configs: topic
                .effective_configs
                .into_iter()
                .map(|config| ShownConfig {
                    without_effect: idle.contains(&config.name),
                    ..ShownConfig::from(config)
                })
                .collect(),
            records: partitions.iter().filter_map(|partition| partition.records).sum(),
            size_bytes: partitions
                .iter()
                .filter_map(|partition| partition.size_bytes)
                .sum(),
            partitions,
            tiers: TierSizes::total(tiers),
            queues: None,
        }
    }
}

impl From<TopicConfig> for ShownConfig {
    fn from(config: TopicConfig) -> Self {
        Self {
            name: config.name,
            value: config.value,
            source: match config.source {
                ConfigSource::Topic => "topic",
                _ => "default",
            },
            without_effect: false,
        }
    }
}

impl From<PartitionDescription> for ShownPartition {
    fn from(partition: PartitionDescription) -> Self {
        Self {
            partition: partition.partition,
            leader: partition.leader,
            last_known_leader: partition.last_known_leader,
            leader_epoch: partition.leader_epoch,
            replicas: partition.replicas,
            isr: partition.isr,
            elr: partition.elr,
            hw: partition.high_watermark,
            start: partition.log_start,
            records: partition
                .high_watermark
                .zip(partition.log_start)
                .map(|(end, start)| end.saturating_sub(start)),
            size_bytes: partition.size_bytes,
            tiers: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_client::admin::TopicId;

    use super::*;

    fn partition(number: u32, size_bytes: Option<u64>) -> PartitionDescription {
        PartitionDescription {
            partition: number,
            leader: None,
            last_known_leader: None,
            leader_epoch: 4,
            partition_epoch: 9,
            replicas: vec![1, 2, 3],
            isr: vec![],
            elr: vec![3],
            high_watermark: Some(7),
            log_start: None,
            size_bytes,
        }
    }

    #[test]
    fn partition_json_has_documented_field_names() {
        let shown = ShownPartition::from(partition(2, Some(1_536)));
        assert_eq!(
            serde_json::to_string(&shown).unwrap(),
            r#"{"partition":2,"leader":null,"leader_epoch":4,"replicas":[1,2,3],"isr":[],"elr":[3],"hw":7,"start":null,"records":null,"size_bytes":1536}"#
        );
    }

    fn topic(tiers: &BTreeMap<u32, PartitionTiers>) -> ShownTopic {
        let sizes = [Some(1_536), None, Some(1_048_576)];
        let topic = TopicDescription {
            name: "orders".to_owned(),
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            internal: false,
            configs: BTreeMap::new(),
            effective_configs: Vec::new(),
            partitions: (0..)
                .zip(sizes)
                .map(|(number, size)| partition(number, size))
                .collect(),
            answered_by: None,
        };
        ShownTopic::new(topic, tiers, !tiers.is_empty())
    }

    #[test]
    fn only_tiered_topic_shows_local_and_archived_bytes() {
        assert!(tier_table(&topic(&BTreeMap::new())).is_none());
        let tiers = PartitionTiers {
            local_start: 5,
            local_bytes: 512,
            archived_bytes: 1_024,
        };
        let topic = topic(&[(0, tiers), (2, tiers)].into());
        let table = tier_table(&topic).unwrap().text();
        let words: Vec<_> = table.split_whitespace().skip(4).collect();
        assert_eq!(
            words.join(" "),
            "0 5 512 B 1.00 KiB 1 - - - 2 5 512 B 1.00 KiB total - 1.00 KiB 2.00 KiB"
        );
        let json = serde_json::to_value(&topic).unwrap();
        assert_eq!(json["tiers"]["archived_bytes"], 2_048);
        assert_eq!(json["partitions"][2]["tiers"]["local_start"], 5);
    }

    #[test]
    fn topic_size_sums_known_partition_sizes() {
        let topic = topic(&BTreeMap::new());
        assert_eq!(topic.size_bytes, 1_050_112);
        assert!(summary(&topic).text().contains("  1.00 MiB  "));
        let table = partitions(&topic).text();
        for (line, size) in table.lines().skip(1).zip(["1.50 KiB", "-", "1.00 MiB"]) {
            assert!(line.ends_with(&format!("  {size}")), "{table}");
        }
    }
}
