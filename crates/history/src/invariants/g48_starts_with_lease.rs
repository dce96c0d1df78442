//! G48: a member starts no handler without a lease, not even for a retry. G45 checks that the
//! leases keep owners apart.

use std::time::Duration;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, Name};
use crate::handler_event::HandlerEvent;
use crate::hash::Map;
use crate::world::World;

#[derive(Default)]
pub(super) struct StartsWithLease {
    ends: Map<Name, Duration>,
}

impl Check for StartsWithLease {
    fn before(&mut self, moment: &Moment<'_>, _world: &World) -> Verdict {
        if let EventKind::MemberEnded { member, .. } = moment.kind {
            self.ends.remove(member);
        }
        match moment.handler() {
            Some(HandlerEvent::Leased(member, end)) => {
                self.ends.insert(member.clone(), *end);
            }
            Some(HandlerEvent::Started(lane, offsets))
                if self.ends.get(&lane.member).is_none_or(|end| *end <= moment.at) =>
            {
                return Err(format!("{offsets:?} start without a lease in {lane:?}"));
            }
            _ => {}
        }
        Ok(())
    }
}
