//! G15, the account of each group: acknowledged since its beginning = delivered + waiting + skipped
//! by a named choice or shortage. Any other record is lost.
//!
//! The account learns what the clients report, what the operator chooses, and how full the disks
//! are. A [`Survey`] of the brokers can reveal a violation, but never excuses one. It belongs to a
//! topic's name, so a group of several topics needs a name for each.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use tidelog_types::plural;

/// A group that starts at the beginning must get the records up to this age. Retention may have
/// deleted those of seven days.
const BACKLOG: Duration = Duration::from_hours(6 * 24);
/// The default retention. Groups that have used a topic within this time hold it most firmly.
pub const WEEK: Duration = Duration::from_hours(7 * 24);
/// Time after its last use for which a group holds the default retention.
pub const HOLD: Duration = Duration::from_hours(35 * 24);
/// Time by which a coordinator's record of a use may be behind.
pub const USE_DELAY: Duration = Duration::from_hours(2);

/// The number in a record's value. No two sends of a run have the same.
pub type RecordId = u64;

/// The place at which a record was acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub partition: u32,
    pub offset: u64,
}

/// The end of the log at which a client starts a new group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    Earliest,
    Latest,
    /// Like `Earliest`, in a run that reports each [expiry](Account::expire). All that is stored is
    /// owed.
    Stored,
}

/// The rule by which retention deletes records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retention {
    /// A user has set this `retention.ms`.
    Chosen(Duration),
    /// The default, with the free share of the fullest replica's disk.
    Default { free_percent: u64 },
}

/// A choice or shortage for which a group skips records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Choice {
    Trim,
    Reset,
    Deletion,
    Retention,
    Unused,
    NoRoom,
    Jump,
}

/// The brokers' view of one topic, at a time without sends.
#[derive(Debug, Default)]
pub struct Survey {
    /// The records that a reader finds.
    pub stored: BTreeSet<RecordId>,
    /// The lag by group and partition. A missing entry counts as 0.
    pub lags: BTreeMap<(String, u32), u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    NotStored,
    NotInLag,
    NotDelivered,
    BeforeBeginning,
    NotCounted,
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
    /// The time of the group's last subscription or commit.
    used: Duration,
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
pub struct Account {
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
    pub fn step(&mut self, text: &str) -> usize {
        self.steps.push(text.to_owned());
        self.steps.len()
    }

    pub fn pass(&mut self, time: Duration) {
        self.now += time;
    }

