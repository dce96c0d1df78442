//! Topic deletion while brokers stop and start.

use tidelog_sim::Scenario;

use crate::seconds;

#[test]
pub(crate) fn restored_topic_keeps_records_after_full_restart() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.produce("a").is_acknowledged();
    cluster.commit(1);
    cluster.delete_topic();
    for broker in cluster.brokers() {
        cluster.kill(broker);
        cluster.start(broker);
        cluster.until(|now| !now.is_fenced(broker));
        cluster.pass(seconds(1));
    }
    cluster.restore_topic();
    assert_eq!(cluster.read_all(), ["a"]);
    assert_eq!(cluster.committed(), Some(1));
    cluster.produce("b").is_acknowledged();
    assert_eq!(cluster.read_all(), ["a", "b"]);
    cluster.ends_well();
}

/// All three replicas had acknowledged the records before one lost its disk, so the other two still
/// have them.
#[test]
pub(crate) fn topic_is_restored_after_disk_loss() {
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
    cluster.produce("a").is_acknowledged();
    let leader = cluster.leader();
    cluster.delete_topic();
    cluster.lose_disk(leader);
    cluster.until(|now| !now.is_fenced(leader));
    cluster.restore_topic();
    assert_eq!(cluster.read_all(), ["a"]);
    cluster.until(|now| now.is_in_sync(leader));
    assert_eq!(cluster.log_of(leader), ["a"]);
    cluster.ends_well();
}

#[test]
pub(crate) fn returning_broker_removes_purged_topic() {
    let mut cluster = Scenario::of_brokers(4).topic(1, 4).topic(1, 4).build();
    let away = cluster.replicas::<4>()[3];
    let purged = cluster.last_topic();
    cluster.until(|now| now.holds(away, purged));
    cluster.kill(away);
    cluster.purge_last_topic();
    cluster.until(|now| {
        let others = now.brokers().into_iter().filter(|broker| *broker != away);
        others.into_iter().all(|broker| !now.holds(broker, purged))
    });
    cluster.pass(seconds(10));
    assert!(cluster.holds(away, purged) && cluster.lists_purged_topics());
    cluster.start(away);
    cluster.until(|now| !now.holds(away, purged));
    cluster.until(|now| !now.lists_purged_topics());
    cluster.ends_well();
}
