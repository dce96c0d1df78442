//! Stores what the partitions' leaders have seen of a group.

use std::collections::BTreeSet;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{GroupId, Offset, SkipReason, TopicIdPartition};

use super::draft::Draft;
use super::uses::Uses;
use super::{Context, classic};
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
    let observations = if is_known { observations } else { &[] };
    let mut decision = restart(context, group, observations);
    let reply = Reply::Deleted(Ok(()));
    decision.records.extend(records(context, group, observations));
    decision.effects.push(Effect::Reply { request, reply });
    decision
}

/// Takes partitions from their owners, who then get them again. A classic group rebalances instead.
fn restart(context: Context<'_>, group: &GroupId, observations: &[Observation]) -> Decision {
    let partitions = observations.iter().filter_map(|observation| match observation {
        Observation::Restart(partition, _) => Some(*partition),
        _ => None,
    });
    let partitions: BTreeSet<_> = partitions.collect();
    if partitions.is_empty() {
        return Decision::default();
    }
    if context.classic.with_members(group).is_some() {
        return classic::rebalance(context, group);
    }
    let mut draft = Draft::new(context, group);
    draft.take_back(&partitions);
    draft.finish()
}

fn records(context: Context<'_>, group: &GroupId, observations: &[Observation]) -> Vec<Record> {
    let positions = context.positions(group);
    let (mut records, mut uses) = (Vec::new(), Uses::new(context, &positions));
    for observation in observations {
        let (partition, value) = match observation {
            &(Observation::Began(partition, offset) | Observation::BeganAlone(partition, offset)) => {
                let Some(name) = context.topics.name(partition.topic_id) else {
                    continue;
                };
                let reads_topic = match observation {
                    // Without this record, the group has given up the topic since.
                    Observation::Began(..) => context.state.topic_use(group, name).is_some(),
                    _ => positions.has_committed && uses.edit(name).is_some(),
                };
                let more_bytes = OFFSET_BYTES * (records.len() + 1);
                let shares = context.state.shares();
                let has_room = shares.admits_assignment(context.config.max_bytes, group, more_bytes);
                (
                    partition,
                    began(context, &positions, partition, offset).filter(|_| reads_topic && has_room),
                )
            }
            &Observation::LogStart(partition, start, reason) => (
                partition,
                raised(context, &positions, &mut uses, (partition, start), reason),
            ),
            Observation::Restart(..) => continue,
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
    let replaces = |old: &CommittedOffset| {
        old.is_observed && (offset < old.offset || (offset > old.offset && !positions.has_committed))
    };
    let is_wanted = match context.state.offset(positions.group, partition) {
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
