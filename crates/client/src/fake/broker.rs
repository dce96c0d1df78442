//! One broker of a [`FakeCluster`](super::FakeCluster).

use std::pin::Pin;

use futures::Stream;
use tidelog_proto::v1::admin_server::AdminServer;
use tidelog_proto::v1::groups_server::GroupsServer;
use tidelog_proto::v1::log_server::LogServer;
use tidelog_proto::v1::queues_server::QueuesServer;
use tidelog_types::limits::{MAX_PARTITIONS_PER_REQUEST, MAX_TOPICS_PER_REQUEST};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Status;

use super::model::SharedModel;
use super::queues::{FakeQueues, FakeWork};
use super::session::FakeSession;

/// The response half of a stream.
pub(super) type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[derive(Clone)]
pub(super) struct Broker {
    pub(super) id: u32,
    pub(super) model: SharedModel,
    /// Hands each group member's session stream to the test, which plays the coordinator's part.
    pub(super) sessions: mpsc::UnboundedSender<FakeSession>,
    pub(super) work: mpsc::UnboundedSender<FakeWork>,
}

impl Broker {
    pub(super) async fn until_thawed(&self) {
        self.model
            .until(|model| model.faults.frozen != Some(self.id))
            .await;
    }

    pub(super) async fn serve(self, listener: TcpListener) {
        tonic::transport::Server::builder()
            .add_service(AdminServer::new(self.clone()))
            .add_service(LogServer::new(self.clone()))
            .add_service(QueuesServer::new(FakeQueues {
                broker: self.id,
                streams: self.work.clone(),
            }))
            .add_service(GroupsServer::new(self))
            .serve_with_incoming(TcpListenerStream::new(listener))
            .await
            .unwrap();
    }
}

/// Refuses a request with too many partitions or topics, as a real broker does.
pub(super) fn check_count(count: usize) -> Result<(), Status> {
    if count > MAX_PARTITIONS_PER_REQUEST.min(MAX_TOPICS_PER_REQUEST) {
        return Err(Status::invalid_argument("the request is too large"));
    }
    Ok(())
}
