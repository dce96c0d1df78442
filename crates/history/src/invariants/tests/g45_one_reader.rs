//! Histories for G45.

use tidelog_types::Offset;

use super::Cases;
use crate::event::EventKind;
use crate::script::*;

pub(super) fn cases() -> Cases {
    let gets = |member| EventKind::Assigned {
        group: name("g"),
        member: name(member),
        epoch: None,
        partitions: vec![p0()],
    };
    let reads = |member| EventKind::Delivered {
        group: name("g"),
        member: name(member),
        partition: p0(),
        offset: Offset(0),
    };
    let cut_off = |member| EventKind::MemberCutOff {
        group: name("g"),
        member: name(member),
    };
    let removed = || EventKind::MemberRemoved {
        group: name("g"),
        member: name("a"),
    };
    let joined = EventKind::MemberJoined {
        group: name("g"),
        member: name("a"),
    };
    let replaced = || [gets("a"), reads("a"), cut_off("a"), gets("b"), reads("b")].into_iter();
    Cases {
        bad: vec![
            ("beside the successor", history(replaced().chain([reads("a")]))),
            ("after the removal", history([gets("a"), removed(), reads("a")])),
        ],
        good: vec![
            (
                "the partition comes back",
                history(replaced().chain([cut_off("b"), gets("a"), reads("a")])),
            ),
            (
                "cut off, but not replaced",
                history([gets("a"), reads("a"), cut_off("a"), reads("a")]),
            ),
            (
                "after joining again",
                history([gets("a"), removed(), joined, gets("a"), reads("a")]),
            ),
        ],
    }
}
