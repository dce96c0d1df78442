//! Stores and removes the creator of a group, and holds a decision to that user's share.

use tidelog_types::{Refusal, UserName};

use crate::command::Decision;
use crate::decide::Context;
use crate::record::{GroupValue, Record};
use crate::shares::SharedLimit;

/// Makes `user` the creator if the decision creates its group. Fails if the creator has no room.
pub(crate) fn charge(
    context: Context<'_>,
    user: &UserName,
    decision: &mut Decision,
) -> Result<(), (SharedLimit, Refusal)> {
    let (state, records) = (context.state, &mut decision.records);
    let is_joining = decision
        .classic
        .as_ref()
        .is_some_and(|classic| !classic.is_unused());
    let joined = decision.group.as_ref().filter(|_| is_joining);
    let Some(group) = records.first().map(Record::group).or(joined).cloned() else {
        return Ok(());
    };
    let mut creator = state.shares().creator(&group);
    if state.group(&group).is_none() {
        state.shares().check(SharedLimit::Groups, user, 1)?;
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
            group,
            value: Some(user.clone()),
        });
    }
    let Some(creator) = creator else { return Ok(()) };
    // A commit may repeat a partition, so the bytes that a record frees must not pay for others.
    let growth = |record: &Record| record.size_bytes().saturating_sub(state.stored_bytes(record));
    state
        .shares()
        .check(SharedLimit::Bytes, creator, records.iter().map(growth).sum())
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
