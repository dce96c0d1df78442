//! Histories for Q7. Offsets 0 and 1 have one key, and offset 2 has another.

use super::Cases;
use crate::event::QueueRules;
use crate::label_scheme::LabelScheme;
use crate::script::queue::*;

pub(super) fn cases() -> Cases {
    let rules = QueueRules {
        is_ordered: true,
        labels: LabelScheme {
            keys: 2,
            ..LabelScheme::default()
        },
        ..QueueRules::default()
    };
    let poll = |second, records| [asks(second, second, second), receives(second, second, records)].concat();
    Cases {
        bad: vec![
            (
                "the older one is held",
                queue(rules, &[&gets(1, 1, 1), &poll(2, &[(1, 1)])]),
            ),
            (
                "the older one comes later",
                queue(rules, &[&poll(1, &[(1, 1)]), &gets(40, 40, 1)]),
            ),
        ],
        good: vec![
            (
                "another key",
                queue(rules, &[&gets(1, 1, 1), &poll(2, &[(2, 1)])]),
            ),
            (
                "both went together",
                queue(rules, &[&poll(1, &[(0, 1), (1, 1)]), &gets(40, 40, 2)]),
            ),
            (
                "the queue has no order",
                plain_queue(&[&gets(1, 1, 1), &poll(2, &[(1, 1)])]),
            ),
        ],
    }
}
