//! Events of handlers for test histories.

use std::time::Duration;

use tidelog_types::Offset;

pub(crate) use super::*;
use crate::event::EventKind;
pub(crate) use crate::handler_event::HandlerEvent;
use crate::handler_event::Lane;

pub(crate) fn handler(event: HandlerEvent) -> EventKind {
    EventKind::Handler(Box::new(event))
}

fn lane(key: u64) -> Lane {
    Lane {
        member: name("a"),
        partition: p0(),
        key: Some(key),
    }
}

pub(crate) fn leased(until_s: u64) -> EventKind {
    handler(HandlerEvent::Leased(name("a"), Duration::from_secs(until_s)))
}

pub(crate) fn admitted(key: u64, offset: u64) -> EventKind {
    handler(HandlerEvent::Admitted(lane(key), Offset(offset)))
}

pub(crate) fn started(key: u64, offsets: &[u64]) -> EventKind {
    let offsets = offsets.iter().copied().map(Offset).collect();
    handler(HandlerEvent::Started(lane(key), offsets))
}

pub(crate) fn ended(key: u64, offset: u64, is_finished: bool) -> EventKind {
    handler(HandlerEvent::Ended {
        lane: lane(key),
        offsets: vec![Offset(offset)],
        is_finished,
    })
}
