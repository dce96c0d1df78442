//! Committed offsets of groups: OffsetFetch and OffsetDelete.

use std::collections::{BTreeMap, HashMap};

use tidelog_broker::service::TopicRef;
use tidelog_broker::service::groups::{AsMember, MAX_REPLICATION_WAIT, NamedPartitions};
use tidelog_group::{CommitFailure, InstanceId, MemberEpoch, MemberId, NamedOffset};
use tidelog_kafka::StrBytes;
use tidelog_kafka::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use tidelog_kafka::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use tidelog_kafka::messages::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use tidelog_types::{ErrorCode, GroupId, PartitionIndex, Refusal, TopicId, TopicName as KnownName};

use crate::call::Call;
use crate::convert::text;
use crate::draft::Draft;
use crate::offsets::EARLIEST;

/// Topics with their partition indexes.
type RequestedPartitions = Vec<(TopicName, Vec<i32>)>;

/// One partition's entry in an OffsetFetch response. If the group has no committed offset for the
/// partition, the offset is -1 and there is no error.
struct OffsetEntry {
    index: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: String,
    error_code: i16,
}

pub(crate) fn group_id(id: &str) -> Result<GroupId, Refusal> {
    id.parse()
        .map_err(|invalid| Refusal::new(ErrorCode::InvalidGroupId, format!("{invalid}")))
}

pub(crate) fn instance_id(id: Option<&StrBytes>) -> Result<Option<InstanceId>, Refusal> {
    let invalid = |invalid| Refusal::new(ErrorCode::InvalidRequest, format!("{invalid}"));
    id.map(|id| id.parse().map_err(invalid)).transpose()
}

/// Parses a member id. An empty id means that the member has none yet.
pub(crate) fn member_id(id: &str) -> Result<Option<MemberId>, Refusal> {
    let invalid = |invalid| Refusal::new(ErrorCode::UnknownMemberId, format!("{invalid}"));
    match id {
        "" => Ok(None),
        id => id.parse().map(Some).map_err(invalid),
    }
}

pub(crate) fn known_member(id: &str) -> Result<MemberId, Refusal> {
    member_id(id)?.ok_or_else(|| {
        Refusal::new(ErrorCode::UnknownMemberId, "the request has no member id")
            .with_advice("join the group first")
    })
}

/// Parses the member id and epoch of a request. Returns `None` for a negative epoch, which is sent
/// by a client that assigns its own partitions and is not a group member.
pub(crate) fn member(id: &str, epoch: i32) -> Result<AsMember, Refusal> {
    let Ok(epoch) = u32::try_from(epoch) else {
        return Ok(None);
    };
    let member = id
        .parse()
        .map_err(|invalid| Refusal::new(ErrorCode::UnknownMemberId, format!("{invalid}")))?;
    Ok(Some((member, MemberEpoch(epoch))))
}

/// Returns the error codes of the refused partitions.
pub(crate) fn codes<'a>(call: &Call, failures: &'a [CommitFailure]) -> HashMap<(&'a str, i32), i16> {
    let code = |failure: &'a CommitFailure| {
        let place = (failure.topic.as_str(), failure.partition.0.cast_signed());
        (place, call.code(failure.error.code))
    };
    failures.iter().map(code).collect()
}

