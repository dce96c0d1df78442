//! The classic group protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_group::{
    ClassicGeneration, ClassicJoin, ClassicLeaver, ClassicProtocol, ClassicRequest, ClassicResponse,
    ClassicSync, InstanceId, MemberDescription, MemberId,
};
use tidelog_kafka::StrBytes;
use tidelog_kafka::messages::join_group_response::JoinGroupResponseMember;
use tidelog_kafka::messages::leave_group_response::MemberResponse;
use tidelog_kafka::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use tidelog_types::printable::is_printable;
use tidelog_types::{ErrorCode, GroupId, Refusal};

use crate::call::Call;
use crate::convert::{millis, text};
use crate::groups::{group_id, instance_id, known_member, member_id};
use crate::retry::retry_until_ready;

/// Time that a request waits for a coordinator that is still loading.
const LOAD_WAIT: Duration = Duration::from_secs(1);
/// Maximum length of the client name within a member id, in bytes.
const MAX_NAME_BYTES: usize = 200;

/// First JoinGroup version in which a new member is given its id before it joins, and first version
/// in which the group leader can be instructed to skip the assignment.
const MEMBER_ID_REQUIRED_FROM: i16 = 4;
const SKIP_ASSIGNMENT_FROM: i16 = 9;

impl Call {
    /// Sends a request to the group's local coordinator. Waits briefly if the coordinator is still
    /// loading, because older clients give up instead of retrying.
    async fn send_classic(
        &self,
        group: &GroupId,
        request: ClassicRequest,
    ) -> Result<ClassicResponse, Refusal> {
        self.note_member();
        let send_classic = |_| self.api.groups.classic(&self.caller, group, request.clone());
        retry_until_ready(LOAD_WAIT, ErrorCode::CoordinatorLoadInProgress, send_classic).await
    }
}

/// Builds the error for a response of the wrong type, which should never happen.
fn unexpected_response(answer: &ClassicResponse) -> Refusal {
    let api = match answer {
        ClassicResponse::MemberIdRequired(_) | ClassicResponse::Joined(_) => "JoinGroup",
        ClassicResponse::Assigned(_) => "SyncGroup",
        ClassicResponse::HeartbeatOk => "Heartbeat",
        ClassicResponse::Left(_) => "LeaveGroup",
    };
    let message =
        format!("internal error: the group coordinator returned the wrong type of response ({api})");
    Refusal::new(ErrorCode::UnknownServerError, message).with_advice("retry, and report this bug")
}

pub(crate) async fn join(call: Call, request: JoinGroupRequest) -> JoinGroupResponse {
    let refused = |code: ErrorCode, member: StrBytes| {
        JoinGroupResponse::default()
            .with_error_code(call.code(code))
            .with_generation_id(-1)
            .with_protocol_name(Some(StrBytes::default()))
            .with_member_id(member)
    };
    call.connection.kept_positions.note_join();
    match join_one(&call, &request).await {
        Ok(ClassicResponse::MemberIdRequired(member)) => {
            refused(ErrorCode::MemberIdRequired, text(member.as_str()))
        }
        Ok(ClassicResponse::Joined(generation)) => joined(&generation),
        other => {
            let error = other.map_or_else(|error| error, |answer| unexpected_response(&answer));
            tracing::debug!(caller = %call.caller, group = %*request.group_id, %error, "group join was rejected");
            refused(error.code, request.member_id)
        }
    }
}

