//! Histories for T1.

use super::Cases;
use crate::script::transaction::*;

pub(super) fn cases() -> Cases {
    Cases {
        bad: vec![
            ("a half", history([begins(1, 0..1), asks(1), settles(&[10], 1)])),
            (
                "confirmed and lost",
                history([begins(1, 0..1), asks(1), ends(1, Commit), settles(&[], 0)]),
            ),
            (
                "read and lost",
                history([begins(1, 0..1), asks(1), reads(&[10]), settles(&[], 0)]),
            ),
        ],
        good: vec![
            ("all", history([begins(1, 0..1), asks(1), settles(&[10, 11], 1)])),
            ("nothing", history([begins(1, 0..1), asks(1), settles(&[], 0)])),
        ],
    }
}
