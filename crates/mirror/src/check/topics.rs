//! Checks the configs, the records and the sizes of the chosen topics.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use tidelog_client::Admin;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::{ErrorCode, PartitionIndex, TopicName, TopicPartition};

use super::finding::{Remarks, Severity};
use crate::rewrite::rewrite;
use crate::source::{Edge, Metadata, Place, Source, SourceTopic};
use crate::topics::{HIDDEN_TOPIC, Selection, is_copied, new_topic};

const MIB: u64 = 1024 * 1024;
/// Minimum time for which tombstones must be kept, in milliseconds. A restart can take that long.
const MIN_TOMBSTONE_MS: u64 = 3_600_000;

pub(super) async fn check(
    (admin, source): (&Admin, &mut Source),
    (metadata, selection): (&Metadata, &Selection),
    all: &mut Remarks,
    show: &impl Fn(&str),
) -> Result<()> {
    let chosen = metadata
        .topics
        .iter()
        .filter(|(name, topic)| selection.takes(name, topic.as_ref().ok()));
    let topics: Vec<_> = chosen
        .filter_map(|(name, topic)| Some((name, all.seen(name, topic.as_ref())?)))
        .collect();
    let matching = metadata
        .topics
        .iter()
        .filter(|(name, _)| selection.topics.is_match(name.as_str()));
    for (name, _) in matching
        .filter(|(name, own)| !selection.takes(name, None) && own.as_ref().is_ok_and(|own| !own.is_internal))
    {
        all.add(
            Severity::Changes,
            name,
            "a topic whose name begins with __ is not copied",
            "if you need it, copy it to another name",
        );
    }
    if topics.is_empty() {
        all.add(
            Severity::Blocks,
            "topics",
            "none matches --topics",
            "check the pattern, and the login's rights",
        );
    }
    show("trying the topics' configs at Tidelog");
    configs((admin, source), (&topics, selection), all).await?;
    let mut places = Vec::new();
    for (name, topic) in &topics {
        for (index, leader) in (0..).zip(&topic.leaders) {
            let partition = TopicPartition {
                topic: (*name).clone(),
                partition: PartitionIndex(index),
            };
            let leader = all.seen(&partition, leader.clone().ok_or("it has no leader"));
            places.extend(leader.map(|leader| Place {
                partition,
                topic_id: topic.id,
                leader,
            }));
        }
    }
    records(source, &places, all, show).await;
    let sizes = all.seen("sizes", source.sizes().await);
    for name in selection.hidden(metadata, sizes.iter().flatten().map(|(own, _)| &own.topic)) {
        all.add(Severity::Blocks, name, HIDDEN_TOPIC.0, HIDDEN_TOPIC.1);
    }
    if metadata.is_redpanda() {
        let problem =
            "a compacted partition may end with offsets that no fetch returns, and the copy waits there";
        all.add(
            Severity::Unseen,
            "Redpanda",
            problem,
            "if status names one, run the mirror with --accept-gaps",
        );
    }
    if let Some(sizes) = sizes {
        disks(
            admin,
            places
                .iter()
                .filter_map(|place| sizes.get(&place.partition))
                .fold(0, |sum, size| size.saturating_add(sum)),
            all,
        )
        .await?;
    }
    Ok(())
}

