//! `--until-end` and `--until`: the offsets at which a run ends, and whether they have been
//! reached.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tidelog_client::{Client, ConsumedRecord, Consumer, ErrorCode, OffsetAt, TopicPartition};
use tidelog_types::{TopicId, TopicName, plural};

use crate::report;

/// Interval at which the group's commits are polled, for partitions that other members read.
const COMMITS_INTERVAL: Duration = Duration::from_millis(500);
/// Time without progress after which the command reports what it is waiting for.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// A query for the end offsets of partitions.
pub(super) struct EndsQuery<'a> {
    pub(super) client: &'a Client,
    pub(super) group: Option<&'a str>,
    pub(super) partitions: &'a [TopicPartition],
    /// The log end, or the first record at or after a timestamp.
    pub(super) at: OffsetAt,
    /// False if a partition ends at its first open transaction.
    pub(super) uncommitted: bool,
    /// True if the group starts at the end, which it must commit even for an empty partition.
    pub(super) needs_starts: bool,
    pub(super) timeout: Duration,
}

/// A snapshot of the partitions' end offsets.
pub(super) struct Ends {
    client: Client,
    timeout: Duration,
    group: Option<String>,
    snapshot: BTreeMap<TopicPartition, u64>,
    /// The end offsets that are not yet known to have been reached. Empty partitions are left out,
    /// unless the group has committed beyond their ends, or needs its start there.
    open: BTreeMap<TopicPartition, u64>,
    last_check: Option<Instant>,
    /// The ids of a group's topics. A member waits for a deleted topic, and reads its successor.
    topics: BTreeMap<TopicName, TopicId>,
    topics_checked: Instant,
    /// The last time that any partition reached its end offset.
    quiet_since: Instant,
    reported: bool,
}

impl Ends {
    pub(super) async fn of(query: &EndsQuery<'_>) -> Result<Self> {
        let admin = query.client.admin().timeout(query.timeout);
        let at = |at| {
            let partitions = query.partitions.iter().cloned();
            partitions.map(move |partition| (partition, at))
        };
        let commits = match query.group {
            Some(group) => committed(query.client, group, query.timeout).await?,
            None => BTreeMap::new(),
        };
        let mut topics = BTreeMap::new();
        for TopicPartition { topic, .. } in query.partitions {
            if query.group.is_some() && !topics.contains_key(topic) {
                let described = admin.describe_topic(topic.as_str()).await?;
                topics.insert(topic.clone(), described.topic_id);
            }
        }
        let starts = admin.list_offsets(at(OffsetAt::Earliest)).await?;
        let ends = if query.uncommitted {
            admin.list_offsets(at(query.at)).await?
        } else {
            admin.list_committed_offsets(at(query.at)).await?
        };
        let ends: BTreeMap<_, _> = ends
            .into_iter()
            .map(|(partition, end)| (partition, end.offset))
            .collect();
        let open = ends
            .iter()
            .filter(|(partition, end)| {
                starts.get(*partition).is_none_or(|start| start.offset < **end)
                    || commits
                        .get(*partition)
                        .map_or(query.needs_starts, |offset| offset > *end)
            })
            .map(|(partition, end)| (partition.clone(), *end))
            .collect();
        Ok(Self {
            client: query.client.clone(),
            timeout: query.timeout,
            group: query.group.map(str::to_owned),
            snapshot: ends,
            open,
            last_check: None,
            topics,
            topics_checked: Instant::now(),
            quiet_since: Instant::now(),
            reported: false,
        })
    }

    /// True if a record is at or beyond its partition's end.
    pub(super) fn is_beyond(&self, record: &ConsumedRecord) -> bool {
        let end = self.snapshot.get(&record.topic_partition());
        end.is_some_and(|end| record.offset >= *end)
    }

