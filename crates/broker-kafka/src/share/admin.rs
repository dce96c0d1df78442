//! Describes, lists and deletes share groups, and reads and changes their offsets.

use std::collections::HashSet;

use tidelog_broker::service::access::Operation;
use tidelog_broker::service::queues::describe::{PartitionDescription, QueueDescription};
use tidelog_broker::service::{MAX_CHANGE_WAIT, TopicRef};
use tidelog_kafka::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use tidelog_kafka::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as DeletedTopic;
use tidelog_kafka::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as WantedGroup,
    DescribeShareGroupOffsetsRequestTopic as WantedTopic,
};
use tidelog_kafka::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as OffsetsGroup,
    DescribeShareGroupOffsetsResponsePartition as OffsetsPartition,
    DescribeShareGroupOffsetsResponseTopic as OffsetsTopic,
};
use tidelog_kafka::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use tidelog_kafka::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicName,
};
use tidelog_kafka::{Request, share};
use tidelog_types::{ErrorCode, GroupId, Offset, Refusal, TopicIdPartition};

use super::members::check_coordinator;
use crate::authorized;
use crate::call::Call;
use crate::convert::{partition_index, text};
use crate::draft::Draft;
use crate::groups::group_id;
use crate::response::Response;

/// Kafka's name for the type of these groups.
pub(crate) const SHARE: &str = "share";

fn state(call: &Call, group: &GroupId) -> &'static str {
    if call.api.share_members.is_empty(group) {
        "Empty"
    } else {
        "Stable"
    }
}

/// Returns the share groups that this broker coordinates and the caller may describe, each with
/// its state.
pub(crate) fn list(call: &Call) -> Vec<(GroupId, &'static str)> {
    let (image, caller) = (
        call.api.queues.image(),
        call.caller.by_cluster_right(Operation::Describe),
    );
    let names = image.queues_by_name(None).map(|queue| &queue.name);
    let shown = names.filter(|name| caller.may_on_group(Operation::Describe, name));
    let own = shown.filter(|name| {
        call.api
            .groups
            .coordinator(&caller, name)
            .is_ok_and(|(broker, _)| broker == call.api.cluster.local())
    });
    own.map(|name| (name.clone(), state(call, name))).collect()
}

/// Refuses a change of a group that has members.
fn check_empty(call: &Call, group: &GroupId) -> Result<(), Refusal> {
    check_coordinator(call, group)?;
    if call.api.share_members.is_empty(group) {
        return Ok(());
    }
    let text = format!("share group {group} has members");
    Err(Refusal::new(ErrorCode::NonEmptyGroup, text).with_advice("stop its consumers first"))
}

pub(crate) async fn delete(call: &Call, group: &GroupId) -> Result<(), Refusal> {
    call.api
        .queues
        .find_queue(&call.caller, Operation::Delete, group)?;
    check_empty(call, group)?;
    call.api.queues.delete(&call.caller, group, MAX_CHANGE_WAIT).await
}

