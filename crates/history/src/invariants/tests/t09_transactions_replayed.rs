//! Histories for T9.

use tidelog_types::Offset;

use super::Cases;
use crate::script::transaction::*;

pub(super) fn cases() -> Cases {
    let note = tidelog_types::Abort {
        producer: producer().id,
        from: Offset(0),
        marker: Offset(1),
        later_from: Offset(2),
    };
    let ended = |outcome, aborts| {
        let noted = TransactionEvent::Noted {
            broker: broker(1),
            partition: p0(),
            aborts,
        };
        then(open_log(), [marks(1, 1, outcome), event(noted)])
    };
    Cases {
        bad: vec![
            ("a note of a commit", history(ended(Commit, vec![note]))),
            ("an abort without a note", history(ended(Abort, Vec::new()))),
        ],
        good: vec![
            ("an abort with its note", history(ended(Abort, vec![note]))),
            ("a commit without one", history(ended(Commit, Vec::new()))),
        ],
    }
}
