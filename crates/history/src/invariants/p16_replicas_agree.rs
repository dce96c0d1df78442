//! P16: all replicas have identical logs below their high watermarks.
//!
//! A batch counts as committed when the first replica's high watermark passes it. When another
//! replica's high watermark passes the same offset, that replica's batch is compared with the
//! committed batch. Each batch of a replica is compared only once between two restarts of its
//! broker.

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::world::World;

#[derive(Default)]
pub(super) struct ReplicasAgree;

impl Check for ReplicasAgree {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let EventKind::HighWatermark {
            broker,
            partition,
            to,
            ..
        } = moment.kind
        else {
            return Ok(());
        };
        match &world.compared().difference {
            Some(difference) => Err(format!(
                "below the high watermark {to} of broker {broker} in {partition}, {difference}"
            )),
            None => Ok(()),
        }
    }
}
