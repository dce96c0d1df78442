//! Services of the peer listener: Raft's calls, and proposals forwarded by other brokers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendError, VoteResponse};
use parking_lot::Mutex;
use tidelog_cluster::proposer;
use tidelog_cluster::sessions::Dial;
use tidelog_cluster::voting::{
    DIAL_BACK_TIMEOUT, PreVote, VoterView, holds_lease, is_indispensable, is_leader_active,
};
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::metadata_server::MetadataServer;
use tidelog_proto::internal::v1::propose_response::{Indeterminate, NotLeader, Result as Proposed};
use tidelog_proto::internal::v1::raft_server::RaftServer;
use tidelog_proto::internal::v1::{metadata_server, raft_server};
use tidelog_types::BrokerId;
use tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

use crate::codec::{DecodeError, command, outcome, raft, rpc};
use crate::contact::LastContact;
use crate::handle::Metadata;
use crate::membership;
use crate::membership_change::admit;
use crate::node_id::RaftNodeId;
use crate::peer::{CertifiedBroker, IdentityCheck, PeerRequest};
use crate::propose::{LocalProposal, MAX_PROPOSE_TIMEOUT};
use crate::raft::Raft;
use crate::raft_types::{LogId, TypeConfig, Vote};
use crate::snapshots::{Arrival, Mismatch};

/// Timeout for admitting a node to the group.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Raft's service, as the peer listener serves it.
pub type RaftService = InterceptedService<RaftServer<RaftCalls>, IdentityCheck>;
/// The service for forwarded proposals, as the peer listener serves it.
pub type ProposeService = InterceptedService<MetadataServer<ProposeCalls>, IdentityCheck>;

/// Serves the calls of the other metadata nodes.
pub struct RaftCalls {
    raft: Raft,
    node: RaftNodeId,
    contact: Arc<LastContact>,
    metadata: Metadata,
    arrival: Mutex<Arrival>,
}

/// Serves proposals that other brokers forward.
pub struct ProposeCalls {
    pub(crate) metadata: Metadata,
}

impl Metadata {
    /// Raft's service, for the peer listener.
    pub fn raft_service(&self) -> RaftService {
        let calls = RaftCalls {
            raft: self.raft().clone(),
            node: self.node_id(),
            contact: self.contact(),
            arrival: Mutex::default(),
            metadata: self.clone(),
        };
        let server = RaftServer::new(calls)
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        InterceptedService::new(server, self.peers().raft_check())
    }

    /// The service for forwarded proposals, for the peer listener.
    pub fn propose_service(&self) -> ProposeService {
        let server = MetadataServer::new(ProposeCalls {
            metadata: self.clone(),
        });
        InterceptedService::new(server, self.peers().check())
    }
}

fn undecodable(error: DecodeError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: &impl std::fmt::Display) -> Status {
    let text = error.to_string();
    let reason = crate::raft_types::stop_reason(&text);
    Status::unavailable(format!("the remote broker's metadata service stopped: {reason}"))
}

/// Refuses a request whose Raft vote names a node of a different broker than the sender.
fn check_caller(from: BrokerId, vote: &Vote) -> Result<(), Status> {
    if RaftNodeId(vote.leader_id.node_id).broker() == Some(from) {
        return Ok(());
    }
    Err(Status::permission_denied(format!(
        "this broker (broker {from}) sent a Raft request under a different broker id; check that its data \
         directory is not a copy of another broker's"
    )))
}

impl RaftCalls {
    /// Refuses a request that is addressed to another node id, such as the id that this broker had
    /// with a previous data directory (M30).
    fn check_target(&self, to_node: u64) -> Result<(), Status> {
        if to_node == self.node.0 {
            return Ok(());
        }
        Err(Status::failed_precondition(
            "the remote broker has a new data directory and is still rejoining the cluster; after a disk \
             replacement, no action is needed",
        ))
    }

    fn members(&self) -> Vec<u64> {
        self.raft
            .metrics()
            .borrow_watched()
            .membership_config
            .nodes()
            .map(|(id, _)| *id)
            .collect()
    }

    fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().collect()
    }

    /// Returns the log index of this node's membership config, or 0 if it has none.
    fn membership_index(&self) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.log_id().map_or(0, |id| id.index)
    }

    /// True if this node is the leader and still holds its lease, in which case it refuses every
    /// vote request.
    fn holds_lease(&self) -> bool {
        let metadata = &self.metadata;
        !metadata.leadership().is_resigning()
            && holds_lease(metadata.since_quorum_ack(), metadata.election_max())
    }

    /// Returns a vote rejection if a leader other than `candidate` is active.
    fn refuse_while_led(&self, candidate: BrokerId) -> Option<VoteResponse<TypeConfig>> {
        if !self.has_leader(candidate) {
            return None;
        }
        let vote = self.raft.metrics().borrow_watched().vote;
        let last = self.raft.data_metrics().borrow_watched().last_log;
        Some(VoteResponse::new(vote, last, false))
    }

    /// Returns the broker that this node's Raft state names as the current leader.
    fn followed(&self) -> Option<BrokerId> {
        let metrics = self.raft.metrics();
        let leader = metrics.borrow_watched().current_leader;
        RaftNodeId(leader?).broker()
    }

    /// True if this node knows of an active leader other than `candidate`. If `candidate` is the
    /// known leader, it no longer leads, or it would not be campaigning.
    fn has_leader(&self, candidate: BrokerId) -> bool {
        if self.raft.metrics().borrow_watched().state == ServerState::Leader {
            return self.holds_lease();
        }
        let (since, lease) = (self.contact.since_leader(), self.metadata.election_max());
        self.followed().is_some_and(|leader| leader != candidate)
            && is_leader_active(since, self.is_leader_gone(), lease)
    }

    /// True if the leader is known to be dead or sick, so that its lease does not count.
    fn is_leader_gone(&self) -> bool {
        self.contact.leader_refuses() || self.followed().is_some_and(|leader| self.contact.shuns(leader))
    }

    /// Dials the leader if its heartbeat is late, so that a dead leader is not considered active.
    async fn probe_leader(&self, candidate: BrokerId) {
        let is_late = self.contact.age() > self.metadata.heartbeat() * 5 / 4;
        let Some(leader) = self.followed().filter(|_| is_late && self.has_leader(candidate)) else {
            return;
        };
        let mut shunned = self.contact.shunned.subscribe();
        tokio::select! {
            _ = shunned.wait_for(|shunned| *shunned == Some(leader)) => {}
            dial = self.metadata.peers().dial(leader, DIAL_BACK_TIMEOUT) => if dial == Dial::Refused {
                self.contact.note_refusal();
            },
        }
    }

    fn is_indispensable(&self, broker: BrokerId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let sets = metrics.membership_config.membership().get_joint_config().iter();
        let brokers = sets.map(|set| set.iter().map(|node| RaftNodeId(*node).broker()).collect());
        let voters: Vec<Vec<_>> = brokers.collect();
        is_indispensable(&voters, &Some(broker))
    }

    /// Computes this node's pre-vote for `broker`, whose log ends at `last`.
    async fn pre_vote_for(&self, broker: BrokerId, last: Option<LogId>) -> PreVote {
        let peers = self.metadata.peers();
        let (dial, ()) = tokio::join!(
            peers.call_back(broker, DIAL_BACK_TIMEOUT),
            self.probe_leader(broker)
        );
        let hands_over = membership::hands_over_to(&self.raft, self.node, last).await;
        PreVote::by(VoterView {
            has_leader: self.has_leader(broker),
            is_log_current: hands_over || last >= self.raft.data_metrics().borrow_watched().last_log,
            is_reached: dial == Dial::Connected,
            is_indispensable: self.is_indispensable(broker),
        })
    }

    /// If this node is the leader and cannot reach `node` to send it the log, returns a message
    /// that explains why. Otherwise returns an empty string.
    async fn unreached(&self, node: u64, broker: BrokerId) -> String {
        let waits = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let replicated = metrics.replication.as_ref();
            replicated
                .and_then(|known| known.get(&node))
                .is_some_and(Option::is_none)
        };
        if !waits {
            return String::new();
        }
        let reached = self.metadata.peers().reaches(broker).await;
        reached.err().unwrap_or_default()
    }

    fn leader(&self) -> u32 {
        let leader = self.raft.metrics().borrow_watched().current_leader;
        leader
            .and_then(|node| RaftNodeId(node).broker())
            .map_or(0, BrokerId::get)
    }
}

