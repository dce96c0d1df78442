//! M32: only a broker itself or the metadata leader may register, fence, unfence or drain that
//! broker.

use super::{Check, Moment, Verdict};
use crate::event::EventKind;
use crate::world::World;

#[derive(Default)]
pub(super) struct OwnWord;

impl Check for OwnWord {
    fn before(&mut self, moment: &Moment<'_>, _world: &World) -> Verdict {
        match moment.kind {
            EventKind::BrokerStateChanged { broker, by } if by != broker => Err(format!(
                "what broker {by} proposed changes how broker {broker} stands to the cluster"
            )),
            _ => Ok(()),
        }
    }
}
