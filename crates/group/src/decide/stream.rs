//! Handles a member's stream messages after the join. Messages on a closed stream are ignored,
//! because the member has already been notified of the close.

use std::collections::BTreeSet;

use tidelog_types::{GroupId, TopicIdPartition};

use super::draft::Draft;
use super::{Context, lease};
use crate::command::{Decision, Effect};
use crate::errors;
use crate::ids::{AssignmentVersion, MemberEpoch, MemberId, StreamId};
use crate::limits::FAILOVER_SESSION;
use crate::sessions::SessionChange;
use crate::state::Group;
use crate::subscription::Subscription;

pub(super) fn heartbeat(context: Context<'_>, stream: StreamId, epoch: MemberEpoch) -> Decision {
    let Some((group, member)) = context.sessions.stream(stream) else {
        return Decision::default();
    };
    let held = context
        .state
        .group(group)
        .map_or(MemberEpoch::NONE, |state| state.member_epoch(member));
    let (effect, change) = if epoch > held {
        let error = Some(errors::fenced_epoch(member, epoch, held));
        (Effect::End { stream, error }, SessionChange::Detach(stream))
    } else {
        // An older epoch only means that the latest push is still in flight.
        (
            Effect::HeartbeatResponse {
                stream,
                epoch: held,
                lease: None,
            },
            SessionChange::Renew(member.clone()),
        )
    };
    let mut decision = Decision {
        effects: vec![effect],
        sessions: vec![change],
        group: Some(group.clone()),
        ..Decision::default()
    };
    if epoch <= held && context.sessions.uses_lease(group, member) {
        lease::grant(context, member, &mut decision);
    }
    decision
}

pub(super) fn revoked(
    context: Context<'_>,
    stream: StreamId,
    version: AssignmentVersion,
    owned: &BTreeSet<TopicIdPartition>,
) -> Decision {
    let Some((group, member)) = context.sessions.stream(stream) else {
        return Decision::default();
    };
    let session = context.sessions.get(group, member);
    let pushed = session.and_then(|session| session.pushed.as_ref());
    let renewal = vec![SessionChange::Renew(member.clone())];
    // Ignore an acknowledgement that is older than the last revocation (G14). An intermediate
    // assignment that gives the member the revoked partition may still be in flight. The member
    // will acknowledge the later version too.
    if pushed.is_none_or(|pushed| version < pushed.revoke_version) {
        return Decision {
            sessions: renewal,
            group: Some(group.clone()),
            ..Decision::default()
        };
    }
    let state = context.state.group(group);
    let gave_up = |state: &Group| !state.current(member).revoking.is_subset(owned);
    if !state.is_some_and(gave_up) {
        return Decision {
            sessions: renewal,
            group: Some(group.clone()),
            ..Decision::default()
        };
    }
    let mut draft = Draft::new(context, group);
    for change in renewal {
        draft.note(change);
    }
    draft.release(member, owned);
    draft.finish()
}

pub(super) fn subscribe(context: Context<'_>, stream: StreamId, subscription: &Subscription) -> Decision {
    let Some((group, member)) = context.sessions.stream(stream) else {
        return Decision::default();
    };
    let mut draft = Draft::new(context, group);
    draft.note(SessionChange::Renew(member.clone()));
    draft.subscribe(member, subscription);
    draft.finish()
}

pub(super) fn leave(context: Context<'_>, stream: StreamId, keep_instance: bool) -> Decision {
    let Some((group, member)) = context.sessions.stream(stream) else {
        return Decision::default();
    };
    let mut draft = Draft::new(context, group);
    draft.leave(member, keep_instance, None);
    draft.finish()
}

/// Keeps a member without a stream. One with a lease asks again soon, or else it has died.
pub(super) fn renew(context: Context<'_>, group: &GroupId, member: &MemberId) -> Decision {
    let session = context.sessions.get(group, member);
    let mut sessions = Vec::from_iter(session.map(|_| SessionChange::Renew(member.clone())));
    if ends_with_its_connection(context, group, member) {
        let by = context.now.monotonic + context.config.lease.max(FAILOVER_SESSION);
        sessions.push(SessionChange::ExpireBy(member.clone(), by));
    }
    Decision {
        sessions,
        group: Some(group.clone()),
        ..Decision::default()
    }
}

fn ends_with_its_connection(context: Context<'_>, group: &GroupId, member: &MemberId) -> bool {
    let known = context.state.group(group).and_then(|group| group.member(member));
    known.is_some_and(|value| value.instance_id.is_none()) && context.sessions.uses_lease(group, member)
}

pub(super) fn disconnected(context: Context<'_>, stream: StreamId) -> Decision {
    let Some((group, _)) = context.sessions.stream(stream) else {
        return Decision::default();
    };
    let sessions = vec![SessionChange::Detach(stream)];
    Decision {
        sessions,
        group: Some(group.clone()),
        ..Decision::default()
    }
}

/// Shortens the session of a member whose connection broke. A member without a lease keeps its full
/// session, because it may go on reading. So does a static member, because static membership exists
/// to allow short absences (KIP-345).
pub(super) fn broken(context: Context<'_>, stream: StreamId) -> Decision {
    let Some((group, member)) = context.sessions.stream(stream) else {
        return Decision::default();
    };
    let mut decision = disconnected(context, stream);
    if ends_with_its_connection(context, group, member) {
        let by = context.now.monotonic + context.config.lease;
        decision
            .sessions
            .push(SessionChange::ExpireBy(member.clone(), by));
    }
    decision
}
