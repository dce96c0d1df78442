//! B6: every kept point restores what it did when it was written. It may lack a topic that asked
//! for erasure, if the history says so, and what the store has lost (R37).

use std::collections::BTreeSet;

use tidelog_types::TopicId;

use super::{Check, Moment, Verdict};
use crate::bucket_event::{BucketEvent, ObjectId};
use crate::world::World;

#[derive(Default)]
pub(super) struct HistoryIsWhole {
    excused: BTreeSet<ObjectId>,
    erasable: BTreeSet<TopicId>,
}

impl Check for HistoryIsWhole {
    fn after(&mut self, moment: &Moment<'_>, _: &World) -> Verdict {
        match moment.bucket() {
            Some(BucketEvent::Lost(object)) => self.excused.extend([*object]),
            Some(BucketEvent::Purged(topic) | BucketEvent::Erases(topic)) => self.erasable.extend([*topic]),
            Some(BucketEvent::KeptLacks(round, names))
                if !names.iter().any(|name| self.excused.contains(name)) =>
            {
                return Err(format!("the kept point of round {round} lacks {names:?}"));
            }
            Some(BucketEvent::KeptWithout(round, topic)) if !self.erasable.contains(topic) => {
                return Err(format!(
                    "the kept point of round {round} has lost topic {topic}, which asked for no erasure"
                ));
            }
            Some(BucketEvent::KeptRestored(round, differing)) if !differing.is_empty() => {
                return Err(format!(
                    "the kept point of round {round} restores other records in {differing:?}"
                ));
            }
            _ => {}
        }
        Ok(())
    }
}
