//! The ConsumerGroupHeartbeat API of KIP-848.
//!
//! Each heartbeat is sent to the coordinator as a command, and the reply carries the assignment. A
//! member gets a new stream id on each connection, so that a late heartbeat from an earlier
//! connection has no effect.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_broker::service::TopicRef;
use tidelog_broker::service::groups::{JoinRequest, NamedPartitions, new_member_id};
use tidelog_group::{
    AssignorName, MemberEpoch, Poll, PollResponse, StreamId, Subscription, by_topic, polled,
};
use tidelog_kafka::Request;
use tidelog_kafka::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use tidelog_kafka::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use tidelog_types::{ErrorCode, PartitionIndex, Refusal, TopicId, TopicIdPartition, TopicName};

use crate::call::Call;
use crate::connection_members::MemberKey;
use crate::convert::{millis, text};
use crate::groups::{group_id, instance_id, known_member, member_id};
use crate::parting::LastRequest;
use crate::response::{PendingResponse, immediate};

/// Pauses between polls of the coordinator when an assignment is expected soon, in milliseconds.
/// They add up to half a second. Without polling, the client would get its assignment only with its
/// next heartbeat, seconds later.
const PAUSES_MS: [u64; 8] = [0, 5, 10, 20, 40, 75, 150, 200];
/// Maximum number of group members on one connection. A normal client has only one.
const MAX_MEMBERS: usize = 64;
/// The epoch sent by a member that leaves.
const LEAVE_EPOCH: i32 = -1;
/// The epoch sent by a static member that leaves temporarily.
const STATIC_LEAVE_EPOCH: i32 = -2;

pub(crate) fn begin(call: Call, request: Request) -> PendingResponse {
    let parting = LastRequest::of(&call, &request);
    let message = match call.read::<ConsumerGroupHeartbeatRequest>(request) {
        Ok(message) => message,
        Err(ended) => return immediate(ended),
    };
    call.note_member();
    let leaves = message.member_epoch < 0;
    let pending: PendingResponse = Box::pin(async move {
        let answer = heartbeat(call.clone(), message).await;
        call.respond::<ConsumerGroupHeartbeatRequest>(&answer)
    });
    if leaves {
        parting.completes(pending)
    } else {
        pending
    }
}

async fn heartbeat(call: Call, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
    let answer = match request.member_epoch {
        LEAVE_EPOCH | STATIC_LEAVE_EPOCH => leave(&call, &request).await,
        0.. => stay(&call, &request).await,
        other => {
            let message = format!("invalid member epoch {other}");
            Err(Refusal::new(ErrorCode::InvalidRequest, message)
                .with_advice("use 0 or more, or leave the group with -1 or -2"))
        }
    };
    answer.unwrap_or_else(|mut error| {
        tracing::debug!(caller = %call.caller, group = %*request.group_id, %error, "consumer group heartbeat was rejected");
        // KIP-848 has no timeout error. Use COORDINATOR_NOT_AVAILABLE, which makes clients retry
        // with a full heartbeat.
        if error.code == ErrorCode::RequestTimedOut {
            error.code = ErrorCode::CoordinatorNotAvailable;
        }
        let (code, message) = call.code_and_message(&error);
        ConsumerGroupHeartbeatResponse::default()
            .with_error_code(code)
            .with_error_message(message)
    })
}

/// Handles a heartbeat of a member that joins or stays. An error ends the member's stream.
async fn stay(
    call: &Call,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
    let member = member_id(&request.member_id)?.unwrap_or_else(new_member_id);
    let key = (group_id(&request.group_id)?, member);
    let groups = &call.api.groups;
    let response = match poll(call, &key, request).await {
        Ok(response) => response,
        Err(error) => {
            call.connection.members.disconnect(groups, &key).await;
            return Err(error);
        }
    };
    Ok(ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(text(key.1.as_str())))
        .with_member_epoch(response.epoch.0.cast_signed())
        .with_heartbeat_interval_ms(groups.config().heartbeat_interval.as_millis() as i32)
        .with_assignment(response.partitions.map(|partitions| assignment(&partitions))))
}

async fn poll(
    call: &Call,
    key: &MemberKey,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<PollResponse, Refusal> {
    let (groups, members) = (&call.api.groups, &call.connection.members.0);
    let epoch = MemberEpoch(request.member_epoch.unsigned_abs());
    let joins = epoch == MemberEpoch::NONE;
    let is_full = request.topic_partitions.is_some()
        && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some());
    let heartbeat = |epoch, subscription, owned, is_full| Poll {
        group: key.0.clone(),
        member: key.1.clone(),
        epoch,
        subscription,
        owned,
        is_full,
    };
    let known = members.lock().get(key).cloned().filter(|_| !joins);
    let (stream, current, mut response, resubscribes) = match known {
        Some((stream, before)) => {
            let current = subscription(call, Some(&before), request).await?;
            let changed = (current != before).then(|| current.clone());
            if let Some(now) = &changed {
                members.lock().insert(key.clone(), (stream, now.clone()));
            }
            let resubscribes = changed.is_some();
            let poll = heartbeat(epoch, changed, owned(request), is_full);
            let response = groups.poll(&call.caller, stream, &current, poll).await?;
            (stream, current, response, resubscribes)
        }
        None if joins || is_full => {
            let (stream, current, response) = open(call, key, epoch, request).await?;
            (stream, current, response, false)
        }
        None => {
            // franz-go sends no full heartbeat while it revokes partitions. The coordinator refuses
            // this unknown stream, but keeps the member.
            let nothing = Subscription::restored(BTreeSet::new(), None, AssignorName::default());
            let poll = heartbeat(epoch, None, None, false);
            let _ = groups
                .poll(&call.caller, groups.new_stream_id(), &nothing, poll)
                .await;
            // COORDINATOR_NOT_AVAILABLE makes the client retry with a full heartbeat.
            let message = "the broker does not know this member's subscription on this connection";
            return Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, message)
                .with_advice("resend the heartbeat with all fields set"));
        }
    };
    for pause_ms in PAUSES_MS {
        let expects_more = match &response.partitions {
            Some(partitions) => joins && partitions.is_empty(),
            None => resubscribes && response.is_assignment_due,
        };
        if !expects_more {
            break;
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let poll = heartbeat(response.epoch, None, None, joins);
        response = groups.poll(&call.caller, stream, &current, poll).await?;
    }
    Ok(response)
}

