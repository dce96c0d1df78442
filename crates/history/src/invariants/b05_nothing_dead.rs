//! B5: once an erasure is reported, the objects that had the topic's records at its purge are gone.
//! After healing, all dead objects go, also those whose uploads landed late.

use super::{Check, Moment, Verdict};
use crate::bucket_event::{BucketEvent, ObjectId};
use crate::world::World;

#[derive(Default)]
pub(super) struct NothingDead {
    to_erase: Vec<ObjectId>,
}

impl Check for NothingDead {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        match moment.bucket() {
            Some(BucketEvent::Purged(topic)) => {
                let holding = world.objects.iter().filter(|(_, topics)| topics.contains(topic));
                self.to_erase.extend(holding.map(|(object, _)| *object));
                Ok(())
            }
            Some(BucketEvent::Erased) => {
                let left = self
                    .to_erase
                    .drain(..)
                    .filter(|object| world.objects.contains_key(object))
                    .min();
                left.map_or(Ok(()), |object| {
                    Err(format!(
                        "object {} still has records of an erased topic",
                        object.0
                    ))
                })
            }
            Some(BucketEvent::Settled(dead)) if !dead.is_empty() => {
                Err(format!("{dead:?} are dead, and stay"))
            }
            _ => Ok(()),
        }
    }
}
