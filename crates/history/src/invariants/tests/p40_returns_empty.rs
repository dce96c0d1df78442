//! Histories for P40.

use super::Cases;
use crate::event::EventKind;
use crate::script::*;

pub(super) fn cases() -> Cases {
    let returns_after = |event: EventKind| {
        history([
            placed(1, &[1, 2, 3], &[1, 2, 3]),
            copies(3, entry(0, 1, &[7])),
            placed(2, &[1, 2], &[1, 2]),
            event,
            placed(3, &[1, 2, 3], &[1, 2, 3]),
        ])
    };
    let removed = EventKind::ReplicaRemoved {
        broker: broker(3),
        partition: p0(),
    };
    Cases {
        bad: vec![("the broker only restarts", returns_after(crashed(3)))],
        good: vec![
            ("the broker deletes its replica", returns_after(removed)),
            ("the broker loses its disk", returns_after(disk_lost(3))),
        ],
    }
}
