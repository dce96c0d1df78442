//! Restores a point, and replays the coordinators' logs as the new cluster would (B4).

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_archive::objects::{BucketError, ObjectName};
use tidelog_archive::points::restore::{self, Chunk, Sink};
use tidelog_archive::points::{Point, Row};
use tidelog_archive::segment::Segments as _;
use tidelog_cluster::ClusterImage;
use tidelog_coordinator::Machine as _;
use tidelog_history::bucket_event::{LogCopy, Restore, RestoredTransactions};
use tidelog_history::event::{Owner, Value};
use tidelog_replica::AbortedBatches;
use tidelog_share::record::{Change, Disposition};
use tidelog_transaction::IdState;
use tidelog_types::archive::Extent;
use tidelog_types::{
    Abort, LeaderEpoch, Offset, PartitionIndex, ProducerId, ProducerState, TopicId, TopicIdPartition,
    TransactionNumber, TransactionOutcome,
};

use super::client::{Direct, at_once};
use crate::config::transactions::TransactionsConfig;
use crate::config::{Config, MEMBERS_GROUP, queues, transactions};
use crate::disk::Batch;

/// A partition of the new cluster.
#[derive(Default)]
struct Log {
    /// The batches below the local start. Only the notes of their own segments filter them.
    evicted: Vec<(Vec<Batch>, Vec<Abort>)>,
    local_start: Offset,
    batches: Vec<Batch>,
    aborts: Vec<Abort>,
    producers: BTreeMap<ProducerId, ProducerState>,
}

/// The logs that are not behind.
type Logs = BTreeMap<TopicIdPartition, Log>;

impl Sink<Batch> for Log {
    type Error = BucketError;

    async fn reset(&mut self, start: Offset, producers: Vec<ProducerState>) -> Result<(), BucketError> {
        self.local_start = start;
        self.producers = producers.into_iter().map(|state| (state.id, state)).collect();
        Ok(())
    }

    async fn append(&mut self, chunk: Chunk<Batch>) -> Result<(), BucketError> {
        self.batches
            .extend(chunk.batches.into_iter().map(|(_, batch)| batch));
        self.aborts.extend(chunk.aborts);
        self.producers
            .extend(chunk.producers.into_iter().map(|state| (state.id, state)));
        Ok(())
    }
}

pub(super) fn restore(store: &Direct<'_>, round: u64, point: &Point, config: &Config) -> Restore {
    let (image, mut logs) = (restore::image(point), Logs::new());
    let mut found = Restore {
        round,
        ..Restore::default()
    };
    for (&id, row) in &point.rows {
        let (log, copy) = restore_log(store, point, &image, id);
        if row.lag.is_some() {
            found.behind.push(copy);
        } else {
            found.logs.push(copy);
            logs.insert(id, log);
        }
    }
    let mut groups = tidelog_group::State::default();
    records(&logs, config.offsets_topic.id).for_each(|(_, record)| groups.replay(record));
    let members = MEMBERS_GROUP.parse().expect("a group's name");
    found.positions.extend(
        groups
            .offsets(&members)
            .map(|(id, committed)| (*id, committed.offset)),
    );
    found.positions.extend(queue_positions(&logs));
    if let Some(own) = &config.transactions {
        let topics = [
            own.ledger.id,
            own.table.id,
            transactions::state_topic(),
            config.offsets_topic.id,
        ];
        let is_whole = found
            .behind
            .iter()
            .all(|log| !topics.contains(&log.partition.topic_id));
        found.transactions = is_whole.then(|| end_transactions(&logs, &groups, config.offsets_topic.id, own));
    }
    found
}

/// Returns the records that a restore of the point gives a partition.
pub(super) fn copy_of(store: &Direct<'_>, point: &Point, partition: TopicIdPartition) -> LogCopy {
    restore_log(store, point, &restore::image(point), partition).1
}

fn restore_log(
    store: &Direct<'_>,
    point: &Point,
    image: &ClusterImage,
    partition: TopicIdPartition,
) -> (Log, LogCopy) {
    let mut log = Log::default();
    let outcome = at_once(restore::log(store, point, partition, &mut log));
    assert!(
        outcome.lost.is_empty(),
        "the row of {partition} leaves out {:?}",
        outcome.lost
    );
    let mut start = log.local_start;
    if let Some(archive) = image.archive(partition).filter(|archive| archive.is_evictable) {
        start = archive.start;
        for (name, footer) in store.segments(partition, archive) {
            let blocks = at_once(store.blocks(partition, name, &footer.blocks));
            let batches = blocks
                .into_iter()
                .flatten()
                .filter(|batch| batch.info.end_offset() > start);
            log.evicted.push((batches.collect(), footer.aborts.clone()));
        }
    }
    let batches = log
        .evicted
        .iter()
        .flat_map(|(batches, _)| batches)
        .chain(&log.batches);
    let entries = batches.map(|batch| Arc::clone(&batch.entry)).collect();
    (
        log,
        LogCopy {
            partition,
            offsets: start..outcome.end,
            entries,
        },
    )
}

fn records<R: 'static>(logs: &Logs, topic: TopicId) -> impl Iterator<Item = (TopicIdPartition, &R)> {
    let logs = logs.iter().filter(move |(id, _)| id.topic_id == topic);
    logs.flat_map(|(id, log)| {
        log.batches
            .iter()
            .flat_map(Batch::coordinator_records)
            .map(|record| (*id, record))
    })
}

