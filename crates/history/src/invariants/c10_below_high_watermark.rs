//! C10: a leader returns nothing above its own high watermark to consumers. That is the high
//! watermark it learned in this incarnation or checkpointed on its disk.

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
            .map(|replica| replica.high_watermark)
            .unwrap_or_default();
        if *until <= high_watermark {
            return Ok(());
        }
        Err(format!(
            "broker {broker} hands out {partition} up to {until}, and its high watermark is {high_watermark}"
        ))
    }
}
