//! How a node finds its cluster or forms a new one.
//!
//! Every node sends a hello request to the configured voters, and to those that it knows from its
//! log or from the responses. A node that was already a member proceeds once one voter of the same
//! cluster responds, since it could do nothing alone anyway. Such a node refuses to start in two
//! cases:
//!
//! - Most voters belong to another cluster. The node's data directory or its configuration is then
//!   from elsewhere.
//! - Most voters know this broker with a newer data directory. The node was then replaced while it
//!   was down, and must never vote again.
//!
//! A *pristine* node, which has no Raft state yet, acts on the responses as follows:
//!
//! 1. If a voter reports a membership that includes this node, wait for the leader to send the log.
//! 2. If a voter reports a membership in which no node of this broker votes, join as a learner.
//!    Other joining nodes are not part of any cluster yet, so their responses are ignored.
//! 3. If a voter reports *another* node of this broker as a voter, this broker's disk was wiped.
//!    The node never votes under its old id (M30). It asks the leader to replace the old node
//!    (`membership_change.rs`). That needs a majority of the voters to be running with their
//!    registered data directories. Otherwise the node waits and logs the reason, because data that
//!    only the lost directories held must not be dropped silently.
//! 4. If every configured voter is pristine too, the voter with the lowest id forms the cluster,
//!    and the others wait. None does if one of them is to join a recovered cluster.
//! 5. In any other case, for example if a voter does not respond, retry.
//!
//! If the membership also contains an older data directory of a member's broker, the member keeps
//! sending join requests until the old node is removed. This is needed because the leader that
//! admitted the member may have died halfway through the replacement.
//!
//! # A member without a log
//!
//! Case 1 covers two kinds of node that this module cannot distinguish:
//!
//! - A node in a cluster that is just forming. The forming node lists every voter in the first log
//!   entry, and the others learn of that entry with the leader's first message. Such a node never
//!   voted, so it can safely wait.
//! - A former member that lost its metadata database. It could vote twice in a term, and it
//!   acknowledged entries that it no longer has. Such a node is refused earlier, when the metadata
//!   folder is opened (`store/identity.rs`): a blank database counts as lost if its data directory
//!   has already recorded a cluster id.
//!
//! One window remains, between a node's first vote and the moment when its data directory records
//! the cluster id. The first command assigns that id, and the broker records it as soon as it
//! applies the command, so the window is about one second in the life of a directory. If only the
//! metadata database is lost within that window, the node comes back as the same voter. The window
//! cannot be closed, because the cluster id is agreed on by voting. Even in that window, a
//! surviving sync mark or snapshot reveals the loss.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::BasicNode;
use openraft::async_runtime::WatchReceiver;
use thiserror::Error;
use tidelog_cluster::voting::MetadataLeader;
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::raft_client::RaftClient;
use tidelog_types::BrokerId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::config::MetadataConfig;
use crate::membership::{self, other_nodes};
use crate::node_id::RaftNodeId;
use crate::peer::{Lane, PeerPool, is_of_other_cluster, status_text};
use crate::raft::Raft;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);
const JOIN_TIMEOUT: Duration = Duration::from_secs(12);

/// Reason why a node cannot join its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FormError {
    /// This broker's data directory has been replaced in the cluster by another data directory.
    #[error(
        "the data directory of broker {broker} has been replaced by a newer directory; start the broker on \
         the newer one, or on an empty one. Keep this directory until no partition is offline, because \
         `tidelog recover` can still use its records"
    )]
    Replaced {
        broker: BrokerId,
        found: RaftNodeId,
        /// The node id under which the Raft membership knows this broker.
        known: RaftNodeId,
    },
    /// Most voters are part of another cluster.
    #[error("{refusal}")]
    OtherCluster {
        broker: BrokerId,
        /// The error message from a voter.
        refusal: String,
    },
    #[error("this broker's metadata service stopped: {reason}", reason = crate::raft_types::stop_reason(.0))]
    Stopped(String),
}

/// A node's progress in finding its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Formation {
    /// Still searching. The text is "waiting for …", or an obstacle and its remedy.
    Waiting(String),
    /// The node is part of a cluster.
    Formed,
    /// The node can never join.
    Refused(FormError),
}

pub(crate) struct Bootstrap {
    pub(crate) config: MetadataConfig,
    pub(crate) raft: Raft,
    pub(crate) peers: PeerPool,
    pub(crate) progress: watch::Sender<Formation>,
}

