//! Histories for T5.

use super::Cases;
use crate::script::transaction::*;

pub(super) fn cases() -> Cases {
    let left = TransactionEvent::Settled {
        unfinished: vec![p0()],
        values: Vec::new(),
        positions: Vec::new(),
    };
    Cases {
        bad: vec![("one is left", history([event(left)]))],
        good: vec![("none is left", history([settles(&[], 0)]))],
    }
}