    pub fn acknowledge(&mut self, topic: &str, id: RecordId, place: Place) {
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
    pub fn begin(&mut self, group: &str, topic: &str, start: Start) {
        let mut ledger = Ledger {
            topic: topic.to_owned(),
            used: self.now,
            ..Ledger::default()
        };
        for (&id, &time) in self.logs.get(topic).into_iter().flatten() {
            if start == Start::Latest {
                ledger.earlier.insert(id);
            } else if start == Start::Stored || self.now <= time + BACKLOG {
                ledger.waiting.insert((self.places[&id], id), Debt::default());
            }
        }
        self.ledgers.insert(group.to_owned(), ledger);
    }

    /// Closes the account of a group that has been [drained](Self::drained), and will not return.
    pub fn close(&mut self, group: &str) {
        ledger(&mut self.ledgers, group).is_closed = true;
    }

    pub fn deliver(&mut self, group: &str, id: RecordId) {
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
        // The next owner goes back if a jump was not committed.
        if ledger
            .skipped
            .get_mut(&Choice::Jump)
            .is_some_and(|ids| ids.remove(&id))
        {
            ledger.delivered.insert(id);
        }
        if ledger.earlier.remove(&id) {
            note(&mut self.violations, step, group, Kind::BeforeBeginning, id);
        }
    }

    /// Records the choice to delete a partition's records before `start`.
    pub fn trim(&mut self, topic: &str, start: Place) {
        if let Some(log) = self.logs.get_mut(topic) {
            log.retain(|id, _| !self.places[id].precedes(start));
        }
        for (_, ledger) in of_topic(&mut self.ledgers, topic) {
            ledger.skip(Choice::Trim, |place, _| place.precedes(start));
        }
    }

    /// Records the choice to move a group's offset in one partition.
    pub fn reset(&mut self, group: &str, to: Place) {
        let ledger = ledger(&mut self.ledgers, group);
        ledger.skip(Choice::Reset, |place, _| place.precedes(to));
        let is_chosen = |place: Place| place.partition == to.partition && place >= to;
        ledger.earlier.retain(|id| !is_chosen(self.places[id]));
    }

    /// Records the choice to delete a topic. Its groups go on with the next topic of that name.
    pub fn delete(&mut self, topic: &str) {
        self.logs.remove(topic);
        for (_, ledger) in of_topic(&mut self.ledgers, topic) {
            ledger.skip(Choice::Deletion, |_, _| true);
        }
    }

    /// Notes that a member owns a partition of the group's topic, or that a client commits there.
    pub fn touch(&mut self, group: &str) {
        ledger(&mut self.ledgers, group).used = self.now;
    }

    /// Returns the time since a group's last [use](Self::touch) of its topic.
    pub fn unused_for(&self, group: &str) -> Duration {
        self.now.saturating_sub(self.ledgers[group].used)
    }

    /// Notes that retention has deleted a partition's records before `start`. That excuses only old
    /// records, and only for the groups for which it need not wait.
    pub fn expire(&mut self, topic: &str, start: Place, retention: Retention) {
        let Some(log) = self.logs.get_mut(topic) else {
            return;
        };
        let deleted = log.extract_if(.., |id, _| self.places[id].precedes(start));
        let deleted: BTreeMap<_, _> = deleted.collect();
        for (_, ledger) in of_topic(&mut self.ledgers, topic) {
            let unused = self.now.saturating_sub(ledger.used) + USE_DELAY;
            let needed_percent = if unused > WEEK { 20 } else { 10 };
            let (choice, kept) = match retention {
                Retention::Chosen(kept) => (Choice::Retention, kept),
                Retention::Default { .. } if unused > HOLD => (Choice::Unused, WEEK),
                Retention::Default { free_percent } if free_percent < needed_percent => {
                    (Choice::NoRoom, WEEK)
                }
                Retention::Default { .. } => continue,
            };
            ledger.skip(choice, |_, id| {
                deleted.get(&id).is_some_and(|time| *time + kept <= self.now)
            });
        }
    }

    /// Notes that a running client found its position deleted, and that its reset policy has taken
    /// it from there to `to`.
    pub fn jump(&mut self, group: &str, from: Place, to: Place) {
        let is_passed = |place: Place, _| place >= from && place.precedes(to);
        ledger(&mut self.ledgers, group).skip(Choice::Jump, is_passed);
    }

    /// Checks that the coordinator's counters cover the records that a [drained](Self::drained)
    /// group has skipped. They may be higher, since they count from the last commit.
    pub fn audit_counters(&mut self, group: &str, counted: u64) {
        let skipped = ledger(&mut self.ledgers, group).skipped.values().flatten();
        if skipped.clone().count() as u64 > counted {
            for id in skipped {
                note(
                    &mut self.violations,
                    self.steps.len(),
                    group,
                    Kind::NotCounted,
                    *id,
                );
            }
        }
    }

    /// True if [`Self::audit`] would find no further violation.
    pub fn agrees(&self, topic: &str, survey: &Survey) -> bool {
        let mut ledgers = self.ledgers.iter().filter(|(_, ledger)| ledger.topic == topic);
        ledgers.all(|(group, ledger)| {
            ledger.waiting.keys().all(|(_, id)| survey.stored.contains(id))
                && ledger.uncovered(group, survey).is_empty()
        })
    }

    /// Checks that each waiting record is stored, and that each partition's lag covers them.
    pub fn audit(&mut self, topic: &str, survey: &Survey) {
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
    pub fn drained(&mut self, group: &str) {
        let ledger = ledger(&mut self.ledgers, group);
        for ((_, id), debt) in std::mem::take(&mut ledger.waiting) {
            ledger.lost.insert(id);
            let step = debt.missed_in.unwrap_or(self.steps.len());
            note(&mut self.violations, step, group, Kind::NotDelivered, id);
        }
    }

    pub fn has_received(&self, group: &str, id: RecordId) -> bool {
        self.ledgers[group].received.contains(&id)
    }

    pub fn waiting_count(&self, group: &str) -> usize {
        self.ledgers[group].waiting.len()
    }

    pub fn violation_count(&self) -> usize {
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
    fn skip(&mut self, choice: Choice, covers: impl Fn(Place, RecordId) -> bool) {
        for ((_, id), _) in self.waiting.extract_if(.., |(place, id), _| covers(*place, *id)) {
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
                Kind::NotCounted => "skipped, which is more than the coordinator has counted",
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
            let all_skipped: usize = ledger.skipped.values().map(BTreeSet::len).sum();
            write!(
                f,
                "{group} at {}: {} acknowledged = {delivered} delivered + {waiting} waiting + \
                 {trim} trimmed + {reset} reset + {deletion} deleted",
                ledger.topic,
                delivered + waiting + all_skipped + lost
            )?;
            let rare = [
                (Choice::Retention, "expired"),
                (Choice::Unused, "expired while unused"),
                (Choice::NoRoom, "expired without room"),
                (Choice::Jump, "jumped over"),
            ];
            for (choice, name) in rare.into_iter().filter(|(choice, _)| skipped(*choice) > 0) {
                write!(f, " + {} {name}", skipped(choice))?;
            }
            writeln!(f, " + {lost} lost")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
