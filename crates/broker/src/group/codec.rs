//! Encodes and decodes `__consumer_offsets` records as `storage/v1` protobuf. The protobuf types do
//! not leave this module.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use thiserror::Error;
use tidelog_group::{
    CommittedOffset, CurrentAssignment, GroupEpoch, GroupValue, MemberEpoch, MemberId, MemberValue,
    Partitions, PendingOffset, Record, Subscription, TopicUse,
};
use tidelog_proto::storage::v1 as stored;
use tidelog_proto::storage::v1::offsets_key::Kind as Key;
use tidelog_proto::storage::v1::offsets_value::Kind as Value;
use tidelog_types::{
    GroupId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicIdPartition, TransactionNumber,
};

use crate::coordinator::partition_sets;

mod classic;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
#[cfg(test)]
mod tests;

/// Format version written into every value.
const VERSION: u32 = 1;

/// Error from decoding a `__consumer_offsets` record.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum CodecError {
    /// The bytes do not match the schema.
    #[error("a record of __consumer_offsets is damaged: {0}")]
    Damaged(String),
    /// The value has a newer format version than this broker can read. Such a record must not be
    /// skipped.
    #[error(
        "a record of __consumer_offsets has format version {0}, but this broker supports only up to \
         {VERSION}; upgrade this broker"
    )]
    Newer(u32),
}

/// Encodes a record as key and value.
pub(super) fn encode(record: &Record) -> (Bytes, Option<Bytes>) {
    let member_key = |member: &MemberId| stored::OffsetsMemberKey {
        member_id: member.to_string(),
    };
    let (kind, value) = match record {
        Record::Group { value, .. } => (
            Key::Group(stored::OffsetsGroupKey {}),
            value.as_ref().map(|v| Value::Group(group(v))),
        ),
        Record::Member { member, value, .. } => (
            Key::Member(member_key(member)),
            value.as_ref().map(|v| Value::Member(member_value(v))),
        ),
        Record::Target { member, value, .. } => (
            Key::Target(member_key(member)),
            value.as_ref().map(|v| Value::Target(partitions(v))),
        ),
        Record::Current { member, value, .. } => (
            Key::Current(member_key(member)),
            value.as_ref().map(|v| Value::Current(current(v))),
        ),
        Record::Creator { value, .. } => (
            Key::Creator(stored::OffsetsGroupKey {}),
            value.as_ref().map(|v| Value::Creator(v.to_string())),
        ),
        Record::Classic { value, .. } => (
            Key::Classic(stored::OffsetsGroupKey {}),
            value.as_ref().map(|v| Value::Classic(classic::encode(v))),
        ),
        Record::Topic { topic, value, .. } => (
            Key::Topic(topic.to_string()),
            value.as_ref().map(|v| Value::Topic(topic_use(v))),
        ),
        Record::Offset { partition, value, .. } => {
            let key = stored::OffsetsPartitionKey {
                topic_id: Bytes::copy_from_slice(partition.topic_id.as_bytes()),
                partition: partition.partition.0,
            };
            (Key::Offset(key), value.as_ref().map(|v| Value::Offset(offset(v))))
        }
        Record::Pending {
            partition,
            producer,
            value,
            ..
        } => {
            let key = stored::OffsetsPendingKey {
                topic_id: Bytes::copy_from_slice(partition.topic_id.as_bytes()),
                partition: partition.partition.0,
                producer_id: producer.0,
            };
            (
                Key::Pending(key),
                value.as_ref().map(|v| Value::Pending(pending(v))),
            )
        }
    };
    let key = stored::OffsetsKey {
        group_id: record.group().to_string(),
        kind: Some(kind),
    };
    let value = value.map(|kind| stored::OffsetsValue {
        version: VERSION,
        kind: Some(kind),
    });
    (
        key.encode_to_vec().into(),
        value.map(|value| value.encode_to_vec().into()),
    )
}

/// Decodes a record from its key and value. Returns `None` for a record type that only newer
/// Tidelog versions know.
pub(crate) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, CodecError> {
    let key = stored::OffsetsKey::decode(key).map_err(damaged)?;
    let group: GroupId = key.group_id.parse().map_err(damaged)?;
    let Some(kind) = key.kind else { return Ok(None) };
    let value = match value {
        None => None,
        Some(value) => {
            let value = stored::OffsetsValue::decode(value).map_err(damaged)?;
            if value.version > VERSION {
                return Err(CodecError::Newer(value.version));
            }
            Some(
                value
                    .kind
                    .ok_or_else(|| damaged("the record's value has no type"))?,
            )
        }
    };
    record(group, kind, value).map(Some)
}

