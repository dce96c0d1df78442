//! Histories for T3.

use super::Cases;
use crate::script::transaction::*;

pub(super) fn cases() -> Cases {
    Cases {
        bad: vec![
            (
                "confirmed",
                history([begins(1, 0..1), instance(2), asks(1), ends(1, Commit)]),
            ),
            (
                "read",
                history([begins(1, 0..1), instance(2), asks(1), reads(&[10])]),
            ),
        ],
        good: vec![(
            "asked for before",
            history([begins(1, 0..1), asks(1), instance(2), ends(1, Commit)]),
        )],
    }
}
