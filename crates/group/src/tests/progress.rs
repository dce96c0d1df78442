//! A group's age, rate, risk and jumps, from round to round.

use std::collections::BTreeMap;
use std::ops::Range;

use tidelog_cluster::{Change, ClusterImage, FeatureLevel, MetadataIndex, TopicConfigs};
use tidelog_types::{RetentionRisk, SkipReason, TopicProgress};

use super::positions::DAY;
use super::*;
use crate::progress::{FirstRecord, Log, Logs, Report, Tracker};
use crate::starts::tests::reader;
use crate::starts::{Jump, Start};

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = DAY.as_millis() as i64;

/// A group with one member, and a leader whose partition 0 got one record a minute.
struct Rounds {
    bench: Bench,
    tracker: Tracker,
    image: ClusterImage,
    first_append_ms: i64,
    readable: Range<u64>,
}

impl Rounds {
    fn new(configs: &[(&str, &str)]) -> Self {
        let configs: BTreeMap<_, _> = configs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect();
        let configs = TopicConfigs::validated(configs, false, FeatureLevel::NEWEST).unwrap();
        let topic = Change::Topic {
            topic_id: topic_id(1),
            name: name("t1"),
            configs: configs.with_default_retention(),
            deletion: None,
            creator: None,
        };
        let mut image = ClusterImage::default();
        image.replay(
            MetadataIndex(1),
            &[Change::FeatureLevel(FeatureLevel::NEWEST), topic],
        );
        let bench = Bench::with_member();
        Self {
            first_append_ms: bench.now.wall_ms,
            bench,
            tracker: Tracker::default(),
            image,
            readable: 0..100,
        }
    }

    fn commit(&mut self, offset: u64) {
        self.bench.commit(Some((1, 1)), &[("t1", 0, offset)]);
    }

    fn run(&mut self, after_ms: i64) -> Report {
        self.bench.now.wall_ms += after_ms;
        let now_ms = self.bench.now.wall_ms;
        let log = |range: &Range<u64>| Log {
            readable: Offset(range.start)..Offset(range.end),
            size_bytes: Some(1000 * (range.end - range.start)),
        };
        let logs: Logs = [(p(1, 0), log(&self.readable)), (p(1, 1), log(&(0..0)))].into();
        let groups = self.bench.coordinator.positions_after(None, usize::MAX, now_ms);
        for position in self.tracker.undated(&groups, &logs, now_ms) {
            let record = FirstRecord::Record {
                appended_ms: self.first_append_ms + MINUTE_MS * position.1.0 as i64,
                timestamp_ms: None,
            };
            self.tracker.dated(position, record, &logs[&position.0]);
        }
        self.tracker.report(&groups, &logs, &self.image, now_ms)
    }

    fn progress(&mut self, after_ms: i64) -> TopicProgress {
        self.run(after_ms).groups.remove(0).remove(0).progress
    }
}

#[test]
fn member_that_repeats_its_commit_is_stuck_and_named() {
    let mut rounds = Rounds::new(&[]);
    assert!(
        !rounds.progress(60 * MINUTE_MS).is_stuck,
        "it may never want to commit"
    );
    rounds.commit(2);
    let moved_ms = rounds.bench.now.wall_ms;
    rounds.bench.now.wall_ms += 20 * MINUTE_MS;
    rounds.commit(2);
    rounds.tracker = Tracker::default();
    let progress = rounds.progress(0);
    let oldest = progress.oldest.unwrap();
    assert_eq!(
        (oldest.partition, oldest.member.as_deref()),
        (0, Some("member-1"))
    );
    assert_eq!(oldest.appended_ms, rounds.first_append_ms + 2 * MINUTE_MS);
    assert_eq!((progress.is_stuck, progress.moved_ms), (true, Some(moved_ms)));
    assert_eq!(progress.unknown_partitions, 1);
    rounds.bench.stop_member();
    assert!(!rounds.progress(20 * MINUTE_MS).is_stuck, "it rests");
}

#[test]
fn moving_group_is_stuck_only_while_its_age_does_not_fall() {
    for (records_per_minute, is_stuck) in [(1, true), (3, false)] {
        let mut rounds = Rounds::new(&[]);
        rounds.bench.now.wall_ms += 100 * MINUTE_MS;
        let mut progress = TopicProgress::default();
        for minute in 0..12 {
            rounds.commit(minute * records_per_minute);
            progress = rounds.progress(MINUTE_MS);
        }
        assert_eq!(progress.is_stuck, is_stuck);
        assert_eq!(progress.records_per_minute, Some(records_per_minute));
    }
}

