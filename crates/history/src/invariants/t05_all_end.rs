//! T5: at the end, no transaction is open or ending.

use super::{Check, Moment, Verdict};
use crate::event::TransactionEvent;
use crate::world::World;

#[derive(Default)]
pub(super) struct AllEnd;

impl Check for AllEnd {
    fn before(&mut self, moment: &Moment<'_>, _: &World) -> Verdict {
        match moment.transaction() {
            Some(TransactionEvent::Settled { unfinished, .. }) if !unfinished.is_empty() => {
                Err(format!("a transaction does not end in {}", unfinished[0]))
            }
            _ => Ok(()),
        }
    }
}
