//! Stores and removes the creator of a group, and holds a decision to that user's share.

use tidelog_types::Refusal;

use crate::command::{Command, Decision};
use crate::decide::Context;
use crate::limits::max_groups;
use crate::record::{GroupValue, Record};
use crate::shares::SharedLimit;

/// Makes the command's user the creator of a new group. Fails if the creator has no room.
pub(crate) fn charge(
    context: Context<'_>,
    command: &Command,
    decision: &mut Decision,
) -> Result<(), (SharedLimit, Refusal)> {
    let (state, records) = (context.state, &mut decision.records);
    let has_shares = context.topics.has_shares;
    // A commit may repeat a partition, so the bytes that a record frees must not pay for others.
    let growth = |record: &Record| record.memory_bytes().saturating_sub(state.stored_bytes(record));
    let widens = |record: &Record| matches!(record, Record::Member { .. }) && growth(record) > 0;
    let user = match command {
        Command::By { user, .. } => Some(user),
        Command::Subscribe { .. } | Command::Poll { .. } if records.iter().any(widens) => None,
        Command::Join { .. }
        | Command::PollJoin { .. }
        | Command::Classic { .. }
        | Command::Commit { .. }
        | Command::Reset { .. }
        | Command::CommitPending { .. }
            if has_shares =>
        {
            None
        }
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
        state.shares().check_count(max_groups(has_shares), user)?;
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
    if creator.is_none() && !has_shares {
        return Ok(());
    }
    // Classic members count from their join, so their record adds nothing.
    let counted = records
        .iter()
        .filter(|record| !matches!(record, Record::Classic { .. }));
    let (stored, known) = (state.group(&group), context.classic.get(&group));
    let joining = decision.classic.as_ref().map_or(0, |classic| {
        let before = known.map_or(0, |known| known.unstored_bytes(stored));
        classic.unstored_bytes(stored).saturating_sub(before)
    });
    let more = counted.map(growth).sum::<usize>() + joining;
    if more == 0 {
        return Ok(());
    }
    let is_new = stored.is_none() && known.is_none();
    let unstored = context.classic.unstored_bytes_of(creator);
    state
        .shares()
        .check_bytes(context.config.max_bytes, creator, is_new, unstored + more)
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
