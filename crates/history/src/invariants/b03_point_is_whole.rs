//! B3: the newest point's objects exist, and so do those of a cluster that took over the folder
//! (R38). A lost pack is excused in the points whose rounds may have listed the packs before the
//! loss.

use std::collections::BTreeMap;

use super::{Check, Moment, Verdict};
use crate::bucket_event::{BucketEvent, ObjectId};
use crate::world::World;

/// Number of points that may be under way at once, because their uploads land late.
const POINTS_UNDER_WAY: u32 = 4;

#[derive(Default)]
pub(super) struct PointIsWhole {
    own: Vec<ObjectId>,
    foreign: Vec<ObjectId>,
    /// The lost packs, each with the number of points since.
    lost: BTreeMap<ObjectId, u32>,
}

impl Check for PointIsWhole {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.bucket() {
            Some(BucketEvent::Point(objects)) => {
                self.own.clone_from(objects);
                self.lost.values_mut().for_each(|points| *points += 1);
            }
            Some(BucketEvent::Lost(pack)) => self.lost.extend([(*pack, 0)]),
            Some(BucketEvent::Foreign(objects)) => self.foreign.clone_from(objects),
            Some(BucketEvent::Deleted { .. }) => {}
            _ => return Ok(()),
        }
        let is_lost = |object: &&ObjectId| !world.objects.contains_key(object);
        for (owner, objects, patience) in [
            ("the newest point", &self.own, POINTS_UNDER_WAY),
            ("another cluster", &self.foreign, u32::MAX),
        ] {
            if let Some(object) = objects
                .iter()
                .filter(is_lost)
                .find(|object| self.lost.get(object).is_none_or(|points| *points > patience))
            {
                return Err(format!("{owner} needs object {}, which is missing", object.0));
            }
        }
        Ok(())
    }
}
