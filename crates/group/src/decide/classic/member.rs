//! Handles heartbeats and leaves in a classic group, and validates its commits.

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, GroupId, Refusal};

use super::change::{Change, check_generation, check_member};
use crate::classic::{ClassicGroup, Phase};
use crate::command::{ClassicLeaver, ClassicResponse};
use crate::errors;
use crate::ids::{InstanceId, MemberId, RequestId};

pub(super) fn heartbeat(
    change: &mut Change<'_>,
    request: RequestId,
    (member, generation): (&MemberId, i32),
    instance: Option<&InstanceId>,
) -> Result<(), Refusal> {
    check_member(change.id, &change.group, member, instance)?;
    check_generation(change.id, &change.group, generation)?;
    change.renew_session(member);
    let response = match change.group.phase {
        Phase::Preparing { .. } => Err(errors::rebalancing(change.id)),
        Phase::Empty | Phase::Completing | Phase::Stable => Ok(ClassicResponse::HeartbeatOk),
    };
    change.reply(request, response);
    Ok(())
}

/// Handles `LeaveGroup`. Each member succeeds or fails independently.
pub(super) fn leave(change: &mut Change<'_>, request: RequestId, leavers: &[ClassicLeaver]) {
    let left: Vec<_> = leavers.iter().map(|leaver| leave_one(change, leaver)).collect();
    if left.iter().any(Result::is_ok) {
        change.rebalance();
    }
    change.reply(request, Ok(ClassicResponse::Left(left)));
}

fn leave_one(change: &mut Change<'_>, leaver: &ClassicLeaver) -> Result<(), Refusal> {
    let member = match (&leaver.member, &leaver.instance_id) {
        (Some(member), _) => member.clone(),
        (None, Some(instance)) => {
            let holder = change.group.instance(instance).cloned();
            holder.ok_or_else(|| errors::unknown_instance(change.id, instance))?
        }
        (None, None) => {
            let message = "the request has neither a member id nor an instance id";
            return Err(Refusal::new(ErrorCode::UnknownMemberId, message).with_advice("set one of them"));
        }
    };
    if change.group.pending_ids.remove(&member).is_some() {
        return Ok(());
    }
    check_member(change.id, &change.group, &member, leaver.instance_id.as_ref())?;
    change.remove(&member, &errors::unknown_member(change.id, &member));
    Ok(())
}

/// Checks that a member may commit. Commits are allowed during the join phase, so that a member can
/// commit records that it read before the rebalance. Commits are refused from the end of the join
/// phase until the leader has sent the assignment.
pub(in crate::decide) fn check_committer(
    id: &GroupId,
    group: &ClassicGroup,
    (member, generation): (&MemberId, u32),
    instance: Option<&InstanceId>,
) -> Result<(), Refusal> {
    check_member(id, group, member, instance)?;
    if !mutant::is_on(Mutant::AcceptOldGeneration) {
        check_generation(id, group, generation.cast_signed())?;
    }
    match group.phase {
        Phase::Completing => Err(errors::rebalancing(id)),
        Phase::Empty | Phase::Preparing { .. } | Phase::Stable => Ok(()),
    }
}