/// Returns the ends of the finished records and of their dead letters. Open records may lie beyond
/// a log's end, because queues scan ahead.
fn queue_positions(logs: &Logs) -> Vec<(TopicIdPartition, Offset)> {
    let shard = (PartitionIndex(0), LeaderEpoch(0));
    let mut machine =
        tidelog_share::Coordinator::new(shard, Arc::default(), tidelog_share::Limits::default());
    records(logs, queues::state_topic()).for_each(|(_, record)| machine.replay(record));
    let (mut positions, mut open) = (Vec::new(), BTreeMap::new());
    // Backwards, so that a partition's entries come before its bounds.
    for record in machine.stored().collect::<Vec<_>>().into_iter().rev() {
        match record.change {
            Change::Open(last, Some(entry)) => open.extend([(last, entry.first)]),
            Change::Bounds(Some(bounds)) => {
                let spans = std::mem::take(&mut open).into_iter().rev();
                let end = spans.fold(
                    bounds.end,
                    |end, (last, first)| if last.next() >= end { first.min(end) } else { end },
                );
                positions.push((record.place.partition, end));
            }
            Change::Finished(_, Some(entry)) => {
                if let Disposition::DeadLetter(_, offset) = entry.ending {
                    positions.push((queues::dead_letter_partition(), offset.next()));
                }
            }
            _ => {}
        }
    }
    positions
}

/// Returns the outcome of the first marker from `number` on that a partition will get.
fn outcome(
    states: &[&IdState],
    partition: TopicIdPartition,
    producer: ProducerId,
    number: TransactionNumber,
) -> Option<TransactionOutcome> {
    let mut debts = states
        .iter()
        .flat_map(|state| &state.owed)
        .filter(|debt| debt.partitions.contains(&partition));
    let debt = debts.find(|debt| debt.marker.producer.id == producer && debt.marker.number >= number);
    let is_open = states.iter().any(|state| {
        state.producer.id == producer
            && state.ended.next() >= number
            && state
                .open
                .as_ref()
                .is_some_and(|open| open.partitions.contains(&partition))
    });
    debt.map(|debt| debt.marker.outcome)
        .or(is_open.then_some(TransactionOutcome::Abort))
}

fn committed<'a>(batches: &'a [Batch], aborts: &[Abort]) -> impl Iterator<Item = Value> + use<'a> {
    let aborted = AbortedBatches::new(aborts.iter().copied());
    let kept = batches.iter().filter(move |batch| !aborted.covers(&batch.info));
    kept.flat_map(|batch| batch.entry.records())
        .map(|record| record.value)
}

fn end_transactions(
    logs: &Logs,
    groups: &tidelog_group::State,
    offsets_topic: TopicId,
    config: &TransactionsConfig,
) -> RestoredTransactions {
    let mut machine = tidelog_transaction::Coordinator::new(config.settings, Arc::default());
    records(logs, transactions::state_topic()).for_each(|(_, record)| machine.replay(record));
    let states: Vec<_> = machine.ids().values().map(AsRef::as_ref).collect();
    let mut found = RestoredTransactions::default();
    for (&id, log) in logs.iter().filter(|(id, _)| config.partitions().contains(id)) {
        let mut aborts = log.aborts.clone();
        for (&producer, state) in &log.producers {
            let Some(from) = state.transaction.open_from() else {
                continue;
            };
            match outcome(&states, id, producer, state.transaction.ended.next()) {
                None => found.strays.push(id),
                Some(TransactionOutcome::Commit) => {}
                Some(TransactionOutcome::Abort) => aborts.push(Abort {
                    producer,
                    from,
                    marker: Offset::MAX,
                    later_from: from,
                }),
            }
        }
        found.values.extend(
            log.evicted
                .iter()
                .flat_map(|(batches, aborts)| committed(batches, aborts)),
        );
        found.values.extend(committed(&log.batches, &aborts));
    }
    for owner in (0..config.owners).map(Owner) {
        let name = transactions::group(owner);
        let mut position = groups
            .offset(&name, config.input())
            .map_or(0, |committed| committed.offset.0);
        let pending = records(logs, offsets_topic).filter_map(|(id, record)| match record {
            tidelog_group::Record::Pending {
                group,
                producer,
                value,
                ..
            } if *group == name => Some(((id, *producer), value)),
            _ => None,
        });
        for ((id, producer), value) in pending.collect::<BTreeMap<_, _>>() {
            let Some(pending) = value else { continue };
            match outcome(&states, id, producer, pending.number) {
                None => found.strays.push(id),
                Some(TransactionOutcome::Commit) => position = pending.offset.offset.0,
                Some(TransactionOutcome::Abort) => {}
            }
        }
        found.positions.push((owner, position));
    }
    found
}

/// Returns a row's segments, and its packs with the places of its pieces.
pub(super) fn needed_by_row(
    store: &Direct<'_>,
    id: TopicIdPartition,
    row: &Row,
) -> Vec<(ObjectName, Option<Extent>)> {
    let mut needed: Vec<_> = row
        .pieces
        .iter()
        .map(|piece| (piece.pack.object(), Some(piece.extent)))
        .collect();
    for mut archive in row.cover.into_iter().chain([row.archive]) {
        archive.trim(row.start);
        let segments = store.segments(id, &archive).into_iter();
        needed.extend(segments.map(|(name, _)| (ObjectName::Segment(id, name), None)));
    }
    needed
}
