//! Histories for Q1.

use super::Cases;
use crate::event::{CommitResult, Outcome, QueueEvent};
use crate::script::queue::*;
use crate::script::{read_to_end, send};

pub(super) fn cases() -> Cases {
    let sent = vec![(0, send(1, 1, &[10]))];
    let (got, accepted) = (gets(1, 1, 1), gives(2, 1, Outcome::Accept));
    let (log, settled) = (vec![(99, read_to_end(0, 1, &[(0, 10)]))], settles(99, &[], &[]));
    Cases {
        bad: vec![
            ("never handed out", plain_queue(&[&sent, &log, &settled])),
            (
                "its accept was refused",
                plain_queue(&[
                    &sent,
                    &got,
                    &tries(40, 1, Outcome::Accept, CommitResult::Refused),
                    &log,
                    &settled,
                ]),
            ),
            (
                "not handed out after its redrive",
                plain_queue(&[&sent, &got, &accepted, &redrives(3), &log, &settled]),
            ),
        ],
        good: vec![
            ("accepted", plain_queue(&[&sent, &got, &accepted, &log, &settled])),
            (
                "perhaps accepted",
                plain_queue(&[
                    &sent,
                    &got,
                    &tries(2, 1, Outcome::Accept, CommitResult::Unknown),
                    &log,
                    &settled,
                ]),
            ),
            (
                "listed as dead",
                plain_queue(&[&sent, &log, &settles(99, &[0], &[])]),
            ),
            (
                "a dead letter",
                plain_queue(&[
                    &sent,
                    &at(1, QueueEvent::DeadLetterRead(place(0))),
                    &log,
                    &settled,
                ]),
            ),
            (
                "deleted",
                plain_queue(&[&sent, &vec![(99, read_to_end(1, 1, &[]))], &settled]),
            ),
        ],
    }
}
