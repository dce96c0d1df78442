//! Converts group messages to domain types and back. Validates the size and shape of incoming
//! messages.

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use tidelog_broker::service::groups::{AsMember, JoinRequest, NamedPartitions};
use tidelog_group::{
    CommitFailure, GroupDescription, GroupSummary, MemberDescription, MemberEpoch, NamedOffset,
    OffsetToCommit, Subscription, Topics,
};
use tidelog_proto::v1;
use tidelog_types::limits::MAX_PARTITIONS_PER_CLUSTER;
use tidelog_types::{
    ErrorCode, GroupId, LeaderEpoch, Offset, PartitionIndex, Refusal, TopicIdPartition, TopicName,
};

use crate::refusals::{topic_id, topic_ref};

pub(crate) fn group_id(id: &str) -> Result<GroupId, Refusal> {
    id.parse().map_err(invalid)
}

/// Parses the member that sent a request. Returns `None` if the caller is not a member.
pub(crate) fn member(id: &str, epoch: u32) -> Result<AsMember, Refusal> {
    if id.is_empty() {
        return Ok(None);
    }
    Ok(Some((id.parse().map_err(invalid)?, MemberEpoch(epoch))))
}

pub(super) fn join(join: v1::Join) -> Result<JoinRequest, Refusal> {
    if join.member_id.is_empty() && join.member_epoch != 0 {
        return Err(invalid("member_id is required when member_epoch is not 0"));
    }
    let instance_id = join.instance_id.map(|id| id.parse().map_err(invalid));
    Ok(JoinRequest {
        group: group_id(&join.group_id)?,
        member: match join.member_id.as_str() {
            "" => None,
            id => Some(id.parse().map_err(invalid)?),
        },
        epoch: MemberEpoch(join.member_epoch),
        instance_id: instance_id.transpose()?,
        subscription: subscription(join.subscription.unwrap_or_default())?,
        owned: owned(join.owned)?,
        max_poll_interval: Duration::from_millis(join.max_poll_interval_ms.into()),
        uses_lease: join.uses_lease,
    })
}

pub(super) fn subscription(subscribe: v1::Subscribe) -> Result<Subscription, Refusal> {
    let bad = |error| Refusal::new(ErrorCode::InvalidTopicException, format!("{error}"));
    let topics: Result<BTreeSet<TopicName>, Refusal> = subscribe
        .topics
        .iter()
        .map(|name| name.parse().map_err(bad))
        .collect();
    Subscription::new(topics?, subscribe.topic_regex, subscribe.assignor.parse()?)
}

/// Parses a member's partitions. It cannot split that list, and may own a whole cluster's.
pub(super) fn owned(named: Vec<v1::TopicPartitions>) -> Result<Vec<NamedPartitions>, Refusal> {
    partitions(named, MAX_PARTITIONS_PER_CLUSTER as usize)
}

/// Parses up to `max` partitions, identified by topic id or, without an id, by topic name.
pub(super) fn partitions(
    named: Vec<v1::TopicPartitions>,
    max: usize,
) -> Result<Vec<NamedPartitions>, Refusal> {
    let count: usize = named.iter().map(|topic| topic.partitions.len()).sum();
    if count.max(named.len()) > max {
        let text = format!("the request has {count} partitions, but at most {max} are allowed");
        return Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("split it"));
    }
    let of_topic = |topic: v1::TopicPartitions| {
        let id = (!topic.topic_id.is_empty()).then_some(&*topic.topic_id);
        Ok(NamedPartitions {
            topic: topic_ref(topic.topic, id)?,
            partitions: topic.partitions.into_iter().map(PartitionIndex).collect(),
        })
    };
    named.into_iter().map(of_topic).collect()
}

