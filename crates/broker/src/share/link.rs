//! The streams on which this broker makes the calls of queues at other brokers.
//!
//! Each broker gets two, so that records do not delay decisions. A stream is opened by its first
//! call. Calls that are ready together leave in one write.

use std::collections::HashMap;
use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tidelog_metadata::peer::{Lane, PeerPool};
use tidelog_proto::internal::v1::share_answer::Answer as WireAnswer;
use tidelog_proto::internal::v1::shares_client::SharesClient;
use tidelog_proto::internal::v1::{ShareAnswer, ShareCall};
use tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES;
use tidelog_types::{BrokerId, ErrorCode, Refusal};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::calls::{Answer, Call};
use super::wire;

/// Maximum number of unsent calls of one stream.
const MAX_UNSENT_CALLS: usize = 1024;

/// This broker's streams.
pub(super) struct Links {
    peers: PeerPool,
    /// The streams by broker, and by whether they carry records.
    open: Mutex<HashMap<(BrokerId, bool), Arc<Link>>>,
    stop: CancellationToken,
}

type Waiters = HashMap<u64, oneshot::Sender<Option<WireAnswer>>>;

struct Link {
    calls: mpsc::Sender<ShareCall>,
    /// The calls without an answer. `None` once the stream has ended.
    waiters: Mutex<Option<Waiters>>,
    next_id: AtomicU64,
}

impl Links {
    pub(super) fn new(peers: PeerPool, stop: CancellationToken) -> Self {
        Self {
            peers,
            open: Mutex::default(),
            stop,
        }
    }

    /// Makes a call. Dropping the future cancels it. After a retriable error it may or may not have
    /// taken effect.
    pub(super) async fn call(&self, broker: BrokerId, call: Call) -> Result<Answer, Refusal> {
        let link = self.link(
            broker,
            matches!(
                call,
                Call::Read(_) | Call::Publish(..) | Call::PublishOnce(..) | Call::Deliver(_)
            ),
        );
        let id = link.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        if let Some(waiters) = &mut *link.waiters.lock() {
            waiters.insert(id, sender);
        } else {
            return Err(unreachable(broker));
        }
        let _cancel = DropGuard::new(&link, |link| {
            if link.take(id).is_some() {
                // If the stream is congested, the call ends by its own time limit.
                let _ = link.calls.try_send(ShareCall { id, call: None });
            }
        });
        let call = Some(wire::call_to(call));
        let sent = link.calls.send(ShareCall { id, call }).await;
        sent.map_err(|_| unreachable(broker))?;
        wire::answer_from(answer.await.map_err(|_| unreachable(broker))?)
    }

    fn link(&self, broker: BrokerId, has_records: bool) -> Arc<Link> {
        let mut open = self.open.lock();
        let known = open.get(&(broker, has_records));
        if let Some(link) = known.filter(|link| link.waiters.lock().is_some()) {
            return Arc::clone(link);
        }
        let (calls, unsent) = mpsc::channel(MAX_UNSENT_CALLS);
        let link = Arc::new(Link {
            calls,
            waiters: Mutex::new(Some(HashMap::new())),
            next_id: AtomicU64::new(0),
        });
        open.insert((broker, has_records), Arc::clone(&link));
        let (own, peers, stop) = (Arc::clone(&link), self.peers.clone(), self.stop.clone());
        tokio::spawn(async move {
            if let Some(Err(status)) = stop.run_until_cancelled(own.run(&peers, broker, unsent)).await {
                let error = status.message();
                tracing::debug!(%broker, error, "lost the connection that forwards queue requests to \
                                                 broker {broker}; retrying");
            }
            *own.waiters.lock() = None;
        });
        link
    }
}

impl Link {
    async fn run(
        &self,
        peers: &PeerPool,
        broker: BrokerId,
        calls: mpsc::Receiver<ShareCall>,
    ) -> Result<(), Status> {
        let channel = peers.channel(broker, Lane::Coordinators);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut client = SharesClient::new(channel).max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        let mut answers = client.link(ReceiverStream::new(calls)).await?.into_inner();
        while let Some(ShareAnswer { id, answer }) = answers.message().await? {
            if let Some(waiter) = self.take(id) {
                let _ = waiter.send(answer);
            }
        }
        Ok(())
    }

    fn take(&self, id: u64) -> Option<oneshot::Sender<Option<WireAnswer>>> {
        self.waiters.lock().as_mut()?.remove(&id)
    }
}

fn unreachable(broker: BrokerId) -> Refusal {
    let text = format!("broker {broker} cannot be reached");
    Refusal::new(ErrorCode::CoordinatorNotAvailable, text)
        .with_advice("retry, and check the cluster's health")
}
