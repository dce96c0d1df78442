//! Histories for Q14.

use super::Cases;
use crate::event::{Account, EventKind};
use crate::script::amqp::*;
use crate::script::queue::place;

pub(super) fn cases() -> Cases {
    let decision = |open, ended, debt| {
        EventKind::Accounted(Box::new(Account {
            queue: queue(),
            taken: 3..=3,
            open,
            ended,
            debt,
            is_last: open == 0,
        }))
    };
    let (alive, deleted) = (|| routing(|_| ()), || routing(|own| own.queues.clear()));
    let (owes, ends) = (
        || decision(3, 0, Some(place(0))),
        || decision(0, 3, Some(place(0))),
    );
    Cases {
        bad: vec![
            ("a record vanishes", history([decision(1, 1, None)])),
            ("a record counts twice", history([decision(2, 2, None)])),
            (
                "a letter ends with its queue",
                history([alive(), owes(), deleted(), ends()]),
            ),
        ],
        good: vec![
            ("a record ends", history([decision(2, 1, None)])),
            (
                "a record dies after the deletion",
                history([alive(), deleted(), owes(), ends()]),
            ),
        ],
    }
}