/// Result of a hello request to a voter.
#[derive(Debug, Clone)]
enum HelloResult {
    Hello(pb::HelloResponse),
    /// The voter belongs to another cluster and refused the request.
    OtherCluster(String),
    Nothing,
}

impl HelloResult {
    fn hello(&self) -> Option<&pb::HelloResponse> {
        match self {
            Self::Hello(hello) => Some(hello),
            Self::OtherCluster(_) | Self::Nothing => None,
        }
    }
}

type HelloResults = BTreeMap<BrokerId, HelloResult>;

/// Returns the responses of voters that know the Raft membership. A node that is not in a cluster
/// yet reports no members, so its response must not be compared with the others.
fn members(answers: &HelloResults) -> impl Iterator<Item = &pb::HelloResponse> {
    let hellos = answers.values().filter_map(HelloResult::hello);
    hellos.filter(|answer| !answer.member_node_ids.is_empty())
}

/// The action to take after one round of hello requests.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Proceed,
    Initialize(BTreeMap<u64, String>),
    Join {
        leader: BrokerId,
    },
    Refuse(FormError),
    /// Wait for something that happens without the operator. The text completes "waiting for".
    Wait(String),
    /// Wait, although the operator probably has to act. The text is the obstacle and its remedy.
    Blocked(String),
}

/// Reason why a join request did not admit the node. The request is repeated in either case.
#[derive(Debug, PartialEq, Eq)]
enum JoinError {
    /// A later request is likely to succeed.
    NotYet(String),
    /// The operator probably has to act. The text is the obstacle and its remedy.
    Blocked(String),
}

impl JoinError {
    fn of(leader: BrokerId, status: &Status) -> Self {
        // Only an error of the connection has a source.
        if std::error::Error::source(status).is_some() {
            return Self::Blocked(format!(
                "the metadata leader, broker {leader}, is unreachable ({}); if this lasts, check the \
                 addresses in --cluster and the firewall",
                status_text(status)
            ));
        }
        let text = status.message().to_owned();
        match status.code() {
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => Self::NotYet(text),
            _ => Self::Blocked(text),
        }
    }
}

impl Bootstrap {
    /// Runs until the node is part of a cluster, is refused, or is stopped.
    pub(crate) async fn run(self, stop: CancellationToken) {
        loop {
            let done = match self.raft.is_initialized().await {
                Ok(initialized) => self.round(initialized).await,
                Err(error) => {
                    self.progress
                        .send_replace(Formation::Refused(FormError::Stopped(error.to_string())));
                    true
                }
            };
            if done {
                return;
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(RETRY_INTERVAL) => {}
            }
        }
    }

    /// Runs one round. Returns true if no further round is needed.
    async fn round(&self, initialized: bool) -> bool {
        if *self.progress.borrow() == Formation::Formed {
            return self.is_alone().await;
        }
        let answers = query_voters(&self.config, &self.raft, &self.peers).await;
        let voters = membership::voters(&self.raft, &self.peers);
        let step = if initialized && voters.keys().eq([&self.config.broker]) && self.membership_index() > 0 {
            // The vote was handed to this broker alone. The configured voters may all be gone.
            Step::Proceed
        } else if initialized {
            let mut config = self.config.clone();
            if !voters.is_empty() {
                config.voters = voters;
            }
            decide_for_member(&config, self.membership_index(), &answers)
        } else {
            decide(&self.config, &answers)
        };
        match step {
            Step::Proceed => {
                self.progress.send_replace(Formation::Formed);
            }
            Step::Initialize(nodes) => {
                let nodes: BTreeMap<u64, BasicNode> = nodes
                    .into_iter()
                    .map(|(id, address)| (id, BasicNode::new(address)))
                    .collect();
                tracing::info!(voters = self.config.voters.len(), "forming a new cluster");
                if let Err(error) = self.raft.initialize(nodes).await {
                    tracing::warn!(
                        error = error.to_string(),
                        "this broker did not form a new cluster, probably because one already exists; no \
                         action is needed, as the broker joins that cluster automatically"
                    );
                }
            }
            Step::Join { leader } => match self.join(leader).await {
                Ok(()) => {}
                Err(JoinError::NotYet(why)) => {
                    tracing::debug!(%leader, why, "the metadata leader has not admitted this broker yet; retrying");
                    self.wait(&format!(
                        "the metadata leader (broker {leader}) to admit this broker"
                    ));
                }
                Err(JoinError::Blocked(obstacle)) => self.blocked(&obstacle),
            },
            Step::Refuse(error) => {
                tracing::error!(
                    error = error.to_string(),
                    "this broker cannot join the cluster, and has stopped trying"
                );
                self.progress.send_replace(Formation::Refused(error));
                return true;
            }
            Step::Wait(what) => self.wait(&what),
            Step::Blocked(obstacle) => self.blocked(&obstacle),
        }
        false
    }

