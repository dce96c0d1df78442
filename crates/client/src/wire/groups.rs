//! The unary calls of the Groups service: coordinators, lists, offsets.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_api::v1;
use tidelog_types::{PartitionIndex, TopicId, TopicPartition};

use super::session::{AssignedPartition, by_topic};
use super::{RefusalWithHint, accepted, hint, id_bytes, malformed, next_page, topic_partition, unary};
use crate::admin_types::CommittedOffset;
use crate::connection::Channel;
use crate::error::{Error, Result};
use crate::metadata::LeaderHint;

/// Maximum number of offsets in one commit. Brokers accept a few thousand.
pub(crate) const MAX_OFFSETS_PER_REQUEST: usize = 1_000;

/// Looks up a group's coordinator at one broker.
pub(crate) async fn find_coordinator(
    channel: Channel,
    group: &str,
    timeout: Duration,
) -> Result<LeaderHint, RefusalWithHint> {
    let message = v1::FindCoordinatorRequest {
        group_ids: vec![group.to_owned()],
    };
    let response = unary(channel, message, timeout).await?;
    let found = response.coordinators.into_iter().next();
    let found = found.ok_or_else(|| RefusalWithHint::new(malformed("coordinator")))?;
    if let Some(error) = found.error {
        return Err(error.into());
    }
    let coordinator = found.coordinator.and_then(hint);
    coordinator.ok_or_else(|| RefusalWithHint::new(malformed("coordinator id")))
}

/// The group member on whose behalf offsets are committed or looked up. The default (empty) value
/// is used when the caller is not a member.
#[derive(Debug, Clone, Default)]
pub(crate) struct Committer {
    pub(crate) member_id: String,
    pub(crate) member_epoch: u32,
}

/// An offset to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OffsetToCommit {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) offset: u64,
    pub(crate) leader_epoch: Option<u32>,
    pub(crate) metadata: String,
}

/// Commits offsets. Returns the partitions that were refused.
pub(crate) async fn commit(
    channel: Channel,
    group: &str,
    committer: Committer,
    offsets: Vec<OffsetToCommit>,
    timeout: Duration,
) -> Result<Vec<(TopicPartition, Error)>, RefusalWithHint> {
    let message = commit_request(group, committer, offsets);
    commit_failures(unary(channel, message, timeout).await?)
}

pub(super) fn commit_request(
    group: &str,
    committer: Committer,
    offsets: Vec<OffsetToCommit>,
) -> v1::CommitRequest {
    let offset = |offset: OffsetToCommit| v1::OffsetToCommit {
        topic: offset.partition.topic.into(),
        partition: offset.partition.partition.0,
        topic_id: offset.topic_id.map(id_bytes),
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        metadata: offset.metadata,
        ..Default::default()
    };
    v1::CommitRequest {
        group_id: group.to_owned(),
        member_id: committer.member_id,
        member_epoch: committer.member_epoch,
        offsets: offsets.into_iter().map(offset).collect(),
    }
}

pub(super) fn commit_failures(
    response: v1::CommitResponse,
) -> Result<Vec<(TopicPartition, Error)>, RefusalWithHint> {
    if let Some(error) = response.error {
        return Err(error.into());
    }
    let failure = |failure: v1::CommitFailure| {
        let partition = topic_partition(&failure.topic, failure.partition)?;
        Ok((
            partition,
            RefusalWithHint::from(failure.error.unwrap_or_default()).error,
        ))
    };
    response
        .failures
        .into_iter()
        .map(failure)
        .collect::<Result<_>>()
        .map_err(RefusalWithHint::new)
}

/// A group's committed offsets.
#[derive(Debug, Default)]
pub(crate) struct GroupOffsets {
    pub(crate) committed: Vec<CommittedOffset>,
    /// Partitions without an offset that are newer than the group's use of their topic's name. The
    /// group reads them from their log start.
    pub(crate) from_log_start: BTreeSet<TopicPartition>,
}

/// Fetches a group's committed offsets for the partitions in `of`, or for all if `of` is empty.
pub(crate) async fn offsets(
    channel: Channel,
    group: &str,
    committer: Committer,
    of: &BTreeSet<AssignedPartition>,
    timeout: Duration,
) -> Result<GroupOffsets, RefusalWithHint> {
    let mut message = v1::OffsetsRequest {
        group_id: group.to_owned(),
        // A member is about to read from these offsets.
        stable: !committer.member_id.is_empty(),
        member_id: committer.member_id,
        member_epoch: committer.member_epoch,
        partitions: by_topic(of),
        page: None,
    };
    let mut offsets = GroupOffsets::default();
    loop {
        let response = unary(channel.clone(), message.clone(), timeout).await?;
        if let Some(error) = response.error {
            return Err(error.into());
        }
        for offset in response.offsets {
            offsets
                .committed
                .push(offset.try_into().map_err(RefusalWithHint::new)?);
        }
        let from_log_start = partitions(&response.from_log_start).map_err(RefusalWithHint::new)?;
        offsets.from_log_start.extend(from_log_start);
        message.page = next_page(response.next_token);
        if message.page.is_none() {
            return Ok(offsets);
        }
    }
}

/// Returns one page of the groups that a broker coordinates and the next page's token, which is
/// empty after the last page.
pub(crate) async fn list(
    channel: Channel,
    token: String,
    timeout: Duration,
) -> Result<(Vec<v1::GroupSummary>, String)> {
    let page = Some(v1::PageRequest { size: 0, token });
    let response = unary(channel, v1::ListGroupsRequest { page }, timeout).await?;
    accepted(response.error)?;
    Ok((response.groups, response.next_token))
}

pub(crate) async fn delete(channel: Channel, group: &str, timeout: Duration) -> Result<(), RefusalWithHint> {
    let message = v1::DeleteGroupRequest {
        group_id: group.to_owned(),
    };
    let response = unary(channel, message, timeout).await?;
    response.error.map_or(Ok(()), |error| Err(error.into()))
}

impl TryFrom<v1::CommittedOffset> for CommittedOffset {
    type Error = Error;

    fn try_from(proto: v1::CommittedOffset) -> Result<Self> {
        Ok(Self {
            partition: topic_partition(&proto.topic, proto.partition)?,
            topic_id: TopicId::from_slice(&proto.topic_id),
            offset: proto.offset,
            leader_epoch: proto.leader_epoch,
            metadata: proto.metadata,
            committed_ms: proto.committed_ms,
        })
    }
}

/// Returns the partitions in a message, sorted.
pub(super) fn partitions(proto: &[v1::TopicPartitions]) -> Result<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    for proto in proto {
        let topic: tidelog_types::TopicName = proto.topic.parse().map_err(|_| malformed("topic name"))?;
        partitions.extend(proto.partitions.iter().map(|partition| TopicPartition {
            topic: topic.clone(),
            partition: PartitionIndex(*partition),
        }));
    }
    partitions.sort_unstable();
    Ok(partitions)
}
