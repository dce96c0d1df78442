//! C11: every offset that a leader reports lies within its log.

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::world::World;

#[derive(Default)]
pub(super) struct WithinLog;

impl Check for WithinLog {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let EventKind::ReportsOffset {
            broker,
            partition,
            offset,
        } = moment.kind
        else {
            return Ok(());
        };
        let evicting = world
            .partition(*partition)
            .filter(|known| known.archive.is_evictable);
        let (log_start, end) = world.replica(*partition, *broker).map_or_default(|replica| {
            (
                evicting.map_or(replica.log_start, |known| known.archive_start(replica)),
                replica.end,
            )
        });
        if (log_start..=end).contains(offset) {
            return Ok(());
        }
        Err(format!(
            "broker {broker} tells offset {offset} of {partition}, and its log goes from {log_start} to {end}"
        ))
    }
}
