//! Histories for M32.

use super::Cases;
use crate::event::EventKind;
use crate::script::*;

pub(super) fn cases() -> Cases {
    let changed = |id, by| EventKind::BrokerStateChanged {
        broker: broker(id),
        by: broker(by),
    };
    Cases {
        bad: vec![(
            "a broker has another one fenced",
            history([changed(1, 1), changed(1, 2)]),
        )],
        good: vec![(
            "every broker registers, and stops in order",
            history([changed(1, 1), changed(2, 2), changed(1, 1)]),
        )],
    }
}
