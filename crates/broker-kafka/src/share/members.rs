//! ShareGroupHeartbeat.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_cluster::queue::MAX_QUEUE_TOPICS;
use tidelog_kafka::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use tidelog_kafka::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use tidelog_types::{ErrorCode, GroupId, Refusal, TopicIdPartition, TopicName};
use tokio::time::Instant;

use crate::call::Call;
use crate::convert::text;
use crate::groups::{group_id, member_id};
use crate::share_members::Member;

/// The epoch sent by a member that leaves.
const LEAVE_EPOCH: i32 = -1;

pub(crate) async fn heartbeat(
    call: Call,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    call.note_member();
    respond(&call, &request).await.unwrap_or_else(|mut error| {
        tracing::debug!(caller = %call.caller, group = %*request.group_id, %error, "share group heartbeat was rejected");
        // Clients repeat a heartbeat only after the errors of coordinators.
        if error.code.is_retriable() && error.code != ErrorCode::NotCoordinator {
            error.code = ErrorCode::CoordinatorNotAvailable;
        }
        let (code, message) = call.code_and_message(&error);
        ShareGroupHeartbeatResponse::default().with_error_code(code).with_error_message(message)
    })
}

async fn respond(
    call: &Call,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, Refusal> {
    let (queues, table, epoch) = (&call.api.queues, &call.api.share_members, request.member_epoch);
    let group = group_id(&request.group_id)?;
    queues.check_member(&call.caller, &group, &[])?;
    let id = member_id(&request.member_id)?.filter(|_| epoch >= LEAVE_EPOCH);
    let id = id.ok_or_else(|| invalid("a heartbeat needs a member id, and an epoch of at least -1"))?;
    let response = ShareGroupHeartbeatResponse::default().with_member_id(Some(text(id.as_str())));
    if epoch == LEAVE_EPOCH {
        table.leave(&group, &id);
        return Ok(response.with_member_epoch(LEAVE_EPOCH));
    }
    check_coordinator(call, &group)?;
    let known = table.get(&group, &id);
    let topics = match (&request.subscribed_topic_names, &known) {
        (Some(names), _) => subscription(names)?,
        (None, Some(known)) => Arc::clone(&known.topics),
        (None, None) => {
            let text = "the broker does not know this member's subscription";
            return Err(Refusal::new(ErrorCode::UnknownMemberId, text).with_advice("join again"));
        }
    };
    let found = queues
        .subscribe(&call.caller, &group, &topics, epoch == 0)
        .await?;
    let member = Member {
        epoch,
        topics,
        assigned: found
            .iter()
            .flat_map(|topic| topic.iter().map(|(partition, _)| partition))
            .collect(),
        client_id: Arc::clone(&call.caller.client_id),
        host: call.caller.host(),
        seen: Instant::now(),
    };
    let member = table.note(&call.caller.party(), &group, &id, member)?;
    let is_news = member.epoch != epoch || request.subscribed_topic_names.is_some();
    Ok(response
        .with_member_epoch(member.epoch)
        .with_heartbeat_interval_ms(call.api.groups.config().heartbeat_interval.as_millis() as i32)
        .with_assignment(is_news.then(|| assignment(&member.assigned))))
}

/// Refuses a request that needs a group's members, unless they send their heartbeats here.
pub(super) fn check_coordinator(call: &Call, group: &GroupId) -> Result<(), Refusal> {
    if call.api.groups.coordinator(&call.caller, group)?.0 == call.api.cluster.local() {
        return Ok(());
    }
    let text = format!("this broker is not the coordinator of group {group}");
    Err(Refusal::new(ErrorCode::NotCoordinator, text).with_advice("find the coordinator again"))
}

fn subscription(names: &[tidelog_kafka::messages::TopicName]) -> Result<Arc<[TopicName]>, Refusal> {
    if names.len() > MAX_QUEUE_TOPICS {
        return Err(invalid(&format!(
            "a share group cannot have more than {MAX_QUEUE_TOPICS} topics"
        ))
        .with_advice("use several groups"));
    }
    // No topic can have an invalid name, so such a name is like that of a missing topic.
    let names: BTreeSet<_> = names
        .iter()
        .filter_map(|name| name.as_str().parse().ok())
        .collect();
    Ok(names.into_iter().collect())
}

fn assignment(partitions: &[TopicIdPartition]) -> Assignment {
    let topics = partitions
        .chunk_by(|one, next| one.topic_id == next.topic_id)
        .map(|own| {
            let numbers = own.iter().map(|partition| partition.partition.0.cast_signed());
            TopicPartitions::default()
                .with_topic_id(own[0].topic_id.0)
                .with_partitions(numbers.collect())
        });
    Assignment::default().with_topic_partitions(topics.collect())
}

fn invalid(text: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}
