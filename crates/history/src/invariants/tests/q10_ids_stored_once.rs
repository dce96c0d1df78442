//! Histories for Q10.

use std::time::Duration;

use tidelog_types::{Offset, RecordOffset};

use super::Cases;
use crate::event::{Event, EventKind, SendId};
use crate::script::*;

/// Sends the value `10 + send` with a message id, whose window is ten seconds.
fn sends(send: u64, id: u64) -> Vec<EventKind> {
    let ids = EventKind::IdsSent {
        send: SendId(send),
        ids: vec![id],
        window: Duration::from_secs(10),
    };
    vec![plain_send(1, send, &[10 + send]), ids]
}

fn placed(send: u64, offset: u64, is_duplicate: bool) -> Vec<EventKind> {
    let (send, offset) = (SendId(send), Offset(offset));
    let records = vec![RecordOffset { offset, is_duplicate }];
    vec![EventKind::IdsAcknowledged { send, records }]
}

fn stores_second() -> Vec<EventKind> {
    let entry = || entry(1, 1, &[12]);
    let copied = vec![appends(1, entry()), copies(2, entry()), copies(3, entry())];
    then(
        then(copied, [1, 2, 3].map(|id| durable(id, 2))),
        [commits(1, 1, 2)],
    )
}

/// Stores id 7 at offset 0. Then a second send has `id` at this time, with these consequences.
fn again(seconds: u64, id: u64, rest: Vec<EventKind>) -> Vec<Event> {
    let first = then(sends(1, 7), replicated(&entry(0, 1, &[11])));
    let second = then(sends(2, id), rest).into_iter().map(|event| (seconds, event));
    timed(first.into_iter().map(|event| (0, event)).chain(second))
}

pub(super) fn cases() -> Cases {
    let uncommitted = replicated(&entry(0, 1, &[11])).into_iter().take(3).collect();
    Cases {
        bad: vec![
            ("stored twice in the window", again(5, 7, stores_second())),
            ("a duplicate of another id", again(5, 8, placed(2, 0, true))),
            ("a duplicate after the window", again(12, 7, placed(2, 0, true))),
            ("a duplicate is called stored", again(5, 7, placed(2, 0, false))),
            (
                "a duplicate of what is not committed",
                history([sends(1, 7), uncommitted, sends(2, 7), placed(2, 0, true)].concat()),
            ),
        ],
        good: vec![
            ("a duplicate in the window", again(5, 7, placed(2, 0, true))),
            (
                "another id",
                again(5, 8, then(stores_second(), placed(2, 1, false))),
            ),
            ("stored again after the window", again(10, 7, stores_second())),
        ],
    }
}
