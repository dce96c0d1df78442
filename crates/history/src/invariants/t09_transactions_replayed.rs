//! T9: a replica's open transactions and its notes of aborts are those that a replay of its log
//! finds. Logs with a deleted start are left out, because a transaction may have begun there.

use std::collections::BTreeMap;

use tidelog_types::{Abort, BatchKind, BrokerId, Offset, ProducerId, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, TransactionEvent};
use crate::world::{Partition, Replica, World};

#[derive(Default)]
pub(super) struct TransactionsReplayed;

impl Check for TransactionsReplayed {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match (moment.kind, moment.transaction()) {
            (
                EventKind::Derived {
                    broker,
                    partition,
                    producers,
                    ..
                },
                _,
            ) => {
                let Some(replica) = whole(world, *partition, *broker) else {
                    return Ok(());
                };
                let open = producers
                    .iter()
                    .filter_map(|state| Some((state.id, state.transaction.open_from()?)));
                let (open, replayed) = (open.collect::<BTreeMap<_, _>>(), replay(replica).open);
                if open != replayed {
                    return Err(format!(
                        "broker {broker} has {open:?} open in {partition}, and its log {replayed:?}"
                    ));
                }
                Ok(())
            }
            (
                _,
                Some(TransactionEvent::Noted {
                    broker,
                    partition,
                    aborts,
                }),
            ) => {
                let wrong = whole(world, *partition, *broker).and_then(|replica| wrong_note(replica, aborts));
                wrong.map_or(Ok(()), |marker| {
                    Err(format!(
                        "broker {broker} has a wrong note or none for offset {marker} of {partition}"
                    ))
                })
            }
            _ => Ok(()),
        }
    }
}

#[derive(Default)]
struct Replay {
    /// The first offset of each producer's open transaction.
    open: BTreeMap<ProducerId, Offset>,
    /// The producer of each abort marker, and the first offset that it aborts.
    aborts: BTreeMap<Offset, (ProducerId, Option<Offset>)>,
}

fn whole(world: &World, partition: TopicIdPartition, broker: BrokerId) -> Option<(&Partition, &Replica)> {
    world
        .partition(partition)
        .zip(world.replica(partition, broker))
        .filter(|(known, replica)| known.start_of(replica) == Offset::ZERO)
}

fn replay((known, replica): (&Partition, &Replica)) -> Replay {
    let mut replay = Replay::default();
    for entry in known.log_of(replica) {
        match (entry.kind, entry.producer) {
            (BatchKind::Transactional, Some(stamp)) => {
                replay.open.entry(stamp.id).or_insert(entry.base_offset);
            }
            (BatchKind::Marker(marker), _) => {
                let from = replay.open.remove(&marker.producer.id);
                if !marker.outcome.is_commit() && entry.base_offset >= replica.log_start {
                    replay
                        .aborts
                        .insert(entry.base_offset, (marker.producer.id, from));
                }
            }
            _ => {}
        }
    }
    replay
}

/// Returns the offset of a note without its marker, or of a marker without its note. A note may
/// begin earlier than the replay finds, because compaction empties aborted batches.
fn wrong_note(replica: (&Partition, &Replica), notes: &[Abort]) -> Option<Offset> {
    let aborts = replay(replica).aborts;
    let fits = |note: &Abort| {
        let found = aborts.get(&note.marker);
        found.is_some_and(|(producer, from)| {
            *producer == note.producer && from.is_none_or(|from| note.from <= from)
        })
    };
    let lacks_note = |marker: &Offset| notes.iter().all(|note| note.marker != *marker);
    let needed = aborts.iter().filter(|(_, (_, from))| from.is_some());
    let stray = notes.iter().find(|note| !fits(note)).map(|note| note.marker);
    stray.or_else(|| needed.map(|(marker, _)| *marker).find(lacks_note))
}
