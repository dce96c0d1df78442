//! G14: a partition goes to a new owner only after the old owner gave it up, stopped, or was
//! removed from the group. Each owner has a newer epoch than all earlier owners. So there is one
//! owner per epoch, and a commit by an earlier owner can be distinguished from a commit by the
//! current owner.
//!
//! A member that was removed after a timeout may not know that yet, and may still act on an old
//! assignment. This is harmless, because its commits are refused (G13) and it hands out no record
//! (G45). The check therefore ignores its `Assigned` events until it stops or rejoins.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::TopicIdPartition;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, Name};
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct OneOwner {
    groups: Map<Name, Group>,
}

#[derive(Default)]
struct Group {
    /// For each owned partition, its owner and the event that assigned it.
    owners: BTreeMap<TopicIdPartition, (Name, usize)>,
    /// Members that the coordinator has removed, but that are still running and have not rejoined.
    removed: BTreeSet<Name>,
    /// The newest epoch in which each partition was assigned.
    epochs: BTreeMap<TopicIdPartition, u32>,
}

impl Check for OneOwner {
    fn before(&mut self, moment: &Moment<'_>, _world: &World) -> Verdict {
        match moment.kind {
            EventKind::Assigned {
                group,
                member,
                epoch,
                partitions,
            } => {
                let known = self.groups.entry(Name::clone(group)).or_default();
                for partition in partitions {
                    known
                        .assign(member, *partition, moment.position)
                        .and_then(|()| known.check_epoch(member, *partition, *epoch))
                        .map_err(|why| {
                            format!("member {member} of group {group} takes {partition} on, and {why}")
                        })?;
                }
            }
            EventKind::GaveUp {
                group,
                member,
                partitions,
            } => {
                if let Some(known) = self.groups.get_mut(group) {
                    known
                        .owners
                        .retain(|partition, (owner, _)| owner != member || !partitions.contains(partition));
                }
            }
            EventKind::MemberJoined { group, member } => {
                if let Some(known) = self.groups.get_mut(group) {
                    known.removed.remove(member);
                }
            }
            EventKind::MemberEnded { group, member } => {
                if let Some(known) = self.groups.get_mut(group) {
                    known.owners.retain(|_, (owner, _)| owner != member);
                    known.removed.remove(member);
                }
            }
            EventKind::MemberRemoved { group, member } | EventKind::MemberCutOff { group, member } => {
                let known = self.groups.entry(Name::clone(group)).or_default();
                known.owners.retain(|_, (owner, _)| owner != member);
                known.removed.insert(Name::clone(member));
            }
            _ => {}
        }
        Ok(())
    }
}

impl Group {
    /// Records `member` as the partition's owner. Fails if another member still owns the partition.
    fn assign(&mut self, member: &Name, partition: TopicIdPartition, position: usize) -> Verdict {
        let other = self.owners.get(&partition).filter(|(owner, _)| owner != member);
        if let Some((owner, since)) = other
            && !self.removed.contains(owner)
        {
            if self.removed.contains(member) {
                return Ok(());
            }
            return Err(format!("{owner} owns it since #{since}"));
        }
        self.owners.insert(partition, (Name::clone(member), position));
        Ok(())
    }

    fn check_epoch(&mut self, member: &Name, partition: TopicIdPartition, epoch: Option<u32>) -> Verdict {
        let Some(epoch) = epoch.filter(|_| !self.removed.contains(member)) else {
            return Ok(());
        };
        match self.epochs.insert(partition, epoch) {
            Some(newest) if newest >= epoch => Err(format!(
                "does so in epoch {epoch}, though it was taken on in epoch {newest} before"
            )),
            _ => Ok(()),
        }
    }
}
