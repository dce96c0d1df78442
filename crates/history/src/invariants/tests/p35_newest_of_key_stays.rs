//! Histories for P35.

use super::Cases;
use crate::event::{EventKind, Value};
use crate::script::*;

/// Marks a record removed by compaction.
const GONE: u64 = Value::GONE.0;

pub(super) fn cases() -> Cases {
    // Values 10 and 22 have the same key, and value 11 has a different key. The last batch is not
    // committed.
    let log = |rest: Vec<EventKind>| {
        let mut begun = replicated(&entry(0, 1, &[10, 11, 22]));
        begun.push(appends(1, entry(3, 1, &[23])));
        history(then(begun, rest))
    };
    let compacts = |numbers: &[u64]| compacted(1, entry(0, 1, numbers));
    Cases {
        bad: vec![
            (
                "the newest record of a key goes",
                log(vec![compacts(&[10, 11, GONE])]),
            ),
            (
                "a record goes for one that is not committed",
                log(vec![compacts(&[GONE, GONE, 22])]),
            ),
            ("another value stands there", log(vec![compacts(&[GONE, 11, 34])])),
            (
                "the epoch is another one",
                log(vec![compacted(1, entry(0, 2, &[GONE, 11, 22]))]),
            ),
            ("the batch is shorter", log(vec![compacts(&[GONE, 11])])),
            (
                "one header stands for batches of two epochs",
                log(vec![
                    copies(1, entry(4, 2, &[34])),
                    compacted(1, entry(3, 1, &[GONE, GONE])),
                ]),
            ),
            (
                "a header covers half a batch",
                log(vec![compacted(1, entry(0, 1, &[GONE]))]),
            ),
            (
                "a record comes back",
                log(vec![compacts(&[GONE, 11, 22]), compacts(&[10, 11, 22])]),
            ),
        ],
        good: vec![
            (
                "the older of two records of a key goes, and readers do without it",
                log(vec![
                    send(1, 1, &[10, 11, 22]),
                    acked(1, 0, 1),
                    read(1, 0, 3, &[(0, 10), (1, 11), (2, 22)]),
                    compacts(&[GONE, 11, 22]),
                    read(1, 0, 3, &[(1, 11), (2, 22)]),
                    delivered(1),
                    delivered(2),
                    read_to_end(0, 3, &[(1, 11), (2, 22)]),
                    settled(),
                ]),
            ),
            (
                "one header stands for two batches, and a replica with both agrees",
                history(vec![
                    copies(1, entry(0, 1, &[10])),
                    copies(1, entry(1, 1, &[22])),
                    copies(1, entry(2, 1, &[34])),
                    learns(1, 1, 3),
                    compacted(1, entry(0, 1, &[GONE, GONE])),
                    copies(2, entry(0, 1, &[10])),
                    copies(2, entry(1, 1, &[GONE])),
                    copies(2, entry(2, 1, &[34])),
                    learns(2, 1, 3),
                ]),
            ),
            (
                "another replica that has it still agrees",
                log(vec![compacts(&[GONE, 11, 22]), learns(2, 1, 3), learns(1, 1, 3)]),
            ),
        ],
    }
}