fn record(group: GroupId, key: Key, value: Option<Value>) -> Result<Record, CodecError> {
    let member = |key: stored::OffsetsMemberKey| key.member_id.parse().map_err(damaged);
    Ok(match (key, value) {
        (Key::Group(_), None) => Record::Group { group, value: None },
        (Key::Group(_), Some(Value::Group(v))) => Record::Group {
            group,
            value: Some(read_group(&v)?),
        },
        (Key::Member(key), None) => Record::Member {
            group,
            member: member(key)?,
            value: None,
        },
        (Key::Member(key), Some(Value::Member(v))) => Record::Member {
            group,
            member: member(key)?,
            value: Some(Arc::new(read_member(v)?)),
        },
        (Key::Target(key), None) => Record::Target {
            group,
            member: member(key)?,
            value: None,
        },
        (Key::Target(key), Some(Value::Target(v))) => Record::Target {
            group,
            member: member(key)?,
            value: Some(read_partitions(Some(v))?),
        },
        (Key::Current(key), None) => Record::Current {
            group,
            member: member(key)?,
            value: None,
        },
        (Key::Current(key), Some(Value::Current(v))) => Record::Current {
            group,
            member: member(key)?,
            value: Some(Arc::new(read_current(v)?)),
        },
        (Key::Creator(_), None) => Record::Creator { group, value: None },
        (Key::Creator(_), Some(Value::Creator(v))) => Record::Creator {
            group,
            value: Some(v.parse().map_err(damaged)?),
        },
        (Key::Classic(_), None) => Record::Classic { group, value: None },
        (Key::Classic(_), Some(Value::Classic(v))) => Record::Classic {
            group,
            value: Some(Arc::new(classic::decode(v)?)),
        },
        (Key::Topic(name), value @ (None | Some(Value::Topic(_)))) => Record::Topic {
            group,
            topic: name.parse().map_err(damaged)?,
            value: match value {
                Some(Value::Topic(v)) => Some(Arc::new(read_topic_use(v)?)),
                _ => None,
            },
        },
        (Key::Offset(key), value @ (None | Some(Value::Offset(_)))) => Record::Offset {
            group,
            partition: read_partition(&key.topic_id, key.partition)?,
            value: match value {
                Some(Value::Offset(v)) => Some(read_offset(v)),
                _ => None,
            },
        },
        (Key::Pending(key), value @ (None | Some(Value::Pending(_)))) => Record::Pending {
            group,
            partition: read_partition(&key.topic_id, key.partition)?,
            producer: ProducerId(key.producer_id),
            value: match value {
                Some(Value::Pending(v)) => Some(read_pending(v)),
                _ => None,
            },
        },
        _ => {
            return Err(damaged(
                "the record's key and value are of different record types",
            ));
        }
    })
}

fn group(value: &GroupValue) -> stored::OffsetsGroup {
    stored::OffsetsGroup {
        epoch: value.epoch.0,
        assignor: value.assignor.to_string(),
        empty_since_ms: value.empty_since_ms,
        is_assignment_due: value.is_assignment_due,
        created_ms: value.created_ms,
    }
}

fn read_group(value: &stored::OffsetsGroup) -> Result<GroupValue, CodecError> {
    Ok(GroupValue {
        epoch: GroupEpoch(value.epoch),
        assignor: value.assignor.parse().map_err(damaged)?,
        empty_since_ms: value.empty_since_ms,
        is_assignment_due: value.is_assignment_due,
        created_ms: value.created_ms,
    })
}

fn member_value(value: &Arc<MemberValue>) -> stored::OffsetsMember {
    let subscription = &value.subscription;
    stored::OffsetsMember {
        instance_id: value.instance_id.as_ref().map(ToString::to_string),
        topics: subscription.topics().iter().map(ToString::to_string).collect(),
        topic_regex: subscription.regex().map(str::to_owned),
        assignor: subscription.assignor().to_string(),
        client_id: value.client_id.clone(),
        client_host: value.client_host.clone(),
        max_poll_interval_ms: value.max_poll_interval.as_millis() as u64,
        uses_lease: value.uses_lease,
    }
}

