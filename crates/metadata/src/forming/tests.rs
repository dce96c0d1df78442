//! Tests of the decisions that follow from the voters' hello responses.

use std::assert_matches;

use tidelog_types::DirectoryId;

use super::*;
use crate::config::RaftConfig;

fn id(broker: u32) -> BrokerId {
    BrokerId::new(broker).unwrap()
}

fn node(broker: u32, disk: u8) -> u64 {
    RaftNodeId::new(id(broker), DirectoryId::from_slice(&[disk; 16]).unwrap()).0
}

fn config(broker: u32) -> MetadataConfig {
    MetadataConfig {
        broker: id(broker),
        directory: DirectoryId::from_slice(&[broker as u8; 16]).unwrap(),
        cluster: None,
        path: std::path::PathBuf::new(),
        voters: (1..=3)
            .map(|broker| (id(broker), format!("b{broker}:1")))
            .collect(),
        peer_address: format!("b{broker}:1"),
        raft: RaftConfig::default(),
    }
}

fn pristine(broker: u32) -> (BrokerId, HelloResult) {
    let hello = pb::HelloResponse {
        node_id: node(broker, broker as u8),
        pristine: true,
        ..Default::default()
    };
    (id(broker), HelloResult::Hello(hello))
}

fn formed(broker: u32, members: &[u64], leader: u32) -> (BrokerId, HelloResult) {
    let hello = pb::HelloResponse {
        node_id: node(broker, broker as u8),
        member_node_ids: members.to_vec(),
        voter_node_ids: members
            .iter()
            .copied()
            .filter(|node| RaftNodeId(*node).broker() <= Some(id(3)))
            .collect(),
        leader,
        ..Default::default()
    };
    (id(broker), HelloResult::Hello(hello))
}

#[test]
fn r19_survivor_forms_no_cluster_with_empty_brokers() {
    let waits = |step| matches!(step, Step::Wait(what) if what.contains("recovered cluster"));
    let survivor = MetadataConfig {
        cluster: tidelog_types::ClusterId::from_slice(&[7; 16]),
        ..config(1)
    };
    assert!(waits(decide(&survivor, &[pristine(2), pristine(3)].into())));
    let mut other = pristine(2);
    if let HelloResult::Hello(hello) = &mut other.1 {
        hello.cluster_id = vec![7; 16].into();
    }
    assert!(waits(decide(&config(1), &[other, pristine(3)].into())));
}

#[test]
fn m30_lowest_id_forms_cluster_if_all_pristine() {
    let all = [pristine(2), pristine(3)].into();
    let Step::Initialize(nodes) = decide(&config(1), &all) else {
        panic!("all are pristine")
    };
    assert_eq!(
        nodes.into_keys().collect::<Vec<_>>(),
        [node(1, 1), node(2, 2), node(3, 3)]
    );
    assert_matches!(
        decide(&config(2), &[pristine(1), pristine(3)].into()),
        Step::Wait(_)
    );
    assert_matches!(
        decide(&config(1), &[pristine(2), (id(3), HelloResult::Nothing)].into()),
        Step::Wait(_)
    );
    // This node has voted but knows no members yet, so it is not pristine.
    let voted = (
        id(3),
        HelloResult::Hello(pb::HelloResponse {
            node_id: node(3, 3),
            ..Default::default()
        }),
    );
    assert_matches!(decide(&config(1), &[pristine(2), voted].into()), Step::Wait(_));
    // A voter's address points to a different broker.
    let stranger = (id(3), pristine(2).1);
    assert_matches!(decide(&config(1), &[pristine(2), stranger].into()), Step::Wait(_));
}

#[test]
fn m30_wiped_voter_rejoins_if_majority_is_up() {
    let members = [node(1, 77), node(2, 2), node(3, 3)];
    let whole = [formed(2, &members, 3), formed(3, &members, 3)].into();
    assert_eq!(decide(&config(1), &whole), Step::Join { leader: id(3) });
    // The wiped broker was the leader, and the others may still report it as such.
    let led = [formed(2, &members, 1), formed(3, &members, 1)].into();
    assert_matches!(decide(&config(1), &led), Step::Blocked(_));
    // During an unfinished membership change, one broker has two voting nodes. Two of three brokers
    // are still a majority.
    let joint = [node(1, 76), node(1, 77), node(2, 2), node(3, 3)];
    let joint = [formed(2, &joint, 3), formed(3, &joint, 3)].into();
    assert_eq!(decide(&config(1), &joint), Step::Join { leader: id(3) });
}

#[test]
fn m30_wiped_voter_waits_without_known_majority() {
    let members = [node(1, 77), node(2, 2), node(3, 3)];
    let emptied = [node(1, 77), node(2, 78), node(3, 3)];
    let cases: [(HelloResults, &str); 2] = [
        (
            [formed(3, &members, 3), (id(2), HelloResult::Nothing)].into(),
            "broker 2 is not responding",
        ),
        (
            [formed(3, &emptied, 3), pristine(2)].into(),
            "broker 2 has a new data directory",
        ),
    ];
    for (answers, expected) in cases {
        let Step::Blocked(what) = decide(&config(1), &answers) else {
            panic!("one of three is no majority")
        };
        assert!(what.contains(expected), "{what}");
        assert!(what.contains("broker 1 (this broker)"), "{what}");
        assert!(what.contains("restore their old directories"), "{what}");
    }
}