    fn wait(&self, what: &str) {
        if self.publish(format!("waiting for {what}")) {
            tracing::info!("this broker is starting, and is waiting for {what}");
        }
    }

    fn blocked(&self, obstacle: &str) {
        if self.publish(obstacle.to_owned()) {
            tracing::warn!("this broker is blocked from joining the cluster: {obstacle}");
        }
    }

    /// Publishes why the node has not joined yet. Returns true if the reason is new.
    fn publish(&self, reason: String) -> bool {
        let waiting = Formation::Waiting(reason);
        self.progress.send_if_modified(|progress| {
            let is_new = *progress != waiting;
            *progress = waiting;
            is_new
        })
    }

    /// Returns the log index of this node's membership config, or 0 if it has none.
    fn membership_index(&self) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.log_id().map_or(0, |id| id.index)
    }

    /// True if this node is a Raft member, and the membership has no node for another data
    /// directory of this broker. If there is such a node, also asks the leader to finish replacing
    /// it.
    async fn is_alone(&self) -> bool {
        let (member, others, leader) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let node = self.config.node_id();
            // A node on a new data directory has an empty membership while it has received only the
            // leader's vote.
            let member = membership.get_node(&node.0).is_some();
            (member, other_nodes(membership, node), metrics.current_leader)
        };
        let leader = leader.and_then(|node| RaftNodeId(node).broker());
        if let Some(leader) = leader.filter(|leader| !others.is_empty() && *leader != self.config.broker)
            && let Err(JoinError::NotYet(why) | JoinError::Blocked(why)) = self.join(leader).await
        {
            tracing::debug!(
                %leader, why,
                "the metadata leader has not yet accepted this broker's new data directory in place of \
                 the old one; retrying"
            );
        }
        member && others.is_empty()
    }

    /// Sends a join request to the leader. The error explains why the node was not admitted yet.
    async fn join(&self, leader: BrokerId) -> Result<(), JoinError> {
        let node = self.config.node_id();
        let channel = self.peers.channel(leader, Lane::Control);
        let channel = channel.map_err(|error| JoinError::Blocked(error.to_string()))?;
        let join = pb::JoinRequest {
            node_id: node.0,
            address: self.config.peer_address.clone(),
        };
        let mut client = RaftClient::new(channel);
        match tokio::time::timeout(JOIN_TIMEOUT, client.join(join)).await {
            Ok(Ok(answer)) if answer.get_ref().accepted => Ok(()),
            Ok(Ok(_)) => Err(JoinError::NotYet(
                "the metadata leader has just changed".to_owned(),
            )),
            Ok(Err(status)) => Err(JoinError::of(leader, &status)),
            Err(_) => Err(JoinError::NotYet("the join request timed out".to_owned())),
        }
    }
}

/// Sends a hello to the other voters: first the configured and the known ones, then those that the
/// responses name.
async fn query_voters(config: &MetadataConfig, raft: &Raft, peers: &PeerPool) -> HelloResults {
    let known = config
        .voters
        .clone()
        .into_iter()
        .chain(membership::voters(raft, peers));
    let mut answers = say_hello(config, peers, known.collect()).await;
    let newest = members(&answers).max_by_key(|answer| answer.membership_index);
    let named = newest.into_iter().flat_map(|answer| &answer.voter_addresses);
    let named = named.filter_map(|(id, address)| Some((BrokerId::new(*id)?, address.clone())));
    let others = named.filter(|(id, _)| !answers.contains_key(id)).collect();
    answers.extend(say_hello(config, peers, others).await);
    answers
}

