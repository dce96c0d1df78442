//! Helpers for histories of one queue on partition 0. Times are in seconds.

use std::time::Duration;

use tidelog_types::Offset;

use super::{name, p0, timed};
use crate::event::{
    CommitResult, Event, EventKind, Outcome, Place, QueueEvent, QueueMessage, QueueRules, Request, Session,
    Value,
};

pub(crate) type Steps = Vec<(u64, EventKind)>;

/// The length of every lock that a request for records asks for.
pub(crate) const LOCK: Duration = Duration::from_secs(30);
pub(crate) const RELEASE: Outcome = Outcome::Release(Duration::ZERO);

/// Returns the history of a queue that starts at offset 0.
pub(crate) fn queue(rules: QueueRules, steps: &[&Steps]) -> Vec<Event> {
    let begun = [
        at(0, QueueEvent::Declared(rules)),
        at(0, QueueEvent::Started(place(0))),
    ];
    timed(begun.iter().chain(steps.iter().copied()).flatten().cloned())
}

/// Like [`queue`], with a delivery limit of 3 and no other rule.
pub(crate) fn plain_queue(steps: &[&Steps]) -> Vec<Event> {
    let rules = QueueRules {
        delivery_limit: Some(3),
        ..QueueRules::default()
    };
    queue(rules, steps)
}

pub(crate) fn at(second: u64, event: QueueEvent) -> Steps {
    let (queue, event) = (name("q"), Box::new(event));
    vec![(second, EventKind::Queue { queue, event })]
}

pub(crate) fn place(offset: u64) -> Place {
    Place {
        partition: p0(),
        offset: Offset(offset),
    }
}

pub(crate) fn asks(second: u64, request: u64, session: u64) -> Steps {
    let began = QueueEvent::ReceiveBegan {
        request: Request(request),
        session: Session(session),
        lock: LOCK,
    };
    at(second, began)
}

/// Ends a request with these offsets and delivery counts. A record's value is its offset plus 10.
pub(crate) fn receives(second: u64, request: u64, records: &[(u64, u32)]) -> Steps {
    let messages = records.iter().map(|&(offset, delivery)| QueueMessage {
        place: place(offset),
        value: Value(offset + 10),
        delivery,
    });
    let (request, messages) = (Request(request), messages.collect());
    at(second, QueueEvent::Received { request, messages })
}

/// A poll for offset 0 that is answered at once. Its session has the number of its request.
pub(crate) fn gets(second: u64, request: u64, delivery: u32) -> Steps {
    [
        asks(second, request, request),
        receives(second, request, &[(0, delivery)]),
    ]
    .concat()
}

/// An acknowledgement of offset 0, with the receipt of the request `receipt`.
pub(crate) fn tries(second: u64, receipt: u64, outcome: Outcome, result: CommitResult) -> Steps {
    let request = Request(1000 + second);
    let began = QueueEvent::AcknowledgeBegan {
        request,
        receipt: Request(receipt),
        place: place(0),
        outcome,
    };
    [
        at(second, began),
        at(second, QueueEvent::AcknowledgeEnded { request, result }),
    ]
    .concat()
}

pub(crate) fn gives(second: u64, receipt: u64, outcome: Outcome) -> Steps {
    tries(second, receipt, outcome, CommitResult::Acknowledged)
}

/// A successful redrive of offset 0.
pub(crate) fn redrives(second: u64) -> Steps {
    let (request, place) = (Request(2000 + second), place(0));
    let began = QueueEvent::RedriveBegan { request, place };
    [at(second, began), at(second, QueueEvent::Redriven { request })].concat()
}

pub(crate) fn settles(second: u64, dead: &[u64], unfinished: &[u64]) -> Steps {
    let [dead, unfinished] = [dead, unfinished].map(|offsets| offsets.iter().copied().map(place).collect());
    at(second, QueueEvent::Settled { dead, unfinished })
}
