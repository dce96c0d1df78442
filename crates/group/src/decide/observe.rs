//! Stores what the partitions' leaders have seen of a group.

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{GroupId, Offset, SkipReason, TopicIdPartition};

use super::Context;
use super::uses::Uses;
use crate::command::{Decision, Effect, Observation, Reply};
use crate::ids::RequestId;
use crate::positions::{Position, Positions};
use crate::record::{CommittedOffset, OFFSET_BYTES, Record};

pub(super) fn decide(
    context: Context<'_>,
    request: RequestId,
    group: &GroupId,
    observations: &[Observation],
) -> Decision {
    let is_known = context.topics.has_positions && context.state.group(group).is_some();
    let reply = Reply::Deleted(Ok(()));
    Decision {
        records: records(context, group, if is_known { observations } else { &[] }),
        effects: vec![Effect::Reply { request, reply }],
        ..Decision::default()
    }
}

fn records(context: Context<'_>, group: &GroupId, observations: &[Observation]) -> Vec<Record> {
    let positions = context.positions(group);
    let (mut records, mut uses) = (Vec::new(), Uses::new(context, &positions));
    for observation in observations {
        let (partition, value) = match observation {
            &Observation::Began(partition, offset) => {
                let more_bytes = OFFSET_BYTES * (records.len() + 1);
                let shares = context.state.shares();
                let has_room = shares.admits_assignment(context.config.max_bytes, group, more_bytes);
                (
                    partition,
                    began(context, &positions, partition, offset).filter(|_| has_room),
                )
            }
            &Observation::LogStart(partition, start, reason) => (
                partition,
                raised(context, &positions, &mut uses, (partition, start), reason),
            ),
            Observation::Jumped(name, reason, count) => {
                uses.skip(name, *reason, *count);
                continue;
            }
            Observation::TopicDeleted(name, id, count) => {
                if let Some(used) = uses.edit(name).filter(|used| used.deleted.unzip().0 != Some(*id)) {
                    used.deleted = Some((*id, *count));
                    used.skipped.add(SkipReason::TopicDeleted, *count);
                }
                continue;
            }
        };
        records.extend(value.map(|value| Record::Offset {
            group: group.clone(),
            partition,
            value: Some(value),
        }));
    }
    records.extend(uses.into_records());
    records
}

/// Returns the offset to store for a member's beginning. It never replaces a commit. Until the
/// group's first commit, each owner's beginning replaces the last one; after it, only a lower one.
fn began(
    context: Context<'_>,
    positions: &Positions<'_>,
    partition: TopicIdPartition,
    offset: Offset,
) -> Option<CommittedOffset> {
    let Context { state, topics, .. } = context;
    // Without this record, the group has given up the topic since.
    state.topic_use(positions.group, topics.name(partition.topic_id)?)?;
    let replaces = |old: &CommittedOffset| {
        old.is_observed && (offset < old.offset || (offset > old.offset && !positions.has_committed))
    };
    let is_wanted = match state.offset(positions.group, partition) {
        Some(old) => replaces(old),
        None => positions.of(partition) == Position::Unknown,
    };
    // It has no leader epoch, because sarama would repeat that in all its commits.
    (is_wanted && !mutant::is_on(Mutant::ForgetBeginning)).then(|| CommittedOffset {
        offset,
        is_observed: true,
        committed_ms: context.now.wall_ms,
        ..CommittedOffset::default()
    })
}

/// Returns the offset to store for a position below the log start, and counts the gap. Both are in
/// one batch, so a failover counts nothing twice.
fn raised(
    context: Context<'_>,
    positions: &Positions<'_>,
    uses: &mut Uses<'_>,
    (partition, start): (TopicIdPartition, Offset),
    reason: SkipReason,
) -> Option<CommittedOffset> {
    if mutant::is_on(Mutant::KeepOffsetBelowLogStart) {
        return None;
    }
    let offset = positions.of(partition).offset();
    let offset = offset.filter(|offset| *offset < start && positions.has_committed)?;
    uses.skip(
        context.topics.name(partition.topic_id)?,
        reason,
        start.distance_from(offset),
    );
    let new = || CommittedOffset {
        is_observed: true,
        committed_ms: context.now.wall_ms,
        ..CommittedOffset::default()
    };
    Some(CommittedOffset {
        offset: start,
        leader_epoch: None,
        ..positions.stored(partition).cloned().unwrap_or_else(new)
    })
}
