//! Makes mirrored topics ordinary ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use regex::Regex;
use tidelog_client::admin::v1::Mirror;
use tidelog_client::admin::v1::alter_mirror_request::Edit;
use tidelog_client::admin::{PartitionCopy, v1};
use tidelog_client::{Admin, OffsetAt};
use tidelog_toolkit::admin::{AdminExt as _, MirrorExt as _, MirrorTopic, id_bytes};
use tidelog_types::{PartitionIndex, Printable, TopicId, TopicPartition};
use tokio::time::{Instant, sleep};

use crate::rewrite::Stretch;
use crate::topics::HIDDEN_GROUPS;

const POLL: Duration = Duration::from_millis(250);
/// Time for which the partitions of a lost source are tried.
const PATIENCE: Duration = Duration::from_secs(30);

async fn find(admin: &Admin, name: &str, topics_of: Option<&str>) -> Result<(Mirror, Vec<MirrorTopic>)> {
    let (all, topics) = admin.tools().list_mirrors(topics_of).await?;
    let mirror = all.into_iter().find(|mirror| mirror.name == name);
    Ok((
        mirror.with_context(|| format!("mirror {name} does not exist; see `tidelog mirror status`"))?,
        topics,
    ))
}

/// Returns a mirror, and those of its topics that match and are not promoted.
pub async fn choose(admin: &Admin, name: &str, pattern: &Regex) -> Result<(Mirror, Vec<MirrorTopic>)> {
    let (mirror, mut topics) = find(admin, name, Some(name)).await?;
    topics.retain(|topic| !topic.is_promoted && pattern.is_match(topic.name.as_str()));
    ensure!(
        !topics.is_empty(),
        "mirror {name} has no such topic left; see `tidelog mirror status {name}`"
    );
    Ok((mirror, topics))
}

async fn watch(admin: &Admin, name: &str, topics: &[MirrorTopic]) -> Result<u64> {
    let topic_ids = topics.iter().map(|topic| id_bytes(topic.topic_id)).collect();
    let change = Edit::Watch(v1::MirrorWatch { topic_ids, number: 0 });
    Ok(admin.tools().alter_mirror(name, 0, change).await?.watch().number)
}

fn partitions(topic: &MirrorTopic) -> impl Iterator<Item = TopicPartition> {
    (0..topic.partitions).map(|index| TopicPartition {
        topic: topic.name.clone(),
        partition: PartitionIndex(index),
    })
}

/// Returns the ends of these copies, as they are now.
async fn ends(admin: &Admin, name: &str, topics: &[MirrorTopic]) -> Result<Vec<v1::MirrorTopic>> {
    let (_, mut now) = find(admin, name, Some(name)).await?;
    let wanted: BTreeSet<_> = topics.iter().map(|topic| topic.topic_id).collect();
    now.retain(|topic| wanted.contains(&topic.topic_id));
    ensure!(
        now.len() == topics.len(),
        "nothing was promoted, because a copy was deleted meanwhile; run the promotion again"
    );
    let queries = now.iter().flat_map(partitions).map(|one| (one, OffsetAt::Latest));
    let all = admin.list_offsets(queries).await?;
    let own = |topic| partitions(topic).map(|one| all.get(&one).map_or(0, |end| end.offset));
    Ok(now
        .iter()
        .map(|topic| v1::MirrorTopic {
            topic_id: id_bytes(topic.topic_id),
            promoted_ends: own(topic).collect(),
            ..Default::default()
        })
        .collect())
}

/// Fails if a group has yet to read records that retention would delete once it applies. Kafka
/// keeps them until their whole segment has expired.
pub async fn check_readers(
    admin: &Admin,
    mirror: &Mirror,
    topics: &[MirrorTopic],
    now_ms: i64,
) -> Result<()> {
    let mut queries = Vec::new();
    for topic in topics {
        let configs = admin.describe_topic(topic.name.as_str()).await?.configs;
        let expires = configs
            .get("cleanup.policy")
            .is_none_or(|policy| policy.contains("delete"));
        let kept_ms = configs.get("retention.ms").and_then(|ms| ms.parse::<u64>().ok());
        // A record's age counts from its copy.
        if let Some(ms) = kept_ms.filter(|ms| expires && *ms < mirror.age_ms) {
            let young = OffsetAt::Timestamp(now_ms.saturating_sub_unsigned(ms));
            queries.extend(partitions(topic).map(|one| (one, young)));
        }
    }
    if queries.is_empty() {
        return Ok(());
    }
    let earliest = queries.iter().map(|(one, _)| (one.clone(), OffsetAt::Earliest));
    let starts = admin.list_offsets(earliest).await?;
    let kept = admin.list_offsets(queries).await?;
    for group in admin.list_groups().await?.groups {
        for own in admin.group_offsets(&group.group_id).await? {
            let mut bounds = starts
                .get(&own.partition)
                .zip(kept.get(&own.partition))
                .into_iter();
            ensure!(
                bounds.all(|(start, kept)| own.offset.max(start.offset) >= kept.offset),
                "nothing was promoted, because group {} has not read records of {} that are older than retention.ms, \
                 and Tidelog would delete them; let the group catch up, raise that config at the source, or give \
                 --accept-loss",
                Printable(&group.group_id),
                own.partition
            );
        }
    }
    Ok(())
}

