//! Moves of the partition that brokers 1, 2 and 3 hold at first.

use super::*;
use crate::command::AddPartitions;
use crate::counts::PartitionCounts;
use crate::moves::copies;

impl Log {
    pub(super) fn with_topic(factor: u32, configs: &[(&str, &str)]) -> Self {
        let mut log = Self::with_brokers(5);
        log.apply(Command::CreateTopic(topic("t", 1, factor, configs)))
            .unwrap();
        log
    }

    /// Returns the refusal, if there is one. An empty list cancels the move.
    pub(super) fn move_to(&mut self, brokers: &[u32]) -> Option<Refusal> {
        let target = (!brokers.is_empty()).then(|| ids(brokers));
        match self.apply(Command::MovePartitions([(partition(), target)].into())) {
            Ok(CommandOutput::PartitionsMoved { mut refused }) => refused.remove(&partition()),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn set_isr(&mut self, isr: &[u32]) {
        let leader = self.partition().leader.unwrap().get();
        self.apply(Command::AlterPartition(self.alter(leader, isr)))
            .unwrap();
    }

    fn removed(&self) -> Vec<u32> {
        let removed = self.partition().removed.iter();
        removed.map(|removed| removed.broker.get()).collect()
    }
}

#[test]
fn r13_move_ends_when_new_replica_is_in_sync() {
    let mut log = Log::with_topic(3, &[]);
    assert_eq!(log.move_to(&[4, 2, 3]), None);
    let moving = log.partition().clone();
    assert_eq!((&moving.replicas, moving.factor()), (&ids(&[4, 2, 3, 1]), 3));
    assert_eq!(PartitionCounts::of(&log.image).under_replicated, 0);
    assert_eq!(copies(&log.image, id(4)), [partition()]);
    assert_eq!((log.move_to(&[4, 2, 3]), log.partition()), (None, &moving));
    log.set_isr(&[1, 2, 3, 4]);
    let moved = log.partition();
    assert_eq!(
        (&moved.replicas, &moved.isr),
        (&ids(&[4, 2, 3]), &ids(&[4, 2, 3]))
    );
    assert_eq!((moved.leader, moved.leader_epoch), (Some(id(4)), LeaderEpoch(1)));
    assert_eq!((&moved.reassignment, log.removed()), (&None, vec![1]));
}

#[test]
fn r13_move_neither_waits_for_sick_broker_nor_lowers_safety() {
    let mut log = Log::with_topic(3, &[]);
    log.fence(3);
    log.move_to(&[1, 3, 4]);
    log.set_isr(&[1, 2, 4]);
    assert_eq!((&log.partition().isr, log.removed()), (&ids(&[1, 4]), vec![2]));

    let mut log = Log::with_topic(3, &[]);
    log.fence(3);
    log.move_to(&[1, 3]);
    assert!(log.partition().reassignment.is_some() && log.removed().is_empty());
}

#[test]
fn r13_minimum_changes_only_at_the_end() {
    let mut log = Log::with_topic(1, &[]);
    log.move_to(&[1, 2, 3]);
    log.set_isr(&[1, 2]);
    assert_eq!(log.partition().effective_min_insync_replicas(), 1);
    log.set_isr(&[1, 2, 3]);
    assert_eq!(log.partition().effective_min_insync_replicas(), 2);
    assert_eq!(log.partition().leader_epoch, LeaderEpoch(0));
}

#[test]
fn r13_newer_move_removes_copies_but_keeps_members() {
    let mut log = Log::with_topic(3, &[]);
    log.move_to(&[1, 4, 5]);
    log.set_isr(&[1, 4]);
    assert_eq!(log.move_to(&[]), None);
    assert_eq!(
        (&log.partition().replicas, log.removed()),
        (&ids(&[1, 2, 3, 4]), vec![5])
    );
    log.set_isr(&[1, 2, 4]);
    assert_eq!(
        (&log.partition().replicas, log.removed()),
        (&ids(&[1, 2, 3]), vec![5, 4])
    );
    assert_eq!(
        log.move_to(&[]).unwrap().code,
        ErrorCode::NoReassignmentInProgress
    );
}

#[test]
fn r13_unclean_election_passes_over_copies() {
    let mut log = Log::with_topic(1, &[("unclean.leader.election.enable", "true")]);
    log.move_to(&[2]);
    log.fence(1);
    assert_eq!(log.partition().leader, None);
    assert!(copies(&log.image, id(2)).is_empty());
    assert!(log.move_to(&[3]).unwrap().message.contains("start broker 1"));
}

#[test]
fn r14_broker_gets_partition_back_only_after_deleting_it() {
    let mut log = Log::with_topic(3, &[]);
    let before = log.image.index;
    log.move_to(&[1, 2]);
    for (through, refusal) in [
        (before, Some(ErrorCode::ReassignmentInProgress)),
        (log.image.index, None),
    ] {
        let broker = id(3);
        log.apply(Command::ForgetRemoved { broker, through }).unwrap();
        assert_eq!(log.move_to(&[1, 2, 3]).map(|refusal| refusal.code), refusal);
    }
}

#[test]
fn impossible_target_is_refused_with_its_reason() {
    let mut log = Log::with_topic(3, &[("min.insync.replicas", "2")]);
    log.fence(5);
    let cases: [(&[u32], &str); 4] = [
        (&[1, 2, 2], "broker 2 is named twice"),
        (&[1, 2, 9], "has no broker 9"),
        (&[1, 2, 5], "broker 5 is down"),
        (&[1], "needs more than 1 replica"),
    ];
    for (target, reason) in cases {
        let refusal = log.move_to(target).unwrap();
        assert!(refusal.message.contains(reason), "{refusal:?}");
        assert_eq!(refusal.code, ErrorCode::InvalidReplicaAssignment);
    }
    assert_eq!(log.code(Command::SetMoveRate(Some(0))), ErrorCode::InvalidConfig);
    log.image.feature_level = FeatureLevel(3);
    assert_eq!(
        log.code(Command::SetMoveRate(None)),
        ErrorCode::UnsupportedVersion
    );
}

#[test]
fn new_partitions_can_be_placed_by_hand() {
    let mut log = Log::with_brokers(3);
    let placed = |lists: &[&[u32]]| lists.iter().map(|list| ids(list)).collect();
    let create = |lists| {
        Command::CreateTopic(CreateTopic {
            partitions: None,
            replication_factor: None,
            replicas: placed(lists),
            ..topic("t", 0, 0, &[])
        })
    };
    let add = |lists| {
        Command::AddPartitions(AddPartitions {
            topic_id: topic_id(1),
            replicas: placed(lists),
            expected: 2,
            total: 3,
            now_ms: 1,
        })
    };
    assert_eq!(
        log.code(create(&[&[1, 2], &[3]])),
        ErrorCode::InvalidReplicaAssignment
    );
    assert_eq!(log.code(create(&[&[4]])), ErrorCode::InvalidReplicaAssignment);
    log.apply(create(&[&[3, 1], &[3, 2]])).unwrap();
    assert_eq!(log.code(add(&[&[1]])), ErrorCode::InvalidReplicaAssignment);
    assert_eq!(
        log.code(add(&[&[1, 2], &[2, 1]])),
        ErrorCode::InvalidReplicaAssignment
    );
    log.apply(add(&[&[2, 1]])).unwrap();
    let partitions = log.image.topic(topic_id(1)).unwrap().partitions.iter();
    let replicas: Vec<_> = partitions.map(|known| known.replicas.clone()).collect();
    assert_eq!(replicas, placed(&[&[3, 1], &[3, 2], &[2, 1]]));
}