#[test]
fn default_retention_is_held_and_then_unused() {
    let mut rounds = Rounds::new(&[]);
    rounds.commit(0);
    rounds.bench.stop_member();
    let until_ms = rounds.bench.now.wall_ms + 35 * DAY_MS;
    let risks = [6, 2, 28].map(|days| rounds.progress(days * DAY_MS).risk);
    assert_eq!(
        risks,
        [
            None,
            Some(RetentionRisk::Held { until_ms }),
            Some(RetentionRisk::Unused)
        ]
    );
}

#[test]
fn chosen_limits_warn_before_they_delete() {
    let mut rounds = Rounds::new(&[("retention.ms", "604800000")]);
    rounds.commit(0);
    let risks = [5, 1].map(|days| rounds.progress(days * DAY_MS).risk);
    assert_eq!(risks, [None, Some(RetentionRisk::NearLimit)]);

    let mut rounds = Rounds::new(&[("retention.bytes", "100000")]);
    for (offset, risk) in [(10, Some(RetentionRisk::NearLimit)), (30, None)] {
        rounds.commit(offset);
        assert_eq!(rounds.progress(0).risk, risk);
    }
}

#[test]
fn jump_counts_once_and_only_with_a_note_of_the_owner() {
    let mut rounds = Rounds::new(&[]);
    rounds.commit(10);
    rounds.run(0);
    rounds.readable = 50..100;
    rounds.commit(100);
    let note = |client_id| Start {
        partition: p(1, 0),
        reader: reader(client_id, "127.0.0.1"),
        offset: Offset(90),
        age: Duration::ZERO,
        jump: Some(Jump {
            from: Offset(15),
            log_start: Offset(50),
            reason: SkipReason::Trim,
        }),
        turn: None,
    };
    let passage = rounds.run(0).passages.remove(0);
    assert_eq!(passage.skips(&[note("other")]), []);
    let skips = [(SkipReason::Trim, 35), (SkipReason::ClientReset, 40)];
    let skips = skips.map(|(reason, count)| Observation::Jumped(name("t1"), reason, count));
    assert_eq!(passage.skips(&[note("test"), note("test")]), skips);
    assert_eq!(rounds.run(0).passages, []);
}

#[test]
fn deleted_topic_counts_its_last_known_lag() {
    let mut rounds = Rounds::new(&[]);
    rounds.commit(70);
    rounds.run(0);
    rounds.image = ClusterImage::default();
    rounds.bench.show(positions::level_7(&[]));
    let deletion = Observation::TopicDeleted(name("t1"), topic_id(1), 30);
    assert_eq!(rounds.run(0).observations, [(group_id(), deletion.clone())]);
    rounds.bench.observe(&[deletion]);
    assert_eq!(rounds.progress(0).skipped[SkipReason::TopicDeleted], 30);
}

#[test]
fn raised_offset_is_no_passage() {
    let mut rounds = Rounds::new(&[]);
    rounds.commit(10);
    rounds.run(0);
    rounds.readable = 50..100;
    rounds.tracker.note_raised(&group_id(), p(1, 0), Offset(50));
    rounds.run(0);
    rounds.commit(100);
    assert_eq!(rounds.run(0).passages, []);
}

#[test]
fn owner_of_an_empty_log_begins_there() {
    let mut rounds = Rounds::new(&[]);
    assert_eq!(rounds.run(0).observations, []);
    rounds.commit(10);
    let began = Observation::Began(p(1, 1), Offset(0));
    assert_eq!(rounds.run(0).observations, [(group_id(), began)]);
}

#[test]
fn deleted_topic_also_counts_what_was_trimmed_before() {
    let mut rounds = Rounds::new(&[]);
    rounds.commit(70);
    rounds.readable = 90..100;
    rounds.run(0);
    rounds.image = ClusterImage::default();
    rounds.bench.show(positions::level_7(&[]));
    let deletion = Observation::TopicDeleted(name("t1"), topic_id(1), 30);
    assert_eq!(rounds.run(0).observations, [(group_id(), deletion)]);
}
