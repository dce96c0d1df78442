//! Founding a cluster from surviving directories.

use tidelog_types::{EpochEntry, LeaderEpoch, Offset, PartitionLog};

use super::*;
use crate::census;
use crate::lineage::LogRemains;
use crate::recovery::{Loss, Survivors, recover};

impl Log {
    fn recover(&mut self, founder: u32, others: &[u32]) -> Vec<Loss> {
        let survivors = Survivors {
            founder: id(founder),
            others: ids(others).into_iter().collect(),
        };
        let cluster = ClusterId::from_slice(&[7; 16]).unwrap();
        let recovery = recover(&self.image, &ids(&[1, 2, 3]), &survivors, cluster);
        self.image = recovery.image;
        recovery.losses.into_iter().map(|(_, loss)| loss).collect()
    }

    fn begin_census(&mut self, founder: u32, others: &[u32]) {
        self.recover(founder, others);
        let survivors = Survivors {
            founder: id(founder),
            others: ids(others).into_iter().collect(),
        };
        census::begin(&mut self.image, &survivors, 9);
    }

    fn report(&mut self, broker: u32, logs: &[(TopicIdPartition, LogRemains)]) {
        let directory = registration(broker, 1).directory;
        for report in census::reports(id(broker), directory, logs.iter().copied().collect()) {
            self.apply(Command::ReportLogs(report)).unwrap();
        }
    }

    /// Reports a log with these epochs and their starts, of which 5 records are known as committed.
    fn report_copy(&mut self, broker: u32, epochs: &[(u32, u64)], end: u64) {
        let epochs = epochs.iter().map(|&(epoch, start)| EpochEntry {
            epoch: LeaderEpoch(epoch),
            start_offset: Offset(start),
        });
        let log = PartitionLog {
            log_end: Offset(end),
            high_watermark: Offset(5),
            epochs: epochs.collect(),
            ..PartitionLog::default()
        };
        self.report(
            broker,
            &[(
                partition(),
                census::remains(&self.image, id(broker), partition(), &log),
            )],
        );
    }

    fn extensions(&self, broker: u32) -> Vec<u64> {
        let all = census::extensions(&self.image, id(broker), registration(broker, 1).directory);
        all.values().map(|gap| gap.start_offset.0).collect()
    }
}

#[test]
fn r19_only_a_complete_survivor_leads_and_no_number_returns() {
    let mut log = Log::with_topic(3, &[]);
    log.set_isr(&[1, 2]);
    let (before, old) = (log.image.clone(), log.partition().clone());
    assert_eq!(log.recover(3, &[2]), []);
    assert!(log.image.cluster_id != before.cluster_id && log.image.unfenced() == 0);
    assert!(log.image.next_producer_id.0.0 > before.next_producer_id.0.0 + 1_000_000);
    assert_eq!(log.image.voters, Some(ids(&[1, 2, 3]).into_iter().collect()));
    log.start(3, 1);
    log.start(1, 2);
    assert_eq!(log.partition().leader, None);
    log.start(2, 1);
    assert_eq!(log.partition().leader, Some(id(2)));
    assert!(log.partition().leader_epoch.0 > old.leader_epoch.0 + 1000);
    assert!(log.image.broker(id(2)).unwrap().epoch.0 > before.index.0 + 1_000_000);
}

#[test]
fn r19_deleted_topic_can_still_be_restored() {
    let mut log = Log::with_topic(3, &[]);
    let topic_id = log.image.topics().next().unwrap().id;
    log.apply(Command::DeleteTopic(DeleteTopic {
        topic_id,
        now_ms: 0,
        at_once: false,
    }))
    .unwrap();
    assert_eq!(log.recover(4, &[]), [Loss::Everything]);
    let kept = &log.image.deleted_topic(topic_id).unwrap().partitions[0];
    assert_eq!(kept.isr, [id(4)]);
}

