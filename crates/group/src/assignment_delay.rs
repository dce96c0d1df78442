//! Schedules the computation of target assignments: normally at once, but throttled during a storm
//! of joins.
//!
//! A computation runs only after the queued commands, so changes that arrive together share one
//! computation. Each computation is followed by a pause in which further changes accumulate. The
//! pause grows with the number of members to notify. After a slow computation, the pause is ten
//! times the computation time.
//!
//! A large group therefore takes at most a tenth of the coordinator's time, the partition's other
//! groups are still served, and small groups are unaffected. Kafka spaces assignments in a similar
//! way (KIP-1263).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::GroupId;

use crate::limits::{ASSIGNMENT_PAUSE_FACTOR, MAX_ASSIGNMENT_PAUSE, PAUSE_PER_MEMBER, QUICK_ASSIGNMENT};

/// The groups that are waiting for a new target assignment. This is soft state: a new coordinator
/// rebuilds it from the log.
#[derive(Debug, Default)]
pub(crate) struct AssignmentDelay {
    /// Earliest time at which each waiting group's targets may be computed.
    waiting: BTreeMap<GroupId, Duration>,
    /// The entries of `waiting`, ordered by time.
    order: BTreeSet<(Duration, GroupId)>,
    /// For groups that are not in `waiting`: the end of the pause that follows their last
    /// assignment.
    pauses: BTreeMap<GroupId, Duration>,
    /// The group whose targets are being computed.
    computing: Option<GroupId>,
}

impl AssignmentDelay {
    /// Records whether a group needs new targets.
    pub(crate) fn note(&mut self, group: &GroupId, is_due: bool) {
        if is_due && !self.waiting.contains_key(group) {
            let from = self.pauses.remove(group).unwrap_or_default();
            self.wait(group, from);
        } else if !is_due && let Some(from) = self.waiting.remove(group) {
            self.order.remove(&(from, group.clone()));
        }
    }

    /// Returns a group whose targets should be computed now.
    pub(crate) fn due(&mut self, now: Duration) -> Option<GroupId> {
        let (_, group) = self.order.first().filter(|(from, _)| *from <= now)?;
        self.computing = Some(group.clone());
        self.computing.clone()
    }

    /// Records the computation time for the group that `due` last returned, and starts its pause.
    /// `members` returns a group's member count.
    pub(crate) fn took(&mut self, elapsed: Duration, now: Duration, members: impl Fn(&GroupId) -> usize) {
        let Some(group) = self.computing.take() else {
            return;
        };
        let for_computing = if elapsed > QUICK_ASSIGNMENT {
            elapsed * ASSIGNMENT_PAUSE_FACTOR
        } else {
            Duration::ZERO
        };
        let for_members = PAUSE_PER_MEMBER * members(&group) as u32;
        let pause = for_computing.max(for_members).min(MAX_ASSIGNMENT_PAUSE);
        self.pauses.retain(|_, until| *until > now);
        self.pauses.insert(group, now + pause);
    }

    /// Schedules a retry, no earlier than `until`, after a target assignment could not be written
    /// to the log.
    pub(crate) fn postpone(&mut self, group: &GroupId, until: Duration) {
        if let Some(from) = self.waiting.get(group).copied() {
            self.order.remove(&(from, group.clone()));
            self.wait(group, from.max(until));
        }
    }

    /// Returns the time at which the next group is due, if any is waiting.
    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        self.order.first().map(|(from, _)| *from)
    }

    fn wait(&mut self, group: &GroupId, from: Duration) {
        self.waiting.insert(group.clone(), from);
        self.order.insert((from, group.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn group(name: &str) -> GroupId {
        name.parse().unwrap()
    }

    fn took(delay: &mut AssignmentDelay, elapsed_ms: u32, now_ms: u32, members: usize) {
        delay.took(elapsed_ms * MS, now_ms * MS, |_| members);
    }

    #[test]
    fn pause_grows_with_member_count() {
        for (members, pause_ms) in [(3, 30), (60, 600), (1_000, 1_000)] {
            let mut delay = AssignmentDelay::default();
            delay.note(&group("a"), true);
            delay.due(Duration::ZERO);
            took(&mut delay, 1, 1, members);
            delay.note(&group("a"), false);
            delay.note(&group("a"), true);
            assert_eq!(
                delay.next_deadline(),
                Some((1 + pause_ms) * MS),
                "{members} members"
            );
        }
    }

    #[test]
    fn a_quick_assignment_delays_nothing() {
        let mut delay = AssignmentDelay::default();
        delay.note(&group("a"), true);
        assert_eq!(delay.due(5 * MS), Some(group("a")));
        took(&mut delay, 10, 15, 0);
        delay.note(&group("a"), false);
        assert_eq!((delay.due(15 * MS), delay.next_deadline()), (None, None));
        delay.note(&group("a"), true);
        assert_eq!(delay.due(15 * MS), Some(group("a")));
    }

    #[test]
    fn slow_assignment_delays_next_by_tenfold_duration() {
        let mut delay = AssignmentDelay::default();
        delay.note(&group("a"), true);
        delay.due(Duration::ZERO);
        took(&mut delay, 20, 20, 0);
        delay.note(&group("a"), false);
        delay.note(&group("a"), true);
        assert_eq!(
            (delay.due(219 * MS), delay.next_deadline()),
            (None, Some(220 * MS))
        );
        delay.note(&group("b"), true);
        assert_eq!(
            delay.due(30 * MS),
            Some(group("b")),
            "another group does not wait for it"
        );
        took(&mut delay, 1, 31, 0);
        delay.note(&group("b"), false);
        assert_eq!(delay.due(220 * MS), Some(group("a")));
    }

    #[test]
    fn no_pause_is_longer_than_a_second() {
        let mut delay = AssignmentDelay::default();
        delay.note(&group("a"), true);
        delay.due(Duration::ZERO);
        took(&mut delay, 5000, 5000, 0);
        delay.note(&group("a"), false);
        delay.note(&group("a"), true);
        assert_eq!(delay.next_deadline(), Some(6000 * MS));
    }

    #[test]
    fn unwritten_assignment_is_retried_later() {
        let mut delay = AssignmentDelay::default();
        delay.note(&group("a"), true);
        delay.due(Duration::ZERO);
        took(&mut delay, 1, 1, 0);
        delay.postpone(&group("a"), 1000 * MS);
        assert_eq!(
            (delay.due(999 * MS), delay.due(1000 * MS)),
            (None, Some(group("a")))
        );
    }
}
