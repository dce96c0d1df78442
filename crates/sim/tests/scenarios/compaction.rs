//! Log compaction scenarios.

use std::time::Duration;

use tidelog_sim::{Cluster, Scenario};

/// Number of distinct record keys in these scenarios.
const KEYS: usize = 12;

#[test]
pub(crate) fn replicas_keep_and_copy_latest_record_per_key() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).compacted().build();
    let replicas: [_; 3] = cluster.replicas();
    for number in 0..4 * KEYS {
        cluster.produce(&number.to_string()).is_acknowledged();
    }
    cluster.until(|now| replicas.iter().all(|replica| now.log_of(*replica).len() <= KEYS));
    let left = cluster.read_all();
    assert_eq!(left.last(), Some(&(4 * KEYS - 1).to_string()));
    let [_, follower, _] = replicas;
    cluster.lose_disk(follower);
    cluster.start(follower);
    cluster.until(|now| now.log_of(follower) == left && now.is_in_sync(follower));
    cluster.ends_well();
}

#[test]
pub(crate) fn key_deleted_while_replica_down_stays_deleted() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).compacted().build();
    let [leader, follower, away] = cluster.replicas();
    cluster.produce("a price").is_acknowledged();
    cluster.until(|now| now.log_of(away) == ["a price"]);
    cluster.kill(away);
    cluster.until(|now| !now.is_in_sync(away));
    cluster
        .delete_key_of("a price", "none any more")
        .is_acknowledged();
    cluster.produce("of another key").is_acknowledged();
    let has_tombstone = |now: &Cluster, broker| now.log_of(broker) == ["none any more", "of another key"];
    cluster.until(|now| has_tombstone(now, leader) && has_tombstone(now, follower));
    // The two running replicas keep the tombstone well past `delete.retention.ms`, because the
    // stopped replica has not received it yet.
    cluster.throughout(Duration::from_secs(10), |now| {
        has_tombstone(now, leader) && has_tombstone(now, follower)
    });
    cluster.start(away);
    cluster.until(|now| {
        [leader, follower, away]
            .iter()
            .all(|broker| now.log_of(*broker) == ["of another key"])
    });
    cluster.ends_well();
}

#[test]
pub(crate) fn replica_ending_inside_merged_batch_catches_up() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).compacted().build();
    let [leader, _, away] = cluster.replicas();
    for number in 0..3 {
        cluster.produce(&number.to_string()).is_acknowledged();
    }
    cluster.kill(away);
    cluster.until(|now| !now.is_in_sync(away));
    for number in 3..4 * KEYS {
        cluster.produce(&number.to_string()).is_acknowledged();
    }
    cluster.until(|now| now.log_of(leader).len() <= KEYS);
    cluster.start(away);
    cluster.until(|now| now.is_in_sync(away) && now.log_of(away) == now.log_of(leader));
    cluster.ends_well();
}
