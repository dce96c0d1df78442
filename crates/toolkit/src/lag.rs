//! The partitions that groups read, their offset ranges, and the lag in them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures::StreamExt;
use serde::Serialize;
use tidelog_client::{Admin, GroupDescription, OffsetAt, PartitionOffset, TopicPartition};
use tidelog_types::GroupLag;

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
pub fn progress(group: &GroupDescription, readable: &BTreeMap<TopicPartition, Range<u64>>) -> Vec<Progress> {
    let commits = group
        .offsets
        .iter()
        .map(|commit| (&commit.partition, commit.offset));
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

/// Returns the sorted list of partitions that have a committed offset or are assigned to a member
/// of the group.
pub fn partitions_of(group: &GroupDescription) -> Vec<TopicPartition> {
    let committed = group.offsets.iter().map(|offset| &offset.partition);
    let owned = group.members.iter().flat_map(|member| &member.assigned);
    let mut all: Vec<TopicPartition> = committed.chain(owned).cloned().collect();
    all.sort_unstable();
    all.dedup();
    all
}
