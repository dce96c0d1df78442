//! Histories for Q4.

use super::Cases;
use crate::event::{Outcome, QueueEvent, Request};
use crate::script::queue::*;

pub(super) fn cases() -> Cases {
    let (got, asked) = (gets(1, 1, 1), asks(1, 1, 1));
    let granted = |second, offset| {
        let (request, places) = (Request(1), vec![place(offset)]);
        at(second, QueueEvent::Granted { request, places })
    };
    Cases {
        bad: vec![
            ("a delivery did not count", plain_queue(&[&got, &gets(40, 2, 1)])),
            ("beyond the limit", plain_queue(&[&gets(1, 1, 4)])),
            (
                "a repeated request gets other records",
                plain_queue(&[&asked, &granted(1, 0), &granted(2, 1)]),
            ),
        ],
        good: vec![
            (
                "a delivery that no worker saw counts",
                plain_queue(&[&got, &gets(40, 2, 3)]),
            ),
            (
                "an unused delivery does not count",
                plain_queue(&[&got, &gives(2, 1, Outcome::Unused), &gets(3, 2, 1)]),
            ),
            ("redriven", plain_queue(&[&got, &redrives(39), &gets(40, 2, 1)])),
            (
                "a repeated request gets its records",
                plain_queue(&[&asked, &granted(1, 0), &granted(2, 0)]),
            ),
            (
                "it is repeated after its lock ended",
                plain_queue(&[&asked, &granted(1, 0), &granted(40, 1)]),
            ),
        ],
    }
}
