//! Histories for T4.

use super::Cases;
use crate::script::transaction::*;

pub(super) fn cases() -> Cases {
    let two = |second, read: &[u64], position| {
        [
            begins(1, 0..1),
            asks(1),
            begins(2, second),
            asks(2),
            settles(read, position),
        ]
    };
    Cases {
        bad: vec![
            ("an input twice", history(two(0..2, &[10, 11, 20, 21], 2))),
            ("an input skipped", history(two(2..3, &[10, 11, 20, 21], 3))),
            ("the offset is ahead", history(two(1..2, &[10, 11], 2))),
            ("a record twice", history(two(1..2, &[10, 11, 11], 1))),
        ],
        good: vec![
            ("one after another", history(two(1..3, &[10, 11, 20, 21], 3))),
            ("repeated after an abort", history(two(0..1, &[20, 21], 1))),
        ],
    }
}