/// Deletes a group's committed offsets for topics that none of its members reads.
pub(crate) async fn delete(call: Call, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let deleted = match group_id(&request.group_id) {
        Ok(group) => {
            let topics = request.topics.iter();
            let named = topics.flat_map(|topic| {
                let name = topic.name.as_str().parse().ok();
                let partitions = topic.partitions.iter();
                let numbers =
                    partitions.filter_map(|partition| u32::try_from(partition.partition_index).ok());
                numbers.filter_map(move |number| {
                    Some((KnownName::clone(name.as_ref()?), PartitionIndex(number)))
                })
            });
            let groups = &call.api.groups;
            groups
                .delete_offsets(&call.caller, &group, named.collect(), MAX_REPLICATION_WAIT)
                .await
        }
        Err(refused) => Err(refused),
    };
    let failures = match deleted {
        Ok(failures) => failures,
        Err(refused) => return OffsetDeleteResponse::default().with_error_code(call.code(refused.code)),
    };
    let codes = codes(&call, &failures);
    let topics = request.topics.into_iter().map(|topic| {
        let is_valid_name = topic.name.as_str().parse::<KnownName>().is_ok();
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let code = if is_valid_name && index >= 0 {
                codes
                    .get(&(topic.name.as_str(), index))
                    .copied()
                    .unwrap_or_default()
            } else {
                call.code(ErrorCode::UnknownTopicOrPartition)
            };
            OffsetDeleteResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(code)
        });
        let partitions = partitions.collect();
        OffsetDeleteResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

pub(crate) async fn fetch(call: Call, mut request: OffsetFetchRequest) -> OffsetFetchResponse {
    if call.version() >= 8 {
        let lists = &call.api.group_lists;
        let _turn = lists
            .admit(&call.caller, &mut request.groups, |group| group.group_id.clone())
            .await;
        let (mut draft, mut groups) = (Draft::of(&call), Vec::new());
        for group in request.groups {
            let wanted = group.topics.map(|topics| {
                let topics = topics.into_iter();
                topics
                    .map(|topic| (topic.name, topic.partition_indexes))
                    .collect()
            });
            let member = member(group.member_id.as_deref().unwrap_or_default(), group.member_epoch);
            let (topics, error_code) =
                fetch_one(&call, &group.group_id, member, (wanted, request.require_stable)).await;
            let topics = topics.into_iter().map(|(name, partitions)| {
                let partitions = partitions.into_iter().map(|found| {
                    OffsetFetchResponsePartitions::default()
                        .with_partition_index(found.index)
                        .with_committed_offset(found.offset)
                        .with_committed_leader_epoch(found.leader_epoch)
                        .with_metadata(Some(text(&found.metadata)))
                        .with_error_code(found.error_code)
                });
                OffsetFetchResponseTopics::default()
                    .with_name(name)
                    .with_partitions(partitions.collect())
            });
            let topics = topics.collect();
            let result = OffsetFetchResponseGroup::default()
                .with_group_id(group.group_id)
                .with_topics(topics)
                .with_error_code(error_code);
            draft.push(&mut groups, result).await;
        }
        return OffsetFetchResponse::default().with_groups(groups);
    }
    let wanted = request.topics.map(|topics| {
        let topics = topics.into_iter();
        topics
            .map(|topic| (topic.name, topic.partition_indexes))
            .collect()
    });
    let (topics, error_code) = fetch_one(
        &call,
        &request.group_id,
        Ok(None),
        (wanted, request.require_stable),
    )
    .await;
    let topics = topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|found| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(found.index)
                .with_committed_offset(found.offset)
                .with_committed_leader_epoch(found.leader_epoch)
                .with_metadata(Some(text(&found.metadata)))
                .with_error_code(found.error_code)
        });
        OffsetFetchResponseTopic::default()
            .with_name(name)
            .with_partitions(partitions.collect())
    });
    OffsetFetchResponse::default()
        .with_topics(topics.collect())
        .with_error_code(error_code)
}

