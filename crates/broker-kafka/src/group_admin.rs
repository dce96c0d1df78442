//! Admin APIs for groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_broker::service::groups::MAX_REPLICATION_WAIT;
use tidelog_group::{GroupSummary, MemberId, Topics, by_topic};
use tidelog_kafka::StrBytes;
use tidelog_kafka::messages::consumer_group_describe_response as consumers;
use tidelog_kafka::messages::delete_groups_response::DeletableGroupResult;
use tidelog_kafka::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use tidelog_kafka::messages::list_groups_response::ListedGroup;
use tidelog_kafka::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    DescribeGroupsRequest, DescribeGroupsResponse, GroupId as KafkaId, ListGroupsRequest, ListGroupsResponse,
    TopicName,
};
use tidelog_types::{ErrorCode, Refusal, TopicIdPartition};

use crate::authorized;
use crate::call::Call;
use crate::convert::text;
use crate::draft::Draft;
use crate::groups::group_id;
use crate::share;
use crate::share::admin::SHARE;

/// Kafka's names for the two group types.
const CLASSIC: &str = "classic";
const CONSUMER: &str = "consumer";
/// Kafka's member type codes: a KIP-848 consumer, and "unknown" for response versions that lack the
/// field.
const CONSUMER_MEMBER: i8 = 1;
const UNKNOWN_MEMBER_TYPE: i8 = -1;

pub(crate) async fn list(call: Call, request: ListGroupsRequest) -> ListGroupsResponse {
    let [states, types] = [&request.states_filter, &request.types_filter].map(|filter| {
        filter
            .iter()
            .map(|word| word.as_str().to_ascii_lowercase())
            .collect::<BTreeSet<_>>()
    });
    let has = |filter: &BTreeSet<String>, word: &str| {
        filter.is_empty() || filter.contains(&word.to_ascii_lowercase())
    };
    let _turn = call.api.group_lists.turn(&call.caller).await;
    let groups = match all(&call).await {
        Ok(groups) => groups,
        Err(error) => {
            // Replace NOT_COORDINATOR, because the Java client retries ListGroups only on
            // COORDINATOR_NOT_AVAILABLE.
            let code = match error.code {
                ErrorCode::NotCoordinator => ErrorCode::CoordinatorNotAvailable,
                code => code,
            };
            return ListGroupsResponse::default().with_error_code(call.code(code));
        }
    };
    let listed = groups.into_iter().filter_map(|group| {
        let kind = if group.protocol_type.is_some() {
            CLASSIC
        } else {
            CONSUMER
        };
        let is_wanted = has(&states, group.phase.name()) && has(&types, kind);
        is_wanted.then(|| {
            ListedGroup::default()
                .with_group_id(KafkaId(text(group.group.as_str())))
                .with_protocol_type(text(group.protocol_type.as_deref().unwrap_or(CONSUMER)))
                .with_group_state(text(group.phase.name()))
                .with_group_type(text(kind))
        })
    });
    let queues = share::admin::list(&call).into_iter();
    let queues = queues.filter(|(_, state)| has(&states, state) && has(&types, SHARE));
    let queues = queues.map(|(name, state)| {
        ListedGroup::default()
            .with_group_id(KafkaId(text(name.as_str())))
            .with_protocol_type(text(SHARE))
            .with_group_state(text(state))
            .with_group_type(text(SHARE))
    });
    ListGroupsResponse::default().with_groups(listed.chain(queues).collect())
}

async fn all(call: &Call) -> Result<Vec<GroupSummary>, Refusal> {
    let mut groups: Vec<GroupSummary> = Vec::new();
    loop {
        let after = groups.last().map(|group| group.group.clone());
        let (page, more) = call.api.groups.list(&call.caller, after, None).await?;
        groups.extend(page);
        if !more {
            return Ok(groups);
        }
    }
}

pub(crate) async fn describe(call: Call, mut request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    let call = &call;
    let with_operations = request.include_authorized_operations;
    let lists = &call.api.group_lists;
    let _turn = lists.admit(&call.caller, &mut request.groups, Clone::clone).await;
    let described = request.groups.into_iter().map(|id| async move {
        let operations = authorized::group(with_operations, &call.caller, &id);
        let group = describe_one(call, &id).await;
        let group = group.map_or_else(
            |error| missing(call, &error),
            |group| group.with_authorized_operations(operations),
        );
        group.with_group_id(id)
    });
    let groups = Draft::of(call).gather(described).await;
    DescribeGroupsResponse::default().with_groups(groups)
}

async fn describe_one(call: &Call, id: &str) -> Result<DescribedGroup, Refusal> {
    let id = group_id(id)?;
    let group = call.api.groups.describe(&call.caller, &id).await?;
    let Some(classic) = group
        .classic
        .or_else(|| group.members.is_empty().then(Arc::default))
    else {
        let message = format!("group {id} exists, but is not a classic group");
        return Err(Refusal::new(ErrorCode::GroupIdNotFound, message)
            .with_advice("describe it with ConsumerGroupDescribe"));
    };
    let members = classic.members.iter().map(|(id, (member, assignment))| {
        let protocols = member.protocols.iter();
        let mut joined_with = protocols.filter(|protocol| Some(&protocol.name) == classic.protocol.as_ref());
        let metadata = joined_with
            .next()
            .map(|protocol| Bytes::copy_from_slice(&protocol.metadata));
        let instance = member.instance_id.as_ref().map(|id| text(id.as_str()));
        DescribedGroupMember::default()
            .with_member_id(text(MemberId::as_str(id)))
            .with_group_instance_id(instance)
            .with_client_id(text(&member.client_id))
            .with_client_host(text(&member.client_host))
            .with_member_metadata(metadata.unwrap_or_default())
            .with_member_assignment(Bytes::copy_from_slice(assignment))
    });
    Ok(DescribedGroup::default()
        .with_group_state(text(group.phase.name()))
        .with_protocol_type(text(&classic.protocol_type))
        .with_protocol_data(text(classic.protocol.as_deref().unwrap_or_default()))
        .with_members(members.collect()))
}

