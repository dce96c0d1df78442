//! T4: at the end, the committed transactions of an owner cover its input once, without a gap, up
//! to the group's offset. No record is read twice.

use std::collections::BTreeSet;

use super::{Check, Moment, Verdict};
use crate::event::TransactionEvent;
use crate::world::World;

#[derive(Default)]
pub(super) struct OnceForEachInput;

impl Check for OnceForEachInput {
    fn after(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let Some(TransactionEvent::Settled {
            values, positions, ..
        }) = moment.transaction()
        else {
            return Ok(());
        };
        let mut seen = BTreeSet::new();
        if let Some(value) = values.iter().find(|value| !seen.insert(**value)) {
            return Err(format!("value {} is read twice", value.0));
        }
        for (owner, position) in positions {
            let all = world.transactions.all.iter();
            let mut committed: Vec<_> = all
                .filter(|(_, known)| known.owner == *owner && known.was_read)
                .collect();
            committed.sort_by_key(|(_, known)| known.inputs.start);
            let mut next = 0;
            for (id, known) in committed {
                if known.inputs.start != next {
                    return Err(format!(
                        "transaction {} has the inputs {:?}, and {next} is due",
                        id.0, known.inputs
                    ));
                }
                next = known.inputs.end;
            }
            if next != *position {
                return Err(format!(
                    "owner {} has outputs up to input {next}, and the offset {position}",
                    owner.0
                ));
            }
        }
        Ok(())
    }
}
