//! Histories for T6.

use super::Cases;
use crate::script::transaction::*;
use crate::script::truncated;

pub(super) fn cases() -> Cases {
    let again = |outcome| {
        then(
            open_log(),
            [marks(1, 1, Commit), truncated(1, 1), marks(1, 1, outcome)],
        )
    };
    Cases {
        bad: vec![("another outcome after a truncation", history(again(Abort)))],
        good: vec![("the first outcome again", history(again(Commit)))],
    }
}
