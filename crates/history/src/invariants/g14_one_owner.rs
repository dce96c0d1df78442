//! G14: a partition goes to a new owner only after the old owner gave it up, ended, or was removed.
//! Each owner has a newer epoch than all earlier owners. So there is one owner per epoch, and a
//! commit from an earlier ownership can be distinguished from a current one.
//!
//! A member that was removed after a timeout does not know that yet, and may still act on an old
//! assignment. This is harmless, because its commits are refused (G13). Its claims are ignored from
//! its removal until it ends or rejoins.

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
    /// Members that were removed, have not ended, and have not joined again.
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
            EventKind::MemberRemoved { group, member } => {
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
    /// Gives a partition to a member, unless another one owns it.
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
