//! Lists everything that a cluster holds, in a form that can be stored and compared.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use tidelog_client::admin::{PartitionIndex, TopicId};
use tidelog_client::{Admin, ConsumedRecord, OffsetAt, TopicPartition};
use tidelog_toolkit::admin::AdminExt as _;

/// Size of one read.
const READ_BYTES: u32 = 1 << 20;

/// The contents of a cluster. The archives hold lines in these formats, so the formats must stay.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    pub topics: BTreeMap<String, StoredTopic>,
    /// One line for the cluster's id, and for each deleted topic, committed offset, user, token,
    /// rule, quota and revoked certificate, and the lines of the later levels.
    pub facts: Vec<String>,
}

/// A topic with all its records.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTopic {
    pub id: String,
    pub configs: BTreeMap<String, String>,
    pub partitions: Vec<StoredPartition>,
}

/// A partition with one line for each record.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPartition {
    pub replicas: Vec<u32>,
    pub start: u64,
    pub end: u64,
    pub records: Vec<String>,
}

impl Inventory {
    /// Reads a cluster that is at this feature level.
    pub async fn of(admin: &Admin, level: u32) -> Result<Self> {
        let mut topics = BTreeMap::new();
        for listed in admin.list_topics(false).await?.topics {
            topics.insert(listed.name.clone(), topic(admin, &listed.name).await?);
        }
        let cluster = admin.tools().describe_cluster().await?.id();
        let mut facts: Vec<_> = cluster.iter().map(|id| format!("cluster {id}")).collect();
        for group in admin.list_groups().await?.groups {
            for found in admin.group_offsets(&group.group_id).await? {
                facts.push(format!(
                    "offset {} {} {} {} {}",
                    group.group_id,
                    found.partition.topic,
                    found.partition.partition.0,
                    found.offset,
                    found.committed_ms
                ));
            }
        }
        if level >= 2 {
            for topic in admin.list_deleted_topics().await? {
                let (name, id) = (topic.name, topic.topic_id);
                facts.push(format!("deleted {name} {id} {}", topic.restorable_until_ms));
            }
        }
        if level >= 3 {
            facts.extend(security(admin).await?);
        }
        if level >= 4 {
            facts.extend(super::level_4::facts(admin).await?);
        }
        if level >= 5 {
            facts.retain(|fact| !fact.starts_with(&format!("state {} ", super::level_5::HELD)));
            facts.extend(super::level_5::facts(admin).await?);
        }
        if level >= 6 {
            facts.extend(super::level_6::facts(admin).await?);
        }
        facts.sort();
        Ok(Self { topics, facts })
    }

    /// Fails with the topics and facts in which this inventory differs from the `stored` one.
    pub fn equals(&self, stored: &Self) -> Result<()> {
        let only_in = |one: &Self, other: &Self| -> Vec<String> {
            let topics = one
                .topics
                .iter()
                .filter(|(name, topic)| other.topics.get(*name) != Some(topic));
            let facts = one.facts.iter().filter(|fact| !other.facts.contains(fact));
            facts
                .cloned()
                .chain(topics.map(|topic| format!("{topic:?}")))
                .collect()
        };
        ensure!(
            self == stored,
            "the cluster lacks {:#?}, and has {:#?}",
            only_in(stored, self),
            only_in(self, stored)
        );
        Ok(())
    }
}

async fn security(admin: &Admin) -> Result<Vec<String>> {
    let mut facts = Vec::new();
    for user in admin.tools().list_users().await? {
        facts.push(format!("user {} {:?}", user.user, user.mechanisms));
    }
    for token in admin.tools().list_tokens(None).await? {
        let (id, user) = (token.id, token.user);
        facts.push(format!("token {id} {user} {} {}", token.expires_ms, token.note));
    }
    for rule in admin.tools().list_acls(None).await? {
        facts.push(format!(
            "rule {} {} {} {} {:?}",
            rule.user, rule.operation, rule.resource, rule.deny, rule.host
        ));
    }
    for quota in admin.tools().list_quotas().await? {
        let rates = (quota.produce_bytes_per_second, quota.fetch_bytes_per_second);
        facts.push(format!("quota {} {rates:?}", quota.user));
    }
    for revoked in admin.tools().list_revoked_certificates().await? {
        facts.push(format!(
            "revoked {:?} {}",
            &revoked.digest[..],
            revoked.expires_ms
        ));
    }
    Ok(facts)
}

/// Reads a topic. Of a compacted one it keeps only each key's last value, because compaction may
/// remove the others at any time.
pub async fn topic(admin: &Admin, name: &str) -> Result<StoredTopic> {
    let described = admin.describe_topic(name).await?;
    let policy = described.configs.get("cleanup.policy");
    let is_compacted = policy.is_some_and(|policy| policy.contains("compact"));
    let mut partitions = Vec::new();
    for one in described.partitions {
        let partition = TopicPartition {
            topic: name.parse()?,
            partition: PartitionIndex(one.partition),
        };
        let offset = async |at| {
            let found = admin.list_offsets([(partition.clone(), at)]).await?;
            anyhow::Ok(found[&partition].offset)
        };
        let stable = admin
            .list_committed_offsets([(partition.clone(), OffsetAt::Latest)])
            .await?[&partition]
            .offset;
        // The end is read last, so that it includes the marker that has moved the stable offset.
        let (start, end) = (offset(OffsetAt::Earliest).await?, offset(OffsetAt::Latest).await?);
        let mut records = read(admin, &partition, described.topic_id, start..stable).await?;
        if is_compacted {
            let last: BTreeMap<_, _> = records.into_iter().map(|one| (one.key.clone(), one)).collect();
            records = last.into_values().filter(|one| one.value.is_some()).collect();
        }
        partitions.push(StoredPartition {
            replicas: one.replicas,
            start,
            end,
            records: records.iter().map(line).collect(),
        });
    }
    Ok(StoredTopic {
        id: described.topic_id.to_string(),
        configs: described.configs,
        partitions,
    })
}

async fn read(
    admin: &Admin,
    partition: &TopicPartition,
    topic_id: TopicId,
    offsets: std::ops::Range<u64>,
) -> Result<Vec<ConsumedRecord>> {
    let (mut records, mut next) = (Vec::new(), offsets.start);
    while next < offsets.end {
        let from = next;
        for batch in admin.read(partition, topic_id, from, READ_BYTES).await? {
            let batch = batch?;
            next = batch.offsets.end;
            records.extend(batch.records.into_iter().filter(|record| record.offset >= from));
        }
        ensure!(next > from, "{partition} has nothing at offset {from}");
    }
    Ok(records)
}

fn line(record: &ConsumedRecord) -> String {
    let text =
        |bytes: Option<&[u8]>| bytes.map_or("null".into(), |bytes| format!("'{}'", bytes.escape_ascii()));
    let headers = record.headers.iter();
    let headers = headers.map(|header| format!("{}={}", header.key_text(), text(header.value)));
    format!(
        "{} {} {} {} {}",
        record.offset,
        record.timestamp_ms,
        text(record.key.as_deref()),
        text(record.value.as_deref()),
        headers.collect::<Vec<_>>().join(",")
    )
}
