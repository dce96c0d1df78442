//! C10: a leader returns no records above its own high watermark to consumers. Its own high
//! watermark is the one that it has learned since its process started, or has restored from the
//! checkpoint on its disk.

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::world::World;

#[derive(Default)]
pub(super) struct BelowHighWatermark;

impl Check for BelowHighWatermark {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let EventKind::Serves {
            broker,
            partition,
            until,
        } = moment.kind
        else {
            return Ok(());
        };
        let high_watermark = world
            .replica(*partition, *broker)
            .map_or_default(|replica| replica.high_watermark);
        if *until <= high_watermark {
            return Ok(());
        }
        Err(format!(
            "broker {broker} hands out {partition} up to {until}, and its high watermark is {high_watermark}"
        ))
    }
}