impl raft_server::Raft for RaftCalls {
    async fn hello(&self, request: Request<pb::HelloRequest>) -> Result<Response<pb::HelloResponse>, Status> {
        let from = PeerRequest::of(&request)?.from;
        self.metadata.note_call(from);
        let unreached = self.unreached(request.get_ref().node_id, from).await;
        let initialized = self
            .raft
            .is_initialized()
            .await
            .map_err(|error| stopped(&error))?;
        let cluster_id = self.metadata.peers().cluster_id();
        // The borrow must end here. A second one beside it deadlocks with a waiting writer.
        let term = self.raft.metrics().borrow_watched().current_term;
        Ok(Response::new(pb::HelloResponse {
            node_id: self.node.0,
            pristine: !initialized,
            cluster_id: cluster_id.map_or_default(|id| id.as_bytes().to_vec().into()),
            member_node_ids: self.members(),
            voter_node_ids: self.voters().into_iter().collect(),
            leader: self.leader(),
            membership_index: self.membership_index(),
            term,
            unreached,
            voter_addresses: membership::voters(&self.raft, self.metadata.peers())
                .into_iter()
                .map(|(broker, address)| (broker.get(), address))
                .collect(),
        }))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinResponse>, Status> {
        let from = PeerRequest::of(&request)?.from;
        // A new member receives all metadata, which includes the password verifiers.
        if self.metadata.peers().has_certificate() && request.extensions().get::<CertifiedBroker>().is_none()
        {
            return Err(Status::permission_denied(format!(
                "this broker (id {from}) has no certificate, but the cluster requires one; create it with \
                 `tidelog cert`, and restart this broker with --certs"
            )));
        }
        let join = request.into_inner();
        let node = RaftNodeId(join.node_id);
        if node.broker() != Some(from) {
            return Err(Status::invalid_argument(format!(
                "internal error: this broker (broker {from}) asked to join under a different broker id; \
                 please report this bug"
            )));
        }
        if !self.metadata.is_leader() {
            return Ok(Response::new(pb::JoinResponse {
                accepted: false,
                leader: self.leader(),
            }));
        }
        tokio::time::timeout(JOIN_TIMEOUT, admit(&self.metadata, node, &join.address))
            .await
            .map_err(|_| Status::deadline_exceeded("this broker is still copying the metadata log"))??;
        Ok(Response::new(pb::JoinResponse {
            accepted: true,
            leader: self.leader(),
        }))
    }

    async fn append_entries(
        &self,
        request: Request<pb::AppendEntriesRequest>,
    ) -> Result<Response<pb::AppendEntriesResponse>, Status> {
        let from = PeerRequest::of(&request)?.from;
        let message = request.into_inner();
        self.check_target(message.to_node)?;
        let request = rpc::append_from(message).map_err(undecodable)?;
        check_caller(from, &request.vote)?;
        if self.contact.shuns(from) {
            return Err(Status::unavailable(
                "the other voters find this broker sick, and are electing another metadata leader",
            ));
        }
        self.metadata.check_agreement(&request)?;
        let answer = self
            .raft
            .append_entries(request)
            .await
            .map_err(|error| stopped(&error))?;
        if !matches!(answer, Err(AppendError::HigherVote(_))) {
            self.contact.note_leader();
        }
        Ok(Response::new(rpc::appended_to(&answer)))
    }

    async fn ping(&self, request: Request<pb::PingRequest>) -> Result<Response<pb::PingResponse>, Status> {
        self.metadata.note_call(PeerRequest::of(&request)?.from);
        Ok(Response::new(pb::PingResponse {}))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::PreVoteRequest>,
    ) -> Result<Response<pb::PreVoteResponse>, Status> {
        let from = PeerRequest::of(&request)?.from;
        let message = request.into_inner();
        self.check_target(message.to_node)?;
        self.metadata.note_call(from);
        let last = message.last_log_id.as_ref().map(raft::log_id_from);
        let pre_vote = self.pre_vote_for(from, last).await;
        Ok(Response::new(pb::PreVoteResponse {
            would_vote: pre_vote.would_vote,
            reaches: pre_vote.reaches,
            knows_more: pre_vote.knows_more,
        }))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        let from = PeerRequest::of(&request)?.from;
        let message = request.into_inner();
        self.check_target(message.to_node)?;
        let mut request = rpc::vote_request_from(&message).map_err(undecodable)?;
        check_caller(from, &request.vote)?;
        // openraft waives the lease of the vote that a request names.
        let present = self.raft.metrics().borrow_watched().vote;
        let is_over = self.is_leader_gone() || self.metadata.leadership().is_resigning();
        request.leadership_transfer_from = is_over.then_some(present);
        if let Some(refusal) = self.refuse_while_led(from) {
            return Ok(Response::new(rpc::voted_to(&refusal)));
        }
        if membership::hands_over_to(&self.raft, self.node, request.last_log_id).await {
            // openraft compares the logs itself.
            request.last_log_id = request
                .last_log_id
                .max(self.raft.data_metrics().borrow_watched().last_log);
        }
        let _ballot = self.contact.ballot.lock().await;
        let begun = tokio::time::Instant::now();
        let answer = self.raft.vote(request).await.map_err(|error| stopped(&error))?;
        if answer.vote_granted {
            *self.contact.vote_took.lock() = begun.elapsed();
            // Give the candidate time to win before this node campaigns.
            self.contact.note();
        }
        Ok(Response::new(rpc::voted_to(&answer)))
    }

    async fn install_snapshot(
        &self,
        request: Request<pb::InstallSnapshotRequest>,
    ) -> Result<Response<pb::InstallSnapshotResponse>, Status> {
        let from = PeerRequest::of(&request)?.from;
        let message = request.into_inner();
        self.check_target(message.to_node)?;
        let vote = raft::required_vote(message.vote.as_ref()).map_err(undecodable)?;
        check_caller(from, &vote)?;
        let mut own = self.raft.metrics().borrow_watched().vote;
        if vote >= own {
            self.contact.note_leader();
            let arrived = self.arrival.lock().add(message);
            match arrived {
                Ok(None) => {}
                Ok(Some(snapshot)) => {
                    let installed = self.raft.install_full_snapshot(vote, snapshot).await;
                    own = installed.map_err(|error| stopped(&error))?.vote;
                }
                Err(Mismatch) => {
                    let mismatch = Some(pb::SnapshotMismatch {});
                    return Ok(Response::new(pb::InstallSnapshotResponse {
                        vote: None,
                        mismatch,
                    }));
                }
            }
        }
        let vote = Some(raft::vote_to(&own));
        Ok(Response::new(pb::InstallSnapshotResponse {
            vote,
            mismatch: None,
        }))
    }
}

impl metadata_server::Metadata for ProposeCalls {
    async fn propose(
        &self,
        request: Request<pb::ProposeRequest>,
    ) -> Result<Response<pb::ProposeResponse>, Status> {
        let from = PeerRequest::of(&request)?.from;
        self.metadata.note_call(from);
        let message = request.into_inner();
        let timeout = Duration::from_millis(message.timeout_ms.into()).min(MAX_PROPOSE_TIMEOUT);
        let command = message
            .command
            .ok_or_else(|| undecodable(DecodeError::Field("command")))?;
        let command = command::from_message(command).map_err(undecodable)?;
        proposer::check(&command, from).map_err(|refused| Status::permission_denied(refused.to_string()))?;
        let authorized_at = message.authorized_at.map(tidelog_cluster::MetadataIndex);
        let result = match self.metadata.propose_here(&command, authorized_at, timeout).await {
            LocalProposal::Applied(applied) => Proposed::Outcome(outcome::to_message(applied)),
            LocalProposal::SecurityChanged(index) => Proposed::SecurityChangedAt(index.0),
            LocalProposal::NotLeader => Proposed::NotLeader(NotLeader {}),
            LocalProposal::Indeterminate(message) => Proposed::Indeterminate(Indeterminate { message }),
            LocalProposal::Stopped(why) => return Err(stopped(&why)),
        };
        Ok(Response::new(pb::ProposeResponse { result: Some(result) }))
    }

    async fn await_applied(
        &self,
        request: Request<pb::AwaitAppliedRequest>,
    ) -> Result<Response<pb::AwaitAppliedResponse>, Status> {
        let pb::AwaitAppliedRequest { index, timeout_ms } = request.into_inner();
        let timeout = Duration::from_millis(timeout_ms.into()).min(MAX_PROPOSE_TIMEOUT);
        let (local, index) = (self.metadata.broker(), tidelog_cluster::MetadataIndex(index));
        let applied = self.metadata.wait_for_index_at(local, index, timeout).await;
        Ok(Response::new(pb::AwaitAppliedResponse {
            applied,
            index: self.metadata.applied_index().0,
        }))
    }
}