    /// True if every record before the end offsets was either read by this consumer or committed by
    /// another member of the group.
    pub(super) async fn are_reached(&mut self, consumer: &Consumer) -> Result<bool> {
        let before = self.open.len();
        self.close_reached(|partition| consumer.position(partition))
            .await?;
        let due = self
            .last_check
            .is_none_or(|last_check| last_check.elapsed() >= COMMITS_INTERVAL);
        if let Some(group) = self.group.clone().filter(|_| due && !self.open.is_empty()) {
            self.last_check = Some(Instant::now());
            let committed = self.committed(&group).await?;
            self.close_reached(|partition| committed.get(partition).copied())
                .await?;
            self.check_topics().await?;
            self.report_waiting(consumer, &group, &committed);
        }
        if self.open.len() < before {
            self.quiet_since = Instant::now();
        }
        Ok(self.open.is_empty())
    }

    /// Removes the partitions whose `offset` has reached the end. An offset beyond the end counts
    /// only if the log has grown that far. Otherwise its owner is about to reset it.
    async fn close_reached(&mut self, offset: impl Fn(&TopicPartition) -> Option<u64>) -> Result<()> {
        let mut beyond = BTreeMap::new();
        self.open.retain(|partition, end| {
            let offset = offset(partition);
            beyond.extend(
                offset
                    .filter(|offset| offset > end)
                    .map(|offset| (partition.clone(), offset)),
            );
            offset != Some(*end)
        });
        if beyond.is_empty() {
            return Ok(());
        }
        let latest = beyond
            .keys()
            .map(|partition| (partition.clone(), OffsetAt::Latest));
        let admin = self.client.admin().timeout(self.timeout);
        for (partition, end) in admin.list_offsets(latest.collect::<Vec<_>>()).await? {
            if beyond.get(&partition).is_some_and(|offset| *offset <= end.offset) {
                self.open.remove(&partition);
            }
        }
        Ok(())
    }

    /// Fails if the topic of an unfinished partition was deleted, since its end would never come.
    async fn check_topics(&mut self) -> Result<()> {
        let Some(TopicPartition { topic, .. }) = self.open.keys().next() else {
            return Ok(());
        };
        if self.topics_checked.elapsed() < REPORT_AFTER {
            return Ok(());
        }
        self.topics_checked = Instant::now();
        let admin = self.client.admin().timeout(self.timeout);
        let described = admin.describe_topic(topic.as_str()).await?;
        ensure!(
            self.topics.get(topic) == Some(&described.topic_id),
            "topic {topic} was deleted and created again before its end was reached; run the command \
             again to read the new topic"
        );
        Ok(())
    }

    /// Tells the user that the command is waiting for unfinished partitions that belong to other
    /// group members. Those members may be idle.
    fn report_waiting(
        &mut self,
        consumer: &Consumer,
        group: &str,
        committed: &BTreeMap<TopicPartition, u64>,
    ) {
        let own = consumer.assignment();
        let others = || self.open.iter().filter(|(partition, _)| !own.contains(partition));
        if self.reported || self.quiet_since.elapsed() < REPORT_AFTER {
            return;
        }
        let Some((partition, end)) = others().next() else {
            return;
        };
        let at = match committed.get(partition) {
            Some(offset) => format!("has committed offset {offset} and end offset {end}"),
            None => format!("has no committed offset and ends at offset {end}"),
        };
        report!(
            "tidelog: waiting for other members of group {group} to finish {}: {partition} {at}",
            plural(others().count(), "partition")
        );
        self.reported = true;
    }

    async fn committed(&self, group: &str) -> Result<BTreeMap<TopicPartition, u64>> {
        committed(&self.client, group, self.timeout).await
    }
}

/// Returns the group's committed offsets.
async fn committed(client: &Client, group: &str, timeout: Duration) -> Result<BTreeMap<TopicPartition, u64>> {
    match client.admin().timeout(timeout).group_offsets(group).await {
        Ok(offsets) => Ok(offsets
            .into_iter()
            .map(|committed| (committed.partition, committed.offset))
            .collect()),
        // The group does not exist before its first member has joined.
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(BTreeMap::new()),
        Err(error) => Err(error.into()),
    }
}
