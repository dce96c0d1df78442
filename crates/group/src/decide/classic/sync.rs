//! Handles `SyncGroup`: the leader submits the assignments, and the other members wait to receive
//! theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, Refusal};

use super::change::{Change, check_generation, check_member};
use crate::classic::Phase;
use crate::command::{ClassicResponse, ClassicSync};
use crate::ids::{MemberId, RequestId};
use crate::limits::MAX_CLASSIC_ASSIGNMENT_BYTES;
use crate::{consumer_protocol, errors};

pub(super) fn take(change: &mut Change<'_>, request: RequestId, sync: &ClassicSync) -> Result<(), Refusal> {
    let (id, member) = (change.id, &sync.member);
    check_member(id, &change.group, member, sync.instance_id.as_ref())?;
    if !mutant::is_on(Mutant::TakeLateAssignment) {
        check_generation(id, &change.group, sync.generation)?;
    }
    let is_other = |claimed: &Option<Arc<str>>, held: Option<&Arc<str>>| {
        claimed.as_ref().is_some_and(|claimed| Some(claimed) != held)
    };
    if is_other(&sync.protocol_type, Some(&change.group.protocol_type))
        || is_other(&sync.protocol, change.group.protocol.as_ref())
    {
        let message =
            format!("the SyncGroup request names a different assignor or protocol type than group {id} uses");
        return Err(
            Refusal::new(ErrorCode::InconsistentGroupProtocol, message).with_advice("rejoin the group")
        );
    }
    match change.group.phase {
        Phase::Empty => return Err(errors::unknown_member(id, member)),
        Phase::Preparing { .. } => {
            return Err(errors::rebalancing(id));
        }
        Phase::Stable => {
            let assignment = change.group.assignment_of(member);
            change.renew_session(member);
            change
                .group
                .members
                .entry(member.clone())
                .and_modify(|member| member.has_synced = true);
            change.reply(request, Ok(ClassicResponse::Assigned(assignment)));
            return Ok(());
        }
        Phase::Completing => {}
    }
    let older = change.group.members.get_mut(member).and_then(|waiting| {
        waiting.has_synced = true;
        waiting.syncing.replace(request)
    });
    if let Some(older) = older {
        change.reply(older, Err(errors::rebalancing(id)));
    }
    if change.group.leader.as_ref() == Some(member) {
        distribute(change, &sync.assignments)?;
    }
    Ok(())
}

/// Distributes the leader's assignments. A member that the leader omitted gets an empty assignment.
fn distribute(change: &mut Change<'_>, assignments: &BTreeMap<MemberId, Arc<[u8]>>) -> Result<(), Refusal> {
    let bytes: usize = assignments.values().map(|assignment| assignment.len()).sum();
    if bytes > MAX_CLASSIC_ASSIGNMENT_BYTES {
        let message = format!(
            "the assignments total {bytes} bytes, but at most {MAX_CLASSIC_ASSIGNMENT_BYTES} are allowed"
        );
        return Err(errors::invalid_request(message).with_advice("use fewer members or partitions"));
    }
    if remove_stale_members(change) {
        change.rebalance();
        return Ok(());
    }
    let now = change.now();
    let mut waiting = Vec::new();
    for (id, member) in &mut change.group.members {
        member.assignment = assignments.get(id).cloned().unwrap_or_default();
        if let Some(request) = member.syncing.take() {
            member.expires = now + member.value.session_timeout;
            waiting.push((request, id.clone()));
        }
    }
    change.group.phase = Phase::Stable;
    change.group.topic_ids = Arc::new(change.assigned_ids());
    change.write();
    for (request, id) in waiting {
        let assignment = change.group.assignment_of(&id);
        change.reply(request, Ok(ClassicResponse::Assigned(assignment)));
    }
    Ok(())
}

/// Removes the members that had partitions of a topic whose name has passed to another. Cooperative
/// members, and some eager ones, keep their positions until they lose their membership. They have
/// committed in their other topics by now. Returns false if there is no such member.
fn remove_stale_members(change: &mut Change<'_>) -> bool {
    let (group, topics) = (&change.group, change.context.topics);
    let replaced: BTreeSet<_> = group.replaced_topics(topics).collect();
    if replaced.is_empty() || mutant::is_on(Mutant::KeepStaleMember) {
        return false;
    }
    let stale = group.members.iter().filter(|(_, member)| {
        let assigned = consumer_protocol::assigned(&member.assignment).unwrap_or_default();
        assigned.iter().any(|(name, _)| replaced.contains(name))
    });
    let stale: Vec<_> = stale.map(|(id, _)| id.clone()).collect();
    for id in &stale {
        change.remove(id, &errors::unknown_member(change.id, id));
    }
    !stale.is_empty()
}
