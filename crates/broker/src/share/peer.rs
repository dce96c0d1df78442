//! Serves the calls of queues that other brokers make.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tidelog_cluster::ClusterImage;
use tidelog_metadata::peer::{IdentityCheck, PeerRequest};
use tidelog_proto::internal::v1::shares_server::{Shares, SharesServer};
use tidelog_proto::internal::v1::{ShareAnswer, ShareCall};
use tidelog_share::command::{Acquire, Credit};
use tidelog_share::{Grant, Request as Decision, SessionId};
use tidelog_types::limits::MAX_GRPC_MESSAGE_BYTES;
use tidelog_types::{BrokerId, ErrorCode, PartitionIndex, QueueId, Refusal};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};

use super::brokers::Brokers;
use super::calls::{Answer, Call};
use super::kind::QueueKind;
use super::wire;
use crate::coordinator::Router;

/// Maximum number of unsent answers of one stream.
const MAX_UNSENT_ANSWERS: usize = 256;
/// Maximum number of running calls of one stream. Each partition of each queue has a scan.
const MAX_RUNNING_CALLS: usize = 200_000;

type Answers = mpsc::Sender<Result<ShareAnswer, Status>>;

/// A request for records that has no reply yet.
#[derive(Clone, Copy)]
struct Wait {
    partition: PartitionIndex,
    queue: QueueId,
    session: SessionId,
    credit: Option<Credit>,
    /// True for a short poll, whose empty reply would claim that the queue is empty.
    is_short: bool,
}

/// The service of the peer listener. Cheap to clone.
#[derive(Clone)]
pub struct ShareService {
    pub(super) router: Router<QueueKind>,
    pub(super) brokers: Arc<Brokers>,
    /// Ends every stream.
    pub(super) stop: CancellationToken,
}

impl ShareService {
    /// Adds the service to the peer listener's routes, for the callers that pass `check`.
    pub fn add_to(self, routes: Routes, check: IdentityCheck) -> Routes {
        let server = SharesServer::new(self).max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        routes.add_service(InterceptedService::new(server, check))
    }

    /// Serves a stream until it ends, and then cancels its calls.
    async fn serve(&self, from: BrokerId, mut calls: Streaming<ShareCall>, answers: Answers) {
        let mut tasks = JoinSet::new();
        let mut running: HashMap<u64, AbortHandle> = HashMap::new();
        let mut waits: HashMap<u64, Wait> = HashMap::new();
        let mut images = self.brokers.metadata.subscribe();
        let standing_in = |image: &ClusterImage| (image.sickness(from), image.is_unfenced(from));
        let mut standing = standing_in(&images.borrow_and_update());
        loop {
            let message = tokio::select! {
                biased;
                Some(ended) = tasks.join_next() => {
                    if let Ok(id) = ended {
                        running.remove(&id);
                        waits.remove(&id);
                    }
                    continue;
                }
                Ok(()) = images.changed() => {
                    let new = standing_in(&images.borrow_and_update());
                    if std::mem::replace(&mut standing, new) != new && new != (None, true) {
                        // A frozen broker would keep its workers' next records. Another asks again.
                        let idle = waits.values().filter(|wait| !wait.is_short).copied().collect();
                        self.end_waits(idle).await;
                    }
                    continue;
                }
                message = calls.message() => message,
            };
            let Ok(Some(ShareCall { id, call })) = message else {
                break;
            };
            let Some(call) = call else {
                running.remove(&id).inspect(AbortHandle::abort);
                waits.remove(&id);
                continue;
            };
            let call = wire::call_from(call);
            if let Some(Call::Decide(partition, queue, Decision::Acquire(acquire))) = &call {
                waits.insert(
                    id,
                    Wait {
                        partition: *partition,
                        queue: *queue,
                        session: acquire.session,
                        credit: acquire.credit,
                        is_short: acquire.catch_up.is_some() || acquire.wait.is_zero(),
                    },
                );
            }
            let work = match call {
                Some(call) if running.len() < MAX_RUNNING_CALLS => self.begin(call).await,
                Some(_) => refuse(
                    ErrorCode::CoordinatorNotAvailable,
                    "is overloaded with requests from other brokers",
                    "retry",
                ),
                None => refuse(
                    ErrorCode::InvalidRequest,
                    "could not parse a forwarded request",
                    "check that all brokers run the same version",
                ),
            };
            let answers = answers.clone();
            let task = tasks.spawn(async move {
                let answer = Some(wire::answer_to(work.await));
                let _ = answers.send(Ok(ShareAnswer { id, answer })).await;
                id
            });
            running.insert(id, task);
        }
        // The other broker has stopped or died. Its workers must not be granted further records.
        self.end_waits(
            waits
                .into_values()
                .map(|wait| Wait { credit: None, ..wait })
                .collect(),
        )
        .await;
    }

    async fn end_waits(&self, waits: Vec<Wait>) {
        for wait in waits {
            let _ = self
                .router
                .enqueue_here(wait.partition, (wait.queue, end_of_wait(wait)))
                .await;
        }
    }

    /// Does the part of a call that must keep the stream's order, and returns the rest.
    async fn begin(&self, call: Call) -> BoxFuture<'static, Result<Answer, Refusal>> {
        match call {
            Call::Decide(partition, queue, request) => {
                let reply = self.router.enqueue_here(partition, (queue, request)).await;
                async move { reply?.wait().await.map(Answer::Decision) }.boxed()
            }
            other => self.brokers.serve(other),
        }
    }
}

/// Returns a request that replaces a session's wait, and gets nothing.
fn end_of_wait(Wait { session, credit, .. }: Wait) -> Decision {
    Decision::Acquire(Acquire {
        session,
        grant: Grant(rand::random()),
        max_records: 1,
        lock: None,
        wait: Duration::ZERO,
        worker: "".into(),
        only: Some(Vec::new()),
        catch_up: None,
        actor: None,
        keeps_key_together: false,
        credit,
    })
}

fn refuse(code: ErrorCode, what: &str, advice: &str) -> BoxFuture<'static, Result<Answer, Refusal>> {
    let text = format!("a broker that serves this queue {what}");
    std::future::ready(Err(Refusal::new(code, text).with_advice(advice))).boxed()
}

impl Shares for ShareService {
    type LinkStream = ReceiverStream<Result<ShareAnswer, Status>>;

    async fn link(
        &self,
        request: Request<Streaming<ShareCall>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let (answers, unsent) = mpsc::channel(MAX_UNSENT_ANSWERS);
        let (service, from) = (self.clone(), PeerRequest::of(&request)?.from);
        tokio::spawn(async move {
            let serving = service.serve(from, request.into_inner(), answers);
            service.stop.run_until_cancelled(serving).await
        });
        Ok(Response::new(ReceiverStream::new(unsent)))
    }
}
