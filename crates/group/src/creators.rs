//! Stores and removes the creator of a group, and holds a decision to that user's share.

use tidelog_types::Refusal;

use crate::command::{Command, Decision};
use crate::decide::Context;
use crate::record::{GroupValue, Record};
use crate::shares::SharedLimit;

/// Makes the command's user the creator of a new group. Fails if the creator has no room.
pub(crate) fn charge(
    context: Context<'_>,
    command: &Command,
    decision: &mut Decision,
) -> Result<(), (SharedLimit, Refusal)> {
    let (state, records) = (context.state, &mut decision.records);
    // A commit may repeat a partition, so the bytes that a record frees must not pay for others.
    let growth = |record: &Record| record.memory_bytes().saturating_sub(state.stored_bytes(record));
    let widens = |record: &Record| matches!(record, Record::Member { .. }) && growth(record) > 0;
    let user = match command {
        Command::By { user, .. } => Some(user),
        Command::Subscribe { .. } | Command::Poll { .. } if records.iter().any(widens) => None,
        _ => return Ok(()),
    };
    let is_joining = decision
        .classic
        .as_ref()
        .is_some_and(|classic| !classic.is_unused());
    let joined = decision.group.as_ref().filter(|_| is_joining);
    let Some(group) = records.first().map(Record::group).or(joined).cloned() else {
        return Ok(());
    };
    let mut creator = state.shares().creator(&group);
    if let Some(user) = user
        && state.group(&group).is_none()
    {
        state
            .shares()
            .check(context.config, SharedLimit::Groups, user, 1)?;
        creator = Some(user);
        // A classic group would have no record until its first generation, and so would not count.
        if records.is_empty() {
            let value = Some(GroupValue {
                empty_since_ms: Some(context.now.wall_ms),
                created_ms: context.now.wall_ms,
                ..GroupValue::default()
            });
            records.push(Record::Group {
                group: group.clone(),
                value,
            });
        }
        records.push(Record::Creator {
            group: group.clone(),
            value: Some(user.clone()),
        });
    }
    let Some(creator) = creator else { return Ok(()) };
    // Classic members count from their join, so their record adds nothing.
    let counted = records
        .iter()
        .filter(|record| !matches!(record, Record::Classic { .. }));
    let [before, after] = [context.classic.get(&group), decision.classic.as_ref()]
        .map(|classic| classic.map_or(0, |classic| classic.unstored_bytes(state.group(&group))));
    let more = counted.map(growth).sum::<usize>() + after.saturating_sub(before);
    if more == 0 {
        return Ok(());
    }
    let unstored = context.classic.unstored_bytes_of(creator);
    state
        .shares()
        .check(context.config, SharedLimit::Bytes, creator, unstored + more)
}

/// Removes the creator if the decision deletes its group. The creator goes first, because the end
/// of such a decision may be lost.
pub(crate) fn release(context: Context<'_>, decision: &mut Decision) {
    let records = &mut decision.records;
    if let Some(at) = records
        .iter()
        .position(|record| matches!(record, Record::Group { value: None, .. }))
    {
        let group = records[at].group().clone();
        if context.state.shares().creator(&group).is_some() {
            records.insert(at, Record::Creator { group, value: None });
        }
    }
}
