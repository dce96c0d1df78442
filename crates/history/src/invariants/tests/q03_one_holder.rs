//! Histories for Q3.

use super::Cases;
use crate::event::{Outcome, QueueEvent, Session};
use crate::script::queue::*;

pub(super) fn cases() -> Cases {
    let (got, broke) = (gets(1, 1, 1), at(2, QueueEvent::StreamBroke(Session(1))));
    let resumed = |second| at(second, QueueEvent::StreamResumed(Session(1)));
    Cases {
        bad: vec![
            ("the lock runs", plain_queue(&[&got, &gets(29, 2, 2)])),
            (
                "the lock was renewed",
                plain_queue(&[&got, &gives(20, 1, Outcome::Renew(LOCK)), &gets(40, 2, 2)]),
            ),
            (
                "the stream has only just broken",
                plain_queue(&[&got, &broke, &gets(6, 2, 2)]),
            ),
            (
                "the stream was resumed in time",
                plain_queue(&[&got, &broke, &resumed(6), &gets(9, 2, 2)]),
            ),
        ],
        good: vec![
            ("the lock has ended", plain_queue(&[&got, &gets(31, 2, 2)])),
            (
                "released",
                plain_queue(&[&got, &gives(2, 1, RELEASE), &gets(3, 2, 2)]),
            ),
            (
                "a renewal shortened the lock",
                plain_queue(&[&got, &gives(2, 1, Outcome::Renew(LOCK / 10)), &gets(5, 2, 2)]),
            ),
            (
                "the stream was resumed late",
                plain_queue(&[&got, &broke, &resumed(8), &gets(9, 2, 2)]),
            ),
            (
                "an older delivery arrives late",
                plain_queue(&[&asks(1, 1, 1), &gets(40, 2, 2), &receives(41, 1, &[(0, 1)])]),
            ),
        ],
    }
}
