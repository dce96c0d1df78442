//! Histories for G14.

use super::Cases;
use crate::event::EventKind;
use crate::script::*;

pub(super) fn cases() -> Cases {
    let assigned_in = |epoch, member, partition| EventKind::Assigned {
        group: name("g"),
        member: name(member),
        epoch,
        partitions: vec![topic(partition)],
    };
    let assigned = |member, partition| assigned_in(None, member, partition);
    let gave_up = |member, partition| EventKind::GaveUp {
        group: name("g"),
        member: name(member),
        partitions: vec![topic(partition)],
    };
    let member = || (name("g"), name("a"));
    let ended = || EventKind::MemberEnded {
        group: member().0,
        member: member().1,
    };
    let removed = || EventKind::MemberRemoved {
        group: member().0,
        member: member().1,
    };
    let joined = || EventKind::MemberJoined {
        group: member().0,
        member: member().1,
    };
    let other_group = EventKind::Assigned {
        group: name("h"),
        member: name("b"),
        epoch: None,
        partitions: vec![p0()],
    };
    Cases {
        bad: vec![
            ("two own it", history([assigned("a", 0), assigned("b", 0)])),
            (
                "it gave another one up",
                history([
                    assigned("a", 0),
                    assigned("a", 1),
                    gave_up("a", 1),
                    assigned("b", 0),
                ]),
            ),
            (
                "a member that was removed once has joined again",
                history([removed(), ended(), assigned("a", 0), assigned("b", 0)]),
            ),
            (
                "it gave itself up before it was removed, and has joined again under its name",
                history([ended(), removed(), joined(), assigned("a", 0), assigned("b", 0)]),
            ),
            (
                "two own it one after the other in one epoch",
                history([
                    assigned_in(Some(3), "a", 0),
                    gave_up("a", 0),
                    assigned_in(Some(3), "b", 0),
                ]),
            ),
            (
                "it comes back to an owner whose epoch did not rise",
                history([
                    assigned_in(Some(3), "a", 0),
                    gave_up("a", 0),
                    assigned_in(Some(4), "b", 0),
                    gave_up("b", 0),
                    assigned_in(Some(3), "a", 0),
                ]),
            ),
            (
                "one who does not own it gives it up",
                history([assigned("a", 0), gave_up("c", 0), assigned("b", 0)]),
            ),
        ],
        good: vec![
            (
                "after it was given up",
                history([assigned("a", 0), gave_up("a", 0), assigned("b", 0)]),
            ),
            (
                "each owner has it in a newer epoch; a removed member's claim is from the past",
                history([
                    assigned_in(Some(3), "a", 0),
                    gave_up("a", 0),
                    assigned_in(Some(4), "b", 0),
                    removed(),
                    gave_up("b", 0),
                    assigned_in(Some(3), "a", 0),
                    assigned_in(Some(5), "b", 0),
                ]),
            ),
            (
                "after the owner ended",
                history([assigned("a", 0), ended(), assigned("b", 0)]),
            ),
            (
                "after the owner was removed",
                history([assigned("a", 0), removed(), assigned("b", 0)]),
            ),
            ("each group has its own", history([assigned("a", 0), other_group])),
            (
                "a removed member takes on what it was assigned long ago, before and after somebody else",
                history([
                    removed(),
                    assigned("a", 0),
                    assigned("b", 0),
                    assigned("b", 1),
                    assigned("a", 1),
                    ended(),
                ]),
            ),
            (
                "a member is removed after it joined, and does not know yet",
                history([joined(), removed(), assigned("b", 0), assigned("a", 0)]),
            ),
            (
                "a removed member that does not know yet changes nothing",
                history([
                    assigned("a", 0),
                    removed(),
                    assigned("b", 0),
                    gave_up("a", 0),
                    assigned("b", 1),
                ]),
            ),
        ],
    }
}
