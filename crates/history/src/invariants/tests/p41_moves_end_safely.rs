//! Histories for P41.

use super::Cases;
use crate::script::*;

pub(super) fn cases() -> Cases {
    let moved =
        |replicas: &[u32], isr: &[u32]| history([placed(1, &[1, 2, 3], &[1, 2]), placed(2, replicas, isr)]);
    Cases {
        bad: vec![
            ("the new replica is not in sync", moved(&[1, 2, 4], &[1, 2])),
            ("too few are in sync", moved(&[1, 3], &[1])),
        ],
        good: vec![
            ("an old replica is not in sync", moved(&[1, 3, 4], &[1, 4])),
            ("only the order changes", moved(&[3, 2, 1], &[1])),
        ],
    }
}
