//! Time-based retention scenarios.

use tidelog_sim::{Cluster, Scenario};

use crate::seconds;

/// Retention time of the topics in these scenarios, in seconds.
const KEPT: u64 = 6;

/// Builds a cluster with one topic on three of six brokers. None of the three is a metadata voter.
fn short_lived() -> Cluster {
    Scenario::of_brokers(6).topic(1, 3).keeping(seconds(KEPT)).build()
}

#[test]
pub(crate) fn an_idle_log_is_emptied_on_every_replica_and_goes_on() {
    let mut cluster = short_lived();
    let replicas: [_; 3] = cluster.replicas();
    cluster.produce("a").is_acknowledged();
    cluster.until(|now| replicas.iter().all(|replica| now.log_of(*replica).is_empty()));
    cluster.produce("b").is_acknowledged();
    assert_eq!(cluster.read_all(), ["b"]);
    cluster.ends_well();
}

/// The leader has nothing to send except the log start.
#[test]
pub(crate) fn a_replica_that_comes_back_to_an_idle_log_is_emptied_too() {
    let mut cluster = short_lived();
    let leader = cluster.leader();
    let replicas: [_; 3] = cluster.replicas();
    let follower = replicas.into_iter().find(|replica| *replica != leader);
    let follower = follower.expect("two of three follow");
    cluster.produce("a").is_acknowledged();
    cluster.until(|now| now.log_of(follower) == ["a"]);
    cluster.pass(seconds(1));
    cluster.kill(follower);
    cluster.until(|now| now.log_of(leader).is_empty());
    cluster.start(follower);
    cluster.until(|now| now.log_of(follower).is_empty() && now.is_in_sync(follower));
    cluster.ends_well();
}

#[test]
pub(crate) fn a_follower_that_does_not_hear_its_leader_deletes_nothing() {
    let mut cluster = short_lived();
    let leader = cluster.leader();
    let replicas: [_; 3] = cluster.replicas();
    let follower = replicas.into_iter().find(|replica| *replica != leader);
    let follower = follower.expect("two of three follow");
    cluster.produce("a").is_acknowledged();
    cluster.until(|now| now.log_of(follower) == ["a"]);
    cluster.pass(seconds(1));
    cluster.cut(leader, follower);
    cluster.throughout(seconds(3 * KEPT), |now| now.log_of(follower) == ["a"]);
    assert!(cluster.log_of(leader).is_empty());
    cluster.heal();
    cluster.until(|now| now.log_of(follower).is_empty());
    cluster.ends_well();
}

#[test]
pub(crate) fn what_is_not_committed_stays_however_old_it_is() {
    let mut cluster = short_lived();
    let leader = cluster.leader();
    cluster.produce("a").is_acknowledged();
    let replicas: [_; 3] = cluster.replicas();
    for follower in replicas.into_iter().filter(|replica| *replica != leader) {
        cluster.cut(leader, follower);
    }
    let waiting = ["b", "c", "d"];
    for name in waiting {
        cluster.produce(name);
    }
    cluster.until(|now| now.log_of(leader) == waiting);
    cluster.throughout(seconds(2 * KEPT), |now| now.log_of(leader) == waiting);
    cluster.heal();
    cluster.until(|now| now.log_of(leader).is_empty());
    cluster.ends_well();
}

/// Otherwise a topic whose replicas keep moving would never expire.
#[test]
pub(crate) fn a_log_that_is_copied_is_as_old_as_it_was() {
    let mut cluster = Scenario::of_brokers(6).topic(1, 3).keeping(seconds(60)).build();
    let leader = cluster.leader();
    let replicas: [_; 3] = cluster.replicas();
    let others: Vec<_> = replicas
        .into_iter()
        .filter(|replica| *replica != leader)
        .collect();
    cluster.produce("a").is_acknowledged();
    cluster.pass(seconds(50));
    for follower in &others {
        cluster.lose_disk(*follower);
        cluster.until(|now| now.is_in_sync(*follower) && now.log_of(*follower) == ["a"]);
    }
    cluster.kill(leader);
    cluster.until(|now| now.has_another_leader_than(leader));
    let heir = cluster.leader();
    cluster.within(seconds(20), |now| now.log_of(heir).is_empty());
    cluster.ends_well();
}
