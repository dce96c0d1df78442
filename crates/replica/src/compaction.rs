//! Compaction: of each key only the newest record stays (Kafka's `cleanup.policy=compact`).
//!
//! Each replica compacts its own log, whatever its role, and only what is committed and on its
//! disk. Who copies a compacted log copies what is left of it.
//!
//! 1. A log [is due](Cleaned::is_due) when enough of it was appended since the last pass.
//! 2. The driver takes [how far](crate::Replica::settled) it may be compacted. It reads what is new
//!    and [notes](Newest::note) of each key where its newest record stands, until the table is full
//!    or everything is noted.
//! 3. If that was [worth it](Policy::is_worth), it reads the log from its start up to there.
//!    [`Newest::keeps`] says which records stay.
//! 4. What is left of a batch takes its place, offsets and all, if the batch
//!    [still stands there](Settled::still_has). Of neighbours without a record [one header is
//!    left](emptied).
//!
//! A pass may end anywhere: every batch that it has written is right by itself.
//!
//! A record without a value deletes its key, and goes itself one day. Until then it has to reach
//! every replica and every reader that has an older value:
//!
//! 1. A replica [ages](Cleaned::clean_end) what it has compacted. When no older record of any key
//!    has been there for `delete.retention.ms`, [it says so](crate::Replica::cleaned_to).
//! 2. Below what all replicas say, dead ones too, nobody needs such a record any more: the leader
//!    tells how far that is, and each replica's next pass removes them there.
//!
//! The last record of a log stays, whatever it is, until others follow: some of Kafka's clients get
//! on only by records, and would ask for the rest of the log again and again.

pub mod emptied;

use std::collections::{HashMap, VecDeque};

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BatchInfo, Offset};

use crate::retention::Moment;

/// A hash of a record's key that nobody can foresee: two keys of one hash would lose a record.
pub type KeyHash = (u64, u64);

/// What a compacted topic asks for.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Policy {
    /// The share of a log that must be new for it to be compacted, from 0 to 1
    /// (`min.cleanable.dirty.ratio`).
    pub dirty_ratio: f64,
    /// How long records stay at least after their append, milliseconds (`min.compaction.lag.ms`).
    pub lag_ms: i64,
    /// For how long something may be new until the log is compacted, however little it is,
    /// milliseconds (`max.compaction.lag.ms`); `None` for any time.
    pub most_lag_ms: Option<i64>,
    /// How long readers may take to learn of a deletion, milliseconds (`delete.retention.ms`).
    pub delete_retention_ms: i64,
}

/// How many steps what was compacted takes to be old enough.
const STEPS: i64 = 16;

impl Policy {
    /// Whether what was appended then may be compacted. Without a time to trust (`moment`) nothing
    /// may that has to stay for a while.
    pub fn is_old(self, append_ms: Option<i64>, moment: Option<Moment>) -> bool {
        let known = append_ms.zip(moment);
        self.lag_ms == 0
            || known.is_some_and(|(append_ms, moment)| {
                moment.known_ms(append_ms).saturating_add(self.lag_ms) <= moment.now_ms
            })
    }

    /// Whether a log of `size_bytes` is to be read for the keys in `newest`, which stand in batches
    /// of `noted_bytes`: the rest of what is new may not be compacted yet.
    pub fn is_worth(self, newest: &Newest, noted_bytes: u64, size_bytes: u64) -> bool {
        newest.is_full || self.is_enough(noted_bytes, size_bytes)
    }

    fn is_enough(self, new_bytes: u64, size_bytes: u64) -> bool {
        new_bytes > 0 && new_bytes as f64 >= self.dirty_ratio * size_bytes as f64
    }
}

/// How far a log may be compacted, at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settled {
    /// The log start.
    pub log_start: Offset,
    /// Everything below is committed, and on this broker's stable storage.
    pub until: Offset,
    /// Below it records without a value may go.
    pub delete_horizon: Offset,
    /// How often committed records were cut off the log, or all of them, since the replica was
    /// made.
    pub cuts: u64,
}

impl Settled {
    /// Whether a batch still stands in the log now that stood there `before`.
    pub fn still_has(&self, before: &Self, batch: &BatchInfo) -> bool {
        self.cuts == before.cuts && !self.has_trimmed(before, batch)
    }

