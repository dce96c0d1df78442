//! The changes that the mark of a sick broker makes.

use std::time::Duration;

use tidelog_types::sickness::{Sickness, Stage, Symptom};

use super::*;
use crate::command::MarkSick;
use crate::session::DeletionLease;

fn mark(log: &mut Log, broker: u32, stage: Option<Stage>) -> bool {
    let sickness = stage.map(|stage| Sickness {
        symptom: Symptom::Link,
        stage,
        since_ms: 1,
    });
    let broker = log.incarnation(broker);
    log.apply(Command::MarkSick(MarkSick { broker, sickness }))
        .is_ok()
}

fn roles(log: &Log) -> (u32, Vec<BrokerId>) {
    (log.partition().leader.unwrap().get(), log.partition().isr.clone())
}

#[test]
fn r28_stage_and_minimum_decide_what_a_broker_gives_up_also_in_new_topics() {
    let cases: [(_, _, _, _, &[u32]); 4] = [
        ("2", 3, Stage::Mild, 1, &[1, 2]),
        ("2", 1, Stage::Mild, 1, &[1, 2, 3]),
        ("2", 1, Stage::Severe, 2, &[2, 3]),
        ("3", 1, Stage::Severe, 2, &[1, 2, 3]),
    ];
    for (minimum, broker, stage, leader, isr) in cases {
        let [mut old, mut new] = [3, 3].map(Log::with_brokers);
        old.topic(&[("min.insync.replicas", minimum)]);
        assert!(mark(&mut old, broker, Some(stage)) && mark(&mut new, broker, Some(stage)));
        new.topic(&[("min.insync.replicas", minimum)]);
        assert_eq!(roles(&old), (leader, ids(isr)));
        assert_eq!(roles(&new), roles(&old));
    }
}

#[test]
fn r28_sick_broker_returns_when_it_is_needed() {
    let mut log = Log::with_brokers(3);
    log.topic(&[("min.insync.replicas", "2")]);
    assert!(mark(&mut log, 1, Some(Stage::Severe)));
    log.apply(Command::AlterPartition(log.alter(2, &[1, 2, 3])))
        .unwrap();
    assert_eq!(roles(&log), (2, ids(&[2, 3])));
    log.fence(2);
    log.apply(Command::AlterPartition(log.alter(3, &[1, 3]))).unwrap();
    assert_eq!(roles(&log), (3, ids(&[1, 3])));
}

#[test]
fn r27_only_one_active_broker_is_marked() {
    let (mut log, mild) = (Log::with_brokers(3), Some(Stage::Mild));
    assert!(mark(&mut log, 1, mild) && !mark(&mut log, 2, mild));
    assert!(mark(&mut log, 1, None) && mark(&mut log, 2, mild));
    log.fence(2);
    assert!(!mark(&mut log, 2, mild) && mark(&mut log, 3, mild));
}

#[test]
fn q12_deposed_leader_deletes_nothing_on_old_or_new_metadata() {
    let mut log = Log::with_brokers(3);
    log.topic(&[]);
    let (old, epoch) = (log.image.clone(), log.partition().leader_epoch);
    let allows = |reported: &ClusterImage, own: &ClusterImage| {
        let lease = DeletionLease {
            until: Duration::from_secs(1),
            metadata_index: reported.index,
        };
        lease.allows(Duration::ZERO, own, partition(), epoch)
    };
    assert!(allows(&old, &old));
    assert!(mark(&mut log, 1, Some(Stage::Severe)));
    assert!(!allows(&log.image, &old));
    assert!(!allows(&old, &log.image));
}
