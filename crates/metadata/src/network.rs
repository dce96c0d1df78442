//! Raft's calls to other nodes, over the peer channels.
//!
//! A slow link is not a dead one. A message carries what the link moves in about a second, and a
//! large one has a long timeout. The connection itself ends if the peer falls silent.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use openraft::BasicNode;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest, VoteResponse};
use parking_lot::Mutex;
use prost::Message;
use tidelog_proto::internal::v1::raft_client::RaftClient;
use tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES;
use tonic::{Response, Status};

use crate::codec::{DecodeError, raft, rpc};
use crate::config::SYNC_TIMEOUT;
use crate::node_id::RaftNodeId;
use crate::peer::{Lane, PeerChannel, PeerPool};
use crate::raft_types::{AppendResult, MAX_MESSAGE_BYTES, Snapshot, TypeConfig, Vote};
use crate::reach::Reach;
use crate::snapshots::Departure;

/// Delay before an unreachable node is called again.
const BACKOFF: Duration = Duration::from_millis(100);
/// Time that a node may take to install a snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A message may always be this large. A larger one must not delay the heartbeats.
const SMALL_BYTES: usize = 32 * 1024;
/// A message has the time that it needs at this speed.
const MIN_BYTES_PER_SECOND: usize = 8 * 1024;

type Failure = RPCError<TypeConfig>;

/// The snapshot that each node was sent last. openraft replaces a connection when the membership
/// changes, and the next one goes on where that has stopped.
type Departures = BTreeMap<RaftNodeId, Arc<Mutex<Departure>>>;

/// Creates a [`Connection`] for each Raft peer.
pub(crate) struct Network {
    pub(crate) peers: PeerPool,
    pub(crate) reach: Arc<Reach>,
    pub(crate) departures: Departures,
}

/// Raft client for one node.
pub(crate) struct Connection {
    peers: PeerPool,
    target: RaftNodeId,
    reach: Arc<Reach>,
    /// The size of the next message.
    message_bytes: usize,
    departure: Arc<Mutex<Departure>>,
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
            message_bytes: SMALL_BYTES,
            departure: Arc::clone(self.departures.entry(target).or_default()),
        }
    }
}

impl Connection {
    /// Sends a message, for which the node may need `work` once it has arrived.
    async fn call<M: Message, T, F: Future<Output = Result<Response<T>, Status>>>(
        &mut self,
        message: M,
        work: Duration,
        send: impl FnOnce(RaftClient<PeerChannel>, M) -> F,
    ) -> Result<T, Failure> {
        let broker = self.target.broker();
        let broker = broker.ok_or_else(|| failure(&DecodeError::Field("node id")))?;
        let bytes = message.encoded_len();
        let lane = if bytes > SMALL_BYTES {
            Lane::Bulk
        } else {
            Lane::Control
        };
        let channel = self
            .peers
            .channel(broker, lane)
            .map_err(|error| failure(&error))?;
        let client = RaftClient::new(channel).max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        let limit = work + Duration::from_secs((bytes / MIN_BYTES_PER_SECOND) as u64);
        let began = Instant::now();
        let answer = match tokio::time::timeout(limit, send(client, message)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => {
                tracing::debug!(
                    status = crate::peer::status_text(&status),
                    "this broker's request to the metadata service of a remote broker failed"
                );
                Err(status.message().to_owned())
            }
            Err(_) => Err(format!("the request timed out after {} ms", limit.as_millis())),
        };
        self.reach.note(broker, answer.as_ref().map(|_| ()));
        let took = answer.is_ok().then(|| began.elapsed());
        self.message_bytes = next_size(self.message_bytes, bytes, took);
        let answer = answer.map_err(|text| failure(&text))?;
        self.peers.reached(broker);
        Ok(answer)
    }
}

/// Returns the size limit that follows a message of `sent` bytes. A failed one `took` no time.
/// Messages are then empty until one is answered, so that a node that refuses them, such as a
/// replaced one, does not fill its successor's link.
fn next_size(limit: usize, sent: usize, took: Option<Duration>) -> usize {
    let next = match took {
        None => return 0,
        Some(_) if 2 * sent < limit => limit,
        Some(took) => (2 * limit).min(sent * 1000 / (took.as_millis() as usize + 1)),
    };
    next.clamp(SMALL_BYTES, MAX_MESSAGE_BYTES)
}

/// Reports any failure as unreachable, so that Raft backs off.
fn failure(error: &impl ToString) -> Failure {
    RPCError::Unreachable(Unreachable::from_string(error.to_string()))
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = Bytes;

    /// Sends the first entries. openraft asks again for those that the result leaves out.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult, Failure> {
        let previous = request.prev_log_id;
        let mut message = rpc::append_to(self.target.0, request);
        let mut bytes = 0;
        message.entries.retain(|entry| {
            let is_first = bytes == 0;
            bytes += entry.encoded_len();
            (is_first && self.message_bytes > 0) || bytes <= self.message_bytes
        });
        let last = message.entries.last().and_then(|entry| entry.log_id.as_ref());
        let last = last.map(raft::log_id_from).or(previous);
        let send = |mut client: RaftClient<_>, message| async move { client.append_entries(message).await };
        let answer = self.call(message, SYNC_TIMEOUT, send).await?;
        rpc::appended_from(answer, previous, last).map_err(|error| failure(&error))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut cancel = pin!(cancel);
        loop {
            if let Some(closed) = cancel.as_mut().now_or_never() {
                return Err(closed.into());
            }
            let segment = self
                .departure
                .lock()
                .next(self.target, &vote, &snapshot, self.message_bytes);
            let (is_last, end) = (segment.done, segment.offset as usize + segment.data.len());
            let work = if is_last { INSTALL_TIMEOUT } else { SYNC_TIMEOUT };
            let send = |mut client: RaftClient<_>, part| async move { client.install_snapshot(part).await };
            let answer = self.call(segment, work, send).await?;
            if answer.mismatch.is_some() {
                *self.departure.lock() = Departure::default();
                return Err(failure(&"the node lacks the snapshot's earlier segments").into());
            }
            let theirs = raft::required_vote(answer.vote.as_ref()).map_err(|error| failure(&error))?;
            if is_last || theirs > vote {
                return Ok(SnapshotResponse::new(theirs));
            }
            self.departure.lock().confirm(end);
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failure> {
        let message = rpc::vote_request_to(self.target.0, &request);
        let send = |mut client: RaftClient<_>, message| async move { client.vote(message).await };
        let answer = self.call(message, SYNC_TIMEOUT, send).await?;
        rpc::voted_from(&answer).map_err(|error| failure(&error))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_size_follows_the_link() {
        let settled = |bytes_per_second: usize| {
            (0..20).fold(SMALL_BYTES, |size, _| {
                let took = Duration::from_millis((size * 1000 / bytes_per_second) as u64);
                next_size(size, size, Some(took))
            })
        };
        assert_eq!(settled(100_000_000), MAX_MESSAGE_BYTES);
        assert!((120_000..130_000).contains(&settled(125_000)));
        assert_eq!(settled(1000), SMALL_BYTES);
        assert_eq!(
            next_size(MAX_MESSAGE_BYTES, 100, Some(SYNC_TIMEOUT)),
            MAX_MESSAGE_BYTES
        );
        assert_eq!(next_size(MAX_MESSAGE_BYTES, 100, None), 0);
        assert_eq!(next_size(0, 100, Some(SYNC_TIMEOUT)), SMALL_BYTES);
    }
}