fn read_member(value: stored::OffsetsMember) -> Result<MemberValue, CodecError> {
    let topics: Result<BTreeSet<_>, CodecError> = value
        .topics
        .iter()
        .map(|topic| topic.parse().map_err(damaged))
        .collect();
    let assignor = value.assignor.parse().map_err(damaged)?;
    Ok(MemberValue {
        instance_id: value
            .instance_id
            .map(|id| id.parse().map_err(damaged))
            .transpose()?,
        subscription: Subscription::restored(topics?, value.topic_regex, assignor),
        client_id: value.client_id,
        client_host: value.client_host,
        max_poll_interval: Duration::from_millis(value.max_poll_interval_ms),
        uses_lease: value.uses_lease,
    })
}

fn current(value: &Arc<CurrentAssignment>) -> stored::OffsetsCurrent {
    stored::OffsetsCurrent {
        epoch: value.epoch.0,
        previous_epoch: value.previous_epoch.0,
        assigned: Some(partitions(&value.assigned)),
        revoking: Some(partitions(&value.revoking)),
    }
}

fn read_current(value: stored::OffsetsCurrent) -> Result<CurrentAssignment, CodecError> {
    Ok(CurrentAssignment {
        epoch: MemberEpoch(value.epoch),
        previous_epoch: MemberEpoch(value.previous_epoch),
        assigned: read_partitions(value.assigned)?,
        revoking: read_partitions(value.revoking)?,
    })
}

fn offset(value: &CommittedOffset) -> stored::OffsetsCommit {
    stored::OffsetsCommit {
        offset: value.offset.0,
        is_beginning: value.is_beginning,
        is_copy: value.is_copy,
        leader_epoch: value.leader_epoch.map(|epoch| epoch.0),
        metadata: value.metadata.clone(),
        committed_ms: value.committed_ms,
        is_observed: value.is_observed,
        moved_ms: value.moved_ms,
    }
}

fn read_offset(value: stored::OffsetsCommit) -> CommittedOffset {
    CommittedOffset {
        offset: Offset(value.offset),
        is_beginning: value.is_beginning,
        is_copy: value.is_copy,
        leader_epoch: value.leader_epoch.map(LeaderEpoch),
        metadata: value.metadata,
        committed_ms: value.committed_ms,
        is_observed: value.is_observed,
        moved_ms: value.moved_ms,
    }
}

fn topic_use(value: &TopicUse) -> stored::OffsetsTopicUse {
    stored::OffsetsTopicUse {
        topic_id: Bytes::copy_from_slice(value.topic_id.as_bytes()),
        older_partitions: value.older_partitions,
        is_subscribed: value.is_subscribed,
        has_committed: value.has_committed,
        used_ms: value.used_ms,
        skipped: value.skipped.by_name(),
        lost_ms: value.lost_ms,
        deleted_topic_id: value.deleted.map(|(id, _)| Bytes::copy_from_slice(id.as_bytes())),
        deleted_records: value.deleted.map_or(0, |(_, count)| count),
    }
}

fn read_topic_use(value: stored::OffsetsTopicUse) -> Result<TopicUse, CodecError> {
    let id = |bytes: &[u8]| partition_sets::topic_id(bytes).map_err(damaged);
    let deleted_id = value.deleted_topic_id.as_deref().map(id).transpose()?;
    Ok(TopicUse {
        topic_id: id(&value.topic_id)?,
        older_partitions: value.older_partitions,
        is_subscribed: value.is_subscribed,
        has_committed: value.has_committed,
        used_ms: value.used_ms,
        skipped: value.skipped.into_iter().collect(),
        lost_ms: value.lost_ms,
        deleted: deleted_id.map(|id| (id, value.deleted_records)),
    })
}

fn pending(value: &PendingOffset) -> stored::OffsetsPending {
    stored::OffsetsPending {
        offset: Some(offset(&value.offset)),
        number: value.number.0,
        order: value.order,
    }
}

fn read_pending(value: stored::OffsetsPending) -> PendingOffset {
    PendingOffset {
        number: TransactionNumber(value.number),
        order: value.order,
        offset: read_offset(value.offset.unwrap_or_default()),
    }
}

fn partitions(value: &Partitions) -> stored::OffsetsPartitions {
    partition_sets::encode(value.iter())
}

fn read_partitions(value: Option<stored::OffsetsPartitions>) -> Result<Partitions, CodecError> {
    partition_sets::decode(value).map(Arc::new).map_err(damaged)
}

fn read_partition(topic_id: &[u8], index: u32) -> Result<TopicIdPartition, CodecError> {
    Ok(TopicIdPartition {
        topic_id: partition_sets::topic_id(topic_id).map_err(damaged)?,
        partition: PartitionIndex(index),
    })
}

fn damaged(what: impl ToString) -> CodecError {
    CodecError::Damaged(what.to_string())
}
