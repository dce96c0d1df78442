//! Finds the members that a decision adds or removes, for the broker's log.

use crate::command::{ClassicRequest, Command, Decision};
use crate::decide::Context;
use crate::ids::MemberId;
use crate::member_change::{Departure, MembershipChange};
use crate::record::Record;

pub(crate) fn changes(context: Context<'_>, command: &Command, decision: &Decision) -> Vec<MembershipChange> {
    let (Some(group), now) = (&decision.group, context.now.monotonic) else {
        return Vec::new();
    };
    let change = |member: &MemberId, (id, host): (&String, &String), departure| MembershipChange {
        group: group.clone(),
        member: member.clone(),
        client_id: id.clone(),
        client_host: host.clone(),
        departure,
    };
    let mut changes = Vec::new();
    for record in &decision.records {
        let Record::Member { member, value, .. } = record else {
            continue;
        };
        match (
            context.state.group(group).and_then(|known| known.member(member)),
            value,
        ) {
            (None, Some(new)) => changes.push(change(member, (&new.client_id, &new.client_host), None)),
            (Some(old), None) => {
                let is_silent = context
                    .sessions
                    .get(group, member)
                    .is_none_or(|session| session.expires <= now);
                changes.push(change(
                    member,
                    (&old.client_id, &old.client_host),
                    Some(departure(command, is_silent)),
                ));
            }
            _ => {}
        }
    }
    let Some(after) = &decision.classic else {
        return changes;
    };
    let before = context.classic.get(group).map(|known| &known.members);
    for (id, old) in before
        .into_iter()
        .flatten()
        .filter(|(id, _)| !after.members.contains_key(id))
    {
        let instance = old.value.instance_id.as_ref();
        let mut instances = after
            .members
            .values()
            .filter_map(|new| new.value.instance_id.as_ref());
        let why = if instances.any(|other| Some(other) == instance) {
            Departure::Replaced
        } else {
            departure(command, old.is_expired(now))
        };
        changes.push(change(
            id,
            (&old.value.client_id, &old.value.client_host),
            Some(why),
        ));
    }
    let joined = after
        .members
        .iter()
        .filter(|(id, _)| before.is_none_or(|old| !old.contains_key(id)));
    changes.extend(joined.map(|(id, new)| change(id, (&new.value.client_id, &new.value.client_host), None)));
    changes
}

fn departure(command: &Command, is_silent: bool) -> Departure {
    match command {
        Command::By { command, .. } => departure(command, is_silent),
        Command::Leave { .. }
        | Command::Remove { .. }
        | Command::Classic {
            body: ClassicRequest::Leave(_),
            ..
        } => Departure::Requested,
        Command::Join { .. } | Command::PollJoin { .. } => Departure::Replaced,
        Command::Poll { .. } | Command::Heartbeat { .. } => Departure::Fenced,
        Command::Disconnected { .. } | Command::Broken { .. } => Departure::Silent,
        _ if is_silent => Departure::Silent,
        _ => Departure::Slow,
    }
}