async fn say_hello(
    config: &MetadataConfig,
    peers: &PeerPool,
    to: BTreeMap<BrokerId, String>,
) -> HelloResults {
    let mut requests = tokio::task::JoinSet::new();
    for (id, address) in to.into_iter().filter(|(id, _)| *id != config.broker) {
        if peers.address(id).is_none() {
            peers.set_address(id, &address);
        }
        let (peers, node, directory) = (peers.clone(), config.node_id(), config.directory);
        requests.spawn(async move {
            let Ok(channel) = peers.channel(id, Lane::Control) else {
                return (id, HelloResult::Nothing);
            };
            let hello = pb::HelloRequest {
                node_id: node.0,
                directory_id: directory.as_bytes().to_vec().into(),
            };
            let mut client = RaftClient::new(channel);
            let answer = tokio::time::timeout(HELLO_TIMEOUT, client.hello(hello)).await;
            match answer {
                Ok(Ok(answer)) => (id, HelloResult::Hello(answer.into_inner())),
                Ok(Err(status)) if is_of_other_cluster(&status) => {
                    (id, HelloResult::OtherCluster(status.message().to_owned()))
                }
                Ok(Err(status)) => {
                    tracing::debug!(
                        broker = %id,
                        status = status_text(&status),
                        "broker {id}, a voter, did not answer while this broker was looking for its \
                         cluster; retrying"
                    );
                    (id, HelloResult::Nothing)
                }
                Err(_) => (id, HelloResult::Nothing),
            }
        });
    }
    requests.join_all().await.into_iter().collect()
}

/// Asks the voters for the current leader, ignoring this broker.
pub(crate) async fn find_leader(
    config: &MetadataConfig,
    raft: &Raft,
    peers: &PeerPool,
) -> Option<MetadataLeader> {
    let answers = query_voters(config, raft, peers).await;
    let leaders = answers
        .values()
        .filter_map(HelloResult::hello)
        .filter_map(|answer| {
            let broker = BrokerId::new(answer.leader)?;
            let term = answer.term;
            Some(MetadataLeader { term, broker })
        });
    let others = leaders.filter(|leader| leader.broker != config.broker);
    others.max_by_key(|leader| leader.term)
}

/// Decides the next step for a node that is already a member. `membership_index` is the log index
/// of its membership config.
fn decide_for_member(config: &MetadataConfig, membership_index: u64, answers: &HelloResults) -> Step {
    if let Some(step) = replaced(config, membership_index, answers) {
        return step;
    }
    let strangers: Vec<&String> = answers
        .values()
        .filter_map(|result| match result {
            HelloResult::OtherCluster(refusal) => Some(refusal),
            HelloResult::Hello(_) | HelloResult::Nothing => None,
        })
        .collect();
    if answers.is_empty() || answers.values().any(|result| result.hello().is_some()) {
        return Step::Proceed;
    }
    match strangers.first() {
        // Refuse only if most voters belong to another cluster. A single such voter may itself be
        // misconfigured.
        Some(refusal) if strangers.len() * 2 > config.voters.len() => Step::Refuse(FormError::OtherCluster {
            broker: config.broker,
            refusal: (*refusal).clone(),
        }),
        Some(refusal) => Step::Blocked((*refusal).clone()),
        None => Step::Wait("another voter to respond".to_owned()),
    }
}

/// Checks whether this broker's data directory has been replaced by another. Only memberships newer
/// than this node's own count as evidence. A single voter's report is not enough, because the
/// membership change that it knows may never have committed.
fn replaced(config: &MetadataConfig, membership_index: u64, answers: &HelloResults) -> Option<Step> {
    let me = config.node_id();
    // Check the newest membership first, because a lagging voter may not know yet that this node
    // was admitted.
    let newest = members(answers).max_by_key(|answer| answer.membership_index)?;
    if newest.member_node_ids.contains(&me.0) {
        return None;
    }
    let successors: Vec<RaftNodeId> = members(answers)
        .filter(|answer| {
            answer.membership_index > membership_index && !answer.member_node_ids.contains(&me.0)
        })
        .filter_map(|answer| {
            answer
                .member_node_ids
                .iter()
                .copied()
                .map(RaftNodeId)
                .find(|node| node.broker() == me.broker())
        })
        .collect();
    let known = *successors.first()?;
    Some(if successors.len() * 2 > config.voters.len() {
        Step::Refuse(FormError::Replaced {
            broker: config.broker,
            found: me,
            known,
        })
    } else {
        Step::Blocked(
            "this broker's data directory may be outdated, because another voter knows of a newer one; \
             start all voters, so that a majority can decide"
                .to_owned(),
        )
    })
}

