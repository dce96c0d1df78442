//! Histories for Q5.

use super::Cases;
use crate::event::{CommitResult, Outcome};
use crate::script::queue::*;

pub(super) fn cases() -> Cases {
    let both = [gets(1, 1, 1), gets(40, 2, 2)].concat();
    let refused = |second, receipt| tries(second, receipt, Outcome::Accept, CommitResult::Refused);
    Cases {
        bad: vec![
            (
                "the holder's receipt is refused",
                plain_queue(&[&both, &gives(41, 1, RELEASE), &refused(42, 2)]),
            ),
            (
                "an old receipt renews",
                plain_queue(&[&both, &gives(41, 1, Outcome::Renew(LOCK))]),
            ),
        ],
        good: vec![
            (
                "the old receipt is refused",
                plain_queue(&[&both, &refused(41, 1)]),
            ),
            ("the lock has ended", plain_queue(&[&both, &refused(80, 2)])),
            (
                "the holder has released the record",
                plain_queue(&[&both, &gives(41, 2, RELEASE), &refused(42, 2)]),
            ),
            (
                "the holder renews",
                plain_queue(&[&both, &gives(41, 2, Outcome::Renew(LOCK))]),
            ),
        ],
    }
}
