//! Checks a group's guarantees against its members' event logs.
//!
//! 1. A partition goes to a new owner only after the old owner gave it up, left, or was silent for
//!    its session timeout. The history checker verifies this (G14).
//! 2. A new owner starts at or after every earlier commit (G12), and skips nothing. Only
//!    uncommitted records are redelivered.
//! 3. Within one ownership every record is delivered once, in order.
//! 4. A member that has lost a partition to another member no longer commits it (G13).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_history::event::Name;
use tidelog_history::{Event, EventKind, check};
use tidelog_types::{PartitionIndex, TopicId, TopicIdPartition};

use super::event_log::{LoggedEvent, MemberEvent};

/// One logged event, with the member that logged it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub member: String,
    pub logged: LoggedEvent,
}

impl Line {
    /// Returns the time at which the event takes effect. A member that is paused after sending a
    /// commit reads the response later, when another member may own the partition. Such a commit
    /// counts from the time it was sent.
    fn counts_at_us(&self, silent: &SilentMembers) -> u64 {
        match (&self.logged.what, silent.get(&self.member)) {
            (MemberEvent::Committed { asked_us, .. }, Some(since_us))
                if asked_us <= since_us && *since_us < self.logged.at_us =>
            {
                *asked_us
            }
            _ => self.logged.at_us,
        }
    }
}

/// For each member that went silent, the time at which it did, in microseconds since 1970.
pub type SilentMembers = BTreeMap<String, u64>;

/// Statistics of a group's run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Summary {
    /// Number of deliveries, including repeated ones.
    pub delivered: usize,
    /// Number of redeliveries.
    pub again: usize,
    /// Number of times that a partition got an owner.
    pub ownerships: usize,
    /// Number of acknowledged commits, counted per partition.
    pub commits: usize,
}

#[derive(Debug, Default)]
struct Partition {
    owner: Option<String>,
    /// The previous owner, while the partition has none.
    former: Option<String>,
    /// The next offset that the owner must receive; `None` before its first record.
    next: Option<u64>,
    /// The highest acknowledged committed offset.
    committed: u64,
    /// The value of `committed` when the current owner got the partition.
    committed_then: u64,
    /// The offset after the highest record delivered so far.
    handed: u64,
}

/// Checks the events in time order. `session_timeout_us` is the minimum time for which a silent
/// member keeps its partitions.
pub fn verify(mut lines: Vec<Line>, silent: &SilentMembers, session_timeout_us: u64) -> Result<Summary> {
    lines.sort_by_key(|line| line.counts_at_us(silent));
    check(&ownerships(&lines, silent, session_timeout_us))?;
    let mut verify = Checker {
        silent,
        late: BTreeSet::new(),
        partitions: BTreeMap::new(),
        summary: Summary::default(),
    };
    for line in &lines {
        verify.take(&line.member, &line.logged)?;
    }
    Ok(verify.summary)
}

/// Builds the ownership history. A silent member's removal is not logged, so it is placed at the
/// earliest possible time: the end of its session.
fn ownerships(lines: &[Line], silent: &SilentMembers, session_timeout_us: u64) -> Vec<Event> {
    let mut events: Vec<(u64, EventKind)> = Vec::new();
    for line in lines {
        let (group, member) = (group(), Name::from(line.member.as_str()));
        let at = line.logged.at_us;
        match &line.logged.what {
            MemberEvent::Assigned(of) => {
                let partitions = partitions(of);
                events.push((
                    at,
                    EventKind::Assigned {
                        group,
                        member,
                        epoch: None,
                        partitions,
                    },
                ));
            }
            MemberEvent::Revoked(of) => {
                let partitions = partitions(of);
                events.push((
                    at,
                    EventKind::GaveUp {
                        group,
                        member,
                        partitions,
                    },
                ));
            }
            // A member that learns of its removal starts over.
            MemberEvent::Lost(_) | MemberEvent::Left => {
                events.push((at, EventKind::MemberEnded { group, member }));
            }
            MemberEvent::Joined
            | MemberEvent::Delivered { .. }
            | MemberEvent::Committed { .. }
            | MemberEvent::NotCommitted(_) => {}
        }
    }
    for (member, since) in silent {
        let removed = EventKind::MemberRemoved {
            group: group(),
            member: Name::from(member.as_str()),
        };
        events.push((since + session_timeout_us, removed));
    }
    events.sort_by_key(|(at, _)| *at);
    let event = |(at, what)| Event {
        at: Duration::from_micros(at),
        kind: what,
    };
    events.into_iter().map(event).collect()
}

