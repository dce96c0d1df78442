//! Histories for B1.

use super::Cases;
use crate::script::bucket::*;

pub(super) fn cases() -> Cases {
    Cases {
        bad: vec![
            ("evicted before the commit", after_upload([trimmed(1, 2)])),
            (
                "a listed segment is deleted",
                after_upload([archived(0, 2), swept()]),
            ),
            (
                "a deleted segment is listed",
                after_upload([swept(), archived(0, 2)]),
            ),
            ("the list ends early", after_upload([archived(0, 3)])),
            (
                "the start rises without a deletion",
                after_upload([archived(1, 2)]),
            ),
        ],
        good: vec![(
            "evicted after the commit",
            after_upload([archived(0, 2), trimmed(1, 2)]),
        )],
    }
}
