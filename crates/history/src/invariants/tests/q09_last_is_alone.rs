//! Histories for Q9.

use super::Cases;
use crate::script::queue::*;

pub(super) fn cases() -> Cases {
    let more = |second, record| [asks(second, 2, 1), receives(second, 2, &[record])].concat();
    let released = |second, count| {
        [
            gets(second, 10 + second, count),
            gives(second + 1, 10 + second, RELEASE),
        ]
        .concat()
    };
    Cases {
        bad: vec![
            (
                "one earlier delivery had no outcome",
                plain_queue(&[&released(1, 2), &gets(3, 1, 3), &more(4, (1, 1))]),
            ),
            (
                "in one hand-out",
                plain_queue(&[&asks(1, 1, 1), &receives(1, 1, &[(0, 3), (1, 1)])]),
            ),
            (
                "the session holds another record",
                plain_queue(&[&gets(1, 1, 1), &more(2, (1, 3))]),
            ),
            (
                "the session gets another record",
                plain_queue(&[&gets(1, 1, 3), &more(2, (1, 1))]),
            ),
        ],
        good: vec![
            (
                "all earlier deliveries had an outcome",
                plain_queue(&[&released(1, 1), &released(3, 2), &gets(5, 1, 3), &more(6, (1, 1))]),
            ),
            (
                "not the last repetition",
                plain_queue(&[&gets(1, 1, 2), &more(2, (1, 2))]),
            ),
            (
                "the other was released",
                plain_queue(&[&gets(1, 1, 1), &gives(2, 1, RELEASE), &more(3, (1, 3))]),
            ),
            (
                "the lock has ended",
                plain_queue(&[&gets(1, 1, 3), &more(40, (1, 1))]),
            ),
        ],
    }
}
