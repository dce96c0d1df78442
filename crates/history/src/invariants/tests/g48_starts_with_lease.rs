//! Histories for G48.

use super::Cases;
use crate::event::EventKind;
use crate::script::handler::*;

pub(super) fn cases() -> Cases {
    let removed = EventKind::MemberEnded {
        group: name("g"),
        member: name("a"),
    };
    Cases {
        bad: vec![
            ("at its end", timed([(0, leased(3)), (3, started(7, &[0]))])),
            (
                "after a removal",
                timed([(0, leased(3)), (1, removed), (2, started(7, &[0]))]),
            ),
        ],
        good: vec![(
            "it ends while the handler runs",
            timed([(0, leased(3)), (2, started(7, &[0])), (5, ended(7, 0, true))]),
        )],
    }
}