/// Waits until the running mirror has all of these topics, and promotes them together. `show` gets
/// the reason for waiting, and `last_check` runs just before the switch. Returns the problems that
/// the mirror reports.
pub async fn promote(
    admin: &Admin,
    name: &str,
    topics: &[MirrorTopic],
    mut show: impl FnMut(&str),
    last_check: impl AsyncFn(&Mirror) -> Result<()>,
) -> Result<Vec<String>> {
    let number = watch(admin, name, topics).await?;
    loop {
        let (mirror, _) = find(admin, name, None).await?;
        let (report, watch_number) = (mirror.report().clone(), mirror.watch().number);
        if !mirror.is_running() {
            bail!(
                "nothing was promoted, because mirror {name} is not running; start it, or use --source-is-lost"
            );
        }
        match report.unsettled {
            _ if report.watch_number < number && watch_number <= number => {
                show("the mirror has not seen the request yet");
            }
            Some(reason) if reason.contains(HIDDEN_GROUPS.0) => {
                bail!("nothing was promoted, because {reason}")
            }
            Some(reason) if watch_number == number => show(&reason),
            _ => {
                last_check(&mirror).await?;
                let change = Edit::Promote(v1::MirrorPromotion {
                    watch_number: number,
                    forced: false,
                    topics: ends(admin, name, topics).await?,
                });
                return Ok(admin
                    .tools()
                    .alter_mirror(name, 0, change)
                    .await?
                    .report
                    .unwrap_or_default()
                    .problems);
            }
        }
        sleep(POLL).await;
    }
}

/// Ends the running mirror, leaves `skip` offsets of each partition unused, and then promotes.
/// Otherwise new records would get offsets that readers of the source have already seen.
pub async fn promote_without_source(
    admin: &Admin,
    old: &Mirror,
    topics: &[MirrorTopic],
    skip: u64,
) -> Result<()> {
    let mirror = admin
        .tools()
        .alter_mirror(&old.name, 0, Edit::Begin(old.source_cluster_id.clone()))
        .await?;
    let all = topics
        .iter()
        .flat_map(|topic| partitions(topic).map(|one| (one, (topic.topic_id, None))));
    // Each has its end, once that is read.
    let (mut open, began): (BTreeMap<_, (TopicId, Option<u64>)>, _) = (all.collect(), Instant::now());
    while !open.is_empty() {
        let copies = open.iter().map(|(partition, (topic_id, end))| {
            let fillers = end.map_or_else(Bytes::new, |end| {
                let mut gap = Stretch::at(end);
                gap.fill(end + skip + old.report().lag);
                gap.into_bytes()
            });
            PartitionCopy::new(partition.clone(), *topic_id, fillers, 0)
        });
        for (partition, result) in admin.copy_batches(&mirror, copies.collect()).await {
            let next = match (open.remove(&partition), result) {
                (Some((topic_id, None)), Ok(end)) => Some((topic_id, Some(end))),
                (Some((topic_id, _)), Err(_)) if began.elapsed() < PATIENCE => Some((topic_id, None)),
                (_, result) => result
                    .map(|_| None)
                    .with_context(|| format!("nothing was promoted, because {partition} fails"))?,
            };
            open.extend(next.map(|next| (partition, next)));
        }
        sleep(POLL).await;
    }
    let change = Edit::Promote(v1::MirrorPromotion {
        watch_number: watch(admin, &old.name, topics).await?,
        forced: true,
        // The source may have other records below the copy's end.
        topics: Vec::new(),
    });
    Ok(admin.tools().alter_mirror(&old.name, 0, change).await.map(drop)?)
}
