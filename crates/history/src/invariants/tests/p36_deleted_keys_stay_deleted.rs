//! Histories for P36.

use super::Cases;
use crate::event::{EventKind, Value};
use crate::script::*;

/// Marks a record removed by compaction.
const GONE: u64 = Value::GONE.0;

pub(super) fn cases() -> Cases {
    // Values 10 and 46 share a key, and 46 is its tombstone. Broker 3 has not received the
    // tombstone.
    let later = || entry(1, 1, &[46, 11]);
    let log = |rest: Vec<EventKind>| {
        let committed = [
            registered(registration(Some(1), 1, 2, &[1, 2], &[])),
            appends(1, later()),
            copies(2, later()),
            durable(1, 3),
            durable(2, 3),
            commits(1, 1, 3),
            learns(2, 1, 3),
        ];
        history(then(then(replicated(&entry(0, 1, &[10])), committed), rest))
    };
    let value_goes = |id| compacted(id, entry(0, 1, &[GONE]));
    let deletion_goes = |id| compacted(id, entry(1, 1, &[GONE, 11]));
    let mut without_third = registration(Some(1), 1, 3, &[1, 2], &[]);
    without_third.replicas.pop();
    Cases {
        bad: vec![
            (
                "a crash brings the value back",
                log(vec![
                    copies(3, later()),
                    learns(3, 1, 3),
                    value_goes(1),
                    value_goes(2),
                    value_goes(3),
                    deletion_goes(1),
                    crashed(2),
                    recovered(2, 0, vec![entry(0, 1, &[10]), later()]),
                    crashed(3),
                    recovered(3, 0, vec![entry(0, 1, &[10])]),
                ]),
            ),
            (
                "a replica has the value, and will not hear of the deletion",
                log(vec![value_goes(1), value_goes(2), deletion_goes(1)]),
            ),
            (
                "the replica itself still has the value",
                log(vec![copies(3, later()), deletion_goes(1)]),
            ),
        ],
        good: vec![
            (
                "only a broker that was removed from the cluster has the value",
                log(vec![
                    registered(without_third),
                    value_goes(1),
                    value_goes(2),
                    deletion_goes(1),
                ]),
            ),
            (
                "there is a newer record of the key, which the replica will copy",
                log(vec![
                    appends(1, entry(3, 1, &[22])),
                    copies(2, entry(3, 1, &[22])),
                    durable(1, 4),
                    durable(2, 4),
                    commits(1, 1, 4),
                    value_goes(1),
                    deletion_goes(1),
                ]),
            ),
            (
                "every replica that has the value has the deletion, too",
                log(vec![
                    copies(3, later()),
                    value_goes(1),
                    deletion_goes(1),
                    durable(3, 3),
                    learns(3, 1, 3),
                    value_goes(3),
                    deletion_goes(3),
                ]),
            ),
        ],
    }
}
