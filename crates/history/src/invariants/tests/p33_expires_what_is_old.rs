//! Histories for P33.

use std::time::Duration;

use tidelog_types::Offset;

use super::Cases;
use crate::event::EventKind;
use crate::script::*;

pub(super) fn cases() -> Cases {
    let expired = |id, log_start, kept_seconds: Option<u64>, leading| EventKind::Expired {
        broker: broker(id),
        partition: p0(),
        log_start: Offset(log_start),
        kept: kept_seconds.map(Duration::from_secs),
        leading,
    };
    // The log has two committed batches, appended at seconds 1 and 5, and a third batch that is not
    // committed.
    let log = |rest: Vec<(u64, EventKind)>| {
        let begun = [
            (0, leads(1, 1, 1)),
            (1, appends(1, entry(0, 1, &[10]))),
            (5, appends(1, entry(1, 1, &[11]))),
            (6, durable(1, 2)),
            (6, commits(1, 1, 2)),
            (7, appends(1, entry(2, 1, &[12]))),
        ];
        timed(begun.into_iter().chain(rest))
    };
    Cases {
        bad: vec![
            (
                "a record goes too early",
                log(vec![
                    (10, expired(1, 1, Some(9), true)),
                    (13, expired(1, 2, Some(9), true)),
                ]),
            ),
            (
                "what is not committed goes",
                log(vec![(99, expired(1, 3, Some(9), true))]),
            ),
            (
                "a follower deletes by its own clock",
                log(vec![(99, expired(2, 1, Some(9), false))]),
            ),
        ],
        good: vec![
            (
                "each record goes when it is old",
                log(vec![
                    (10, expired(1, 1, Some(9), true)),
                    (10, trimmed(1, 1)),
                    (14, expired(1, 2, Some(9), true)),
                    (14, trimmed(1, 2)),
                ]),
            ),
            (
                "a log that is too large loses young records",
                log(vec![(8, expired(1, 2, None, true)), (8, trimmed(1, 2))]),
            ),
        ],
    }
}
