//! Session timeouts, topic changes and offset expiry.

use std::assert_matches;

use tidelog_types::ErrorCode;

use super::*;
use crate::Departure;

const DAY: Duration = Duration::from_hours(24);

fn departures(bench: &mut Bench) -> Vec<Option<Departure>> {
    let changes = bench.coordinator.take_membership_changes();
    changes.into_iter().map(|change| change.departure).collect()
}

#[test]
fn member_is_removed_after_session_timeout() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    bench.join(2, join(2));
    bench.revoked(1, 2, &[p(1, 0)]);
    bench.pass(Duration::from_secs(30));
    bench.heartbeat(2, 2);
    assert_eq!(bench.pass(Duration::from_millis(14_999)), []);
    let effects = bench.pass(Duration::from_millis(1));
    assert_eq!(refusal(&effects), Some(ErrorCode::UnknownMemberId));
    assert_eq!(effects[1..], [assign(2, 3, 3, &[p(1, 0), p(1, 1)])]);
    assert_eq!(departures(&mut bench), [None, None, Some(Departure::Silent)]);
}

#[test]
fn member_missing_revocation_deadline_is_removed() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    bench.join(2, join(2));
    for _ in 0..2 {
        bench.pass(Duration::from_secs(29));
        bench.heartbeat(1, 1);
        bench.heartbeat(2, 2);
    }
    let effects = bench.pass(Duration::from_secs(3));
    assert_matches!(&effects[0], Effect::End { stream: StreamId(1), error: Some(e) } if e.message.contains("max.poll"));
    assert_eq!(effects[1..], [assign(2, 2, 3, &[p(1, 0), p(1, 1)])]);
    let (stream, keep_instance) = (StreamId(2), false);
    bench.run(Command::Leave {
        stream,
        keep_instance,
    });
    assert_eq!(
        departures(&mut bench)[2..],
        [Some(Departure::Slow), Some(Departure::Requested)]
    );
}

#[test]
fn unwritten_removal_is_retried() {
    let mut bench = Bench::new(&[1]);
    bench.join(1, join(1));
    bench.now.monotonic += Duration::from_secs(46);
    let command = bench.coordinator.due(bench.now).unwrap();
    bench.coordinator.postpone(&command, bench.now);
    assert!(bench.coordinator.due(bench.now).is_none());
    assert_eq!(
        bench.coordinator.next_deadline(),
        bench.now.monotonic + limits::RETRY_AFTER
    );
    assert_eq!(bench.pass(limits::RETRY_AFTER).len(), 1);
}

#[test]
fn new_coordinator_grants_fresh_sessions() {
    let mut bench = Bench::new(&[1]);
    bench.join(1, join(1));
    bench.now.monotonic += Duration::from_secs(100);
    bench.fail_over();
    bench.pass(Duration::from_secs(44));
    assert_eq!(
        bench
            .coordinator
            .latest()
            .group(&group_id())
            .unwrap()
            .member_count(),
        1
    );
    bench.pass(Duration::from_secs(2));
    assert_eq!(
        bench
            .coordinator
            .latest()
            .group(&group_id())
            .unwrap()
            .member_count(),
        0
    );
}

#[test]
fn new_topics_and_partitions_are_picked_up() {
    let mut bench = Bench::new(&[1]);
    let pattern = Subscription::new(BTreeSet::new(), Some("t.".to_owned()), AssignorName::Uniform).unwrap();
    bench.join(
        1,
        Join {
            subscription: pattern,
            ..join(1)
        },
    );
    assert_eq!(bench.set_topics(&[2]), [assign(1, 2, 2, &[p(1, 0), p(1, 1)])]);
    assert_eq!(
        bench.set_topics(&[2, 1]),
        [assign(1, 3, 3, &[p(1, 0), p(1, 1), p(2, 0)])]
    );
    assert_eq!(bench.set_topics(&[2, 1]), [], "nothing changed, nothing is told");
}

#[test]
fn a_deleted_topic_takes_its_offsets_with_it() {
    let mut bench = Bench::new(&[1, 1]);
    bench.commit(None, &[("t1", 0, 3), ("t2", 0, 4)]);
    bench.set_topics(&[1]);
    assert_eq!(
        (bench.committed(p(1, 0)), bench.committed(p(2, 0))),
        (Some(3), None)
    );
}

