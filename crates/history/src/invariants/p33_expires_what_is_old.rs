//! P33: retention runs only on leaders, and deletes only committed records that are older than the
//! topic's retention time. P33 also requires that a healed cluster deletes all such records. The
//! test driver must check that part itself, because a deletion that never happens leaves no event.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::{Entry, EventKind};
use crate::hash::Map;
use crate::world::World;

/// Maximum clock skew between the broker that appended a batch and the one that deletes it.
const MAX_CLOCK_SKEW: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct ExpiresWhatIsOld {
    /// The time at which a leader appended each batch, by base offset and epoch.
    appended: Map<TopicIdPartition, BTreeMap<(Offset, LeaderEpoch), Duration>>,
}

impl Check for ExpiresWhatIsOld {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.kind {
            EventKind::Appended {
                partition,
                entry,
                leading: true,
                ..
            } => {
                let appended = self.appended.entry(*partition).or_default();
                appended.insert((entry.base_offset, entry.leader_epoch), moment.at);
                Ok(())
            }
            EventKind::Expired {
                broker,
                partition,
                log_start,
                kept,
                leading,
            } => {
                if !leading {
                    return Err(format!(
                        "broker {broker} deletes {partition} up to {log_start} by itself, and does not lead it"
                    ));
                }
                let replica = world.replica(*partition, *broker);
                let committed = replica.map_or(Offset::ZERO, |replica| replica.high_watermark);
                if *log_start > committed {
                    return Err(format!(
                        "broker {broker} deletes {partition} up to {log_start}, and its high watermark is {committed}"
                    ));
                }
                let gone = replica.and_then(|replica| {
                    let log = world.partition(*partition)?.log_of(replica);
                    // The committed log still has evicted records that compaction had removed.
                    let is_kept = |entry: &Entry| {
                        entry.end_offset() > replica.log_start
                            || entry
                                .records()
                                .any(|record| !world.is_compacted(*partition, record.offset))
                    };
                    log.take_while(|entry| entry.end_offset() <= *log_start)
                        .filter(|entry| is_kept(entry))
                        .last()
                });
                match (gone, kept) {
                    (Some(youngest), Some(kept)) => self.is_old(moment.at, *partition, youngest, *kept),
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}

impl ExpiresWhatIsOld {
    fn is_old(
        &mut self,
        now: Duration,
        partition: TopicIdPartition,
        youngest: &Entry,
        kept: Duration,
    ) -> Verdict {
        let Some(appended) = self.appended.get_mut(&partition) else {
            return Ok(());
        };
        let (base, epoch) = (youngest.base_offset, youngest.leader_epoch);
        let at = appended.get(&(base, epoch)).copied();
        *appended = appended.split_off(&(base, LeaderEpoch(0)));
        match at {
            Some(at) if at + kept > now + MAX_CLOCK_SKEW => Err(format!(
                "retention deletes the batch at {base} of {partition} at {now:?}, which was appended at {at:?} and is kept for {kept:?}"
            )),
            _ => Ok(()),
        }
    }
}
