//! Histories for Q2.

use super::Cases;
use crate::event::{CommitResult, Outcome};
use crate::script::queue::*;

pub(super) fn cases() -> Cases {
    let (got, accepted) = (gets(1, 1, 1), gives(40, 1, Outcome::Accept));
    Cases {
        bad: vec![(
            "handed out after the accept",
            plain_queue(&[&got, &accepted, &gets(41, 2, 2)]),
        )],
        good: vec![
            (
                "the request began before the accept",
                plain_queue(&[&got, &asks(39, 2, 2), &accepted, &receives(41, 2, &[(0, 2)])]),
            ),
            (
                "the accept was not confirmed",
                plain_queue(&[
                    &got,
                    &tries(40, 1, Outcome::Accept, CommitResult::Unknown),
                    &gets(41, 2, 2),
                ]),
            ),
            (
                "redriven",
                plain_queue(&[&got, &accepted, &redrives(41), &gets(42, 2, 1)]),
            ),
        ],
    }
}