async fn configs(
    (admin, source): (&Admin, &mut Source),
    (topics, selection): (&[(&TopicName, &SourceTopic)], &Selection),
    all: &mut Remarks,
) -> Result<()> {
    let mut copies = BTreeMap::new();
    for mirror in admin.tools().list_mirrors(None).await?.0 {
        let (_, own) = admin.tools().list_mirrors(Some(&mirror.name)).await?;
        copies.extend(own.into_iter().map(|copy| (copy.name, copy.source_topic_id)));
    }
    let found = source
        .topic_configs(&topics.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>())
        .await?;
    let mut left_out = BTreeMap::<_, Vec<_>>::new();
    for (name, topic) in topics
        .iter()
        .filter(|(name, topic)| !copies.get(*name).is_some_and(|known| topic.is(*known)))
    {
        let Some(configs) = found
            .get(name.as_str())
            .and_then(|own| all.seen(name, own.as_ref()))
        else {
            continue;
        };
        let wanted = selection.configs(name, configs);
        let get = |key: &str| configs.get(key).map_or("", |(value, _)| value);
        if get("cleanup.policy").contains("compact")
            && !selection.accepts_missed_tombstones
            && get("delete.retention.ms")
                .parse()
                .is_ok_and(|ms: u64| ms < MIN_TOMBSTONE_MS)
        {
            let problem =
                "it keeps tombstones for less than an hour, so a short lag of the mirror stops its copy";
            all.add(
                Severity::Blocks,
                name,
                problem,
                "raise its delete.retention.ms at the source",
            );
        }
        match admin
            .create_topic(new_topic(name, topic, &wanted).validate_only(true))
            .await
        {
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                all.add(
                    Severity::Blocks,
                    name,
                    "Tidelog has a topic of this name",
                    "delete that one, or leave this one out",
                );
            }
            Err(error) if error.code() == Some(ErrorCode::InvalidConfig) => {
                all.add(
                    Severity::Blocks,
                    name,
                    error,
                    format!("lower it at the source, or add --config {name}:KEY=VALUE"),
                );
            }
            Err(error) => all.add(
                Severity::Blocks,
                name,
                error,
                "change Tidelog, or leave the topic out",
            ),
            Ok(_) => {}
        }
        for (key, _) in configs
            .iter()
            .filter(|(key, (_, is_own))| *is_own && !is_copied(key) && !wanted.contains_key(*key))
        {
            left_out.entry(key).or_default().push(name);
        }
    }
    for (key, names) in left_out {
        let subject = match names.len() {
            1 => names[0].to_string(),
            count => format!("{} and {} more", names[0], count - 1),
        };
        all.add(
            Severity::Changes,
            subject,
            format!("{key} is not copied"),
            format!("if you need it, add --config {key}=VALUE"),
        );
    }
    Ok(())
}

/// Reads each partition's first batch, which has its oldest format.
async fn records(source: &mut Source, places: &[Place], all: &mut Remarks, show: &impl Fn(&str)) {
    let (starts, ends) = (
        source.offsets(places, Edge::Start).await,
        source.offsets(places, Edge::End).await,
    );
    let mut failed = BTreeSet::new();
    for (index, place) in places.iter().enumerate() {
        show(&format!("reading partition {} of {}", index + 1, places.len()));
        let (partition, cure) = (
            &place.partition,
            "leave the topic out, or wait until those records have expired",
        );
        let range = starts[partition]
            .clone()
            .and_then(|start| Ok(start..ends[partition].clone()?));
        if failed.contains(&partition.topic) || range.as_ref().is_ok_and(std::ops::Range::is_empty) {
            continue;
        }
        let first = async {
            let range = range?;
            let wanted = [(place.clone(), range.start)];
            loop {
                if let Some(fetched) = source.fetch(&place.leader.address, &wanted, 1).await?.pop() {
                    return fetched.map(|fetched| (fetched, range));
                }
                show("waiting for the source's quota");
            }
        };
        match all
            .seen(partition, first.await)
            .map(|(fetched, range)| rewrite(fetched, &range, true))
        {
            Some(Ok(_)) => continue,
            Some(Err(error)) => all.add(Severity::Blocks, partition, format!("{error:#}"), cure),
            None => {}
        }
        failed.insert(&partition.topic);
    }
    for (partition, stable) in source.offsets(places, Edge::Stable).await {
        if let (Ok(stable), Ok(end)) = (stable, &ends[&partition])
            && stable < *end
        {
            let problem = format!("a transaction is open at offset {stable}, and the copy waits there");
            all.add(
                Severity::Changes,
                partition,
                problem,
                "if that lasts, abort it with kafka-transactions.sh",
            );
        }
    }
}

async fn disks(admin: &Admin, size_bytes: u64, all: &mut Remarks) -> Result<()> {
    let (brokers, mut free_bytes) = (admin.tools().describe_cluster().await?.brokers, 0);
    for broker in brokers.iter().filter(|broker| broker.alive) {
        free_bytes += admin
            .tools()
            .describe_broker(&broker.address)
            .await?
            .disk_free_bytes;
    }
    let needed = size_bytes.saturating_mul(brokers.len().min(3) as u64);
    if needed > free_bytes {
        let problem = format!(
            "the replicas need {} MiB, and Tidelog's disks have {} MiB free",
            needed / MIB,
            free_bytes / MIB
        );
        // A bucket takes the history of the topics that are not compacted.
        let severity = if admin
            .tools()
            .list_restore_points()
            .await
            .is_ok_and(|all| !all.is_empty())
        {
            Severity::Changes
        } else {
            Severity::Blocks
        };
        all.add(
            severity,
            "disks",
            problem,
            "add disks, or a bucket; compacted topics stay on the disks",
        );
    }
    Ok(())
}