    /// Whether the log start has moved into what was to become one batch: the rest of that still
    /// has its records, and the pass was in vain.
    pub fn starts_within(&self, before: &Self, batch: &BatchInfo) -> bool {
        self.has_trimmed(before, batch) && self.log_start < batch.end_offset()
    }

    fn has_trimmed(&self, before: &Self, batch: &BatchInfo) -> bool {
        self.log_start > batch.base_offset.max(before.log_start)
    }
}

/// What the passes so far left of a log. Nothing is kept of it on disk: after a start each log is
/// looked through once.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cleaned {
    /// The log start at the last pass.
    log_start: Offset,
    until: Offset,
    /// What is left below that.
    left: Left,
    cuts: u64,
    /// The last pass had no room for more keys.
    is_cut_short: bool,
    /// Since when there is something new, as far as it was seen.
    new_since_ms: Option<i64>,
    /// What is too young for a pass that begins now was appended after that.
    young_since_ms: Option<i64>,
    /// Up to where the log was compacted, and when that was seen; rising.
    since: VecDeque<(Offset, i64)>,
}

/// What a pass leaves of a log, bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Left {
    /// All of it.
    pub size_bytes: u64,
    /// Records that delete their keys, about.
    pub deletions_bytes: u64,
    /// Where the last of them ends.
    pub deletions_end: Offset,
    /// Batches that could not be opened: any record may be in them.
    pub unread_bytes: u64,
}

impl Left {
    /// Adds what is left of the next batches.
    pub fn add(&mut self, next: &Self) {
        self.size_bytes += next.size_bytes;
        self.deletions_bytes += next.deletions_bytes;
        self.deletions_end = self.deletions_end.max(next.deletions_end);
        self.unread_bytes += next.unread_bytes;
    }

    /// Takes note of a record that stays, of about this length.
    pub fn note(&mut self, newest: &Newest, record: Record, bytes: usize) {
        if record.is_deletion && record.key.is_some() && !newest.is_last(record) {
            self.deletions_bytes += bytes as u64;
            self.deletions_end = self.deletions_end.max(record.offset.next());
        }
    }
}

impl Cleaned {
    /// What the topic asks for at this moment: any share is enough if something has been new for
    /// too long, or if the last pass had no room for more keys. To be asked at each look, before
    /// [`Cleaned::is_due`].
    pub fn asked(&mut self, policy: Policy, settled: &Settled, now_ms: Option<i64>) -> Policy {
        // Not all of max.compaction.lag.ms: where records may be compacted only when they must be,
        // one pass would follow the other.
        let most_ms = policy.most_lag_ms.unwrap_or(i64::MAX) / 10 * 9;
        self.young_since_ms = now_ms.map(|now_ms| now_ms.saturating_sub(policy.lag_ms.min(most_ms)));
        let at_once = Policy {
            dirty_ratio: 0.0,
            ..policy
        };
        if self.is_cut_short {
            return at_once;
        }
        if settled.until <= self.from(settled) {
            self.new_since_ms = None;
        } else if let Some(now_ms) = now_ms {
            let since_ms = self.new_since_ms.map_or(now_ms, |since_ms| since_ms.min(now_ms));
            self.new_since_ms = Some(since_ms);
            let is_late = |most_ms: i64| since_ms.saturating_add(most_ms) <= now_ms;
            if policy.most_lag_ms.is_some_and(is_late) {
                return at_once;
            }
        }
        policy
    }

    /// Whether enough of a log of this size is new, or records without a value that may go now.
    pub fn is_due(&self, size_bytes: u64, settled: &Settled, policy: Policy) -> bool {
        let is_any_settled = settled.until > self.from(settled);
        let new_bytes = if is_any_settled {
            // What is left is an estimate, and something is new.
            size_bytes
                .saturating_sub(self.left_bytes(settled))
                .max(1)
                .min(size_bytes)
        } else {
            0
        };
        policy.is_enough(new_bytes + self.outdated_bytes(settled), size_bytes)
    }

    /// How much of what the last pass left is still there, about, bytes: retention takes the oldest
    /// part.
    fn left_bytes(&self, settled: &Settled) -> u64 {
        if self.cuts != settled.cuts {
            return 0;
        }
        let all = self.until.distance_from(self.log_start);
        let rest = self.until.distance_from(settled.log_start.max(self.log_start));
        (self.left.size_bytes as f64 * rest as f64 / all.max(1) as f64) as u64
    }

