//! The partitions that groups read, their offset ranges, and the lag in them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::admin::{partitions_in, progress_of, unknown_partitions};
use futures::StreamExt;
use serde::Serialize;
use tidelog_client::admin::v1::{DescribeGroupResponse, GroupLoad, TopicLag};
use tidelog_client::admin::{PartitionIndex, PartitionOffset};
use tidelog_client::{Admin, OffsetAt, TopicPartition};
use tidelog_types::{GroupLag, SkipCounts};

/// Timeout for looking up one partition.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of partitions queried concurrently.
const MAX_CONCURRENT_REQUESTS: usize = 64;

/// Looks up the readable offset range of each partition. A partition whose lookup fails is omitted,
/// because its topic may have been deleted.
pub async fn readable(
    admin: &Admin,
    partitions: impl IntoIterator<Item = TopicPartition>,
) -> BTreeMap<TopicPartition, Range<u64>> {
    let admin = admin.clone().timeout(TIMEOUT);
    let partitions: Vec<_> = partitions.into_iter().collect();
    let all = |at| {
        admin.list_offsets(
            partitions
                .iter()
                .map(|partition| (partition.clone(), at))
                .collect::<Vec<_>>(),
        )
    };
    if let Ok((starts, ends)) = futures::try_join!(all(OffsetAt::Earliest), all(OffsetAt::Latest)) {
        let range = |((partition, start), end): ((_, PartitionOffset), PartitionOffset)| {
            (partition, start.offset..end.offset)
        };
        return starts.into_iter().zip(ends.into_values()).map(range).collect();
    }
    let lookups = partitions.into_iter().map(|partition| {
        let admin = admin.clone();
        async move {
            let list_offset = async |at| {
                let found = admin.list_offsets([(partition.clone(), at)]).await.ok()?;
                found.get(&partition).map(|found| found.offset)
            };
            let (start, end) = futures::join!(list_offset(OffsetAt::Earliest), list_offset(OffsetAt::Latest));
            let readable = start?..end?;
            Some((partition, readable))
        }
    });
    let found = futures::stream::iter(lookups).buffer_unordered(MAX_CONCURRENT_REQUESTS);
    found.filter_map(futures::future::ready).collect().await
}

/// A group's progress in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Progress {
    #[serde(flatten)]
    pub partition: TopicPartition,
    pub committed: Option<u64>,
    /// The first readable offset. Like `end` and `lag`, it is `None` if no leader answered.
    pub start: Option<u64>,
    pub end: Option<u64>,
    pub lag: Option<u64>,
    /// True if the committed offset lies beyond the end of the log.
    pub beyond_end: bool,
}

/// Returns the progress in each of [`partitions_of`] the group. `readable` must be newer than the
/// group's description.
pub fn progress(
    group: &DescribeGroupResponse,
    readable: &BTreeMap<TopicPartition, Range<u64>>,
) -> Vec<Progress> {
    let commits = commits_of(group);
    let commits: BTreeMap<_, _> = commits.collect();
    let of = |partition: TopicPartition| {
        let (committed, readable) = (commits.get(&partition).copied(), readable.get(&partition));
        let behind = readable.map(|readable| GroupLag::of(committed, readable));
        Progress {
            partition,
            committed,
            start: readable.map(|readable| readable.start),
            end: readable.map(|readable| readable.end),
            lag: behind.map(|behind| behind.lag),
            beyond_end: behind.is_some_and(|behind| behind.beyond_end > 0),
        }
    };
    partitions_of(group).into_iter().map(of).collect()
}

/// Returns the sorted list of the partitions that a group reads.
pub fn partitions_of(group: &DescribeGroupResponse) -> Vec<TopicPartition> {
    let owned = group
        .members
        .iter()
        .flat_map(|member| partitions_in(&member.assigned));
    let committed = commits_of(group).map(|(partition, _)| partition);
    let mut all: Vec<_> = committed
        .chain(owned)
        .chain(partitions_in(&group.uncommitted))
        .collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns a group's committed offsets.
pub fn commits_of(group: &DescribeGroupResponse) -> impl Iterator<Item = (TopicPartition, u64)> {
    group.offsets.iter().filter_map(|commit| {
        let (topic, partition) = (commit.topic.parse().ok()?, PartitionIndex(commit.partition));
        Some((TopicPartition { topic, partition }, commit.offset))
    })
}

/// Adds up lags. The sum is unknown if it would be 0 while a part is unknown.
pub fn sum(lags: impl IntoIterator<Item = Option<u64>>) -> Option<u64> {
    let add =
        |(sum, is_whole): (u64, bool), lag: Option<u64>| (sum + lag.unwrap_or(0), is_whole && lag.is_some());
    let (sum, is_whole) = lags.into_iter().fold((0, true), add);
    known(sum, !is_whole)
}

/// Returns a lag, unless it is a 0 that leaves partitions out.
pub fn known(lag: u64, is_partial: bool) -> Option<u64> {
    (lag > 0 || !is_partial).then_some(lag)
}

/// Returns a group's lag in the partitions whose leader responded.
pub fn lag_of(group: &GroupLoad) -> u64 {
    group.topics.iter().map(|topic| topic.lag).sum()
}

/// Like [`lag_of`], but `None` in place of a 0 that leaves partitions out.
pub fn known_lag_of(group: &GroupLoad) -> Option<u64> {
    let is_whole = group.topics.iter().all(|topic| unknown_partitions(topic) == 0);
    known(lag_of(group), !is_whole)
}

/// Lists the counts with their reasons, such as `40 (trim), 2 (reset)`.
pub fn skips_text(skipped: &SkipCounts) -> Option<String> {
    let counts = skipped
        .counts()
        .map(|(reason, count)| format!("{count} ({})", reason.name()));
    Some(counts.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
}

/// A group's progress in one topic, as JSON. Times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct TopicFigures {
    pub topic: String,
    /// The append time of the oldest uncommitted record. The next three describe that record too.
    pub oldest_appended: Option<i64>,
    pub oldest_timestamp: Option<i64>,
    pub oldest_partition: Option<u32>,
    pub oldest_member: Option<String>,
    pub last_progress: Option<i64>,
    pub records_per_second: Option<f64>,
    pub stuck: bool,
    /// Records that are deleted, and that the group has not passed yet.
    pub lost: u64,
    pub skipped: BTreeMap<String, u64>,
}

impl From<&TopicLag> for TopicFigures {
    fn from(topic: &TopicLag) -> Self {
        let progress = progress_of(topic);
        let oldest = progress.oldest.as_ref();
        Self {
            topic: topic.topic.clone(),
            oldest_appended: oldest.map(|oldest| oldest.appended_ms),
            oldest_timestamp: oldest.and_then(|oldest| oldest.timestamp_ms),
            oldest_partition: oldest.map(|oldest| oldest.partition),
            oldest_member: oldest.and_then(|oldest| oldest.member.clone()),
            last_progress: progress.moved_ms,
            records_per_second: progress
                .records_per_minute
                .map(|rate| (rate as f64 / 0.6).round() / 100.0),
            stuck: progress.is_stuck,
            lost: topic.lost,
            skipped: progress.skipped.by_name(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_with_an_unknown_part_is_never_zero() {
        assert_eq!(sum([Some(0), None]), None);
        assert_eq!(sum([Some(3), None]), Some(3));
        assert_eq!(sum([Some(0), Some(0)]), Some(0));
    }
}
