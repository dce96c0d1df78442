//! Tests of elections and of stepping down.

use openraft::raft::VoteRequest;
use tidelog_proto::internal::v1::PreVoteRequest;
use tidelog_proto::internal::v1::raft_client::RaftClient;

use super::*;
use crate::codec::raft::log_id_to;
use crate::codec::rpc;
use crate::peer::Lane;
use crate::raft_types::{Vote, log_id};

/// Starts three nodes. Returns the group, its leader and the leader's term.
async fn led() -> (Group, u32, u64) {
    let mut group = Group::new(3, 3);
    for broker in 1..=3 {
        group.start(broker).await;
    }
    group.register(1, 10).await;
    let leader = group.leader().await;
    let term = group.node(leader).leader().unwrap().term;
    (group, leader, term)
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_with_quorum_grants_no_vote() {
    let (group, leader, term) = led().await;
    let candidate = group.node(group.follower_of(leader));
    let mut metrics = group.node(leader).raft().metrics();
    let answered = metrics
        .wait_until(|metrics| crate::quorum::since_ack(metrics).is_some_and(|ago| ago.as_millis() < 500));
    tokio::time::timeout(DEADLINE, answered).await.unwrap().unwrap();
    let greatest = log_id(term + 5, 0, u64::MAX);
    let request = VoteRequest::new(Vote::new(term + 5, candidate.node_id().0), Some(greatest));
    let message = rpc::vote_request_to(group.node(leader).node_id().0, &request);
    let channel = candidate.peers().channel(id(leader), Lane::Control).unwrap();
    let answer = RaftClient::new(channel).vote(message).await.unwrap().into_inner();
    assert!(!answer.granted);
    group.register(leader, 11).await;
    assert_eq!(group.node(leader).leader().map(|leader| leader.term), Some(term));
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_steps_down_and_follows_successor() {
    let (group, leader, term) = led().await;
    group.node(leader).abdicate("a test wants it to");
    let mut leaders = group.node(leader).leader_watch();
    let next = leaders.wait_for(|known| known.is_some_and(|known| known.broker != id(leader)));
    let next = tokio::time::timeout(DEADLINE, next)
        .await
        .expect("another leader")
        .unwrap()
        .unwrap();
    assert!(next.term > term);
    // The former leader still takes part as a follower.
    group.register(leader, 11).await;
    group.agrees(leader, next.broker.get()).await;
    assert!(!group.node(leader).is_leader());
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_node_is_not_elected_but_learns_leader() {
    let (mut group, leader, term) = led().await;
    let deaf = group.follower_of(leader);
    let server = group.nodes.get_mut(&id(deaf)).unwrap().server.take();
    shut_down(server);
    group.node(leader).abdicate("a test wants it to");
    let mut leaders = group.node(deaf).leader_watch();
    let next = leaders.wait_for(|known| known.is_some_and(|known| known.term > term));
    let next = tokio::time::timeout(DEADLINE, next)
        .await
        .expect("it learns of it");
    let next = next.unwrap().unwrap().broker;
    assert!(next != id(leader) && next != id(deaf), "broker {next} leads");
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_voter_keeps_leading() {
    let mut group = Group::new(1, 1);
    group.start(1).await;
    group.register(1, 10).await;
    group.node(1).abdicate("a test wants it to");
    group.register(1, 11).await;
    assert!(group.node(1).is_leader());
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn vote_promised_after_leader_death_is_granted() {
    let (mut group, leader, term) = led().await;
    let voter = group.follower_of(leader);
    group.register(voter, 11).await;
    for node in group.nodes.values() {
        node.metadata.leadership().stand_aside();
    }
    group.stop(leader).await;
    let (candidate, to_node) = (
        group.node(group.follower_of(voter)),
        group.node(voter).node_id().0,
    );
    let mut client = RaftClient::new(candidate.peers().channel(id(voter), Lane::Control).unwrap());
    let greatest = log_id(term + 5, 0, u64::MAX);
    let promised = async {
        loop {
            group.node(voter).contact().note_refusal();
            let last_log_id = Some(log_id_to(&greatest));
            let opinion = client.pre_vote(PreVoteRequest { to_node, last_log_id }).await;
            if opinion.unwrap().get_ref().would_vote {
                break;
            }
        }
    };
    tokio::time::timeout(DEADLINE, promised).await.unwrap();
    let request = VoteRequest::new(Vote::new(term + 5, candidate.node_id().0), Some(greatest));
    let answer = client.vote(rpc::vote_request_to(to_node, &request)).await;
    assert!(answer.unwrap().get_ref().granted);
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_does_not_campaign_while_voting() {
    let (mut group, leader, _) = led().await;
    let contacts = [1, 2, 3].map(|broker| group.node(broker).contact());
    let mut ballots = Vec::new();
    for contact in &contacts {
        ballots.push(contact.ballot.lock().await);
    }
    group.stop(leader).await;
    let mut metrics = group.node(group.follower_of(leader)).raft().metrics();
    let term = metrics.borrow_watched().current_term;
    let stood = metrics.wait_until(|metrics| metrics.current_term > term);
    assert!(
        tokio::time::timeout(group.raft.election_max, stood)
            .await
            .is_err()
    );
    drop(ballots);
    assert_ne!(group.leader().await, leader);
    group.shutdown().await;
}
