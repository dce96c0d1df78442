//! Histories for Q6.

use std::time::Duration;

use super::Cases;
use crate::event::{Outcome, QueueRules};
use crate::script::queue::*;
use crate::script::send;

pub(super) fn cases() -> Cases {
    let delay = Duration::from_secs(10);
    let rules = QueueRules {
        delay,
        ..QueueRules::default()
    };
    let (sent, got) = (vec![(1, send(1, 1, &[10]))], gets(1, 1, 1));
    let delayed = gives(3, 1, Outcome::Release(delay));
    Cases {
        bad: vec![
            (
                "before the queue's delay",
                queue(rules, &[&sent, &gets(10, 1, 1)]),
            ),
            (
                "before the delay of a release",
                plain_queue(&[&got, &delayed, &gets(12, 2, 2)]),
            ),
        ],
        good: vec![
            ("after the queue's delay", queue(rules, &[&sent, &gets(11, 1, 1)])),
            (
                "after the delay of a release",
                plain_queue(&[&got, &delayed, &gets(13, 2, 2)]),
            ),
            (
                "it was released before",
                plain_queue(&[&got, &gives(2, 1, RELEASE), &delayed, &gets(4, 2, 2)]),
            ),
        ],
    }
}
