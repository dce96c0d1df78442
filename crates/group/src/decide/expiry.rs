//! Removes the offsets of unused groups.
//!
//! By default an offset stays, because its group may return. It goes only if the operator has set
//! a retention, or if its group's creator needs the room and it has not been used for a week.

use std::time::Duration;

use tidelog_types::GroupId;
use tidelog_types::mutant::{self, Mutant};

use super::Context;
use crate::command::Decision;
use crate::limits::{EVICTABLE_AFTER, max_groups};
use crate::record::Record;

pub(super) fn decide(context: Context<'_>, group: &GroupId) -> Decision {
    let Some(before_ms) = expired_before(context, group) else {
        return Decision::default();
    };
    let state = context.state;
    let (expired, kept): (Vec<_>, Vec<_>) = state
        .offsets(group)
        .partition(|(_, offset)| offset.committed_ms <= before_ms);
    let is_eviction = state.has_committed(group) && context.config.offsets_retention.is_none();
    let mut records: Vec<_> = expired
        .into_iter()
        .map(|(partition, _)| Record::Offset {
            group: group.clone(),
            partition: *partition,
            value: None,
        })
        .collect();
    let unused = state.topic_uses(group).filter(|(name, _)| {
        let id = context.topics.get(name).map(|topic| topic.id);
        !kept.iter().any(|(partition, _)| Some(partition.topic_id) == id)
    });
    records.extend(unused.map(|(topic, _)| Record::Topic {
        group: group.clone(),
        topic: topic.clone(),
        value: None,
    }));
    if let Some(known) = state.group(group).filter(|_| kept.is_empty()) {
        records.extend(known.classic().map(|_| Record::Classic {
            group: group.clone(),
            value: None,
        }));
        records.push(Record::Group {
            group: group.clone(),
            value: None,
        });
    }
    Decision {
        records,
        is_splittable: true,
        evicted: is_eviction.then(|| group.clone()),
        ..Decision::default()
    }
}

/// If [`decide`] would remove anything from the group, returns the time of its last use.
pub(crate) fn expired_since(context: Context<'_>, group: &GroupId) -> Option<i64> {
    let before_ms = expired_before(context, group)?;
    let commits = || {
        context
            .state
            .offsets(group)
            .map(|(_, offset)| offset.committed_ms)
    };
    let empty_ms = context
        .state
        .group(group)
        .and_then(|known| known.value().empty_since_ms);
    let has_expired = commits().min().is_none_or(|oldest_ms| oldest_ms <= before_ms);
    has_expired.then(|| commits().chain(empty_ms).max().unwrap_or_default())
}

/// True if the group's creator is close to its share of the coordinator.
pub(crate) fn is_crowded(context: Context<'_>, group: &GroupId) -> bool {
    let capacities = (max_groups(context.topics.has_shares), context.config.max_bytes);
    let shares = context.state.shares();
    shares.is_crowded(capacities, shares.creator(group))
}

fn retention(context: Context<'_>, group: &GroupId) -> Option<Duration> {
    context.config.offsets_retention.or_else(|| {
        let needs_room = is_crowded(context, group) && !mutant::is_on(Mutant::KeepThrowawayGroups);
        let is_kept = context.state.has_committed(group) && !mutant::is_on(Mutant::ExpireUnusedOffsets);
        (!is_kept || needs_room).then_some(EVICTABLE_AFTER)
    })
}

/// If the group has been empty for its retention, returns the time up to which commits have
/// expired. Uses the timestamps in the log.
fn expired_before(context: Context<'_>, group: &GroupId) -> Option<i64> {
    let retention_ms = i64::try_from(retention(context, group)?.as_millis()).ok()?;
    let before_ms = context.now.wall_ms.saturating_sub(retention_ms);
    let is_old = match context.state.group(group) {
        _ if context.state.pending().has_group(group) => false,
        None => true,
        Some(_) if context.classic.with_members(group).is_some() => false,
        Some(group) if group.member_count() > 0 => false,
        Some(group) => group
            .value()
            .empty_since_ms
            .is_some_and(|since| since <= before_ms),
    };
    // Commits without a member do not end a group's emptiness. An eviction must not take such a
    // group's quiet partitions, or the name of a topic that was just created again.
    let is_used = || {
        let commits = context
            .state
            .offsets(group)
            .map(|(_, offset)| offset.committed_ms);
        let uses = context.state.topic_uses(group).map(|(_, used)| used.used_ms);
        commits.chain(uses).any(|used_ms| used_ms > before_ms)
    };
    (is_old && (context.config.offsets_retention.is_some() || !is_used())).then_some(before_ms)
}