/// Returns `None` if a majority of the voters are running with their registered data directories.
/// Otherwise returns a step that describes which voters are missing.
fn lost_majority(config: &MetadataConfig, voters: &[u64], answers: &HelloResults) -> Option<Step> {
    let broker_of = |node: &u64| RaftNodeId(*node).broker();
    let brokers: BTreeSet<BrokerId> = voters.iter().filter_map(broker_of).collect();
    if brokers.is_empty() {
        return Some(Step::Wait(
            "a broker that knows the current metadata voters".to_owned(),
        ));
    }
    let answering = |broker: &BrokerId| answers.get(broker).and_then(HelloResult::hello);
    let here: BTreeSet<BrokerId> = brokers
        .iter()
        .copied()
        .filter(|broker| answering(broker).is_some_and(|answer| voters.contains(&answer.node_id)))
        .collect();
    if here.len() * 2 > brokers.len() {
        return None;
    }
    let missing = brokers.difference(&here).map(|broker| match answering(broker) {
        _ if *broker == config.broker => format!("{broker} (this broker) has a new data directory"),
        Some(_) => format!("{broker} has a new data directory"),
        None => format!("{broker} is not responding"),
    });
    Some(Step::Blocked(format!(
        "too few voters still have the metadata: broker {}. Start the stopped brokers or restore their \
         old directories, until {} of the {} voters run on their original data directories",
        missing.collect::<Vec<_>>().join(", broker "),
        brokers.len() / 2 + 1,
        brokers.len(),
    )))
}

/// Decides the next step for a node that has no Raft state yet.
fn decide(config: &MetadataConfig, answers: &HelloResults) -> Step {
    let me = config.node_id();
    let known: Vec<u64> = members(answers)
        .flat_map(|answer| answer.member_node_ids.iter().copied())
        .collect();
    let leaders = || {
        let hellos = answers.values().filter_map(HelloResult::hello);
        hellos.filter_map(|answer| BrokerId::new(answer.leader))
    };
    let leader = leaders().find(|leader| *leader != config.broker);
    let leads_on_another = leaders().next().is_some();
    if known.contains(&me.0) {
        let unreached = answers.values().filter_map(HelloResult::hello);
        let mut unreached = unreached.map(|answer| &answer.unreached);
        return match unreached.find(|why| !why.is_empty()) {
            Some(why) => Step::Blocked(why.clone()),
            None => Step::Wait("the metadata leader to send the metadata log".to_owned()),
        };
    }
    if !known.is_empty() {
        let newest = members(answers).max_by_key(|answer| answer.membership_index);
        let voters = newest.map_or(&[][..], |answer| &answer.voter_node_ids);
        let lost = lost_majority(config, voters, answers);
        return match (lost, leader) {
            (Some(step), _) => step,
            (None, Some(leader)) => Step::Join { leader },
            (None, None) if leads_on_another => Step::Blocked(format!(
                "the voters report another process with broker id {} as leader, with a different data \
                 directory; if that process is still running, stop it or give this broker another id",
                config.broker
            )),
            (None, None) => Step::Wait("a metadata leader to be elected".to_owned()),
        };
    }
    let mut hellos = answers.values().filter_map(HelloResult::hello);
    if config.cluster.is_some() || hellos.any(|answer| !answer.cluster_id.is_empty()) {
        // Only `tidelog recover --join` leaves a node with a cluster id and no log.
        return Step::Wait(
            "the broker that created the recovered cluster, which must be in cluster.voters".to_owned(),
        );
    }
    if !config.voters.contains_key(&config.broker) {
        return Step::Wait("the brokers in cluster.voters to form the cluster".to_owned());
    }
    let silent = answers
        .iter()
        .find(|(id, answer)| !answer.hello().is_some_and(|answer| fits(**id, answer)));
    if let Some((id, _)) = silent {
        let address = config.voters.get(id).map_or("", String::as_str);
        return Step::Wait(format!(
            "broker {id} at {address} to respond, because all configured voters must be running to form \
             a cluster"
        ));
    }
    if config.voters.keys().next() != Some(&config.broker) {
        return Step::Wait("the broker with the lowest id to form the cluster".to_owned());
    }
    let others = answers
        .iter()
        .filter_map(|(id, answer)| Some((id, answer.hello()?.node_id)));
    let nodes = others.chain([(&config.broker, me.0)]);
    Step::Initialize(
        nodes
            .map(|(id, node)| (node, config.voters[id].clone()))
            .collect(),
    )
}

/// True if the responding node has no Raft state yet and belongs to broker `id`.
fn fits(id: BrokerId, answer: &pb::HelloResponse) -> bool {
    answer.pristine && RaftNodeId(answer.node_id).broker() == Some(id)
}

#[cfg(test)]
mod tests;
