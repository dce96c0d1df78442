//! Positions in partitions without a commit, topics that are created again, and counted skips.

use tidelog_types::{ErrorCode, LeaderEpoch, SkipReason};

use super::classic::{INITIAL_DELAY, again, new};
use super::*;
use crate::positions::Position::{self, At, New, Unknown};

pub(super) const DAY: Duration = Duration::from_hours(24);

/// Returns topics at feature level 7: each with its name, id and partition count.
pub(super) fn level_7(all: &[(&str, TopicId, u32)]) -> Topics {
    let topic =
        |&(own, id, partition_count): &(&str, TopicId, u32)| (name(own), Topic { id, partition_count });
    let mut topics = Topics::new(all.iter().map(topic));
    (topics.has_positions, topics.has_shares) = (true, true);
    topics
}

impl Bench {
    /// Returns a coordinator at feature level 7 with the topic t1, which has three partitions.
    pub(super) fn at_level_7(config: GroupConfig) -> Self {
        let mut bench = Self::with_config(&[], config);
        bench.now.wall_ms = 100 * DAY.as_millis() as i64;
        bench.show(level_7(&[("t1", topic_id(1), 3)]));
        bench
    }

    /// Also has a member that owns all partitions.
    pub(super) fn with_member() -> Self {
        let mut bench = Self::at_level_7(GroupConfig::default());
        bench.join(1, join(1));
        bench
    }

    pub(super) fn stop_member(&mut self) {
        self.run(Command::Leave {
            stream: StreamId(1),
            keep_instance: false,
        });
    }

    pub(super) fn observe(&mut self, observations: &[Observation]) {
        self.run(Command::Observe {
            request: RequestId(1),
            group: group_id(),
            observations: observations.to_vec(),
        });
    }

    pub(super) fn begin(&mut self, partition: u32, offset: u64) {
        self.observe(&[Observation::Began(p(1, partition), Offset(offset))]);
    }

    fn positions_in(&self, topic_id: TopicId) -> Vec<Position> {
        let group = group_id();
        let positions = self.coordinator.positions(&group, self.now.wall_ms);
        let partitions = (0..self.topics.partition_count(topic_id)).map(PartitionIndex);
        partitions
            .map(|partition| positions.of(TopicIdPartition { topic_id, partition }))
            .collect()
    }

    fn positions(&self, topic: u8) -> Vec<Position> {
        self.positions_in(topic_id(topic))
    }

    fn skipped(&self) -> Vec<(SkipReason, u64)> {
        let used = self.coordinator.committed().topic_use(&group_id(), &name("t1"));
        used.unwrap().skipped.counts().collect()
    }

    fn young_id(&self) -> TopicId {
        TopicId::created_at(self.now.wall_ms, [9; 10])
    }

    /// Has member 1 of a classic group assign partition 0 of t1 to itself.
    fn assign_by_name(&mut self, generation: i32) {
        self.sync(
            2,
            1,
            generation,
            &[(1, "\0\0\0\0\0\x01\0\x02t1\0\0\0\x01\0\0\0\0")],
        );
    }

    fn with_classic_member() -> Self {
        let mut bench = Self::at_level_7(GroupConfig::default());
        bench.classic(1, new(1));
        bench.pass(INITIAL_DELAY);
        bench.assign_by_name(1);
        bench.commit(Some((1, 1)), &[("t1", 0, 20)]);
        bench
    }
}

const fn at(offset: u64) -> Position {
    At(Offset(offset))
}

#[test]
fn beginnings_count_from_the_first_commit_and_survive_a_failover() {
    let mut bench = Bench::with_member();
    bench.begin(1, 40);
    bench.begin(1, 45);
    assert_eq!(bench.positions(1), [Unknown; 3]);
    assert_eq!(bench.coordinator.offsets(&group_id(), None, None).unwrap(), []);
    bench.fail_over();
    bench.commit(Some((1, 1)), &[("t1", 0, 7)]);
    assert_eq!(bench.positions(1), [at(7), at(45), Unknown]);
    for (partition, offset) in [(0, 3), (1, 50), (2, 60), (2, 55)] {
        bench.begin(partition, offset);
    }
    assert_eq!(
        bench.positions(1),
        [at(7), at(45), at(55)],
        "only a lower beginning replaces one"
    );
}

