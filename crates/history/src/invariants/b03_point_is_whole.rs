//! B3: the newest point's objects exist, and so do those of a cluster that took over the folder
//! (R38). A full store may lose segments that no archive lists any more (R37).

use std::collections::BTreeSet;

use super::{Check, Moment, Verdict};
use crate::bucket_event::{BucketEvent, ObjectId};
use crate::world::World;

#[derive(Default)]
pub(super) struct PointIsWhole {
    own: Vec<ObjectId>,
    foreign: Vec<ObjectId>,
    given_up: BTreeSet<ObjectId>,
}

impl Check for PointIsWhole {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.bucket() {
            Some(BucketEvent::Point(objects)) => self.own.clone_from(objects),
            Some(BucketEvent::Foreign(objects)) => self.foreign.clone_from(objects),
            Some(BucketEvent::Deleted {
                objects,
                makes_room: true,
            }) => self.given_up.extend(objects),
            Some(BucketEvent::Deleted { .. }) => {}
            _ => return Ok(()),
        }
        let is_lost =
            |object: &&ObjectId| !world.objects.contains_key(object) && !self.given_up.contains(object);
        for (owner, objects) in [
            ("the newest point", &self.own),
            ("another cluster", &self.foreign),
        ] {
            if let Some(object) = objects.iter().find(is_lost) {
                return Err(format!("{owner} needs object {}, which is gone", object.0));
            }
        }
        Ok(())
    }
}
