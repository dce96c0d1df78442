//! M29: a leader is in the ISR, and was in the ISR or ELR before its election, unless the topic
//! allows unclean elections. The check derives whether an election was unclean from the partition's
//! registrations. It does not trust the election code to report that.
//!
//! There is one exception. When a leader is about to stop, a single command may both add a replica
//! to the ISR and make it the leader. So a replica may also be elected if it was in the previous
//! leader's maximal ISR.

use tidelog_types::{BrokerId, LeaderEpoch, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct LeaderIsMember {
    /// The newest leader's epoch and maximal ISR.
    counted: Map<TopicIdPartition, (LeaderEpoch, Vec<BrokerId>)>,
}

impl Check for LeaderIsMember {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        if let EventKind::MaximalIsrChanged {
            partition,
            epoch,
            members,
            ..
        } = moment.kind
        {
            let newest = self.counted.entry(*partition).or_default();
            if *epoch >= newest.0 {
                *newest = (*epoch, members.clone());
            }
        }
        let EventKind::Registered {
            partition,
            registration,
        } = moment.kind
        else {
            return Ok(());
        };
        let Some(leader) = registration.leader else {
            return Ok(());
        };
        if !registration.isr.contains(&leader) {
            return Err(format!(
                "broker {leader} leads {partition} in epoch {} and is not in its ISR",
                registration.leader_epoch
            ));
        }
        let known = world.partition(*partition);
        if known
            .and_then(|known| known.elects_outsider(registration))
            .is_none()
            || world.allows_unclean(partition.topic_id)
        {
            return Ok(());
        }
        let before = known.and_then(|known| Some(known.registration.as_ref()?.leader_epoch));
        let counted = self.counted.get(partition);
        if counted.is_some_and(|(epoch, members)| Some(*epoch) == before && members.contains(&leader)) {
            return Ok(());
        }
        Err(format!(
            "broker {leader} is elected to lead {partition} in epoch {}, and was neither in the ISR nor in the ELR",
            registration.leader_epoch
        ))
    }
}
