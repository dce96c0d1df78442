//! Keeps a group's records of the topics that it uses ([`TopicUse`]).
//!
//! They are written after the assignment or commit that calls for them, so those stay as cheap as
//! they are. Until then, [`Positions`] derives the same value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_types::{GroupId, SkipReason, TopicName};

use super::{Context, expiry};
use crate::command::Decision;
use crate::limits::{EVICTABLE_AFTER, USE_RENEWAL_MS};
use crate::positions::Positions;
use crate::record::{Record, TopicUse};
use crate::state::State;

/// Brings the records up to date with the group's assignment and commits.
pub(super) fn renew(context: Context<'_>, group: &GroupId) -> Decision {
    let Some(known) = context
        .state
        .group(group)
        .filter(|_| context.topics.has_positions)
    else {
        return Decision::default();
    };
    let positions = context.positions(group);
    let is_used = known.member_count() > 0 || context.state.pending().has_group(group);
    let records = if positions.has_committed || is_used {
        renewed(context, &positions)
    } else {
        // A consumer that never commits starts where it chooses each time, and holds nothing.
        tombstones_of_positions(context.state, group)
    };
    Decision {
        records,
        is_splittable: true,
        ..Decision::default()
    }
}

fn renewed(context: Context<'_>, positions: &Positions<'_>) -> Vec<Record> {
    let Context {
        state, topics, now, ..
    } = context;
    let (group, mut commits) = (positions.group, BTreeMap::new());
    for (partition, offset) in state.offsets(group).filter(|(_, offset)| !offset.is_observed) {
        let last_ms = commits.entry(partition.topic_id).or_insert(i64::MIN);
        *last_ms = offset.committed_ms.max(*last_ms);
    }
    let ids = commits.keys().chain(positions.assigned().keys());
    let stored = state.topic_uses(group).map(|(name, _)| name);
    let names: BTreeSet<_> = ids.filter_map(|id| topics.name(*id)).chain(stored).collect();
    let evictable_ms = now.wall_ms - EVICTABLE_AFTER.as_millis() as i64;
    let mut uses = Uses::new(context, positions);
    for name in names {
        let id = topics.get(name).map(|topic| topic.id);
        let Some(used) = uses.edit(name) else { continue };
        let is_assigned = id.is_some_and(|id| positions.assigned().contains_key(&id));
        let committed_ms = id.and_then(|id| commits.get(&id).copied());
        let used_ms = if is_assigned {
            Some(now.wall_ms)
        } else {
            committed_ms
        };
        if let Some(used_ms) = used_ms.filter(|ms| ms.saturating_sub(used.used_ms) > USE_RENEWAL_MS) {
            used.used_ms = used_ms;
        }
        used.is_subscribed |= is_assigned;
        used.has_committed = positions.has_committed;
        if let Some((_, count)) = used.deleted.take_if(|(id, _)| topics.name(*id).is_some()) {
            // The topic was restored.
            let skipped = &mut used.skipped[SkipReason::TopicDeleted];
            *skipped = skipped.saturating_sub(count);
        }
        // A pattern can match ever new names.
        if id.is_none() && used.used_ms < evictable_ms && expiry::is_crowded(context, group) {
            uses.edited.insert(name.clone(), None);
        }
    }
    uses.into_records()
}

/// A working copy of some of a group's records.
pub(super) struct Uses<'a> {
    context: Context<'a>,
    positions: &'a Positions<'a>,
    edited: BTreeMap<TopicName, Option<TopicUse>>,
}

impl<'a> Uses<'a> {
    pub(super) const fn new(context: Context<'a>, positions: &'a Positions<'a>) -> Self {
        Self {
            context,
            positions,
            edited: BTreeMap::new(),
        }
    }

    /// Returns `None` for a name that has neither a topic nor a record.
    pub(super) fn edit(&mut self, name: &TopicName) -> Option<&mut TopicUse> {
        let stored = || self.positions.topic_use(name).map(Arc::unwrap_or_clone);
        self.edited.entry(name.clone()).or_insert_with(stored).as_mut()
    }

    /// Counts skipped offsets.
    pub(super) fn skip(&mut self, name: &TopicName, reason: SkipReason, count: u64) {
        let now_ms = self.context.now.wall_ms;
        if count > 0
            && let Some(used) = self.edit(name)
        {
            used.skipped.add(reason, count);
            if reason.is_loss() {
                used.lost_ms = Some(now_ms);
            }
        }
    }

    /// Returns the records that have changed. A new one without room is left out.
    pub(super) fn into_records(self) -> Vec<Record> {
        let (Context { state, config, .. }, group) = (self.context, self.positions.group);
        let (mut records, mut more_bytes) = (Vec::new(), 0);
        for (topic, value) in self.edited {
            let stored = state.topic_use(group, &topic);
            if stored.map(AsRef::as_ref) == value.as_ref() {
                continue;
            }
            let record = Record::Topic {
                group: group.clone(),
                topic,
                value: value.map(Arc::new),
            };
            if stored.is_none() {
                more_bytes += record.memory_bytes();
            }
            if stored.is_some()
                || state
                    .shares()
                    .admits_assignment(config.max_bytes, group, more_bytes)
            {
                records.push(record);
            }
        }
        records
    }
}

/// Returns the records that delete a group's offsets and its uses of topics.
pub(super) fn tombstones_of_positions(state: &State, group: &GroupId) -> Vec<Record> {
    let offsets = state.offsets(group).map(|(partition, _)| Record::Offset {
        group: group.clone(),
        partition: *partition,
        value: None,
    });
    let uses = state.topic_uses(group).map(|(topic, _)| Record::Topic {
        group: group.clone(),
        topic: topic.clone(),
        value: None,
    });
    offsets.chain(uses).collect()
}