/// Creates a stream for a member on this connection, and sends the member's first heartbeat to the
/// coordinator on that stream.
async fn open(
    call: &Call,
    key: &MemberKey,
    epoch: MemberEpoch,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(StreamId, Subscription, PollResponse), Refusal> {
    let (groups, members) = (&call.api.groups, &call.connection.members);
    members.disconnect(groups, key).await;
    if members.0.lock().len() >= MAX_MEMBERS {
        let message = format!("this connection has reached its limit of {MAX_MEMBERS} group members");
        return Err(
            Refusal::new(ErrorCode::GroupMaxSizeReached, message).with_advice("open another connection")
        );
    }
    let owned = by_topic(&owned(request).unwrap_or_default()).into_iter();
    let owned = owned.map(|(id, partitions)| NamedPartitions {
        topic: TopicRef::Id(id),
        partitions,
    });
    let join = JoinRequest {
        group: key.0.clone(),
        member: Some(key.1.clone()),
        epoch,
        instance_id: instance_id(request.instance_id.as_ref())?,
        subscription: subscription(call, None, request).await?,
        owned: owned.collect(),
        uses_lease: false,
        max_poll_interval: polled::max_poll_interval(millis(request.rebalance_timeout_ms), groups.config()),
    };
    let stream = groups.new_stream_id();
    // Record the member before the join, so that it is disconnected if the connection ends while
    // the coordinator is handling the join.
    let subscription = join.subscription.clone();
    members
        .0
        .lock()
        .insert(key.clone(), (stream, subscription.clone()));
    Ok((
        stream,
        subscription,
        groups.poll_join(&call.caller, stream, join).await?,
    ))
}

async fn leave(
    call: &Call,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
    let key = (group_id(&request.group_id)?, known_member(&request.member_id)?);
    let (groups, members) = (&call.api.groups, &call.connection.members);
    let stream = members.0.lock().get(&key).map(|(stream, _)| *stream);
    let keep_instance = request.member_epoch == STATIC_LEAVE_EPOCH;
    let removed = groups
        .remove(&call.caller, (&key.0, key.1.clone()), stream, keep_instance)
        .await;
    members.disconnect(groups, &key).await;
    removed?;
    Ok(ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(text(key.1.as_str())))
        .with_member_epoch(request.member_epoch))
}

/// Returns a member's subscription. Fields that the request omits keep their previous value.
async fn subscription(
    call: &Call,
    before: Option<&Subscription>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Subscription, Refusal> {
    if let Some(before) = before
        && request.subscribed_topic_names.is_none()
        && request.subscribed_topic_regex.is_none()
        && request.server_assignor.is_none()
    {
        return Ok(before.clone());
    }
    let invalid = |invalid| Refusal::new(ErrorCode::InvalidTopicException, format!("{invalid}"));
    let topics: BTreeSet<TopicName> = match &request.subscribed_topic_names {
        Some(names) => {
            let names = names.iter().map(|name| name.as_str().parse().map_err(invalid));
            names.collect::<Result<_, Refusal>>()?
        }
        None => before.map_or_default(|before| before.topics().clone()),
    };
    let regex = match &request.subscribed_topic_regex {
        Some(regex) => Some(regex.to_string()),
        None => before.and_then(|before| before.regex().map(str::to_owned)),
    };
    let assignor = match &request.server_assignor {
        Some(assignor) => assignor.parse()?,
        None => before.map_or_default(Subscription::assignor),
    };
    if request.subscribed_topic_names.is_some() && topics.is_empty() && regex.iter().all(String::is_empty) {
        // Allow an empty subscription: the client matches topics against its regex locally, and no
        // topic matches yet.
        return Ok(Subscription::restored(topics, None, assignor));
    }
    let source = regex.clone();
    let compile = move || Subscription::new(topics, regex, assignor);
    call.api.groups.compile(&call.caller, source, compile).await
}

fn owned(request: &ConsumerGroupHeartbeatRequest) -> Option<BTreeSet<TopicIdPartition>> {
    let topics = request.topic_partitions.as_ref()?.iter();
    let partitions = topics.flat_map(|topic| {
        let numbers = topic.partitions.iter();
        let numbers = numbers.filter_map(|number| u32::try_from(*number).ok());
        numbers.map(|number| TopicIdPartition {
            topic_id: TopicId(topic.topic_id),
            partition: PartitionIndex(number),
        })
    });
    Some(partitions.collect())
}

fn assignment(partitions: &BTreeSet<TopicIdPartition>) -> Assignment {
    let topics = by_topic(partitions).into_iter().map(|(id, partitions)| {
        let numbers = partitions.iter().map(|partition| partition.0.cast_signed());
        TopicPartitions::default()
            .with_topic_id(id.0)
            .with_partitions(numbers.collect())
    });
    Assignment::default().with_topic_partitions(topics.collect())
}