#[test]
fn group_that_never_commits_keeps_nothing_after_its_last_member() {
    let mut bench = Bench::with_member();
    bench.begin(0, 40);
    bench.stop_member();
    bench.begin(1, 40);
    let state = bench.coordinator.committed();
    assert_eq!(
        state.offsets(&group_id()).count() + state.topic_uses(&group_id()).count(),
        0
    );
    bench.pass(8 * DAY);
    assert_eq!(bench.coordinator.committed(), &State::default());
}

#[test]
fn stopped_group_lists_all_partitions_and_a_standalone_consumer_its_own() {
    let mut bench = Bench::with_member();
    bench.commit(Some((1, 1)), &[("t1", 0, 7)]);
    bench.stop_member();
    let uncommitted = |bench: &Bench| bench.coordinator.describe(&group_id(), 0).unwrap().uncommitted;
    assert_eq!(uncommitted(&bench), set(&[p(1, 1), p(1, 2)]));

    let mut bench = Bench::at_level_7(GroupConfig::default());
    bench.commit(None, &[("t1", 0, 7)]);
    assert_eq!(uncommitted(&bench), set(&[]));
    bench.show(level_7(&[("t1", topic_id(1), 4)]));
    assert_eq!(uncommitted(&bench), set(&[p(1, 3)]));
}

#[test]
fn added_partitions_and_a_later_topic_of_the_name_are_new() {
    let mut bench = Bench::with_member();
    bench.commit(Some((1, 1)), &[("t1", 0, 7)]);
    bench.stop_member();
    bench.show(level_7(&[("t1", topic_id(1), 4)]));
    assert_eq!(bench.positions(1), [at(7), Unknown, Unknown, New]);
    bench.show(level_7(&[]));
    bench.pass(400 * DAY);
    bench.fail_over();
    bench.show(level_7(&[("t1", topic_id(2), 2)]));
    assert_eq!(bench.positions(2), [New, New]);
}

#[test]
fn snapshot_has_the_uses_of_topics() {
    let mut bench = Bench::with_classic_member();
    bench.begin(1, 5);
    let (records, _) = bench.coordinator.latest().copy(None, usize::MAX);
    let mut replayed = State::default();
    records.iter().rev().for_each(|record| replayed.replay(record));
    assert_eq!(replayed.topic_uses(&group_id()).count(), 1);
    assert_eq!(&replayed, bench.coordinator.latest());
}

#[test]
fn group_that_never_commits_reads_a_new_topic_whole_only_at_first() {
    let mut bench = Bench::with_member();
    let id = bench.young_id();
    bench.show(level_7(&[("t1", id, 1)]));
    assert_eq!(bench.positions_in(id), [New]);
    bench.now.wall_ms += limits::YOUNG_MS as i64;
    assert_eq!(bench.positions_in(id), [Unknown]);
}

#[test]
fn committing_group_reads_a_young_topic_of_its_pattern_whole() {
    for (commits, is_young, expected) in [(true, true, New), (true, false, Unknown), (false, true, Unknown)] {
        let mut bench = Bench::at_level_7(GroupConfig::default());
        let subscription =
            Subscription::new(BTreeSet::new(), Some("t.".to_owned()), AssignorName::Uniform).unwrap();
        bench.join(
            1,
            Join {
                subscription,
                ..join(1)
            },
        );
        if commits {
            bench.commit(Some((1, 1)), &[("t1", 0, 7)]);
        }
        let id = if is_young { bench.young_id() } else { topic_id(2) };
        bench.show(level_7(&[("t1", topic_id(1), 3), ("t2", id, 1)]));
        assert_eq!(bench.positions_in(id), [expected], "{commits} {is_young}");
    }
}

#[test]
fn group_reads_a_topic_that_was_created_during_its_rest_whole() {
    let mut bench = Bench::with_member();
    bench.commit(Some((1, 1)), &[("t1", 0, 7)]);
    bench.stop_member();
    bench.pass(DAY);
    let id = bench.young_id();
    bench.show(level_7(&[("t1", topic_id(1), 3), ("t2", id, 1)]));
    bench.pass(DAY);
    let subscription =
        Subscription::new(BTreeSet::new(), Some("t.".to_owned()), AssignorName::Uniform).unwrap();
    bench.join(
        2,
        Join {
            subscription,
            ..join(2)
        },
    );
    assert_eq!(bench.positions_in(id), [New]);
}

