//! C7: a reader receives increasing offsets without gaps. An offset may be missing only if it is
//! below the log start or compaction removed it. The log start offset reported to a reader must not
//! be higher than that of every replica.

use tidelog_types::{Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, ReadRecord, Reader};
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct NoGap {
    /// Each reader's next offset, and the event that returned it.
    positions: Map<(Reader, TopicIdPartition), (Offset, usize)>,
}

impl Check for NoGap {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.kind {
            EventKind::Read {
                reader,
                partition,
                from,
                next,
                records,
                log_start,
            } => {
                check_log_start(world, *partition, *log_start)?;
                let reached = self.positions.entry((*reader, *partition));
                let reached = reached.or_insert((*from, moment.position));
                let (expected, before) = *reached;
                // A reader may go back and reread, but must not skip a record when it moves
                // forward.
                if *from > expected.max(*log_start) {
                    return Err(format!(
                        "reader {} reads {partition} from offset {from}, and was told by #{before} to read on from {expected}",
                        reader.0
                    ));
                }
                *reached = (*reached).max((*next, moment.position));
                let response = ReadResponse::new(world, *partition, *log_start);
                response
                    .complete(*from, *next, records)
                    .map_err(|message| format!("reader {} of {partition}: {message}", reader.0))
            }
            EventKind::ReadToEnd {
                partition,
                log_start,
                end,
                records,
            } => {
                check_log_start(world, *partition, *log_start)?;
                let response = ReadResponse::new(world, *partition, *log_start);
                response
                    .complete(Offset::ZERO, *end, records)
                    .map_err(|message| format!("reading {partition} to its end: {message}"))
            }
            _ => Ok(()),
        }
    }
}

/// Checks that some replica's log starts at or after `log_start`. Passes if the history has no
/// replica events, which is the case when testing real broker processes.
fn check_log_start(world: &World, partition: TopicIdPartition, log_start: Offset) -> Verdict {
    let shown = world
        .partition(partition)
        .filter(|known| !known.replicas.is_empty());
    match shown.map(|known| known.log_start) {
        Some(furthest) if log_start > furthest => Err(format!(
            "a reader was told that {partition} begins at {log_start}, and no replica of it begins after {furthest}"
        )),
        _ => Ok(()),
    }
}

/// Determines which offsets a read response may omit.
struct ReadResponse<'a> {
    world: &'a World,
    partition: TopicIdPartition,
    log_start: Offset,
}

impl<'a> ReadResponse<'a> {
    fn new(world: &'a World, partition: TopicIdPartition, log_start: Offset) -> Self {
        Self {
            world,
            partition,
            log_start,
        }
    }

    /// Checks that `records` are exactly the records between `from` and `next`, in order.
    fn complete(&self, from: Offset, next: Offset, records: &[ReadRecord]) -> Verdict {
        let mut expected = from;
        for record in records {
            if record.offset < expected {
                return Err(format!("offset {} comes after {expected} was due", record.offset));
            }
            self.no_record_between(expected, record.offset)?;
            expected = record.offset.next();
        }
        if next < expected {
            return Err(format!(
                "everything below {expected} is answered, and the next offset is {next}"
            ));
        }
        self.no_record_between(expected, next)
    }

    fn no_record_between(&self, from: Offset, until: Offset) -> Verdict {
        let mut missing = (from.max(self.log_start).0..until.0).map(Offset);
        match missing.find(|offset| !self.world.is_compacted(self.partition, *offset)) {
            Some(offset) => Err(format!(
                "offset {offset} is missing before {until}, and the log starts at {}",
                self.log_start
            )),
            None => Ok(()),
        }
    }
}