    /// How much of what is compacted are records without a value that may go now, bytes.
    pub fn outdated_bytes(&self, settled: &Settled) -> u64 {
        if self.left.deletions_end <= settled.delete_horizon {
            self.left.deletions_bytes
        } else {
            0
        }
    }

    /// Up to where no older record of any key has been in the log for `delete.retention.ms`. To be
    /// asked every now and then: what was compacted grows old from when it was first seen.
    pub fn clean_end(&mut self, settled: &Settled, now_ms: i64, policy: Policy) -> Offset {
        if self.cuts != settled.cuts || self.left.unread_bytes > 0 {
            self.since.clear();
            return Offset::ZERO;
        }
        // A clock that was ahead is no reason to wait for it.
        while self.since.pop_back_if(|(_, at_ms)| *at_ms > now_ms).is_some() {}
        let newest = self.since.back().copied();
        let step_ms = policy.delete_retention_ms / STEPS;
        if newest.is_none_or(|(end, at_ms)| end < self.until && at_ms.saturating_add(step_ms) <= now_ms) {
            self.since.push_back((self.until, now_ms));
        }
        let is_old = |at_ms: i64| at_ms.saturating_add(policy.delete_retention_ms) <= now_ms;
        // The oldest that counts stays, and those that do not yet.
        while self.since.get(1).is_some_and(|(_, at_ms)| is_old(*at_ms)) {
            self.since.pop_front();
        }
        let oldest = self.since.front().filter(|(_, at_ms)| is_old(*at_ms));
        oldest.map_or(Offset::ZERO, |(end, _)| *end)
    }

    /// Where a pass begins to note keys.
    pub fn from(&self, settled: &Settled) -> Offset {
        if self.cuts == settled.cuts {
            self.until.max(settled.log_start)
        } else {
            settled.log_start
        }
    }

    /// Takes note of a pass: the log is compacted up to [`Newest::until`], and that is on stable
    /// storage.
    pub fn done(&mut self, settled: &Settled, newest: &Newest, left: Left) {
        if self.cuts != settled.cuts {
            self.since.clear();
        }
        self.log_start = settled.log_start;
        self.until = newest.until;
        self.new_since_ms = self.young_since_ms.filter(|_| newest.until < settled.until);
        self.left = left;
        self.cuts = settled.cuts;
        self.is_cut_short = newest.is_full;
    }
}

/// Where the newest record of each key stands, as far as a pass has noted it.
#[derive(Debug)]
pub struct Newest {
    offsets: HashMap<KeyHash, Offset>,
    most_keys: usize,
    from: Offset,
    until: Offset,
    log_end: Offset,
    delete_horizon: Offset,
    is_full: bool,
}

/// A record, as far as compaction looks at it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record {
    pub offset: Offset,
    pub key: Option<KeyHash>,
    /// Whether it has no value: it deletes its key.
    pub is_deletion: bool,
}

impl Newest {
    /// An empty table for a log that stands so, with room for `most_keys` (at least 1). Records
    /// below `from` are passed over.
    pub fn new(settled: &Settled, from: Offset, most_keys: usize) -> Self {
        Self {
            offsets: HashMap::new(),
            most_keys,
            delete_horizon: settled.delete_horizon,
            from,
            until: from,
            log_end: settled.until,
            is_full: false,
        }
    }

    /// Takes the next record. Says whether there was room for its key: without, the pass goes up to
    /// that record, and no further.
    pub fn note(&mut self, key: Option<KeyHash>, offset: Offset) -> bool {
        if self.is_full {
            return false;
        }
        // The first batch may begin below.
        if offset < self.from {
            return true;
        }
        if let Some(key) = key {
            if self.offsets.len() >= self.most_keys && !self.offsets.contains_key(&key) {
                self.is_full = true;
                return false;
            }
            if mutant::is_on(Mutant::KeepOldestOfKey) {
                self.offsets.entry(key).or_insert(offset);
            } else {
                self.offsets.insert(key, offset);
            }
        }
        self.until = offset.next();
        true
    }

    /// Everything below `end` was noted: the end of a batch, which may have no record there.
    pub fn passed(&mut self, end: Offset) {
        if !self.is_full {
            self.until = self.until.max(end);
        }
    }

    /// Up to where the log is compacted by what is noted.
    pub fn until(&self) -> Offset {
        self.until
    }

