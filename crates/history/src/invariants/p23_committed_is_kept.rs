//! P23: a truncation never removes committed records, whether the truncating replica or only
//! another replica knows that they are committed.
//!
//! There are two exceptions. First, records below any replica's log start may be dropped, because a
//! follower that was down for a long time restarts its log at that offset. Second, a replica
//! outside the ISR and ELR may still follow a deposed leader, which lacks the records that the new
//! leader has committed.

use tidelog_types::Offset;

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::world::World;

#[derive(Default)]
pub(super) struct CommittedIsKept;

impl Check for CommittedIsKept {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let (EventKind::Truncated {
            broker,
            partition,
            to,
        }
        | EventKind::LogReset {
            broker,
            partition,
            start: to,
        }) = moment.kind
        else {
            return Ok(());
        };
        let Some(known) = world.judged(*partition) else {
            return Ok(());
        };
        let Some(replica) = known.replicas.get(broker) else {
            return Ok(());
        };
        let cut = |offset: Offset, why: &str| {
            Err(format!(
                "broker {broker} truncates {partition} to {to}, and with it offset {offset}, {why}"
            ))
        };
        for entry in replica.entries_from((*to).max(known.log_start)) {
            let first = entry.base_offset.max(*to);
            if first < replica.high_watermark {
                return cut(first, "which is below its own high watermark");
            }
            if known.is_electable(*broker) && known.committed.has(entry) {
                return cut(first, "which is committed and the same here");
            }
        }
        Ok(())
    }
}