/// After a topic is deleted, the reassignment is one atomic decision. The offsets are deleted in a
/// second decision, which may be split across batches.
#[test]
fn topic_deletion_reassigns_and_deletes_offsets_separately() {
    let mut bench = Bench::new(&[1, 1]);
    let both = Subscription::new([name("t1"), name("t2")].into(), None, AssignorName::Uniform).unwrap();
    bench.join(
        1,
        Join {
            subscription: both,
            ..join(1)
        },
    );
    bench.commit(Some((1, 1)), &[("t1", 0, 3), ("t2", 0, 4)]);
    bench.topics = topics(&[1]);
    bench.coordinator.set_topics(Arc::clone(&bench.topics));
    bench.is_busy = true;

    let command = bench.coordinator.due(bench.now).unwrap();
    let members = bench.coordinator.decide(&command, bench.now);
    assert!(!members.is_splittable);
    let is_offset = |record: &Record| matches!(record, Record::Offset { .. });
    assert!(!members.records.is_empty() && !members.records.iter().any(is_offset));
    bench.run(command);

    let command = bench.coordinator.due(bench.now).expect("the group is still due");
    let offsets = bench.coordinator.decide(&command, bench.now);
    assert!(offsets.is_splittable);
    let gone = Record::Offset {
        group: group_id(),
        partition: p(2, 0),
        value: None,
    };
    assert_eq!((offsets.records, offsets.effects), (vec![gone], vec![]));
    bench.run(command);
    assert!(bench.coordinator.due(bench.now).is_none());
}

#[test]
fn only_offset_and_group_deletions_are_splittable() {
    let mut bench = with_a_week_of_retention(&[1]);
    bench.join(1, join(1));
    let is_splittable = |bench: &Bench, command| {
        let decision = bench.coordinator.decide(&command, bench.now);
        assert!(!decision.records.is_empty());
        decision.is_splittable
    };
    let join = Command::Join {
        stream: StreamId(2),
        join: Box::new(join(2)),
    };
    assert!(!is_splittable(&bench, join));
    let expire = Command::Expire {
        group: group_id(),
        members: vec![member_id(1)],
    };
    assert!(!is_splittable(&bench, expire));
    let commit = Command::Commit {
        request: RequestId(1),
        group: group_id(),
        member: Some((member_id(1), MemberEpoch(1))),
        instance_id: None,
        offsets: vec![to_commit("t1", None, 0, 3)],
    };
    assert!(!is_splittable(&bench, commit));

    bench.commit(Some((1, 1)), &[("t1", 0, 3)]);
    bench.pass(Duration::from_secs(46));
    let delete = Command::Delete {
        request: RequestId(2),
        group: group_id(),
    };
    assert!(is_splittable(&bench, delete));
    let forget = Command::DeleteOffsets {
        request: RequestId(2),
        group: group_id(),
        partitions: vec![(name("t1"), PartitionIndex(0))],
    };
    assert!(is_splittable(&bench, forget));
    bench.now.wall_ms += 8 * DAY.as_millis() as i64;
    let expire_offsets = Command::ExpireOffsets { group: group_id() };
    assert!(is_splittable(&bench, expire_offsets));
}

pub(super) fn with_a_week_of_retention(counts: &[u32]) -> Bench {
    let config = GroupConfig {
        offsets_retention: Some(7 * DAY),
        ..GroupConfig::default()
    };
    Bench::with_config(counts, config)
}

#[test]
fn set_retention_counts_from_when_the_group_became_empty() {
    let mut bench = with_a_week_of_retention(&[1]);
    bench.join(1, join(1));
    bench.commit(Some((1, 1)), &[("t1", 0, 3)]);
    for _ in 0..(10 * 24 * 60 * 2) {
        bench.now.monotonic += Duration::from_secs(30);
        bench.now.wall_ms += 30_000;
        bench.heartbeat(1, 1);
    }
    assert_eq!(bench.pass(Duration::ZERO), []);
    assert_eq!(
        bench.committed(p(1, 0)),
        Some(3),
        "a group with members keeps its offsets"
    );
    bench.run(Command::Leave {
        stream: StreamId(1),
        keep_instance: false,
    });
    bench.pass(DAY * 6);
    bench.fail_over();
    bench.pass(Duration::from_secs(24 * 3600 - 1));
    assert_eq!(
        bench.committed(p(1, 0)),
        Some(3),
        "the moment is persisted: another coordinator counts on"
    );
    bench.pass(Duration::from_secs(601));
    assert_eq!(bench.coordinator.committed(), &State::default());
}

