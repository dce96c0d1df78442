//! Raft's calls to other nodes, over the peer channels.
#![expect(clippy::result_large_err, reason = "openraft's trait fixes the error type")]

use std::sync::Arc;
use std::time::Duration;

use openraft::error::{InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AnyError, BasicNode};
use tidelog_proto::internal::v1::raft_client::RaftClient;
use tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES;
use tonic::{Response, Status};

use crate::codec::{DecodeError, raft, rpc};
use crate::node_id::RaftNodeId;
use crate::peer::{Lane, PeerChannel, PeerPool};
use crate::raft_types::TypeConfig;
use crate::reach::Reach;
use crate::runtime::SYNC_TIMEOUT;

/// Delay before an unreachable node is called again.
const BACKOFF: Duration = Duration::from_millis(100);

type Failure<E = openraft::error::Infallible> = RPCError<u64, BasicNode, RaftError<u64, E>>;

/// Creates a [`Connection`] for each Raft peer.
pub(crate) struct Network {
    pub(crate) peers: PeerPool,
    pub(crate) reach: Arc<Reach>,
}

/// Raft client for one node.
pub(crate) struct Connection {
    peers: PeerPool,
    target: RaftNodeId,
    reach: Arc<Reach>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Connection {
        let target = RaftNodeId(target);
        // The configured address takes precedence over the address that the node joined with.
        if let Some(broker) = target.broker()
            && self.peers.address(broker).is_none()
        {
            self.peers.set_address(broker, &node.addr);
        }
        Connection {
            peers: self.peers.clone(),
            target,
            reach: Arc::clone(&self.reach),
        }
    }
}

impl Connection {
    fn client<E: std::error::Error>(&self) -> Result<RaftClient<PeerChannel>, Failure<E>> {
        let unknown = || unreachable_node(&DecodeError::Field("node id"));
        let broker = self.target.broker().ok_or_else(unknown)?;
        let channel = self
            .peers
            .channel(broker, Lane::Control)
            .map_err(|error| unreachable_node(&error))?;
        Ok(RaftClient::new(channel)
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES))
    }

    fn note_reached(&self) {
        if let Some(broker) = self.target.broker() {
            self.peers.reached(broker);
        }
    }
}

fn unreachable_node<E: std::error::Error>(error: &(impl std::error::Error + 'static)) -> Failure<E> {
    RPCError::Unreachable(Unreachable::new(error))
}

fn undecodable<E: std::error::Error>(error: DecodeError) -> Failure<E> {
    RPCError::Network(NetworkError::new(&error))
}

/// Awaits a response for at most `limit`. The error is a message for the operator.
async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, String> {
    match tokio::time::timeout(limit, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => {
            let cause = crate::peer::status_text(&status);
            tracing::debug!(
                status = cause,
                "this broker's request to the metadata service of a remote broker failed"
            );
            Err(status.message().to_owned())
        }
        Err(_) => Err(format!("the request timed out after {} ms", limit.as_millis())),
    }
}

/// Reports any failed call as unreachable, so that Raft backs off.
fn failed_call<E: std::error::Error>(message: String) -> Failure<E> {
    unreachable_node(&AnyError::error(message))
}

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failure> {
        let limit = if request.entries.is_empty() {
            option.hard_ttl()
        } else {
            option.hard_ttl().max(SYNC_TIMEOUT)
        };
        let message = rpc::append_to(self.target.0, request);
        let mut client = self.client()?;
        let answer = within(limit, client.append_entries(message)).await;
        if let Some(broker) = self.target.broker() {
            self.reach.note(broker, answer.as_ref().map(|_| ()));
        }
        let answer = answer.map_err(failed_call)?;
        self.note_reached();
        rpc::appended_from(answer).map_err(undecodable)
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failure<InstallSnapshotError>> {
        let message = rpc::segment_to(self.target.0, request);
        let mut client = self.client()?;
        let answer = within(option.hard_ttl(), client.install_snapshot(message))
            .await
            .map_err(failed_call)?;
        self.note_reached();
        if let Some(mismatch) = answer.mismatch {
            let error = InstallSnapshotError::SnapshotMismatch(rpc::mismatch_from(mismatch));
            return Err(RPCError::RemoteError(RemoteError::new(
                self.target.0,
                RaftError::APIError(error),
            )));
        }
        let vote = raft::required_vote(answer.vote.as_ref()).map_err(undecodable)?;
        Ok(InstallSnapshotResponse { vote })
    }

    async fn vote(&mut self, request: VoteRequest<u64>, _: RPCOption) -> Result<VoteResponse<u64>, Failure> {
        let message = rpc::vote_request_to(self.target.0, &request);
        let mut client = self.client()?;
        let answer = within(SYNC_TIMEOUT, client.vote(message))
            .await
            .map_err(failed_call)?;
        rpc::voted_from(&answer).map_err(undecodable)
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
    }
}
