//! Changes of the voters, and the removal of brokers, against openraft.

use tidelog_cluster::command::RetireBroker;
use tidelog_cluster::ids::BrokerIncarnation;

use super::*;

impl Group {
    /// Starts all brokers, and makes each register and serve.
    async fn serving(brokers: u32, voters: u32) -> Self {
        let mut group = Self::new(brokers, voters);
        for broker in 1..=brokers {
            group.start(broker).await;
        }
        for broker in 1..=brokers {
            formed(&group, broker).await.unwrap();
            group
                .until(|| group.node(broker).image().cluster_id.is_some())
                .await;
            let CommandOutput::BrokerRegistered { epoch } =
                group.decide(broker, group.registration(broker)).await.unwrap()
            else {
                panic!("broker {broker} is not registered");
            };
            let incarnation = BrokerIncarnation {
                broker: id(broker),
                epoch,
            };
            group
                .decide(broker, Command::UnfenceBroker(incarnation))
                .await
                .unwrap();
        }
        group
    }

    fn registration(&self, broker: u32) -> Command {
        Command::RegisterBroker(RegisterBroker {
            broker: id(broker),
            directory: self.disks[&id(broker)].directory,
            peer_address: self.addresses[&id(broker)].clone(),
            listeners: Vec::new(),
            supported_level: FeatureLevel::NEWEST,
            rack: None,
        })
    }

    /// Proposes a command until it has an outcome.
    async fn decide(&self, via: u32, command: Command) -> Result<CommandOutput, ErrorCode> {
        for _ in 0..10 {
            if let Ok(outcome) = self.node(via).propose(command.clone(), PROPOSE).await {
                return outcome.result.map_err(|refusal| refusal.code);
            }
        }
        panic!("{command:?} has no outcome");
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        let mut checks = tokio::time::interval(Duration::from_millis(2));
        let holds = async {
            while !condition() {
                checks.tick().await;
            }
        };
        tokio::time::timeout(3 * DEADLINE, holds)
            .await
            .expect("the condition comes true");
    }

    async fn choose(&self, via: u32, voters: &[u32]) {
        let command = Command::SetVoters(voters.iter().copied().map(id).collect());
        self.decide(via, command).await.unwrap();
    }

    /// Waits until all running nodes know these voters, and a leader among them.
    async fn until_voting(&self, voters: &[u32]) {
        let voters: Vec<_> = voters.iter().copied().map(id).collect();
        let agrees = |node: &Node| {
            node.metadata.voters() == voters
                && node
                    .metadata
                    .leader()
                    .is_some_and(|leader| voters.contains(&leader.broker))
        };
        self.until(|| self.nodes.values().all(agrees)).await;
    }