pub(crate) async fn describe(call: Call, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse {
    let mut seen = HashSet::new();
    let (mut draft, mut groups) = (Draft::of(&call), Vec::new());
    for id in request.group_ids {
        if !seen.insert(id.clone()) {
            continue;
        }
        let operations = authorized::group(request.include_authorized_operations, &call.caller, &id);
        let group = describe_one(&call, &id).unwrap_or_else(|error| {
            let (code, message) = call.code_and_message(&error);
            DescribedGroup::default()
                .with_error_code(code)
                .with_error_message(message)
        });
        let group = group.with_group_id(id).with_authorized_operations(operations);
        draft.push(&mut groups, group).await;
    }
    ShareGroupDescribeResponse::default().with_groups(groups)
}

fn describe_one(call: &Call, id: &str) -> Result<DescribedGroup, Refusal> {
    let (group, image) = (group_id(id)?, call.api.queues.image());
    call.api
        .queues
        .find_queue(&call.caller, Operation::Describe, &group)?;
    check_coordinator(call, &group)?;
    let members = call.api.share_members.of(&group);
    let epoch = members.values().map(|member| member.epoch).max().unwrap_or(0);
    let members = members.iter().map(|(id, member)| {
        let topics = member
            .assigned
            .chunk_by(|one, next| one.topic_id == next.topic_id)
            .filter_map(|own| {
                let topic = image
                    .topic(own[0].topic_id)
                    .filter(|topic| call.caller.may_know(&topic.name))?;
                let numbers = own.iter().map(|partition| partition.partition.0.cast_signed());
                let named = TopicPartitions::default().with_topic_name(TopicName(text(topic.name.as_str())));
                Some(named.with_topic_id(topic.id.0).with_partitions(numbers.collect()))
            });
        let names = member.topics.iter().filter(|name| call.caller.may_know(name));
        Member::default()
            .with_member_id(text(id.as_str()))
            .with_member_epoch(member.epoch)
            .with_client_id(text(&member.client_id))
            .with_client_host(text(&member.host))
            .with_subscribed_topic_names(names.map(|name| TopicName(text(name.as_str()))).collect())
            .with_assignment(Assignment::default().with_topic_partitions(topics.collect()))
    });
    Ok(DescribedGroup::default()
        .with_group_state(text(state(call, &group)))
        .with_group_epoch(epoch)
        .with_assignment_epoch(epoch)
        .with_assignor_name(text("simple"))
        .with_members(members.collect()))
}

pub(crate) async fn describe_offsets(call: Call, request: Request) -> Response {
    let mut request = match call.read::<DescribeShareGroupOffsetsRequest>(request) {
        Ok(request) => request,
        Err(ended) => return ended,
    };
    let lists = &call.api.group_lists;
    let _turn = lists
        .admit(&call.caller, &mut request.groups, |group| group.group_id.clone())
        .await;
    let (mut response, mut lags) = (DescribeShareGroupOffsetsResponse::default(), Vec::new());
    let mut draft = Draft::of(&call);
    for wanted in &request.groups {
        let mut group = OffsetsGroup::default().with_group_id(wanted.group_id.clone());
        match queue_of(&call, &wanted.group_id).await {
            Ok(queue) => {
                group.topics = offsets(
                    &call,
                    wanted,
                    queue.as_ref().map_or(&[], |queue| &queue.partitions),
                    &mut lags,
                );
            }
            Err(error) => (group.error_code, group.error_message) = call.code_and_message(&error),
        }
        draft.push(&mut response.groups, group).await;
    }
    Response::frame(share::encode_offsets(&call.info, &response, &lags))
}

/// As in Kafka, a group that does not exist has no offsets, and is no error.
async fn queue_of(call: &Call, id: &str) -> Result<Option<QueueDescription>, Refusal> {
    match call.api.queues.describe(&call.caller, &group_id(id)?).await {
        Ok(QueueDescription {
            counts: None,
            hindrance: Some(why),
            ..
        }) => Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, why.to_string())),
        Err(error) if error.code == ErrorCode::GroupIdNotFound => Ok(None),
        other => other.map(Some),
    }
}

fn offsets(
    call: &Call,
    wanted: &WantedGroup,
    known: &[PartitionDescription],
    lags: &mut Vec<i64>,
) -> Vec<OffsetsTopic> {
    let all = || {
        let topics = known.chunk_by(|one, next| one.topic == next.topic);
        let numbers =
            |own: &[PartitionDescription]| own.iter().map(|one| one.id.partition.0.cast_signed()).collect();
        topics
            .map(|own| (TopicName(text(own[0].topic.as_str())), numbers(own)))
            .collect()
    };
    let named = |topics: &Vec<WantedTopic>| {
        topics
            .iter()
            .map(|topic| (topic.topic_name.clone(), topic.partitions.clone()))
            .collect()
    };
    let topics: Vec<(TopicName, Vec<i32>)> = wanted.topics.as_ref().map_or_else(all, named);
    let image = call.api.queues.image();
    let topic = |(name, numbers): (TopicName, Vec<i32>)| {
        let found = TopicRef::named(name.as_str()).describe(&image, &call.caller);
        let refused = found
            .as_ref()
            .err()
            .filter(|error| error.code == ErrorCode::TopicAuthorizationFailed);
        let (code, message) = refused.map_or((0, None), |error| call.code_and_message(error));
        let partitions = numbers.into_iter().map(|number| {
            let key = |one: &PartitionDescription| {
                (one.topic.as_str().cmp(name.as_str())).then(one.id.partition.0.cmp(&number.cast_unsigned()))
            };
            let one = known.binary_search_by(key).ok().map(|index| &known[index]);
            let lag = one.filter(|one| one.start.is_some() && one.high_watermark.is_some());
            lags.push(lag.map_or(-1, |one| {
                (one.counts.available + one.counts.acquired + one.counts.delayed).cast_signed()
            }));
            let epoch = one
                .and_then(|one| image.partition(one.id))
                .map(|found| found.leader_epoch.0.cast_signed());
            OffsetsPartition::default()
                .with_partition_index(number)
                .with_start_offset(
                    one.and_then(|one| one.start)
                        .map_or(-1, |start| start.0.cast_signed()),
                )
                .with_leader_epoch(epoch.unwrap_or(-1))
                .with_error_code(code)
                .with_error_message(message.clone())
        });
        let partitions = partitions.collect();
        OffsetsTopic::default()
            .with_topic_id(found.map_or_default(|topic| topic.id.0))
            .with_partitions(partitions)
            .with_topic_name(name)
    };
    topics.into_iter().map(topic).collect()
}

