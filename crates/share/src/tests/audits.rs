//! Records that the log loses while they wait (W12).

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::{Change, FeatureLevel, MetadataIndex, TopicConfigs};
use tidelog_types::Offset;

use super::rig::{Rig, place};
use crate::dispatch::Coverage;
use crate::scan::DELIVER_AT_HEADER;
use crate::{Command, Limits};

/// Returns an ordered queue on a compacted topic. It has `delayed` records with a key each, and
/// then one that is due, with the key of the last of them.
fn with_delayed(delayed: u64, limits: Limits) -> Rig {
    let mut settings = QueueSettings::default();
    settings.ranking.orders_by_key = true;
    let mut rig = Rig::with_limits(settings, limits, 0);
    let (mut image, set) = (
        rig.metadata.clone(),
        [("cleanup.policy".into(), "compact".into())].into(),
    );
    let compacted = Change::Topic {
        topic_id: place().partition.topic_id,
        name: "orders".parse().unwrap(),
        configs: TopicConfigs::default()
            .altered(&set, &[], FeatureLevel::NEWEST)
            .unwrap(),
        deletion: None,
        creator: None,
    };
    Arc::make_mut(&mut image).replay(MetadataIndex(11), &[compacted]);
    rig.follow(image);
    let later = (DELIVER_AT_HEADER, (rig.now.wall_ms + 3_600_000).to_string());
    rig.headers = (0..delayed).map(|offset| (offset, later.clone())).collect();
    rig.keys = (0..=delayed)
        .map(|offset| (offset, offset.min(delayed - 1).to_string()))
        .collect();
    rig.publish(delayed + 1);
    rig
}

/// Answers the running audit with a read that covers `offsets` and finds no record. Returns the
/// offsets that it asked for.
fn find_nothing(rig: &mut Rig, offsets: std::ops::Range<u64>) -> Vec<Offset> {
    let (job, asked) = rig.audit.take().expect("an audit");
    let coverage = Coverage {
        log_start: Offset(offsets.start),
        until: Offset(offsets.end),
        is_full: false,
    };
    let result = Some(coverage.audit(asked.clone(), &[]));
    rig.submit(Command::EndAudit {
        place: place(),
        job,
        result,
    });
    asked
}

#[test]
fn key_goes_on_once_its_delayed_record_is_compacted_or_trimmed() {
    for (read, lost) in [(0..501, 1), (500..501, 500)] {
        let mut rig = with_delayed(500, Limits::default());
        // The first audit began before the scans had reached the key.
        find_nothing(&mut rig, 0..0);
        rig.pass(Duration::from_secs(3));
        assert_eq!(find_nothing(&mut rig, 0..499), [Offset(499)]);
        assert_eq!(
            rig.receive(1, 9).records(),
            [],
            "the read did not cover the record"
        );
        assert_eq!(rig.audit, None);
        rig.pass(Duration::from_secs(3));
        find_nothing(&mut rig, read);
        assert_eq!(rig.receive(1, 9).records(), [(500, 1)]);
        assert_eq!(rig.report().totals.drops.deleted(), lost);
    }
}

#[test]
fn list_that_is_full_of_compacted_records_takes_new_ones() {
    let mut rig = with_delayed(
        300,
        Limits {
            list_entries: 300,
            ..Limits::default()
        },
    );
    assert_eq!(rig.counts(), [0, 0, 300, 0]);
    while rig.audit.is_some() {
        assert!(find_nothing(&mut rig, 0..301).len() <= 200);
    }
    assert_eq!(rig.counts(), [1, 0, 0, 0]);
}

#[test]
fn backlog_without_workers_notices_a_trim_within_a_minute() {
    let mut rig = Rig::new(QueueSettings::default(), 200);
    rig.pass(Duration::from_mins(1));
    find_nothing(&mut rig, 150..150);
    assert_eq!((rig.counts()[0], rig.report().totals.drops.deleted()), (50, 150));
    rig.pass(Duration::from_secs(59));
    assert_eq!(rig.audit, None);
}