    /// Returns the sets of voters and the number of nodes that a node knows.
    fn membership_sizes(&self, broker: u32) -> (usize, usize) {
        let metrics = self.node(broker).raft().metrics();
        let membership = metrics.borrow_watched().membership_config.membership().clone();
        (membership.get_joint_config().len(), membership.nodes().count())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn r17_only_voter_hands_over_and_is_removed() {
    let mut group = Group::serving(4, 1).await;
    group.choose(2, &[2, 3, 4]).await;
    group.until_voting(&[2, 3, 4]).await;
    let (broker, retiring) = (id(1), true);
    group
        .decide(2, Command::RetireBroker(RetireBroker { broker, retiring }))
        .await
        .unwrap();
    group.stop(1).await;
    let leader = group.leader().await;
    group.decide(leader, Command::RemoveBroker(broker)).await.unwrap();
    group
        .until(|| (2..=4).all(|node| group.membership_sizes(node) == (1, 3)))
        .await;

    // The configuration of each still names only broker 1.
    for broker in 2..=4 {
        group.stop(broker).await;
    }
    for broker in 1..=4 {
        group.start(broker).await;
    }
    for broker in 1..=4 {
        formed(&group, broker).await.unwrap();
    }
    assert_eq!(
        group.decide(1, group.registration(1)).await,
        Err(ErrorCode::BrokerIdNotRegistered)
    );
    group.decide(2, group.registration(2)).await.unwrap();
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn r17_change_ends_whenever_its_leader_dies() {
    let mut group = Group::serving(6, 3).await;
    for (step, voters) in [[4, 5, 6], [1, 2, 3], [4, 5, 6]].iter().enumerate() {
        let leader = group.leader().await;
        group.choose(leader, voters).await;
        // The leader dies before the change, during it, or after its last entry is appended.
        let has_new = || group.node(leader).voters().contains(&id(voters[0]));
        let is_uniform = || group.membership_sizes(leader).0 == 1;
        group
            .until(|| step == 0 || (has_new() && (step == 1 || is_uniform())))
            .await;
        group.stop(leader).await;
        group.start(leader).await;
        group.until_voting(voters).await;
    }
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn r17_former_voter_elects_the_new_one_that_lacks_the_last_entry() {
    let mut group = Group::serving(3, 3).await;
    let leader = group.leader().await;
    let (heir, former) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let metrics = || group.node(leader).raft().metrics().borrow_watched().clone();
    // The metrics may lag behind the last command's outcome.
    let newest = (1..=3).map(|broker| group.node(broker).image().index.0).max();
    group
        .until(|| metrics().last_applied.map(|id| id.index) >= newest)
        .await;
    let known = metrics();
    let last = known.last_applied.unwrap();
    let has_all = |broker| group.node(broker).raft().metrics().borrow_watched().last_applied == Some(last);
    group.until(|| has_all(heir) && has_all(former)).await;

    // These are the leader's last messages: the joint configuration, and for one node its end.
    let membership = known.membership_config.membership();
    let nodes: BTreeMap<_, _> = membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
    let (old, new) = (membership.voter_ids().collect(), [group.node(heir).node_id().0]);
    let sets = [vec![old, new.into()], vec![new.into()]];
    let entry = |(sets, step): (&Vec<_>, u64)| crate::raft_types::Entry {
        log_id: openraft::LogId::new(last.leader_id, last.index + step),
        payload: openraft::EntryPayload::Membership(
            openraft::Membership::new(sets.clone(), nodes.clone()).unwrap(),
        ),
    };
    for (broker, count) in [(heir, 1), (former, 2)] {
        let entries: Vec<_> = sets.iter().zip(1..=count).map(entry).collect();
        let request = openraft::raft::AppendEntriesRequest {
            vote: known.vote,
            prev_log_id: Some(last),
            leader_commit: Some(entries[0].log_id),
            entries,
        };
        let response = group.node(broker).raft().append_entries(request).await;
        assert!(response.unwrap().is_ok());
    }
    group.stop(leader).await;
    group.choose(heir, &[heir]).await;
    group.until_voting(&[heir]).await;
    group.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn r17_change_waits_for_a_voter_that_is_down() {
    let mut group = Group::serving(3, 1).await;
    group.stop(3).await;
    group
        .until(|| group.node(1).peers().since_reached(id(3)) > Some(group.raft.election_max))
        .await;
    group.choose(1, &[3]).await;
    let since = tokio::time::Instant::now();
    while since.elapsed() < group.raft.election_max {
        group.decide(2, group.registration(2)).await.unwrap();
    }
    assert_eq!(group.node(1).voters(), [id(1)]);
    group.start(3).await;
    group.until_voting(&[3]).await;
    // A broker on an empty directory finds the new voter through a former one.
    group.stop(2).await;
    let fence = BrokerIncarnation {
        broker: id(2),
        epoch: group.node(3).image().broker(id(2)).unwrap().epoch,
    };
    group.decide(3, Command::FenceBroker(fence)).await.unwrap();
    group.disks.insert(id(2), Disk::new());
    group.start(2).await;
    formed(&group, 2).await.unwrap();
    group.agrees(2, 3).await;
    group.shutdown().await;
}