    /// Whether a record stays: nothing newer of its key was noted, and it has a value that somebody
    /// may want, or a deletion to tell. One without a key always does, and so does the log's last.
    pub fn keeps(&self, record: Record) -> bool {
        let newest = record.key.and_then(|key| self.offsets.get(&key));
        if mutant::is_on(Mutant::KeepOldestOfKey) {
            return newest.is_none_or(|oldest| *oldest >= record.offset);
        }
        newest.is_none_or(|newest| *newest <= record.offset) && !self.is_outdated(record)
    }

    fn is_outdated(&self, record: Record) -> bool {
        let is_told_to_all = record.offset < self.delete_horizon || mutant::is_on(Mutant::DropDeletionsEarly);
        record.is_deletion && record.key.is_some() && is_told_to_all && !self.is_last(record)
    }

    /// Whether it was the last that is committed when the pass began.
    fn is_last(&self, record: Record) -> bool {
        record.offset.next() == self.log_end
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::UNKNOWN_APPEND_MS;

    use super::*;

    const KEYS: [Option<KeyHash>; 3] = [Some((0, 1)), Some((0, 2)), Some((0, 3))];

    fn share(dirty_ratio: f64) -> Policy {
        Policy {
            dirty_ratio,
            lag_ms: 0,
            most_lag_ms: None,
            delete_retention_ms: 1_600,
        }
    }

    fn settled(log_start: u64, until: u64, cuts: u64) -> Settled {
        Settled {
            log_start: Offset(log_start),
            until: Offset(until),
            delete_horizon: Offset::ZERO,
            cuts,
        }
    }

    fn anew(most_keys: usize) -> Newest {
        Newest::new(&settled(0, 0, 0), Offset::ZERO, most_keys)
    }

    fn with_value(key: Option<KeyHash>, offset: Offset) -> Record {
        Record {
            offset,
            key,
            is_deletion: false,
        }
    }

    /// What is known after the first pass over a log that stood so.
    fn cleaned(settled: &Settled, newest: &Newest, size_bytes: u64) -> Cleaned {
        let left = Left {
            size_bytes,
            ..Left::default()
        };
        let mut cleaned = Cleaned::default();
        cleaned.done(settled, newest, left);
        cleaned
    }

    /// Notes records of these keys from an offset on; gives which stay of all of them.
    fn kept(newest: &mut Newest, keys: &[Option<KeyHash>]) -> Vec<u64> {
        let records = || keys.iter().zip((0..).map(Offset));
        let _ = records().all(|(key, offset)| newest.note(*key, offset));
        records()
            .filter(|(key, offset)| newest.keeps(with_value(**key, *offset)))
            .map(|(_, offset)| offset.0)
            .collect()
    }

    #[test]
    fn the_newest_record_of_each_key_stays_and_every_one_without_a_key() {
        let [a, b, c] = KEYS;
        let mut newest = anew(10);
        assert_eq!(
            kept(&mut newest, &[a, b, a, None, c, b, None, a]),
            [3, 4, 5, 6, 7]
        );
        assert_eq!(newest.until(), Offset(8));
        newest.passed(Offset(12));
        assert_eq!(newest.until(), Offset(12), "the batch ends without a record");
    }

    #[test]
    fn with_too_little_room_a_pass_ends_early_and_still_gets_on() {
        let [a, b, c] = KEYS;
        let log = [a, b, a, b, c, a];
        let mut newest = anew(2);
        assert_eq!(kept(&mut newest, &log), [2, 3, 4, 5], "what is not noted stays");
        newest.passed(Offset(6));
        assert_eq!(newest.until(), Offset(4));

        let now = settled(0, 6, 0);
        let mut cleaned = cleaned(&now, &newest, 50);
        let asked = cleaned.asked(share(1.0), &now, None);
        let is_worth = asked.is_worth(&anew(2), 1, 100);
        assert!(
            cleaned.is_due(100, &now, asked) && is_worth,
            "there is more, however little it is"
        );
        let mut newest = Newest::new(&now, cleaned.from(&now), 2);
        assert_eq!(
            kept(&mut newest, &log),
            [1, 3, 4, 5],
            "the first pass took the others"
        );
        assert_eq!(newest.until(), Offset(6));
    }

    #[test]
    fn a_log_is_due_when_enough_of_it_is_new() {
        let mut newest = anew(10);
        newest.passed(Offset(100));
        let now = settled(0, 100, 0);
        let mut log = Cleaned::default();
        let is_due = |log: &Cleaned, size_bytes, ratio| log.is_due(size_bytes, &now, share(ratio));
        assert!(!is_due(&log, 0, 0.0), "there is nothing");
        assert!(is_due(&log, 10, 1.0), "all of it is new");
        log = cleaned(&now, &newest, 1000);
        assert!(!is_due(&log, 2000, 0.0), "what is new is not committed");
        let now = settled(0, 200, 0);
        let is_due = |log: &Cleaned, size_bytes, ratio| log.is_due(size_bytes, &now, share(ratio));
        assert!(!is_due(&log, 1000, 0.1), "hardly anything is new");
        assert!(!is_due(&log, 1999, 0.5));
        assert!(is_due(&log, 2000, 0.5));
        let now = settled(60, 200, 0);
        let is_due = |size_bytes| log.is_due(size_bytes, &now, share(0.5));
        assert!(!is_due(400), "retention took the rest");
        assert!(is_due(800), "and as much came again");
        let anew = settled(60, 200, 1);
        assert!(log.is_due(400, &anew, share(1.0)), "the log is another one");
    }

    #[test]
    fn a_log_is_due_however_little_is_new_once_it_has_been_for_too_long() {
        let mut newest = anew(10);
        newest.passed(Offset(100));
        let now = settled(0, 100, 0);
        let mut log = cleaned(&now, &newest, 1000);
        let policy = Policy {
            most_lag_ms: Some(60),
            ..share(0.5)
        };
        let is_due = |log: &mut Cleaned, until, now_ms| {
            let now = settled(0, until, 0);
            let asked = log.asked(policy, &now, now_ms);
            log.is_due(1001, &now, asked)
        };
        assert!(!is_due(&mut log, 100, Some(0)), "nothing is committed");
        assert!(!is_due(&mut log, 101, Some(50)) && !is_due(&mut log, 101, Some(109)));
        assert!(is_due(&mut log, 101, Some(110)));
        assert!(!is_due(&mut log, 101, None), "nobody knows the time");
        newest.passed(Offset(101));
        log.done(
            &now,
            &newest,
            Left {
                size_bytes: 1000,
                ..Left::default()
            },
        );
        assert!(!is_due(&mut log, 102, Some(111)), "that is new since now");

        // As soon as records may be compacted they must be.
        let policy = Policy { lag_ms: 60, ..policy };
        let now = settled(0, 200, 0);
        log.asked(policy, &now, Some(1_000));
        log.done(&now, &newest, Left::default());
        let is_late = |log: &mut Cleaned, now_ms| log.asked(policy, &now, Some(now_ms)).dirty_ratio <= 0.0;
        assert!(!is_late(&mut log, 1_005), "one pass does not follow the other");
        assert!(is_late(&mut log, 1_006));
    }

    #[test]
    fn a_deletion_goes_when_no_replica_needs_it_and_a_log_of_them_is_due_for_that() {
        let deletion = |offset| Record {
            is_deletion: true,
            ..with_value(KEYS[0], Offset(offset))
        };
        let mut now = settled(0, 10, 0);
        now.delete_horizon = Offset(5);
        let mut newest = Newest::new(&now, Offset::ZERO, 10);
        newest.passed(Offset(10));
        assert!(!newest.keeps(deletion(4)) && newest.keeps(deletion(5)));
        now.delete_horizon = Offset(10);
        let last = Newest::new(&now, Offset::ZERO, 10);
        assert!(
            !last.keeps(deletion(8)) && last.keeps(deletion(9)),
            "the log's last stays"
        );
        let mut left = Left::default();
        left.note(&last, deletion(9), 10);
        assert_eq!(left, Left::default(), "no pass is due for it");
        left.note(&last, deletion(8), 10);
        assert_eq!((left.deletions_bytes, left.deletions_end), (10, Offset(9)));
        now.delete_horizon = Offset(5);
        assert!(newest.keeps(with_value(KEYS[0], Offset(4))));
        let keyless = Record {
            key: None,
            ..deletion(4)
        };
        assert!(newest.keeps(keyless), "it deletes nothing");

        let mut log = Cleaned::default();
        let left = Left {
            size_bytes: 100,
            deletions_bytes: 60,
            deletions_end: Offset(8),
            unread_bytes: 0,
        };
        log.done(&now, &newest, left);
        assert!(!log.is_due(100, &now, share(0.5)), "some are still needed");
        now.delete_horizon = Offset(8);
        assert!(log.is_due(100, &now, share(0.5)) && !log.is_due(100, &now, share(0.7)));
    }

    #[test]
    fn what_was_compacted_grows_old_in_steps_and_from_anew_after_a_loss() {
        let mut now = settled(0, 100, 0);
        let (mut newest, mut log) = (anew(10), Cleaned::default());
        let clean_end = |log: &mut Cleaned, now: &Settled, at_ms| log.clean_end(now, at_ms, share(0.5)).0;
        newest.passed(Offset(10));
        log.done(&now, &newest, Left::default());
        assert_eq!(clean_end(&mut log, &now, 1_000), 0);
        newest.passed(Offset(20));
        log.done(&now, &newest, Left::default());
        // Seen a step after the first, and a pass in between is part of the next one.
        assert_eq!(clean_end(&mut log, &now, 1_099), 0);
        assert_eq!(clean_end(&mut log, &now, 1_100), 0);
        assert_eq!(clean_end(&mut log, &now, 2_599), 0);
        assert_eq!(clean_end(&mut log, &now, 2_600), 10);
        assert_eq!(clean_end(&mut log, &now, 2_700), 20);
        assert!(log.since.len() <= STEPS as usize + 2, "{:?}", log.since);
        now.cuts += 1;
        assert_eq!(clean_end(&mut log, &now, 9_000), 0);
        log.done(&now, &newest, Left::default());
        assert_eq!(clean_end(&mut log, &now, 9_000), 0);
        assert_eq!(clean_end(&mut log, &now, 10_600), 20);
        let unread = Left {
            unread_bytes: 1,
            ..Left::default()
        };
        log.done(&now, &newest, unread);
        assert_eq!(clean_end(&mut log, &now, 99_000), 0, "an old record may be in it");
    }

    #[test]
    fn a_log_is_not_read_for_what_may_not_be_compacted_yet() {
        let newest = anew(1);
        assert!(
            !share(0.0).is_worth(&newest, 0, 100),
            "all that is new is too young"
        );
        assert!(!share(0.5).is_worth(&newest, 49, 100));
        assert!(share(0.5).is_worth(&newest, 50, 100));
        let mut full = newest;
        let [a, b, _] = KEYS;
        assert!(full.note(a, Offset(0)) && !full.note(b, Offset(1)));
        assert!(
            share(0.5).is_worth(&full, 1, 100),
            "it gets on by a full table at a time"
        );
    }

    #[test]
    fn records_stay_as_long_as_they_are_to_and_longer_if_nobody_knows_the_time() {
        let policy = Policy {
            lag_ms: 1_000,
            ..share(0.5)
        };
        let moment = Moment {
            now_ms: 5_000,
            since_ms: 4_500,
        };
        let is_old = |append_ms, moment| policy.is_old(Some(append_ms), moment);
        assert!(is_old(4_000, Some(moment)) && !is_old(4_001, Some(moment)));
        assert!(
            !is_old(UNKNOWN_APPEND_MS, Some(moment)),
            "it counts as appended at 4,500"
        );
        assert!(!is_old(0, None));
        assert!(share(0.5).is_old(None, None));
    }

    #[test]
    fn what_was_cut_off_meanwhile_is_neither_clean_nor_replaced() {
        let mut newest = anew(10);
        newest.passed(Offset(100));
        let before = settled(10, 100, 1);
        let cleaned = cleaned(&before, &newest, 1000);
        assert_eq!(cleaned.from(&before), Offset(100));
        assert_eq!(cleaned.from(&settled(10, 100, 2)), Offset(10));
        assert_eq!(cleaned.from(&settled(200, 300, 1)), Offset(200));

        let batch = crate::log::tests::batch(50, 5, 1);
        assert!(settled(50, 120, 1).still_has(&before, &batch));
        assert!(!settled(51, 120, 1).still_has(&before, &batch), "it was trimmed");
        assert!(
            [50, 55]
                .iter()
                .all(|start| !settled(*start, 120, 1).starts_within(&before, &batch))
        );
        assert!(settled(51, 120, 1).starts_within(&before, &batch));
        let inside = settled(52, 120, 1);
        assert!(inside.still_has(&inside, &batch) && !inside.starts_within(&inside, &batch));
        assert!(
            !settled(10, 120, 2).still_has(&before, &batch),
            "it may be another one"
        );
    }
}
