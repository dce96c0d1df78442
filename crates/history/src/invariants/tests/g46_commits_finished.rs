//! Histories for G46.

use tidelog_types::Offset;

use super::Cases;
use crate::event::EventKind;
use crate::script::handler::*;

pub(super) fn cases() -> Cases {
    let commits = |offset, ranges: &[(u64, u64)]| {
        let ranges = ranges.iter().map(|(start, end)| Offset(*start)..Offset(*end));
        handler(HandlerEvent::Committing(p0(), Offset(offset), ranges.collect()))
    };
    // The offsets 0 and 2 are finished, 1 has failed, and 3 has not run.
    let after_work = |last: Vec<EventKind>| {
        let work = [ended(0, 0, true), ended(1, 1, false), ended(2, 2, true)];
        history(then(
            then(replicated(&entry(0, 1, &[10, 11, 12, 13])), work),
            last,
        ))
    };
    Cases {
        bad: vec![
            (
                "past a failed record",
                after_work(vec![commits(1, &[]), commits(3, &[])]),
            ),
            (
                "a range with an open record",
                after_work(vec![commits(1, &[(2, 4)])]),
            ),
        ],
        good: vec![
            ("a range behind the gap", after_work(vec![commits(1, &[(2, 3)])])),
            (
                "after the retry",
                after_work(vec![ended(1, 1, true), commits(3, &[])]),
            ),
        ],
    }
}
