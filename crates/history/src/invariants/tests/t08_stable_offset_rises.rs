//! Histories for T8.

use tidelog_types::{LeaderEpoch, Offset};

use super::Cases;
use crate::script::transaction::*;

pub(super) fn cases() -> Cases {
    let stable = |epoch, stable| {
        event(TransactionEvent::Stable {
            partition: p0(),
            epoch: LeaderEpoch(epoch),
            stable: Offset(stable),
            high_watermark: Offset(9),
        })
    };
    Cases {
        bad: vec![
            ("it falls", history([stable(0, 5), stable(0, 4)])),
            ("above the high watermark", history([stable(0, 10)])),
        ],
        good: vec![(
            "a new leader is behind",
            history([stable(0, 5), stable(0, 9), stable(1, 4)]),
        )],
    }
}
