//! The account of each group: acknowledged since its beginning = delivered + waiting + skipped by a
//! named choice. Any other record is lost.
//!
//! This file has no I/O. It learns what the clients report and what the operator chooses. A
//! [`Survey`] of the brokers can reveal a violation, but never excuses one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use tidelog_types::plural;

/// A group that starts at the beginning must get the records up to this age. Retention may have
/// deleted those of seven days.
const BACKLOG: Duration = Duration::from_hours(6 * 24);

/// The number in a record's value. No two sends of a run have the same.
pub(super) type RecordId = u64;

/// The place at which a record was acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) partition: u32,
    pub(super) offset: u64,
}

/// The end of the log at which a client starts a new group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    Earliest,
    Latest,
}

/// An operator's reason for a group to skip records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Choice {
    Trim,
    Reset,
    Deletion,
}

/// The brokers' view of one topic, at a time without sends.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The records that a reader finds.
    pub(super) stored: BTreeSet<RecordId>,
    /// The lag by group and partition. A missing entry counts as 0.
    pub(super) lags: BTreeMap<(String, u32), u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    NotStored,
    NotInLag,
    NotDelivered,
    BeforeBeginning,
}

/// A violation, without its records.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Violation {
    /// The number of the step that preceded it, from 1.
    step: usize,
    group: String,
    kind: Kind,
}

/// A record that a group has yet to get.
#[derive(Debug, Default)]
struct Debt {
    /// The first step in which the group got a later record, or its lag left this one out.
    missed_in: Option<usize>,
    is_lag_reported: bool,
}

/// The account of one group for its topic's name.
#[derive(Debug, Default)]
struct Ledger {
    topic: String,
    is_closed: bool,
    /// The records from before the beginning of a group that starts at the end.
    earlier: BTreeSet<RecordId>,
    /// All records that members got, also unacknowledged ones.
    received: BTreeSet<RecordId>,
    delivered: BTreeSet<RecordId>,
    waiting: BTreeMap<(Place, RecordId), Debt>,
    skipped: BTreeMap<Choice, BTreeSet<RecordId>>,
    lost: BTreeSet<RecordId>,
}

/// The accounts of all groups of a run, and all their violations. It prints as the run's report.
#[derive(Debug, Default)]
pub(super) struct Account {
    steps: Vec<String>,
    /// The time that has passed for the brokers.
    now: Duration,
    places: BTreeMap<RecordId, Place>,
    /// Each topic's records that no choice has deleted, with their times.
    logs: BTreeMap<String, BTreeMap<RecordId, Duration>>,
    ledgers: BTreeMap<String, Ledger>,
    violations: BTreeMap<Violation, BTreeSet<RecordId>>,
}

impl Account {
    /// Names the event that happens next. Returns its number.
    pub(super) fn step(&mut self, text: &str) -> usize {
        self.steps.push(text.to_owned());
        self.steps.len()
    }

    pub(super) fn pass(&mut self, time: Duration) {
        self.now += time;
    }

    pub(super) fn acknowledge(&mut self, topic: &str, id: RecordId, place: Place) {
        self.places.insert(id, place);
        self.logs
            .entry(topic.to_owned())
            .or_default()
            .insert(id, self.now);
        for (_, ledger) in of_topic(&mut self.ledgers, topic) {
            if ledger.received.contains(&id) {
                ledger.delivered.insert(id);
            } else {
                ledger.waiting.insert((place, id), Debt::default());
            }
        }
    }

    /// Opens a group's account. Nothing may be sent to the topic until the group's first member has
    /// reported a position in each partition.
    pub(super) fn begin(&mut self, group: &str, topic: &str, start: Start) {
        let mut ledger = Ledger {
            topic: topic.to_owned(),
            ..Ledger::default()
        };
        for (&id, &time) in self.logs.get(topic).into_iter().flatten() {
            if start == Start::Latest {
                ledger.earlier.insert(id);
            } else if self.now <= time + BACKLOG {
                ledger.waiting.insert((self.places[&id], id), Debt::default());
            }
        }
        self.ledgers.insert(group.to_owned(), ledger);
    }