fn group() -> Name {
    "group".into()
}

fn partitions(of: &[u32]) -> Vec<TopicIdPartition> {
    let named = |partition: &u32| TopicIdPartition {
        topic_id: TopicId(uuid::Uuid::nil()),
        partition: PartitionIndex(*partition),
    };
    of.iter().map(named).collect()
}

impl Partition {
    fn release(&mut self, member: &str) {
        if let Some(owner) = self.owner.take_if(|owner| owner == member) {
            self.former = Some(owner);
        }
    }

    /// Returns true if this member may log a commit now. The response to a commit that it sent as
    /// the owner may be logged after it gave the partition up.
    fn is_committed_by(&self, member: &str) -> bool {
        self.owner
            .as_ref()
            .or(self.former.as_ref())
            .is_some_and(|owner| owner == member)
    }
}

struct Checker<'a> {
    silent: &'a SilentMembers,
    /// The members that have logged a record after their replacement.
    late: BTreeSet<String>,
    partitions: BTreeMap<u32, Partition>,
    summary: Summary,
}

impl Checker<'_> {
    fn take(&mut self, member: &str, logged: &LoggedEvent) -> Result<()> {
        match &logged.what {
            MemberEvent::Assigned(partitions) => {
                for partition in partitions {
                    self.assign(member, *partition);
                }
            }
            MemberEvent::Revoked(partitions) | MemberEvent::Lost(partitions) => {
                for partition in partitions {
                    self.partitions.entry(*partition).or_default().release(member);
                }
            }
            MemberEvent::Delivered {
                partition, offset, ..
            } => self.deliver(member, *partition, *offset)?,
            MemberEvent::Committed { offsets, .. } => {
                for (partition, offset) in offsets {
                    self.commit(member, *partition, *offset)?;
                }
            }
            MemberEvent::Left => {
                for known in self.partitions.values_mut() {
                    known.release(member);
                }
            }
            MemberEvent::Joined | MemberEvent::NotCommitted(_) => {}
        }
        Ok(())
    }

    fn assign(&mut self, member: &str, partition: u32) {
        let known = self.partitions.entry(partition).or_default();
        known.owner = Some(member.to_owned());
        known.next = None;
        known.committed_then = known.committed;
        self.summary.ownerships += 1;
    }

    fn deliver(&mut self, member: &str, partition: u32, offset: u64) -> Result<()> {
        let known = self.partitions.entry(partition).or_default();
        self.summary.delivered += 1;
        self.summary.again += usize::from(offset < known.handed);
        if known.owner.as_deref() != Some(member) {
            // A member that was frozen may log the one record that it had received before (G45).
            ensure!(
                self.silent.contains_key(member) && self.late.insert(member.to_owned()),
                "{member} is handed {partition}@{offset} without owning the partition"
            );
            return Ok(());
        }
        match known.next {
            Some(next) => ensure!(
                offset == next,
                "{member} is handed {partition}@{offset} instead of @{next}"
            ),
            None => ensure!(
                (known.committed_then..=known.handed).contains(&offset),
                "{member} begins partition {partition} at {offset}: {} was committed, and nothing beyond {} handed out",
                known.committed_then,
                known.handed
            ),
        }
        known.next = Some(offset + 1);
        known.handed = known.handed.max(offset + 1);
        Ok(())
    }

    fn commit(&mut self, member: &str, partition: u32, offset: u64) -> Result<()> {
        let known = self.partitions.entry(partition).or_default();
        ensure!(
            known.is_committed_by(member),
            "G13: {member} commits {partition}@{offset}, and {:?} owns the partition",
            known.owner
        );
        known.committed = known.committed.max(offset);
        self.summary.commits += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(logged: &[(&str, u64, MemberEvent)]) -> Vec<Line> {
        let line = |(member, at_us, what): &(&str, u64, MemberEvent)| Line {
            member: (*member).to_owned(),
            logged: LoggedEvent {
                at_us: *at_us,
                what: what.clone(),
            },
        };
        logged.iter().map(line).collect()
    }

    fn delivered(offset: u64) -> MemberEvent {
        MemberEvent::Delivered {
            partition: 0,
            offset,
            row: offset,
        }
    }

    fn committed(asked_us: u64, offset: u64) -> MemberEvent {
        MemberEvent::Committed {
            asked_us,
            offsets: vec![(0, offset)],
        }
    }

    fn assigned() -> MemberEvent {
        MemberEvent::Assigned(vec![0])
    }

    fn refusal(logged: &[(&str, u64, MemberEvent)], silent: &[(&str, u64)]) -> String {
        let silent = silent
            .iter()
            .map(|(name, at)| ((*name).to_owned(), *at))
            .collect();
        verify(lines(logged), &silent, 100).unwrap_err().to_string()
    }

    #[test]
    fn uncommitted_records_are_redelivered_and_counted() {
        let logged = [
            ("a", 1, assigned()),
            ("a", 2, delivered(0)),
            ("a", 3, delivered(1)),
            ("a", 4, committed(4, 1)),
            ("a", 5, delivered(2)),
            ("b", 200, assigned()),
            ("b", 201, delivered(1)),
            ("b", 202, delivered(2)),
            ("b", 203, delivered(3)),
        ];
        let silent = SilentMembers::from([("a".to_owned(), 6)]);
        let summary = verify(lines(&logged), &silent, 100).unwrap();
        assert_eq!(
            summary,
            Summary {
                delivered: 6,
                again: 2,
                ownerships: 2,
                commits: 1,
            }
        );
    }

    #[test]
    fn owner_is_replaced_only_after_revocation_or_timeout() {
        let taken = [("a", 1, assigned()), ("b", 50, assigned())];
        assert!(refusal(&taken, &[]).contains("G14"));
        assert!(
            refusal(&taken, &[("a", 2)]).contains("G14"),
            "silent for too short a time"
        );
        let given = [
            ("a", 1, assigned()),
            ("a", 9, MemberEvent::Revoked(vec![0])),
            ("b", 50, assigned()),
        ];
        assert!(verify(lines(&given), &SilentMembers::new(), 100).is_ok());
    }

    #[test]
    fn new_owner_neither_repeats_commits_nor_skips() {
        let begin_at = |offset| {
            vec![
                ("a", 1, assigned()),
                ("a", 2, delivered(0)),
                ("a", 3, delivered(1)),
                ("a", 4, committed(4, 1)),
                ("a", 5, MemberEvent::Revoked(vec![0])),
                ("b", 6, assigned()),
                ("b", 7, delivered(offset)),
            ]
        };
        assert!(refusal(&begin_at(0), &[]).contains("was committed"));
        assert!(refusal(&begin_at(3), &[]).contains("nothing beyond 2"));
        assert!(verify(lines(&begin_at(1)), &SilentMembers::new(), 100).is_ok());
        let gap = [
            ("a", 1, assigned()),
            ("a", 2, delivered(0)),
            ("a", 3, delivered(2)),
        ];
        assert!(refusal(&gap, &[]).contains("instead of @1"));
    }

    #[test]
    fn commit_response_may_follow_revocation() {
        let logged = [
            ("a", 1, assigned()),
            ("a", 2, delivered(0)),
            ("a", 3, MemberEvent::Revoked(vec![0])),
            ("a", 4, committed(4, 1)),
            ("b", 5, assigned()),
            ("b", 6, delivered(1)),
        ];
        assert!(verify(lines(&logged), &SilentMembers::new(), 100).is_ok());
    }

    #[test]
    fn g13_former_owner_cannot_commit() {
        let logged = [
            ("a", 1, assigned()),
            ("a", 2, delivered(0)),
            ("b", 200, assigned()),
            ("a", 201, delivered(1)),
            ("a", 202, committed(202, 1)),
        ];
        assert!(refusal(&logged, &[("a", 3)]).contains("G13"));
        assert!(refusal(&logged, &[]).contains("G14"));
    }

    #[test]
    fn commit_sent_before_pause_counts_from_send() {
        let logged = |asked_us, began| {
            [
                ("a", 1, assigned()),
                ("a", 2, delivered(0)),
                ("b", 200, assigned()),
                ("b", 201, delivered(began)),
                ("a", 202, committed(asked_us, 1)),
            ]
        };
        let silent = SilentMembers::from([("a".to_owned(), 4)]);
        verify(lines(&logged(3, 1)), &silent, 100).unwrap();
        assert!(refusal(&logged(3, 0), &[("a", 4)]).contains("1 was committed"));
        assert!(refusal(&logged(5, 1), &[("a", 4)]).contains("G13"));
    }
}
