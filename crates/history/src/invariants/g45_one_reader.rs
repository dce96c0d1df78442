//! G45: a partition has one owner at a time, also as the applications see it. A member hands out no
//! record after its removal. Nor does it go on with a partition from which another member has
//! handed out a record meanwhile, unless the partition is assigned to it again.

use std::collections::BTreeSet;

use tidelog_types::TopicIdPartition;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, Name};
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct OneReader {
    /// For each group and partition, the members that have delivered since their last assignment,
    /// and the one that delivered last.
    readers: Map<(Name, TopicIdPartition), (BTreeSet<Name>, Option<Name>)>,
    /// The removed members that have not joined again, as group and member.
    removed: BTreeSet<(Name, Name)>,
}

impl Check for OneReader {
    fn before(&mut self, moment: &Moment<'_>, _world: &World) -> Verdict {
        match moment.kind {
            EventKind::MemberRemoved { group, member } => {
                self.removed.insert((group.clone(), member.clone()));
            }
            EventKind::MemberJoined { group, member } => {
                self.removed.remove(&(group.clone(), member.clone()));
            }
            EventKind::Assigned {
                group,
                member,
                partitions,
                ..
            } => {
                for partition in partitions {
                    if let Some((all, _)) = self.readers.get_mut(&(group.clone(), *partition)) {
                        all.remove(member);
                    }
                }
            }
            EventKind::Delivered {
                group,
                member,
                partition,
                ..
            } => {
                if self.removed.contains(&(group.clone(), member.clone())) {
                    return Err(format!(
                        "member {member} of group {group} reads {partition} after its removal"
                    ));
                }
                let (all, last) = self.readers.entry((group.clone(), *partition)).or_default();
                let goes_on = !all.insert(member.clone());
                if let Some(other) = last
                    .replace(member.clone())
                    .filter(|last| goes_on && last != member)
                {
                    return Err(format!(
                        "member {member} of group {group} reads {partition} beside {other}"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
