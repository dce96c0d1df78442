//! Histories for G47.

use super::Cases;
use crate::event::EventKind;
use crate::script::handler::*;

pub(super) fn cases() -> Cases {
    let assigned = || EventKind::Assigned {
        group: name("g"),
        member: name("a"),
        epoch: None,
        partitions: vec![p0()],
    };
    let after_start = |last: Vec<EventKind>| {
        let taken = [(7, 0), (7, 1), (7, 2), (8, 3)].map(|(key, offset)| admitted(key, offset));
        history(then(
            then(vec![leased(60)], taken),
            then(vec![started(7, &[0])], last),
        ))
    };
    Cases {
        bad: vec![
            ("at once", after_start(vec![started(7, &[1])])),
            (
                "past a failed record",
                after_start(vec![ended(7, 0, false), started(7, &[1])]),
            ),
            (
                "a batch with a hole",
                after_start(vec![ended(7, 0, false), started(7, &[0, 2])]),
            ),
            (
                "beside the handler of an earlier assignment",
                after_start(vec![assigned(), admitted(7, 0), started(7, &[0])]),
            ),
        ],
        good: vec![
            ("another key", after_start(vec![started(8, &[3])])),
            (
                "in turn",
                after_start(vec![ended(7, 0, true), started(7, &[1, 2])]),
            ),
            (
                "another owner has finished the earlier ones",
                after_start(vec![
                    ended(7, 0, false),
                    assigned(),
                    admitted(7, 2),
                    started(7, &[2]),
                ]),
            ),
        ],
    }
}