#[test]
fn set_retention_counts_from_a_standalone_commit() {
    let mut bench = with_a_week_of_retention(&[2]);
    bench.commit(None, &[("t1", 0, 3)]);
    bench.pass(DAY * 6);
    bench.commit(None, &[("t1", 1, 3)]);
    bench.pass(DAY * 2);
    assert_eq!(
        (bench.committed(p(1, 0)), bench.committed(p(1, 1))),
        (None, Some(3))
    );
}

#[test]
fn deleted_topic_keeps_offsets_until_purged() {
    let mut bench = Bench::new(&[2]);
    bench.commit(None, &[("t1", 1, 7)]);
    let deleted = || Topics::default().with_deleted([(topic_id(1), 2)]);
    bench.show(deleted());
    bench.fail_over();
    bench.run_due();
    assert_eq!(bench.committed(p(1, 1)), Some(7));
    let offsets = bench.coordinator.offsets(&group_id(), None, None).unwrap();
    assert_eq!(offsets, [], "there is no topic to speak of");
    for index in [0, 1] {
        let refused = bench.coordinator.offsets(&group_id(), None, Some(&[p(1, index)]));
        assert_eq!(refused.unwrap_err().code, ErrorCode::UnknownTopicId);
    }
    let offsets = bench.coordinator.offsets(&group_id(), None, Some(&[p(2, 0)]));
    assert_eq!(offsets.unwrap(), [], "of an unknown topic nothing is committed");
    let refused = bench.commit_all(None, vec![to_commit("t1", Some(1), 1, 8)]);
    assert_eq!(refusal(&refused), Some(ErrorCode::UnknownTopicId));
    bench.set_topics(&[2]);
    assert_eq!(
        bench.coordinator.offsets(&group_id(), None, None).unwrap().len(),
        1
    );
    bench.show(deleted());
    bench.show(Topics::default());
    assert_eq!(bench.committed(p(1, 1)), None, "it was purged");
}

#[test]
fn below_level_7_partitions_newer_than_the_group_are_new() {
    let mut bench = Bench::new(&[2]);
    bench.join(1, join(1));
    let created_ms = bench.now.wall_ms;
    let grown = |added_ms| {
        let topic = Topic {
            id: topic_id(1),
            partition_count: 4,
        };
        let added = [(p(1, 2), added_ms), (p(1, 3), added_ms)];
        Topics::new([(name("t1"), topic)]).with_added(added)
    };
    bench.show(grown(created_ms + 1));
    let (asked, group) = ([p(1, 0), p(1, 2), p(1, 3)], group_id());
    let newer = |bench: &Bench| {
        let positions = bench.coordinator.positions(&group, 0);
        let new = asked
            .iter()
            .filter(|id| positions.of(**id) == crate::positions::Position::New);
        new.copied().collect::<BTreeSet<_>>()
    };
    assert_eq!(newer(&bench), set(&[p(1, 2), p(1, 3)]));
    let epoch = bench.coordinator.latest().group(&group_id()).unwrap();
    let epoch = epoch.member_epoch(&member_id(1)).0;
    bench.commit(Some((1, epoch)), &[("t1", 2, 5)]);
    assert_eq!(newer(&bench), set(&[p(1, 3)]), "it goes on where it committed");
    // The partition was added shortly before the group was created. It still counts as newer,
    // because the group's consumers may discover it only after records were produced.
    bench.show(grown(created_ms - limits::NEW_PARTITION_MARGIN_MS + 1));
    assert_eq!(newer(&bench), set(&[p(1, 3)]));
    bench.show(grown(created_ms - limits::NEW_PARTITION_MARGIN_MS));
    assert_eq!(newer(&bench), set(&[]));
}
