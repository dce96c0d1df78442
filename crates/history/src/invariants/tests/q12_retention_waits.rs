//! Histories for Q12.

use std::time::Duration;

use tidelog_types::Offset;

use super::Cases;
use crate::event::{EventKind, Outcome, QueueRules};
use crate::script::queue::*;
use crate::script::{appends, broker, commits, durable, entry, leads, p0};

pub(super) fn cases() -> Cases {
    let rules = QueueRules {
        holds_retention: true,
        ..QueueRules::default()
    };
    let log = [
        leads(1, 1, 1),
        appends(1, entry(0, 1, &[10])),
        durable(1, 1),
        commits(1, 1, 1),
    ];
    let log: Steps = log.into_iter().map(|event| (0, event)).collect();
    let expired = |kept| {
        vec![(
            9,
            EventKind::Expired {
                broker: broker(1),
                partition: p0(),
                log_start: Offset(1),
                kept,
                leading: true,
            },
        )]
    };
    let by_age = expired(Some(Duration::from_secs(5)));
    let accepted = [gets(1, 1, 1), gives(2, 1, Outcome::Accept)].concat();
    Cases {
        bad: vec![
            ("open", queue(rules, &[&log, &by_age])),
            (
                "open again",
                queue(rules, &[&log, &accepted, &redrives(3), &by_age]),
            ),
        ],
        good: vec![
            ("accepted", queue(rules, &[&log, &accepted, &by_age])),
            ("deleted by size", queue(rules, &[&log, &expired(None)])),
            ("the queue has no hold", plain_queue(&[&log, &by_age])),
        ],
    }
}
