//! The start offsets of a consumer without a group.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use tidelog_client::consumer::StartAt;
use tidelog_client::{Client, OffsetAt, TopicPartition};

use super::from::From;
use crate::report;

/// The log start and end offset of each partition.
type Bounds = BTreeMap<TopicPartition, (u64, u64)>;

/// Returns the start position of each partition when there is no group. An offset outside a
/// partition's range is clamped, with a notice to the user.
pub(super) async fn of_partitions(
    client: &Client,
    partitions: &[TopicPartition],
    from: From,
    timeout: Duration,
) -> Result<Vec<(TopicPartition, StartAt)>> {
    if let From::Tail(count) = from {
        let bounds = bounds(client, partitions, timeout).await?.into_iter();
        let start = |(start, end): (u64, u64)| StartAt::Offset(end.saturating_sub(count).max(start));
        return Ok(bounds.map(|(partition, ends)| (partition, start(ends))).collect());
    }
    let From::Offset(wanted) = from else {
        let start = |partition: &TopicPartition| (partition.clone(), from.start());
        return Ok(partitions.iter().map(start).collect());
    };
    let bounds = bounds(client, partitions, timeout).await?;
    let start = |(partition, (start, end)): (TopicPartition, (u64, u64))| {
        if wanted > end {
            report!(
                "tidelog: offset {wanted} is out of range: {partition} ends at offset {end}; reading \
                 from offset {end}"
            );
        } else if wanted < start {
            report!(
                "tidelog: offset {wanted} is out of range: {partition} begins at offset {start}; reading \
                 from offset {start}"
            );
        }
        (partition, StartAt::Offset(wanted.clamp(start, end)))
    };
    Ok(bounds.into_iter().map(start).collect())
}

async fn bounds(client: &Client, partitions: &[TopicPartition], timeout: Duration) -> Result<Bounds> {
    let admin = client.admin().timeout(timeout);
    let at = |at| partitions.iter().cloned().map(move |partition| (partition, at));
    let starts = admin.list_offsets(at(OffsetAt::Earliest)).await?;
    let ends = admin.list_offsets(at(OffsetAt::Latest)).await?;
    let bound = |(partition, end): (TopicPartition, tidelog_client::admin::PartitionOffset)| {
        let start = starts.get(&partition).map_or(0, |start| start.offset);
        (partition, (start, end.offset))
    };
    Ok(ends.into_iter().map(bound).collect())
}
