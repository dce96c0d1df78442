//! Founding a cluster from surviving directories.

use super::*;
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