    /// Closes the account of a group that has been [drained](Self::drained), and will not return.
    pub(super) fn close(&mut self, group: &str) {
        ledger(&mut self.ledgers, group).is_closed = true;
    }

    pub(super) fn deliver(&mut self, group: &str, id: RecordId) {
        let (step, ledger) = (self.steps.len(), ledger(&mut self.ledgers, group));
        ledger.received.insert(id);
        if let Some(&place) = self.places.get(&id)
            && ledger.waiting.remove(&(place, id)).is_some()
        {
            ledger.delivered.insert(id);
            // That is no loss yet: a rebalance may take the group back.
            let passed = (Place { offset: 0, ..place }, 0)..(place, id);
            for (_, debt) in ledger.waiting.range_mut(passed) {
                debt.missed_in.get_or_insert(step);
            }
        }
        if ledger.earlier.remove(&id) {
            note(&mut self.violations, step, group, Kind::BeforeBeginning, id);
        }
    }

    /// Records the choice to delete a partition's records before `start`.
    pub(super) fn trim(&mut self, topic: &str, start: Place) {
        if let Some(log) = self.logs.get_mut(topic) {
            log.retain(|id, _| !self.places[id].precedes(start));
        }
        for (_, ledger) in of_topic(&mut self.ledgers, topic) {
            ledger.skip(Choice::Trim, |place| place.precedes(start));
        }
    }

    /// Records the choice to move a group's offset in one partition.
    pub(super) fn reset(&mut self, group: &str, to: Place) {
        let ledger = ledger(&mut self.ledgers, group);
        ledger.skip(Choice::Reset, |place| place.precedes(to));
        let is_chosen = |place: Place| place.partition == to.partition && place >= to;
        ledger.earlier.retain(|id| !is_chosen(self.places[id]));
    }

    /// Records the choice to delete a topic. Its groups go on with the next topic of that name.
    pub(super) fn delete(&mut self, topic: &str) {
        self.logs.remove(topic);
        for (_, ledger) in of_topic(&mut self.ledgers, topic) {
            ledger.skip(Choice::Deletion, |_| true);
        }
    }

    /// True if [`Self::audit`] would find no further violation.
    pub(super) fn agrees(&self, topic: &str, survey: &Survey) -> bool {
        let mut ledgers = self.ledgers.iter().filter(|(_, ledger)| ledger.topic == topic);
        ledgers.all(|(group, ledger)| {
            ledger.waiting.keys().all(|(_, id)| survey.stored.contains(id))
                && ledger.uncovered(group, survey).is_empty()
        })
    }

    /// Checks that each waiting record is stored, and that each partition's lag covers them.
    pub(super) fn audit(&mut self, topic: &str, survey: &Survey) {
        let step = self.steps.len();
        for (group, ledger) in of_topic(&mut self.ledgers, topic) {
            let is_missing = |(_, id): &(Place, RecordId), _: &mut Debt| !survey.stored.contains(id);
            for ((_, id), _) in ledger.waiting.extract_if(.., is_missing) {
                ledger.lost.insert(id);
                note(&mut self.violations, step, group, Kind::NotStored, id);
            }
            for key in ledger.uncovered(group, survey) {
                let debt = ledger.waiting.entry(key).or_default();
                debt.missed_in.get_or_insert(step);
                debt.is_lag_reported = true;
                note(&mut self.violations, step, group, Kind::NotInLag, key.1);
            }
        }
    }

    /// Checks that nothing waits, after a fresh member has read to the end of every partition.
    pub(super) fn drained(&mut self, group: &str) {
        let ledger = ledger(&mut self.ledgers, group);
        for ((_, id), debt) in std::mem::take(&mut ledger.waiting) {
            ledger.lost.insert(id);
            let step = debt.missed_in.unwrap_or(self.steps.len());
            note(&mut self.violations, step, group, Kind::NotDelivered, id);
        }
    }

    pub(super) fn has_received(&self, group: &str, id: RecordId) -> bool {
        self.ledgers[group].received.contains(&id)
    }

    pub(super) fn waiting_count(&self, group: &str) -> usize {
        self.ledgers[group].waiting.len()
    }

    pub(super) fn violation_count(&self) -> usize {
        self.violations.len()
    }

