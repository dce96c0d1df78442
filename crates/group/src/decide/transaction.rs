//! The offsets that a transaction commits. The newest commit wins, of whichever kind.

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{GroupId, Marker, PartitionIndex, Refusal, TopicId, TopicIdPartition, TopicName};

use super::Context;
use crate::command::{Decision, Effect, OffsetPermit, Reply};
use crate::errors;
use crate::ids::RequestId;
use crate::record::{CommittedOffset, PendingOffset, Record};
use crate::state::State;

/// Refuses a permit whose transaction may be over.
pub(super) fn check_permit(context: Context<'_>, permit: OffsetPermit) -> Result<(), Refusal> {
    if permit.run != context.run {
        return Err(errors::reloaded());
    }
    match context.markers.get(&permit.producer) {
        Some((ended, _)) if *ended >= permit.number => Err(errors::transaction_over()),
        _ => Ok(()),
    }
}

/// Adds the records that commit an offset, now or with the permit's transaction.
pub(super) fn commit(
    state: &State,
    (group, partition): (&GroupId, TopicIdPartition),
    (value, permit): (Option<CommittedOffset>, Option<OffsetPermit>),
    records: &mut Vec<Record>,
) {
    let Some(permit) = permit.filter(|_| !mutant::is_on(Mutant::CommitOffsetsEarly)) else {
        return replace(state, (group, partition), (value, u64::MAX), records);
    };
    let others = state.pending().of_partition(group, partition);
    let order = others.map(|(_, other)| other.order + 1).max().unwrap_or(0);
    records.push(Record::Pending {
        group: group.clone(),
        partition,
        producer: permit.producer,
        value: value.map(|offset| PendingOffset {
            number: permit.number,
            order,
            offset,
        }),
    });
}

/// Adds the records that set a committed offset, and remove the pending ones up to `order`.
fn replace(
    state: &State,
    (group, partition): (&GroupId, TopicIdPartition),
    (value, order): (Option<CommittedOffset>, u64),
    records: &mut Vec<Record>,
) {
    records.push(Record::Offset {
        group: group.clone(),
        partition,
        value,
    });
    let mut older: Vec<_> = state.pending().of_partition(group, partition).collect();
    older.retain(|(_, pending)| pending.order <= order);
    // The newest goes last, so that a decision which is cut short can be repeated.
    older.sort_by_key(|(_, pending)| pending.order);
    records.extend(older.into_iter().map(|(producer, _)| Record::Pending {
        group: group.clone(),
        partition,
        producer,
        value: None,
    }));
}

pub(super) fn end(context: Context<'_>, request: RequestId, marker: Marker) -> Decision {
    let producer = marker.producer.id;
    let removal = |group: &GroupId, partition| Record::Pending {
        group: group.clone(),
        partition,
        producer,
        value: None,
    };
    let mut records = Vec::new();
    let pending = context.state.pending().of_producer(producer);
    for (group, partition, pending) in pending.filter(|(.., pending)| pending.number <= marker.number) {
        let counts = marker.outcome.is_commit() && pending.number == marker.number;
        if counts && context.topics.keeps_offset(partition) {
            let offset = CommittedOffset {
                committed_ms: context.now.wall_ms,
                ..pending.offset.clone()
            };
            replace(
                context.state,
                (group, partition),
                (Some(offset), pending.order),
                &mut records,
            );
        } else {
            records.push(removal(group, partition));
        }
    }
    if records.is_empty() {
        // A replaced coordinator lacks the newest pending offsets, and must not take their marker.
        // So the reply waits for a record, which removes what never exists.
        let nowhere = TopicId::from_slice(&[0; 16]).zip(TopicName::TRANSACTION_STATE.parse().ok());
        records.extend(nowhere.map(|(topic_id, group)| {
            let partition = PartitionIndex(0);
            removal(&group, TopicIdPartition { topic_id, partition })
        }));
    }
    let reply = Reply::Deleted(Ok(()));
    Decision {
        records,
        effects: vec![Effect::Reply { request, reply }],
        is_splittable: true,
        marker: Some(marker),
        ..Decision::default()
    }
}
