//! Requests of members that poll for their assignment. Each gets a reply; nothing is pushed.

use tidelog_types::{ErrorCode, GroupId, Refusal};

use super::draft::Draft;
use super::{Context, join};
use crate::command::{Decision, Effect, Join, Poll, PollResponse, Reply};
use crate::errors;
use crate::ids::{MemberEpoch, MemberId, RequestId, StreamId};
use crate::polled::PollState;
use crate::sessions::SessionChange;
use crate::state::Group;
use crate::topics::Topics;

/// Joins the group, or resumes on a new stream.
pub(super) fn join(context: Context<'_>, request: RequestId, stream: StreamId, join: &Join) -> Decision {
    let current = context
        .state
        .group(&join.group)
        .filter(|_| join.epoch != MemberEpoch::NONE);
    let current = current.map_or_default(|group| group.current(&join.member));
    let session = context.sessions.get(&join.group, &join.member);
    let old = session.and_then(|session| session.poll.as_ref());
    let old = old.filter(|_| join.epoch != MemberEpoch::NONE);
    let (state, in_use) = PollState::resume(old, join.epoch, &join.owned, &current);
    match join::draft(context, join, &in_use) {
        Ok(mut draft) => {
            draft.attach_polling(&join.member, stream);
            let response = respond((&draft.group, context.topics), request, &join.member, state, true);
            merge(draft.finish(), response)
        }
        Err(error) => reply(request, Reply::Polled(Err(error))),
    }
}

pub(super) fn heartbeat(context: Context<'_>, request: RequestId, stream: StreamId, poll: &Poll) -> Decision {
    let (group, mut state) = match check(context, stream, poll) {
        Ok(found) => found,
        Err(error) => {
            // The member is alive, although it must open its stream again before anything else
            // counts.
            let is_alive = context.sessions.get(&poll.group, &poll.member).is_some()
                && error.code != ErrorCode::FencedMemberEpoch;
            return Decision {
                group: is_alive.then(|| poll.group.clone()),
                sessions: Vec::from_iter(is_alive.then(|| SessionChange::Renew(poll.member.clone()))),
                ..reply(request, Reply::Polled(Err(error)))
            };
        }
    };
    let revoking = &group.current(&poll.member).revoking;
    let in_use = state
        .report(poll.owned.as_ref())
        .filter(|in_use| !revoking.is_subset(in_use));
    // Fast path: most heartbeats change nothing, so avoid creating a draft, which copies the group.
    if in_use.is_none() && poll.subscription.is_none() {
        return Decision {
            group: Some(poll.group.clone()),
            ..respond(
                (group, context.topics),
                request,
                &poll.member,
                state,
                poll.is_full,
            )
        };
    }
    let mut draft = Draft::new(context, &poll.group);
    if let Some(subscription) = &poll.subscription {
        draft.subscribe(&poll.member, subscription);
    }
    if let Some(in_use) = in_use {
        draft.release(&poll.member, &in_use);
    }
    let response = respond(
        (&draft.group, context.topics),
        request,
        &poll.member,
        state,
        poll.is_full,
    );
    merge(draft.finish(), response)
}

/// Removes a member. A late request changes nothing if its `stream` has since been replaced by a
/// newer stream.
pub(super) fn remove(
    context: Context<'_>,
    request: RequestId,
    (group, member): (&GroupId, &MemberId),
    stream: Option<StreamId>,
    keep_instance: bool,
) -> Decision {
    let Some(session) = context.sessions.get(group, member) else {
        return reply(
            request,
            Reply::Deleted(Err(errors::unknown_member(group, member))),
        );
    };
    let done = reply(request, Reply::Deleted(Ok(())));
    if stream
        .zip(session.stream)
        .is_some_and(|(used, current)| used != current)
    {
        return done;
    }
    let mut draft = Draft::new(context, group);
    let (error, now) = (Some(errors::unknown_member(group, member)), context.now.monotonic);
    if session.has_lease(now) {
        // The member may not receive the error, so its partitions move only when its lease ends.
        draft.note(SessionChange::ExpireBy(member.clone(), now));
        if let Some(stream) = session.stream {
            draft.note(SessionChange::Detach(stream));
            draft.end(stream, error);
        }
    } else {
        draft.leave(member, keep_instance, error);
    }
    merge(draft.finish(), done)
}

fn check<'a>(context: Context<'a>, stream: StreamId, poll: &Poll) -> Result<(&'a Group, PollState), Refusal> {
    let session = context.sessions.get(&poll.group, &poll.member);
    let (Some(group), Some(session)) = (context.state.group(&poll.group), session) else {
        return Err(errors::unknown_member(&poll.group, &poll.member));
    };
    let state = match (session.stream, &session.poll) {
        (Some(current), Some(state)) if current == stream => state,
        (Some(_), _) => return Err(errors::replaced_stream(&poll.member)),
        (None, _) => return Err(errors::unknown_stream(&poll.member)),
    };
    let epoch = group.member_epoch(&poll.member);
    if poll.epoch > epoch {
        return Err(errors::fenced_epoch(&poll.member, poll.epoch, epoch));
    }
    Ok((group, state.clone()))
}

/// Replies with the member's assignment in `group`, and renews its session.
fn respond(
    (group, topics): (&Group, &Topics),
    request: RequestId,
    member: &MemberId,
    mut state: PollState,
    is_full: bool,
) -> Decision {
    let (epoch, partitions) = state.respond(&group.current(member), is_full, topics);
    let response = PollResponse {
        epoch,
        partitions,
        is_assignment_due: group.value().is_assignment_due,
    };
    Decision {
        sessions: vec![SessionChange::Poll(member.clone(), state)],
        ..reply(request, Reply::Polled(Ok(response)))
    }
}

fn reply(request: RequestId, reply: Reply) -> Decision {
    Decision {
        effects: vec![Effect::Reply { request, reply }],
        ..Decision::default()
    }
}

fn merge(mut decision: Decision, response: Decision) -> Decision {
    decision.sessions.extend(response.sessions);
    decision.effects.extend(response.effects);
    decision
}