async fn join_one(call: &Call, request: &JoinGroupRequest) -> Result<ClassicResponse, Refusal> {
    let group = group_id(&request.group_id)?;
    let instance = instance_id(request.group_instance_id.as_ref())?;
    let name = instance
        .as_ref()
        .map_or(&*call.caller.client_id, InstanceId::as_str);
    let name: String = name[..name.floor_char_boundary(MAX_NAME_BYTES)]
        .chars()
        .filter(|c| is_printable(*c))
        .collect();
    let fresh = format!("{name}-{}", uuid::Uuid::new_v4());
    let protocols = request.protocols.iter().map(|protocol| ClassicProtocol {
        name: protocol.name.as_str().into(),
        metadata: Arc::from(&protocol.metadata[..]),
    });
    let session_timeout = millis(request.session_timeout_ms);
    let join = ClassicJoin {
        member: member_id(&request.member_id)?,
        fresh: fresh.parse().expect("a name and a UUID form a valid member id"),
        requires_known_id: call.version() >= MEMBER_ID_REQUIRED_FROM,
        may_skip_assignment: call.version() >= SKIP_ASSIGNMENT_FROM,
        instance_id: instance,
        client_id: call.caller.client_id.to_string(),
        client_host: call.caller.host(),
        session_timeout,
        // Version 0 has one timeout for both session and rebalance.
        rebalance_timeout: match request.rebalance_timeout_ms {
            ..0 => session_timeout,
            ms => millis(ms),
        },
        protocol_type: request.protocol_type.as_str().into(),
        protocols: protocols.collect(),
    };
    call.send_classic(&group, ClassicRequest::Join(Box::new(join)))
        .await
}

fn joined(generation: &ClassicGeneration) -> JoinGroupResponse {
    let members = generation.members.iter().map(|entry| {
        JoinGroupResponseMember::default()
            .with_member_id(text(entry.member.as_str()))
            .with_group_instance_id(entry.instance_id.as_ref().map(|id| text(id.as_str())))
            .with_metadata(Bytes::copy_from_slice(&entry.metadata))
    });
    JoinGroupResponse::default()
        .with_generation_id(generation.generation.cast_signed())
        .with_protocol_type(Some(text(&generation.protocol_type)))
        .with_protocol_name(Some(text(generation.protocol.as_deref().unwrap_or_default())))
        .with_leader(text(generation.leader.as_ref().map_or("", MemberId::as_str)))
        .with_skip_assignment(generation.skips_assignment)
        .with_member_id(text(generation.member.as_str()))
        .with_members(members.collect())
}

pub(crate) async fn sync(call: Call, request: SyncGroupRequest) -> SyncGroupResponse {
    let synced = sync_one(&call, &request).await;
    let error = synced.as_ref().err().map(|error| error.code);
    call.connection.kept_positions.note_sync(error);
    match synced {
        Ok(answer) => answer,
        // Clients treat COORDINATOR_LOAD_IN_PROGRESS as fatal in SyncGroup. Return
        // REBALANCE_IN_PROGRESS instead, which makes them rejoin.
        Err(error) if error.code == ErrorCode::CoordinatorLoadInProgress => {
            SyncGroupResponse::default().with_error_code(call.code(ErrorCode::RebalanceInProgress))
        }
        Err(error) => SyncGroupResponse::default().with_error_code(call.code(error.code)),
    }
}

async fn sync_one(call: &Call, request: &SyncGroupRequest) -> Result<SyncGroupResponse, Refusal> {
    let group = group_id(&request.group_id)?;
    let shared = |text: &Option<StrBytes>| text.as_ref().map(|text| Arc::from(text.as_str()));
    let assignments = request.assignments.iter().map(|given| {
        let member = known_member(&given.member_id)?;
        Ok((member, Arc::from(&given.assignment[..])))
    });
    let sync = ClassicSync {
        member: known_member(&request.member_id)?,
        generation: request.generation_id,
        instance_id: instance_id(request.group_instance_id.as_ref())?,
        protocol_type: shared(&request.protocol_type),
        protocol: shared(&request.protocol_name),
        assignments: assignments.collect::<Result<_, Refusal>>()?,
    };
    match call
        .send_classic(&group, ClassicRequest::Sync(Box::new(sync)))
        .await?
    {
        ClassicResponse::Assigned(assigned) => Ok(SyncGroupResponse::default()
            .with_protocol_type(Some(text(&assigned.protocol_type)))
            .with_protocol_name(assigned.protocol.as_deref().map(text))
            .with_assignment(Bytes::copy_from_slice(&assigned.assignment))),
        other => Err(unexpected_response(&other)),
    }
}