pub(crate) async fn alter_offsets(
    call: Call,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let altered = alter(&call, &request).await;
    let (code, message) = call.outcome(&altered);
    AlterShareGroupOffsetsResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_responses(altered.unwrap_or_default())
}

async fn alter(call: &Call, request: &AlterShareGroupOffsetsRequest) -> Result<Vec<AlteredTopic>, Refusal> {
    let (queues, caller, group) = (&call.api.queues, &call.caller, group_id(&request.group_id)?);
    queues.check_member(caller, &group, &[])?;
    check_empty(call, &group)?;
    let (mut responses, mut names, mut starts) = (Vec::new(), Vec::new(), Vec::new());
    for topic in &request.topics {
        let found = queues.find_readable(caller, &TopicRef::named(topic.topic_name.as_str()));
        let mut response = AlteredTopic::default().with_topic_name(topic.topic_name.clone());
        for one in &topic.partitions {
            let start = found.clone().and_then(|found| {
                let index = partition_index(one.partition_index)?;
                let unknown = || {
                    Refusal::new(
                        ErrorCode::UnknownTopicOrPartition,
                        format!("topic {} has no partition {index}", found.name),
                    )
                };
                found.partition(index).ok_or_else(unknown)?;
                let negative =
                    |_| Refusal::new(ErrorCode::InvalidRequest, "a start offset cannot be negative");
                let offset = Offset(u64::try_from(one.start_offset).map_err(negative)?);
                starts.push((
                    TopicIdPartition {
                        topic_id: found.id,
                        partition: index,
                    },
                    offset,
                ));
                Ok(())
            });
            let (code, message) = call.outcome(&start);
            let partition = AlteredPartition::default().with_partition_index(one.partition_index);
            response
                .partitions
                .push(partition.with_error_code(code).with_error_message(message));
        }
        if let Ok(found) = found {
            response.topic_id = found.id.0;
            names.push(found.name.clone());
        }
        responses.push(response);
    }
    if !starts.is_empty() {
        queues.subscribe(caller, &group, &names, true).await?;
        queues.set_starts(caller, &group, starts).await?;
    }
    Ok(responses)
}

pub(crate) async fn delete_offsets(
    call: Call,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let checked = group_id(&request.group_id).and_then(|group| {
        call.api
            .queues
            .find_queue(&call.caller, Operation::Delete, &group)?;
        check_empty(&call, &group).map(|()| group)
    });
    let (code, message) = call.outcome(&checked);
    let mut response = DeleteShareGroupOffsetsResponse::default()
        .with_error_code(code)
        .with_error_message(message);
    let Ok(group) = checked else { return response };
    for topic in request.topics {
        let dropped = call
            .api
            .queues
            .drop_topic(&call.caller, &group, &TopicRef::named(topic.topic_name.as_str()))
            .await;
        let (code, message) = call.outcome(&dropped);
        let deleted = DeletedTopic::default()
            .with_topic_name(topic.topic_name)
            .with_topic_id(dropped.map_or_default(|id| id.0));
        response
            .responses
            .push(deleted.with_error_code(code).with_error_message(message));
    }
    response
}
