//! Timeouts of a classic group: session, join and sync deadlines.

use tidelog_types::{ErrorCode, GroupId, Refusal};

use super::super::Context;
use super::change::Change;
use crate::classic::{FirstJoins, Phase};
use crate::command::Decision;
use crate::ids::MemberId;

pub(in crate::decide) fn decide(context: Context<'_>, id: &GroupId) -> Decision {
    let mut change = Change::of(context, id);
    let now = change.now();
    change.group.pending_ids.retain(|_, until| *until > now);
    let is_late = change.group.is_sync_overdue(now);
    let members = change.group.members.iter();
    let gone = members.filter(|(_, member)| member.is_expired(now) || (is_late && !member.has_synced));
    let gone: Vec<MemberId> = gone.map(|(member, _)| member.clone()).collect();
    for member in &gone {
        let message = format!("member {member} was removed from group {id} because its session timed out");
        change.remove(
            member,
            &Refusal::new(ErrorCode::UnknownMemberId, message).with_advice("rejoin the group"),
        );
    }
    if !gone.is_empty() || is_late {
        change.rebalance();
    }
    if let Phase::Preparing { until, first } = change.group.phase
        && until <= now
    {
        on_join_deadline(&mut change, first);
    } else {
        change.complete_if_all_joined();
    }
    change.finish()
}

/// Handles the join deadline. The initial rebalance delay is extended if a member joined during it.
fn on_join_deadline(change: &mut Change<'_>, first: Option<FirstJoins>) {
    let now = change.now();
    match first {
        Some(first) if first.more_joined && now < first.latest => {
            let wait = change.context.config.initial_rebalance_delay;
            change.group.phase = Phase::Preparing {
                until: (now + wait).min(first.latest),
                first: Some(FirstJoins {
                    more_joined: false,
                    ..first
                }),
            };
        }
        _ => change.complete(),
    }
}