#[test]
fn m30_replaced_directory_is_refused() {
    let members = [node(1, 77), node(2, 2), node(3, 3)];
    let knows = |broker, index| {
        let (id, result) = formed(broker, &members, 3);
        let HelloResult::Hello(hello) = result else {
            unreachable!()
        };
        let membership_index = index;
        (
            id,
            HelloResult::Hello(pb::HelloResponse {
                membership_index,
                ..hello
            }),
        )
    };
    let Step::Refuse(error) = decide_for_member(&config(1), 5, &[knows(2, 9), knows(3, 9)].into()) else {
        panic!("another directory took its place")
    };
    assert!(
        error.to_string().contains("replaced by a newer directory"),
        "{error}"
    );
    // A single voter's report is not enough, because its membership change may be uncommitted. A
    // membership older than this node's own proves nothing either.
    assert_matches!(
        decide_for_member(
            &config(1),
            5,
            &[knows(2, 9), (id(3), HelloResult::Nothing)].into()
        ),
        Step::Blocked(_)
    );
    assert_eq!(
        decide_for_member(&config(1), 9, &[knows(2, 9), knows(3, 9)].into()),
        Step::Proceed
    );
}

#[test]
fn member_waits_for_log_and_newcomer_joins() {
    let members = [node(1, 1), node(2, 2), node(3, 3)];
    assert_matches!(
        decide(&config(1), &[formed(2, &members, 2)].into()),
        Step::Wait(_)
    );
    let answers = [formed(2, &members, 2), formed(3, &members, 2)].into();
    assert_eq!(decide(&config(4), &answers), Step::Join { leader: id(2) });
    let with_old_learner = [members.as_slice(), &[node(4, 77)]].concat();
    assert_eq!(
        decide(
            &config(4),
            &[formed(2, &with_old_learner, 2), formed(3, &with_old_learner, 2)].into()
        ),
        Step::Join { leader: id(2) },
        "a learner never voted: its emptied disk joins again"
    );
    assert_matches!(
        decide(&config(4), &[pristine(1), pristine(2)].into()),
        Step::Wait(_)
    );
}

#[test]
fn two_new_brokers_starting_together_both_join() {
    let members = [node(1, 1), node(2, 2), node(3, 3)];
    let all = (1..=5).map(|broker| (id(broker), format!("b{broker}:1")));
    for (me, other) in [(4, 5), (5, 4)] {
        let config = MetadataConfig {
            voters: all.clone().collect(),
            ..config(me)
        };
        let cluster = (1..=3).map(|broker| formed(broker, &members, 2));
        let answers = cluster.chain([pristine(other)]).collect();
        assert_eq!(decide(&config, &answers), Step::Join { leader: id(2) });
    }
}

#[test]
fn node_refuses_only_if_majority_is_foreign() {
    let other = |broker| {
        (
            id(broker),
            HelloResult::OtherCluster(format!("broker {broker} is of cluster c")),
        )
    };
    let members = [node(1, 1), node(2, 2), node(3, 3)];
    let Step::Refuse(error) = decide_for_member(&config(1), 1, &[other(2), other(3)].into()) else {
        panic!("all others are of another cluster")
    };
    assert!(error.to_string().contains("cluster c"), "{error}");
    assert_matches!(
        decide_for_member(&config(1), 1, &[other(2), (id(3), HelloResult::Nothing)].into()),
        Step::Blocked(_)
    );
    assert_eq!(
        decide_for_member(&config(1), 1, &[other(2), formed(3, &members, 3)].into()),
        Step::Proceed
    );
    assert_eq!(
        decide_for_member(&config(1), 1, &HelloResults::new()),
        Step::Proceed
    );
}

#[test]
fn waiting_member_reports_that_it_is_unreachable() {
    let (leader, mut result) = formed(1, &[node(1, 1), node(2, 2), node(3, 3)], 1);
    let waits = |result: &HelloResult| decide(&config(3), &[(leader, result.clone())].into());
    let what = "the metadata leader to send the metadata log";
    assert_eq!(waits(&result), Step::Wait(what.to_owned()));
    if let HelloResult::Hello(hello) = &mut result {
        hello.unreached = "broker 1 cannot dial 10.0.0.7:7172".to_owned();
    }
    assert_eq!(
        waits(&result),
        Step::Blocked("broker 1 cannot dial 10.0.0.7:7172".to_owned())
    );
}

#[test]
fn only_refusals_and_connection_errors_block_a_join() {
    let of = |status| JoinError::of(id(1), &status);
    let why = || "why".to_owned();
    assert_eq!(of(Status::unavailable(why())), JoinError::NotYet(why()));
    assert_eq!(of(Status::deadline_exceeded(why())), JoinError::NotYet(why()));
    assert_eq!(of(Status::failed_precondition(why())), JoinError::Blocked(why()));
    assert_eq!(of(Status::permission_denied(why())), JoinError::Blocked(why()));
    let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
    let unreachable = of(Status::from_error(Box::new(refused)));
    assert_matches!(&unreachable, JoinError::Blocked(text) if text.contains("broker 1, is unreachable"));
}
