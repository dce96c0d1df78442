//! Histories for P34.

use tidelog_types::{LeaderEpoch, Offset};

use super::Cases;
use crate::event::EventKind;
use crate::script::*;

pub(super) fn cases() -> Cases {
    let deleted = |log_start, epoch| EventKind::RecordsDeleted {
        partition: p0(),
        log_start: Offset(log_start),
        leader_epoch: LeaderEpoch(epoch),
    };
    // One batch of two records is on all three replicas, and the leader has deleted the first
    // record.
    let log = |rest: Vec<EventKind>| {
        let trimmed_at_leader = then(replicated(&entry(0, 1, &[10, 11])), [trimmed(1, 1)]);
        history(then(trimmed_at_leader, rest))
    };
    let second = || registered(registration(Some(2), 2, 2, &[2, 3], &[]));
    Cases {
        bad: vec![(
            "the next leader still has what was deleted",
            log(vec![deleted(1, 1), second(), leads(2, 2, 2)]),
        )],
        good: vec![
            (
                "the next leader has deleted it, too",
                log(vec![trimmed(2, 1), deleted(1, 1), second(), leads(2, 2, 2)]),
            ),
            (
                "nobody was told that it is deleted",
                log(vec![second(), leads(2, 2, 2)]),
            ),
            (
                "a broker hears late that it led before",
                log(vec![second(), deleted(1, 3), leads(2, 2, 2)]),
            ),
        ],
    }
}
