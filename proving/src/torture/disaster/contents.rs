//! All that clients can read of a cluster at rest.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use anyhow::{Result, ensure};
use tidelog_client::admin::v1;
use tidelog_client::{Client, ConsumedRecord, OffsetAt};
use tidelog_tests::retry::TIMEOUT;
use tidelog_toolkit::admin::AdminExt as _;

#[derive(Default)]
pub(super) struct Contents {
    pub(super) records: usize,
    /// A description of each partition, group and queue, by its name.
    facts: BTreeMap<String, String>,
}

pub(super) async fn read(client: &Client) -> Result<Contents> {
    let (admin, mut contents) = (client.admin().timeout(TIMEOUT), Contents::default());
    for topic in admin.list_topics(false).await?.topics {
        contents.add_topic(client, &topic.name).await?;
    }
    for group in admin.list_groups().await?.groups {
        for one in admin.group_offsets(&group.group_id).await? {
            contents.add(
                format!("group {} in {}", group.group_id, one.partition),
                &one.offset,
            );
        }
    }
    for queue in admin.tools().list_queue_names(None).await? {
        for one in admin.tools().describe_queue(&queue).await?.partitions {
            let name = format!("queue {queue} in {}-{}", one.topic, one.partition);
            contents.add(name, &one.counts.map(|counts| (counts.available, counts.dead)));
        }
    }
    contents.add(
        "the schemas".to_owned(),
        &admin
            .tools()
            .list_schemas(&v1::ListSchemasRequest::default())
            .await?,
    );
    Ok(contents)
}

/// Visits the committed records of a topic.
pub(super) async fn visit(
    client: &Client,
    topic: &str,
    mut each: impl FnMut(ConsumedRecord) -> Result<()>,
) -> Result<()> {
    let mut reader = client.consumer().topic(topic, OffsetAt::Earliest).build().await?;
    let ends = reader.end_offsets().await?;
    while let Some(record) = tokio::time::timeout(TIMEOUT, reader.recv_until(&ends)).await?? {
        each(record)?;
    }
    Ok(())
}

impl Contents {
    /// Fails unless `restored` has all of these contents.
    pub(super) fn compare(&self, restored: &Self) -> Result<()> {
        for (name, fact) in &self.facts {
            let found = restored.facts.get(name);
            ensure!(
                found == Some(fact),
                "B4: {name} had {fact}, and is restored with {found:?}"
            );
        }
        Ok(())
    }

    fn add(&mut self, name: String, fact: &impl std::fmt::Debug) {
        self.facts.insert(name, format!("{fact:?}"));
    }

    async fn add_topic(&mut self, client: &Client, topic: &str) -> Result<()> {
        let configs = client.admin().describe_topic(topic).await?.configs;
        let is_compacted = configs
            .get("cleanup.policy")
            .is_some_and(|policy| policy == "compact");
        let (mut logs, mut values) = (BTreeMap::<u32, (u64, DefaultHasher)>::new(), BTreeMap::new());
        visit(client, topic, |record| {
            self.records += 1;
            if is_compacted {
                values.insert(record.key, record.value);
            } else {
                let (count, digest) = logs.entry(record.partition).or_default();
                *count += 1;
                (record.offset, record.timestamp_ms, record.key, record.value).hash(digest);
            }
            Ok(())
        })
        .await?;
        values.retain(|_, value| value.is_some());
        let logs: Vec<_> = logs
            .iter()
            .map(|(index, (count, digest))| (index, count, digest.finish()))
            .collect();
        self.add(format!("topic {topic}"), &(configs, logs, values));
        Ok(())
    }
}