#[test]
fn r19_partition_without_a_complete_survivor_is_named() {
    for (founder, loss) in [(3, Loss::Behind(id(3))), (4, Loss::Everything)] {
        let mut log = Log::with_topic(3, &[]);
        log.set_isr(&[1, 2]);
        assert_eq!(log.recover(founder, &[]), [loss]);
        log.start(1, 2);
        assert_eq!(log.partition().leader, None);
        log.start(founder, 1);
        assert_eq!(log.partition().leader, Some(id(founder)));
        assert_eq!(log.partition().factor(), 3);
    }
}

const READ_TO_70: LogRemains = LogRemains {
    longest: None,
    next: Offset(70),
};

#[test]
fn r19_longest_copy_leads_from_the_furthest_position() {
    let mut log = Log::with_topic(3, &[("unclean.leader.election.enable", "true")]);
    log.image.feature_level = level::FOURTH;
    log.begin_census(1, &[2, 3]);
    log.report_copy(2, &[(0, 0)], 52);
    log.report_copy(1, &[(0, 0)], 19);
    assert!(log.image.lineage.unfinished().is_some() && log.extensions(2).is_empty());
    log.report(3, &[(partition(), READ_TO_70)]);
    assert_eq!((log.extensions(1), log.extensions(2)), (vec![], vec![70]));
    log.start(1, 1);
    assert_eq!(log.partition().leader, None);
    log.start(2, 1);
    log.report_copy(1, &[(0, 0)], 99);
    assert_eq!((log.partition().leader, log.extensions(2)), (Some(id(2)), vec![]));
    log.fence(2);
    assert_eq!(log.partition().leader, Some(id(1)), "unclean elections are back");
}

#[test]
fn r19_later_epoch_wins_unless_its_leader_was_deposed() {
    for (epoch, winner) in [(1, 3), (3, 2)] {
        let mut log = Log::with_topic(3, &[("min.insync.replicas", "1")]);
        log.fence(1);
        log.fence(2);
        assert_eq!(log.partition().leader_epoch, LeaderEpoch(2));
        log.begin_census(3, &[2]);
        log.report_copy(3, &[(0, 0)], 100);
        log.report_copy(2, &[(0, 0), (epoch, 90)], 95);
        assert_eq!(log.partition().elr, [id(winner)]);
    }
}

#[test]
fn r19_partitions_moved_or_added_between_backups_are_kept() {
    let mut log = Log::with_topic(3, &[]);
    log.start(4, 1);
    log.begin_census(2, &[4]);
    let added = TopicIdPartition {
        partition: PartitionIndex(2),
        ..partition()
    };
    log.report(2, &[(added, READ_TO_70)]);
    log.report_copy(4, &[(0, 0)], 52);
    assert_eq!(log.extensions(2), [70]);
    log.start(4, 1);
    let moved = log.partition();
    assert_eq!((moved.leader, &moved.replicas), (Some(id(4)), &ids(&[4, 2, 3])));
    assert!(moved.has_removed(id(1)));
}

#[test]
fn r19_second_recovery_no_longer_waits_for_a_missing_survivor() {
    let mut log = Log::with_topic(3, &[]);
    log.begin_census(1, &[2]);
    log.report_copy(1, &[(0, 0)], 19);
    log.begin_census(1, &[]);
    log.report_copy(1, &[(0, 0)], 19);
    log.start(1, 1);
    assert_eq!(
        (log.partition().leader, log.image.lineage.0.len()),
        (Some(id(1)), 1)
    );
}

#[test]
fn broker_whose_old_directory_is_needed_gets_no_new_only_copy() {
    for has_lost_a_partition in [false, true] {
        let mut log = Log::with_brokers(3);
        let factor = if has_lost_a_partition { 1 } else { 3 };
        log.apply(Command::CreateTopic(topic("t", 3, factor, &[])))
            .unwrap();
        log.fence(3);
        log.start(3, 2);
        let new = CreateTopic {
            topic_id: topic_id(2),
            ..topic("u", 6, 1, &[])
        };
        log.apply(Command::CreateTopic(new)).unwrap();
        let placed = &log.image.topic(topic_id(2)).unwrap().partitions;
        assert_eq!(
            placed.iter().all(|one| one.replicas != [id(3)]),
            has_lost_a_partition
        );
    }
}