/// Parses the offsets to commit. An invalid topic name or id fails the whole request.
pub(crate) fn offsets_to_commit(offsets: Vec<v1::OffsetToCommit>) -> Result<Vec<OffsetToCommit>, Refusal> {
    let to_commit = |offset: v1::OffsetToCommit| -> Result<OffsetToCommit, Refusal> {
        let bad = |error| Refusal::new(ErrorCode::InvalidTopicException, format!("{error}"));
        Ok(OffsetToCommit {
            topic: offset.topic.parse().map_err(bad)?,
            topic_id: topic_id(offset.topic_id.as_deref())?,
            partition: PartitionIndex(offset.partition),
            offset: (offset.copy() != v1::OffsetCopy::Delete).then_some(Offset(offset.offset)),
            is_beginning: false,
            is_copy: offset.copy() != v1::OffsetCopy::Unspecified,
            leader_epoch: offset.leader_epoch.map(LeaderEpoch),
            metadata: offset.metadata,
        })
    };
    offsets.into_iter().map(to_commit).collect()
}

pub(crate) fn failure(failure: CommitFailure) -> v1::CommitFailure {
    v1::CommitFailure {
        topic: failure.topic.to_string(),
        partition: failure.partition.0,
        error: Some(failure.error.into()),
    }
}

pub(super) fn committed(found: NamedOffset) -> v1::CommittedOffset {
    let NamedOffset {
        partition,
        topic_id,
        committed,
    } = found;
    v1::CommittedOffset {
        topic: partition.topic.to_string(),
        topic_id: Bytes::copy_from_slice(topic_id.as_bytes()),
        partition: partition.partition.0,
        offset: committed.offset.0,
        leader_epoch: committed.leader_epoch.map(|epoch| epoch.0),
        metadata: committed.metadata,
        committed_ms: committed.committed_ms,
        is_copy: committed.is_copy,
    }
}

pub(super) fn summary(summary: GroupSummary) -> v1::GroupSummary {
    v1::GroupSummary {
        group_id: summary.group.to_string(),
        state: summary.phase.name().to_owned(),
        members: summary.member_count as u32,
    }
}

/// Builds a describe response with only the group-level fields, leaving out members and offsets.
pub(super) fn description(group: &str, description: &GroupDescription) -> v1::DescribeGroupResponse {
    v1::DescribeGroupResponse {
        group_id: group.to_owned(),
        state: description.phase.name().to_owned(),
        assignor: match &description.classic {
            Some(classic) => classic.protocol.as_deref().unwrap_or_default().to_owned(),
            None => description.assignor.to_string(),
        },
        group_epoch: description.epoch.0,
        ..Default::default()
    }
}

pub(super) fn group_member(member: &MemberDescription, topics: &Topics) -> v1::GroupMember {
    let subscription = &member.value.subscription;
    v1::GroupMember {
        member_id: member.member.to_string(),
        instance_id: member.value.instance_id.as_ref().map(ToString::to_string),
        client_id: member.value.client_id.clone(),
        client_host: member.value.client_host.clone(),
        member_epoch: member.epoch.0,
        assigned: by_topic(&member.owned, topics),
        target: by_topic(&member.target, topics),
        topics: subscription.topics().iter().map(ToString::to_string).collect(),
        topic_regex: subscription.regex().map(str::to_owned),
    }
}

/// Groups partitions by topic for a member. Omits topics that have been deleted in the meantime,
/// because an assignment without them follows anyway.
pub(super) fn by_topic(partitions: &BTreeSet<TopicIdPartition>, topics: &Topics) -> Vec<v1::TopicPartitions> {
    let grouped = tidelog_group::by_topic(partitions);
    let named = grouped.into_iter().filter_map(|(id, partitions)| {
        let topic = topics.name(id)?.to_string();
        Some(v1::TopicPartitions {
            topic,
            topic_id: Bytes::copy_from_slice(id.as_bytes()),
            partitions: partitions.into_iter().map(|partition| partition.0).collect(),
        })
    });
    named.collect()
}

fn invalid(what: impl ToString) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, what.to_string())
}