/// Describes KIP-848 groups. Clients use [`describe`] for classic groups.
pub(crate) async fn describe_consumers(
    call: Call,
    mut request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let call = &call;
    let with_operations = request.include_authorized_operations;
    let lists = &call.api.group_lists;
    let _turn = lists
        .admit(&call.caller, &mut request.group_ids, Clone::clone)
        .await;
    let described = request.group_ids.into_iter().map(|id| async move {
        let operations = authorized::group(with_operations, &call.caller, &id);
        let group = describe_consumer(call, &id)
            .await
            .map(|group| group.with_authorized_operations(operations));
        let group = group.unwrap_or_else(|error| {
            let (code, message) = call.code_and_message(&error);
            consumers::DescribedGroup::default()
                .with_error_code(code)
                .with_error_message(message)
        });
        group.with_group_id(id)
    });
    let groups = Draft::of(call).gather(described).await;
    ConsumerGroupDescribeResponse::default().with_groups(groups)
}

async fn describe_consumer(call: &Call, id: &str) -> Result<consumers::DescribedGroup, Refusal> {
    let id = group_id(id)?;
    let group = call.api.groups.describe(&call.caller, &id).await?;
    if group.protocol_type.is_some() {
        let message = format!(
            "group {id} does not use the consumer protocol (KIP-848): it is a classic group, or has only \
             committed offsets"
        );
        return Err(Refusal::new(ErrorCode::GroupIdNotFound, message));
    }
    let topics = call.api.groups.topics();
    let members = group.members.iter().map(|member| {
        let joined_with = &member.value;
        let names = joined_with.subscription.topics().iter();
        consumers::Member::default()
            .with_member_id(text(member.member.as_str()))
            .with_instance_id(joined_with.instance_id.as_ref().map(|id| text(id.as_str())))
            .with_member_epoch(member.epoch.0.cast_signed())
            .with_client_id(text(&joined_with.client_id))
            .with_client_host(text(&joined_with.client_host))
            .with_subscribed_topic_names(names.map(|name| TopicName(text(name.as_str()))).collect())
            .with_subscribed_topic_regex(joined_with.subscription.regex().map(text))
            .with_assignment(assigned(&member.owned, &topics))
            .with_target_assignment(assigned(&member.target, &topics))
            .with_member_type(if call.version() >= 1 {
                CONSUMER_MEMBER
            } else {
                UNKNOWN_MEMBER_TYPE
            })
    });
    let epoch = group.epoch.0.cast_signed();
    Ok(consumers::DescribedGroup::default()
        .with_group_state(text(group.phase.name()))
        .with_group_epoch(epoch)
        .with_assignment_epoch(epoch)
        .with_assignor_name(text(group.assignor.as_str()))
        .with_members(members.collect()))
}

fn assigned(partitions: &BTreeSet<TopicIdPartition>, topics: &Topics) -> consumers::Assignment {
    let named = by_topic(partitions).into_iter().filter_map(|(id, partitions)| {
        let numbers = partitions.iter().map(|partition| partition.0.cast_signed());
        let name = TopicName(text(topics.name(id)?.as_str()));
        let topic = consumers::TopicPartitions::default().with_topic_id(id.0);
        Some(topic.with_topic_name(name).with_partitions(numbers.collect()))
    });
    consumers::Assignment::default().with_topic_partitions(named.collect())
}

/// Builds the entry for a group that cannot be described, with the state "Dead". Before version 6,
/// a missing group gets no error code.
fn missing(call: &Call, error: &Refusal) -> DescribedGroup {
    let group = DescribedGroup::default().with_group_state(StrBytes::from_static_str("Dead"));
    if error.code == ErrorCode::GroupIdNotFound && call.version() < 6 {
        return group;
    }
    let (code, message) = call.code_and_message(error);
    group
        .with_error_code(code)
        .with_error_message(message.filter(|_| call.version() >= 6))
}

pub(crate) async fn delete(call: Call, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let call = &call;
    let deleted = request.groups_names.into_iter().map(|id| async move {
        let groups = &call.api.groups;
        let deleted = match group_id(&id) {
            Ok(group) if groups.image().queue_by_name(&group).is_some() => {
                share::admin::delete(call, &group).await
            }
            Ok(group) => groups.delete(&call.caller, &group, MAX_REPLICATION_WAIT).await,
            Err(error) => Err(error),
        };
        let code = deleted.map_or_else(|error| call.code(error.code), |()| 0);
        DeletableGroupResult::default()
            .with_group_id(id)
            .with_error_code(code)
    });
    let results = Draft::of(call).gather(deleted).await;
    DeleteGroupsResponse::default().with_results(results)
}