/// Returns a group's committed offsets and an error code. Each partition repeats the code, because
/// sarama and aiokafka look only there. They would take offset -1 for a missing commit, and reset.
async fn fetch_one(
    call: &Call,
    group: &str,
    member: Result<AsMember, Refusal>,
    (wanted, must_be_stable): (Option<RequestedPartitions>, bool),
) -> (Vec<(TopicName, Vec<OffsetEntry>)>, i16) {
    let found = match (group_id(group), member) {
        (Ok(group), Ok(member)) => committed(call, group, member, (wanted.as_ref(), must_be_stable)).await,
        (Err(refused), _) | (_, Err(refused)) => Err(refused),
    };
    let ((known, refused_topics), code) = match found {
        Ok(found) => (found, 0),
        Err(refused) => (Default::default(), call.code(refused.code)),
    };
    let nothing = |index| OffsetEntry {
        index,
        offset: -1,
        leader_epoch: -1,
        metadata: String::new(),
        error_code: code,
    };
    let Some(wanted) = wanted else {
        let mut topics: BTreeMap<String, Vec<OffsetEntry>> = BTreeMap::new();
        for ((topic, _), found) in known {
            topics.entry(topic).or_default().push(found);
        }
        let topics = topics.into_iter();
        return (
            topics
                .map(|(name, found)| (TopicName(text(&name)), found))
                .collect(),
            code,
        );
    };
    let mut known = known;
    let topics = wanted.into_iter().map(|(name, partitions)| {
        let found = partitions.into_iter().map(|index| {
            let known = known.remove(&(name.to_string(), index));
            let mut entry = known.unwrap_or_else(|| nothing(index));
            if let Some(code) = refused_topics.get(name.as_str()) {
                entry.error_code = *code;
            }
            entry
        });
        let found = found.collect();
        (name, found)
    });
    (topics.collect(), code)
}

/// Returns a group's committed offsets by topic and partition, and the error code of each requested
/// topic that was refused.
async fn committed(
    call: &Call,
    group: GroupId,
    member: AsMember,
    (wanted, must_be_stable): (Option<&RequestedPartitions>, bool),
) -> Result<(BTreeMap<(String, i32), OffsetEntry>, HashMap<String, i16>), Refusal> {
    let partitions = |numbers: &[i32]| {
        let numbers = numbers.iter().filter_map(|number| u32::try_from(*number).ok());
        numbers.map(PartitionIndex).collect()
    };
    let named = |wanted: &RequestedPartitions| {
        let named = wanted.iter().map(|(name, numbers)| NamedPartitions {
            topic: TopicRef::named(name.as_str()),
            partitions: partitions(numbers),
        });
        named.collect()
    };
    let groups = &call.api.groups;
    let offsets = groups
        .offsets(&call.caller, group.clone(), member, wanted.map(named))
        .await?;
    let (unstable, refused) = (offsets.unstable.clone(), offsets.refused_topics.clone());
    let found = groups.within_logs(&group, offsets).await?;
    let place = |topic: &str, partition: PartitionIndex| {
        let index = partition.0.cast_signed();
        ((topic.to_owned(), index), index)
    };
    let committed = found.into_iter().map(|found: NamedOffset| {
        let (place, index) = place(found.partition.topic.as_str(), found.partition.partition);
        let committed = found.committed;
        let found = OffsetEntry {
            index,
            offset: if committed.is_beginning {
                EARLIEST
            } else {
                committed.offset.0.cast_signed()
            },
            leader_epoch: committed.leader_epoch.map_or(-1, |epoch| epoch.0.cast_signed()),
            metadata: committed.metadata,
            error_code: 0,
        };
        (place, found)
    });
    let topics = groups.topics();
    let name = |id: TopicId| topics.name(id).map(ToString::to_string);
    let unstable = unstable.iter().filter(|_| must_be_stable);
    let unstable = unstable.filter_map(|partition| {
        let (place, index) = place(&name(partition.topic_id)?, partition.partition);
        let found = OffsetEntry {
            index,
            offset: -1,
            leader_epoch: -1,
            metadata: String::new(),
            error_code: call.code(ErrorCode::UnstableOffsetCommit),
        };
        Some((place, found))
    });
    let refused = refused.iter();
    let refused = refused.map(|(topic, refusal)| (topic.to_string(), call.code(refusal.code)));
    Ok((committed.chain(unstable).collect(), refused.collect()))
}
