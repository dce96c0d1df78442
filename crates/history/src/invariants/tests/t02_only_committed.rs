//! Histories for T2.

use super::Cases;
use crate::script::transaction::*;

pub(super) fn cases() -> Cases {
    Cases {
        bad: vec![
            ("open", history([begins(1, 0..1), reads(&[10])])),
            (
                "aborted",
                history([begins(1, 0..1), asks(1), ends(1, Abort), reads(&[10])]),
            ),
            (
                "aborted later",
                history([begins(1, 0..1), asks(1), reads(&[10]), ends(1, Abort)]),
            ),
        ],
        good: vec![(
            "read before the response",
            history([begins(1, 0..1), asks(1), reads(&[10]), ends(1, Commit)]),
        )],
    }
}
