//! B2: a segment has committed batches of decided transactions, and notes of exactly the aborted
//! ones. A leader's log continues the archive, also after an unclean election (R35).

use std::collections::BTreeSet;

use tidelog_types::{Abort, BatchKind, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::bucket_event::{BucketEvent, LogCopy};
use crate::event::EventKind;
use crate::world::{Partition, Replica, World};

#[derive(Default)]
pub(super) struct SegmentsAgree {
    replaceable: BTreeSet<TopicIdPartition>,
}

impl Check for SegmentsAgree {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        if let EventKind::Leads {
            broker,
            partition,
            epoch,
            ..
        } = moment.kind
            && let Some(known) = world.partition(*partition)
            && known
                .registration
                .as_ref()
                .is_none_or(|now| now.leader_epoch == *epoch)
            && !self.replaceable.contains(partition)
            && !continues(known, &known.replicas[broker])
        {
            return Err(format!(
                "broker {broker} leads {partition} with a log that does not continue the archive"
            ));
        }
        match moment.bucket() {
            Some(BucketEvent::Archived {
                partition,
                is_replaceable,
                ..
            }) => {
                self.replaceable.remove(partition);
                self.replaceable.extend(is_replaceable.then_some(*partition));
                Ok(())
            }
            Some(BucketEvent::Listed { log, aborts }) => world
                .partition(log.partition)
                .map_or(Ok(()), |known| check_segment(known, log, aborts))
                .map_err(|why| format!("in the segment with {log}, {why}")),
            _ => Ok(()),
        }
    }
}

fn continues(known: &Partition, leader: &Replica) -> bool {
    let end = known.archive.end;
    known.archive.live_epoch().is_none_or(|epoch| {
        leader.log_start >= end
            || leader
                .entries_from(end - 1)
                .next()
                .is_some_and(|last| last.leader_epoch == epoch)
    })
}

fn check_segment(known: &Partition, log: &LogCopy, aborts: &[Abort]) -> Verdict {
    known.check_copy(log)?;
    for entry in &log.entries {
        let Some(stamp) = entry.producer.filter(|_| entry.kind == BatchKind::Transactional) else {
            continue;
        };
        let has_note = aborts
            .iter()
            .any(|note| note.producer == stamp.id && (note.from..note.marker).contains(&entry.base_offset));
        let fault = match known.committed.outcome_at(entry.base_offset) {
            None => "is not decided",
            Some(outcome) if outcome.is_commit() != has_note => continue,
            Some(_) if has_note => "is committed, and has a note",
            Some(_) => "is aborted, and has no note",
        };
        return Err(format!("{entry} {fault}"));
    }
    Ok(())
}
