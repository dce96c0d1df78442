//! T8: a leader's stable offset is at most its high watermark, and does not fall within its epoch.

use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::TransactionEvent;
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct StableOffsetRises {
    reached: Map<(TopicIdPartition, LeaderEpoch), Offset>,
}

impl Check for StableOffsetRises {
    fn before(&mut self, moment: &Moment<'_>, _: &World) -> Verdict {
        let Some(TransactionEvent::Stable {
            partition,
            epoch,
            stable,
            high_watermark,
        }) = moment.transaction()
        else {
            return Ok(());
        };
        let before = self
            .reached
            .insert((*partition, *epoch), *stable)
            .unwrap_or_default();
        if (before..=*high_watermark).contains(stable) {
            return Ok(());
        }
        Err(format!(
            "the stable offset of {partition} is {stable} after {before}, with the high watermark {high_watermark}"
        ))
    }
}
