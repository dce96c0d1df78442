use std::ops::Range;
use std::sync::Arc;

use tidelog_cluster::ClusterImage;
use tidelog_group::TopicUse;
use tidelog_group::progress::{FirstRecord, Log, PartitionPosition, Tracker};
use tidelog_types::{Offset, PartitionIndex, SkipCounts, SkipReason, TopicId, TopicIdPartition};

use super::*;

const NOW_MS: i64 = 1_000_000;

fn id(index: usize) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
        partition: PartitionIndex(index as u32),
    }
}

fn group(name: &str, members: usize, positions: &[Position]) -> GroupPositions {
    let mut skipped = SkipCounts::default();
    skipped.add(SkipReason::NoRoom, 7);
    let partitions = positions
        .iter()
        .enumerate()
        .map(|(index, position)| PartitionPosition {
            id: id(index),
            position: *position,
            moved_ms: Some(5_000),
            owner: None,
        });
    let topic = TopicPositions {
        name: "orders".parse().unwrap(),
        id: id(0).topic_id,
        used: Arc::new(TopicUse {
            topic_id: id(0).topic_id,
            older_partitions: 1,
            is_subscribed: true,
            has_committed: true,
            used_ms: 0,
            skipped,
            lost_ms: None,
            deleted: None,
        }),
        committed_ms: None,
        partitions: partitions.collect(),
    };
    GroupPositions {
        group: name.parse().unwrap(),
        members,
        has_committed: true,
        topics: vec![topic],
    }
}

/// Every waiting record is 90 s old.
fn stats(groups: Vec<GroupPositions>, logs: &[Range<u64>]) -> GroupStats {
    let log = |(index, range): (usize, &Range<u64>)| {
        let (readable, size_bytes) = (Offset(range.start)..Offset(range.end), None);
        (id(index), Log { readable, size_bytes })
    };
    let (logs, mut tracker): (Logs, _) = (logs.iter().enumerate().map(log).collect(), Tracker::default());
    for position in tracker.undated(&groups, &logs, NOW_MS) {
        let record = FirstRecord::Record {
            appended_ms: NOW_MS - 90_000,
            timestamp_ms: None,
        };
        tracker.dated(position, record, &logs[&position.0]);
    }
    let report = tracker.report(&groups, &logs, &ClusterImage::default(), NOW_MS);
    GroupStats::new(groups, report.groups, logs, NOW_MS)
}

fn text(positions: &[Position], logs: &[Range<u64>]) -> String {
    stats(vec![group("billing", 2, positions)], logs).expose(Detail::Partitions)
}

fn value(text: &str, name: &str, more_labels: &str) -> Option<u64> {
    let series =
        format!("tidelog_consumergroup_{name}{{consumergroup=\"billing\",topic=\"orders\"{more_labels}}} ");
    text.lines()
        .find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

const fn at(offset: u64) -> Position {
    Position::At(Offset(offset))
}

#[test]
fn figures_are_per_topic_and_detailed_per_partition() {
    let stats = stats(vec![group("billing", 2, &[at(40), at(70)])], &[0..100, 0..70]);
    let text = stats.expose(Detail::Topics);
    assert!(
        text.contains("tidelog_consumergroup_members{consumergroup=\"billing\"} 2"),
        "{text}"
    );
    assert!(!text.contains("partition=\""), "{text}");
    let names = [
        "lag_sum",
        "oldest_record_age_seconds",
        "last_progress_timestamp_seconds",
    ];
    assert_eq!(names.map(|name| value(&text, name, "")), [60, 90, 5].map(Some));
    assert_eq!(
        value(&text, "skipped_records_total", ",reason=\"no_room\""),
        Some(7)
    );
    let text = stats.expose(Detail::Partitions);
    assert_eq!(value(&text, "lag", ",partition=\"0\""), Some(60));
    assert_eq!(value(&text, "current_offset", ",partition=\"1\""), Some(70));
    let end = "tidelog_topic_partition_current_offset{topic=\"orders\",partition=\"0\"} 100";
    assert!(text.contains(end), "{text}");
}

#[test]
fn deleted_unread_records_count_as_lost_not_lag() {
    for (position, start, lag, lost) in [
        (at(40), 40, 60, 0),
        (at(40), 45, 55, 5),
        (at(40), 100, 0, 60),
        (Position::New, 45, 55, 45),
        (Position::LogStart, 45, 55, 0),
    ] {
        let text = text(&[position], std::slice::from_ref(&(start..100)));
        let figures = ["lag_sum", "lost_records"].map(|name| value(&text, name, ""));
        assert_eq!(figures, [lag, lost].map(Some), "{position:?} from {start}");
    }
}

#[test]
fn offset_beyond_the_end_is_counted_and_hides_no_lag() {
    let text = text(&[at(40), at(70)], &[0..100, 5..65]);
    let figures = ["lag_sum", "offsets_beyond_end"].map(|name| value(&text, name, ""));
    assert_eq!(figures, [Some(120), Some(1)]);
}

#[test]
fn partition_without_a_position_has_a_lag_but_no_offset() {
    let text = text(&[Position::Unknown, at(0)], &[0..100, 0..0]);
    let figures = ["lag", "current_offset"].map(|name| value(&text, name, ",partition=\"0\""));
    assert_eq!(figures, [Some(100), None]);
}

#[test]
fn unknown_lag_and_age_never_show_as_zero() {
    let text = text(&[at(100), at(70)], std::slice::from_ref(&(0..100)));
    let names = ["lag_sum", "oldest_record_age_seconds", "lag_unknown_partitions"];
    assert_eq!(names.map(|name| value(&text, name, "")), [None, None, Some(1)]);
}

#[test]
fn groups_without_members_are_left_out_first() {
    let half = vec![at(0); MAX_PARTITIONS / 2];
    let groups = [("a", 0), ("b", 1), ("c", 1)].map(|(name, members)| group(name, members, &half));
    let stats = stats(groups.into(), &[]);
    assert_eq!(
        stats.exposed,
        ["b", "c"].map(|name| name.parse::<GroupId>().unwrap())
    );
    assert_eq!(stats.left_out, half.len());
    assert_eq!(
        stats.topics_of(&"a".parse().unwrap()).count(),
        1,
        "it is still described"
    );
}