pub(crate) async fn heartbeat(call: Call, request: HeartbeatRequest) -> HeartbeatResponse {
    let code = match heartbeat_one(&call, &request).await {
        Ok(()) => 0,
        // Report success: the member is alive, and its session timeout restarts once the
        // coordinator has loaded.
        Err(error) if error.code == ErrorCode::CoordinatorLoadInProgress => 0,
        Err(error) => call.code(error.code),
    };
    HeartbeatResponse::default().with_error_code(code)
}

async fn heartbeat_one(call: &Call, request: &HeartbeatRequest) -> Result<(), Refusal> {
    call.connection.kept_positions.check()?;
    let group = group_id(&request.group_id)?;
    let beat = ClassicRequest::Heartbeat {
        member: known_member(&request.member_id)?,
        generation: request.generation_id,
        instance_id: instance_id(request.group_instance_id.as_ref())?,
    };
    match call.send_classic(&group, beat).await? {
        ClassicResponse::HeartbeatOk => Ok(()),
        other => Err(unexpected_response(&other)),
    }
}

/// Handles LeaveGroup. Up to version 2 a request names one member; later versions carry a list.
pub(crate) async fn leave(call: Call, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let is_one = call.version() < 3;
    let named: Vec<_> = if is_one {
        vec![(request.member_id, None)]
    } else {
        let members = request.members.into_iter();
        members
            .map(|member| (member.member_id, member.group_instance_id))
            .collect()
    };
    let left = match leave_all(&call, &request.group_id, &named).await {
        Ok(left) => left,
        Err(error) => return LeaveGroupResponse::default().with_error_code(call.code(error.code)),
    };
    let codes = left
        .into_iter()
        .map(|left| left.map_or_else(|error| call.code(error.code), |()| 0));
    if is_one {
        return LeaveGroupResponse::default().with_error_code(codes.max().unwrap_or_default());
    }
    let members = named.into_iter().zip(codes).map(|((member, instance), code)| {
        MemberResponse::default()
            .with_member_id(member)
            .with_group_instance_id(instance)
            .with_error_code(code)
    });
    LeaveGroupResponse::default().with_members(members.collect())
}

async fn leave_all(
    call: &Call,
    group: &str,
    named: &[(StrBytes, Option<StrBytes>)],
) -> Result<Vec<Result<(), Refusal>>, Refusal> {
    let group = group_id(group)?;
    let leaver = |(member, instance): &(StrBytes, Option<StrBytes>)| {
        Ok(ClassicLeaver {
            member: member_id(member)?,
            instance_id: instance_id(instance.as_ref())?,
        })
    };
    let members = named.iter().map(leaver).collect::<Result<Vec<_>, Refusal>>()?;
    let mut left = match call
        .send_classic(&group, ClassicRequest::Leave(members.clone()))
        .await?
    {
        ClassicResponse::Left(left) => left,
        other => return Err(unexpected_response(&other)),
    };
    if left.iter().any(Result::is_ok) {
        return Ok(left);
    }
    // Admin clients also use this request to remove KIP-848 members.
    let mut known = match call.api.groups.describe(&call.caller, &group).await {
        Ok(described) if described.protocol_type.is_none() => described.members,
        Err(refused) if refused.code != ErrorCode::GroupIdNotFound => return Err(refused),
        _ => return Ok(left),
    };
    for (leaver, left) in members.iter().zip(&mut left) {
        if let Some(index) = known.iter().position(|member| names(leaver, member)) {
            let member = (&group, known.swap_remove(index).member);
            *left = call.api.groups.remove(&call.caller, member, None, false).await;
        }
    }
    Ok(left)
}

fn names(leaver: &ClassicLeaver, member: &MemberDescription) -> bool {
    let is_instance = leaver.instance_id == member.value.instance_id;
    match &leaver.member {
        Some(id) => *id == member.member && (leaver.instance_id.is_none() || is_instance),
        None => leaver.instance_id.is_some() && is_instance,
    }
}