#[test]
fn upgrade_takes_the_names_from_existing_offsets() {
    let mut bench = Bench::new(&[1]);
    bench.commit(None, &[("t1", 0, 7)]);
    assert!(
        !bench
            .log
            .iter()
            .any(|(record, _)| matches!(record, Record::Topic { .. }))
    );
    bench.show(level_7(&[("t1", topic_id(1), 1)]));
    bench.show(level_7(&[("t1", topic_id(2), 1)]));
    assert_eq!(bench.positions(2), [New]);
}

#[test]
fn classic_group_rebalances_for_a_new_topic_and_drops_stale_commits() {
    let mut bench = Bench::with_classic_member();
    bench.fail_over();
    bench.show(level_7(&[("t1", topic_id(2), 1)]));
    assert_eq!(bench.beat(1, 1), Some(ErrorCode::RebalanceInProgress));
    assert_eq!(refusal(&bench.commit(Some((1, 1)), &[("t1", 0, 20)])), None);
    bench.classic(1, again(1));
    bench.assign_by_name(2);
    assert_eq!(bench.beat(1, 2), Some(ErrorCode::UnknownMemberId));
    bench.classic(1, new(1));
    bench.pass(INITIAL_DELAY);
    bench.assign_by_name(4);
    assert_eq!((bench.positions(2), bench.beat(1, 4)), (vec![New], None));
    bench.commit(Some((1, 4)), &[("t1", 0, 4)]);
    assert_eq!(bench.positions(2), [at(4)]);
}

#[test]
fn classic_members_rejoin_when_a_round_asks_for_it() {
    let mut bench = Bench::with_classic_member();
    assert_eq!(bench.beat(1, 1), None);
    bench.observe(&[Observation::Restart(p(1, 0), Offset::ZERO)]);
    assert_eq!(bench.beat(1, 1), Some(ErrorCode::RebalanceInProgress));
}

#[test]
fn member_loses_its_positions_also_if_the_topic_is_replaced_during_a_rebalance() {
    let mut bench = Bench::with_classic_member();
    bench.classic(1, again(1));
    bench.show(level_7(&[("t1", topic_id(2), 1)]));
    bench.assign_by_name(2);
    assert_eq!(bench.beat(1, 2), Some(ErrorCode::UnknownMemberId));
}

#[test]
fn assignment_of_a_deleted_topic_does_not_pass_to_the_next() {
    let mut bench = Bench::with_classic_member();
    bench.show(level_7(&[]));
    bench.classic(1, again(1));
    bench.assign_by_name(2);
    bench.show(level_7(&[("t1", topic_id(2), 1)]));
    assert_eq!(bench.beat(1, 2), Some(ErrorCode::RebalanceInProgress));
}

#[test]
fn transaction_with_a_stale_offset_must_abort() {
    let mut bench = Bench::with_classic_member();
    bench.show(level_7(&[("t1", topic_id(2), 1)]));
    let effects = bench.run(Command::CommitPending {
        request: RequestId(1),
        group: group_id(),
        member: Some((member_id(1), MemberEpoch(1))),
        instance_id: None,
        offsets: vec![to_commit("t1", None, 0, 20)],
        permit: OffsetPermit {
            producer: tidelog_types::ProducerId(1),
            number: tidelog_types::TransactionNumber(1),
            run: 0,
        },
    });
    assert_eq!(refusal(&effects), Some(ErrorCode::IllegalGeneration));
}

#[test]
fn commit_with_an_epoch_of_the_old_topic_is_dropped_at_first() {
    let mut bench = Bench::at_level_7(GroupConfig::default());
    bench.commit(None, &[("t1", 0, 20)]);
    let id = bench.young_id();
    let mut topics = level_7(&[("t1", id, 1)]);
    topics.first_epochs.insert(id, LeaderEpoch(2));
    bench.show(topics);
    let commit = |bench: &mut Bench, epoch, offset| {
        let leader_epoch = Some(LeaderEpoch(epoch));
        bench.commit_all(
            None,
            vec![OffsetToCommit {
                leader_epoch,
                ..to_commit("t1", None, 0, offset)
            }],
        );
        bench.positions_in(id)[0]
    };
    assert_eq!(
        [commit(&mut bench, 0, 20), commit(&mut bench, 2, 3)],
        [New, at(3)]
    );
    bench.now.wall_ms += limits::YOUNG_MS as i64;
    assert_eq!(
        commit(&mut bench, 0, 5),
        at(5),
        "this client sends 0 for no epoch"
    );
}

