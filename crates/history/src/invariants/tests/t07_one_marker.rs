//! Histories for T7.

use tidelog_types::TransactionNumber;

use super::Cases;
use crate::script::transaction::*;

pub(super) fn cases() -> Cases {
    let admits = |number| {
        event(TransactionEvent::Admitted {
            broker: broker(1),
            partition: p0(),
            producer: producer().id,
            number: TransactionNumber(number),
        })
    };
    Cases {
        bad: vec![
            (
                "a marker twice",
                history(then(open_log(), [marks(1, 1, Commit), marks(2, 1, Commit)])),
            ),
            (
                "a late permit",
                history(then(open_log(), [marks(1, 1, Commit), admits(1)])),
            ),
        ],
        good: vec![(
            "the next transaction",
            history(then(
                open_log(),
                [marks(1, 1, Commit), admits(2), marks(2, 2, Abort)],
            )),
        )],
    }
}
