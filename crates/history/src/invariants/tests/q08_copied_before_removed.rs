//! Histories for Q8.

use super::Cases;
use crate::event::{Outcome, QueueEvent, QueueRules};
use crate::script::queue::*;
use crate::script::read_to_end;

pub(super) fn cases() -> Cases {
    let rules = QueueRules {
        has_dead_letter_topic: true,
        ..QueueRules::default()
    };
    let rejected = [gets(1, 1, 1), gives(2, 1, Outcome::Reject)].concat();
    let settled = settles(9, &[], &[]);
    Cases {
        bad: vec![
            ("no copy", queue(rules, &[&rejected, &settled])),
            (
                "the copy was lost",
                queue(
                    rules,
                    &[&at(3, QueueEvent::DeadLetterWritten(place(0))), &settled],
                ),
            ),
        ],
        good: vec![
            (
                "the copy was read",
                queue(
                    rules,
                    &[&rejected, &at(3, QueueEvent::DeadLetterRead(place(0))), &settled],
                ),
            ),
            ("still listed", queue(rules, &[&rejected, &settles(9, &[0], &[])])),
            (
                "deleted",
                queue(rules, &[&rejected, &vec![(8, read_to_end(1, 1, &[]))], &settled]),
            ),
        ],
    }
}