#[test]
fn deleting_the_last_offset_of_a_topic_forgets_it() {
    let mut bench = Bench::at_level_7(GroupConfig::default());
    bench.commit(None, &[("t1", 0, 7)]);
    bench.show(level_7(&[("t1", topic_id(2), 1)]));
    bench.run(Command::DeleteOffsets {
        request: RequestId(1),
        group: group_id(),
        partitions: vec![(name("t1"), PartitionIndex(0))],
    });
    assert_eq!(bench.positions(2), [Unknown]);
}

#[test]
fn raised_offset_counts_its_gap_once() {
    let mut bench = Bench::with_member();
    bench.commit(Some((1, 1)), &[("t1", 0, 7), ("t1", 1, 70)]);
    let starts = [0, 1, 2].map(|index| Observation::LogStart(p(1, index), Offset(50), SkipReason::NoRoom));
    bench.observe(&starts);
    bench.fail_over();
    bench.observe(&starts);
    assert_eq!(bench.positions(1), [at(50), at(70), Unknown]);
    assert_eq!(bench.skipped(), [(SkipReason::NoRoom, 43)]);
}

#[test]
fn only_a_reset_forwards_counts() {
    let mut bench = Bench::at_level_7(GroupConfig::default());
    for (partition, offset) in [(0, 100), (0, 30), (0, 42), (1, 500)] {
        bench.run(Command::Reset {
            request: RequestId(1),
            group: group_id(),
            offsets: vec![to_commit("t1", None, partition, offset)],
        });
    }
    assert_eq!(bench.skipped(), [(SkipReason::Reset, 12)]);
}

#[test]
fn deleted_topic_counts_once_and_its_restore_undoes_that() {
    let mut bench = Bench::at_level_7(GroupConfig::default());
    bench.commit(None, &[("t1", 0, 7)]);
    bench.show(level_7(&[]).with_deleted([(topic_id(1), 3)]));
    for _ in 0..2 {
        bench.observe(&[Observation::TopicDeleted(name("t1"), topic_id(1), 30)]);
    }
    assert_eq!(bench.skipped(), [(SkipReason::TopicDeleted, 30)]);
    bench.show(level_7(&[("t1", topic_id(1), 3)]));
    assert_eq!(bench.skipped(), []);
}

#[test]
fn throwaway_groups_give_way_oldest_first_and_only_when_room_is_short() {
    let mut bench = Bench::at_level_7(GroupConfig {
        max_bytes: 2_000 * 4_000,
        ..GroupConfig::default()
    });
    let commit = |bench: &mut Bench, number: u32| {
        refusal(&bench.run(Command::Commit {
            request: RequestId(1),
            group: format!("g{number}").parse().unwrap(),
            member: None,
            instance_id: None,
            offsets: vec![to_commit("t1", None, 0, 1)],
        }))
    };
    let exists = |bench: &Bench, number: u32| {
        let group = format!("g{number}").parse().unwrap();
        bench.coordinator.committed().group(&group).is_some()
    };
    commit(&mut bench, 0);
    bench.pass(1000 * DAY);
    assert!(exists(&bench, 0));
    for number in 1..10_000 {
        assert_eq!(commit(&mut bench, number), None, "group {number}");
        if number % 100 == 0 {
            bench.pass(DAY);
        }
    }
    assert!(!exists(&bench, 0) && (8_800..10_000).all(|number| exists(&bench, number)));
    assert_eq!(bench.coordinator.take_evicted()[0].as_str(), "g0");
}

#[test]
fn eviction_takes_only_whole_unused_groups_and_names_them() {
    // This one group takes over four fifths of the room, even without its offsets.
    let mut bench = Bench::at_level_7(GroupConfig {
        max_bytes: 4_400,
        ..GroupConfig::default()
    });
    bench.commit(None, &[("t1", 0, 7), ("t1", 1, 8)]);
    for _ in 0..2 {
        bench.pass(4 * DAY);
        bench.commit(None, &[("t1", 0, 9)]);
    }
    assert_eq!(bench.positions(1), [at(9), at(8), Unknown], "one is quiet");
    bench.show(level_7(&[("t1", topic_id(2), 1)]));
    bench.pass(DAY);
    assert_eq!(bench.positions(2), [New], "it has no offset left");
    assert_eq!(bench.coordinator.take_evicted(), []);
    bench.pass(7 * DAY);
    assert_eq!(bench.coordinator.committed(), &State::default());
    assert_eq!(bench.coordinator.take_evicted(), [group_id()]);
}
