//! Histories for Q13. Offset 3 is urgent, and offsets 0 and 6 are not.

use super::Cases;
use crate::event::{QueueEvent, QueueRules};
use crate::label_scheme::LabelScheme;
use crate::script::queue::*;

pub(super) fn cases() -> Cases {
    let rules = QueueRules {
        labels: LabelScheme {
            max_priority: 1,
            ..LabelScheme::default()
        },
        ..QueueRules::default()
    };
    let locks = |offsets: &[u64]| {
        at(
            1,
            QueueEvent::Locked(offsets.iter().copied().map(place).collect()),
        )
    };
    Cases {
        bad: vec![("passed over", queue(rules, &[&locks(&[6]), &locks(&[3])]))],
        good: vec![
            ("not scanned yet", queue(rules, &[&locks(&[0]), &locks(&[3])])),
            ("in one decision", queue(rules, &[&locks(&[6, 3])])),
            (
                "delivered again",
                queue(rules, &[&locks(&[3]), &locks(&[6]), &locks(&[3])]),
            ),
        ],
    }
}