    /// Formats records as runs of adjacent offsets, each with its first and last id.
    fn describe(&self, ids: &BTreeSet<RecordId>) -> String {
        let mut records: Vec<_> = ids.iter().map(|id| (self.places[id], *id)).collect();
        records.sort_unstable();
        let runs = records.chunk_by(|(a, _), (b, _)| a.partition == b.partition && a.offset + 1 == b.offset);
        let runs = runs.map(|run| {
            let ((first, first_id), (last, last_id)) = (run[0], run[run.len() - 1]);
            format!(
                "partition {}, offsets {}..={} (ids {first_id} to {last_id})",
                first.partition, first.offset, last.offset
            )
        });
        runs.collect::<Vec<_>>().join("; ")
    }
}

impl Place {
    fn precedes(self, other: Self) -> bool {
        self.partition == other.partition && self.offset < other.offset
    }
}

impl Ledger {
    fn skip(&mut self, choice: Choice, covers: impl Fn(Place) -> bool) {
        for ((_, id), _) in self.waiting.extract_if(.., |(place, _), _| covers(*place)) {
            self.skipped.entry(choice).or_default().insert(id);
        }
    }

    /// Returns the waiting records that the lag leaves out, unless they were reported before. A lag
    /// of N covers a partition's last N records.
    fn uncovered(&self, group: &str, survey: &Survey) -> Vec<(Place, RecordId)> {
        let mut counts = BTreeMap::<u32, u64>::new();
        let newest_first = self.waiting.iter().rev();
        let uncovered = newest_first.filter(|((place, _), debt)| {
            let count = counts.entry(place.partition).or_default();
            *count += 1;
            let lag = survey.lags.get(&(group.to_owned(), place.partition));
            *count > lag.copied().unwrap_or(0) && !debt.is_lag_reported
        });
        uncovered.map(|(key, _)| *key).collect()
    }
}

fn ledger<'a>(ledgers: &'a mut BTreeMap<String, Ledger>, group: &str) -> &'a mut Ledger {
    ledgers.get_mut(group).expect("a group begins before it is used")
}

fn of_topic<'a>(
    ledgers: &'a mut BTreeMap<String, Ledger>,
    topic: &str,
) -> impl Iterator<Item = (&'a String, &'a mut Ledger)> {
    let ledgers = ledgers.iter_mut();
    ledgers.filter(move |(_, ledger)| ledger.topic == topic && !ledger.is_closed)
}

fn note(
    violations: &mut BTreeMap<Violation, BTreeSet<RecordId>>,
    step: usize,
    group: &str,
    kind: Kind,
    id: RecordId,
) {
    let group = group.to_owned();
    violations
        .entry(Violation { step, group, kind })
        .or_default()
        .insert(id);
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut last_step = 0;
        for (Violation { step, group, kind }, ids) in &self.violations {
            if std::mem::replace(&mut last_step, *step) != *step {
                writeln!(f, "after step {step}, {}:", self.steps[step - 1])?;
            }
            let what = match kind {
                Kind::NotStored => "unread and no longer stored",
                Kind::NotInLag => "unread and missing from the lag",
                Kind::NotDelivered => "never delivered",
                Kind::BeforeBeginning => "delivered from before the group's beginning",
            };
            let (topic, count) = (&self.ledgers[group].topic, plural(ids.len(), "record"));
            writeln!(
                f,
                "  group {group}, topic {topic}: {count} {what}: {}",
                self.describe(ids)
            )?;
        }
        for (group, ledger) in &self.ledgers {
            let (delivered, waiting, lost) =
                (ledger.delivered.len(), ledger.waiting.len(), ledger.lost.len());
            let skipped = |choice| ledger.skipped.get(&choice).map_or(0, BTreeSet::len);
            let [trim, reset, deletion] = [Choice::Trim, Choice::Reset, Choice::Deletion].map(skipped);
            writeln!(
                f,
                "{group} at {}: {} acknowledged = {delivered} delivered + {waiting} waiting + \
                 {trim} trimmed + {reset} reset + {deletion} deleted + {lost} lost",
                ledger.topic,
                delivered + waiting + trim + reset + deletion + lost
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
