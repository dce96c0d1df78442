//! The fake brokers' Queues service. Workers' streams are handed to the test, which responds on
//! them.

use futures::StreamExt;
use tidelog_proto::v1;
use tidelog_proto::v1::queues_server::Queues;
use tidelog_proto::v1::work_event::Event;
use tidelog_types::ErrorCode;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::model::refusal;
use super::{TOPIC, within};

/// The Queues service of one broker.
pub(super) struct FakeQueues {
    pub(super) broker: u32,
    pub(super) streams: mpsc::UnboundedSender<FakeWork>,
}

/// The broker's side of a worker's stream. Dropping it ends the stream.
pub(crate) struct FakeWork {
    pub(crate) broker: u32,
    pub(crate) start: v1::WorkStart,
    requests: Streaming<v1::WorkRequest>,
    events: mpsc::UnboundedSender<Result<v1::WorkEvent, Status>>,
}

impl FakeWork {
    pub(crate) fn send(&self, event: Event) {
        let _ = self.events.send(Ok(v1::WorkEvent { event: Some(event) }));
    }

    pub(crate) fn started(self, session: u64) -> Self {
        self.send(Event::Started(v1::WorkStarted { session }));
        self
    }

    /// Delivers records. The receipt of offset 7 is `r7`.
    pub(crate) fn deliver(&self, offsets: std::ops::Range<u64>, lock_ms: u64) {
        let message = |offset| v1::QueueMessage {
            receipt: format!("r{offset}"),
            delivery: 1,
            lock_ms,
            topic: TOPIC.to_owned(),
            partition: 0,
            record: Some(v1::Record {
                offset,
                ..Default::default()
            }),
        };
        let messages = offsets.map(message).collect();
        self.send(Event::Messages(v1::WorkMessages { messages }));
    }

    pub(crate) async fn request(&mut self) -> v1::WorkRequest {
        within(self.requests.message()).await.unwrap().unwrap()
    }

    /// Skips credit, and returns the next acknowledgements.
    pub(crate) async fn acknowledgements(&mut self) -> v1::WorkAcknowledge {
        loop {
            if let Some(acknowledge) = self.request().await.acknowledge {
                return acknowledge;
            }
        }
    }

    pub(crate) fn answer(&self, request: &v1::WorkAcknowledge, failures: &[(u32, ErrorCode)]) {
        let failure = |(index, code): &(u32, ErrorCode)| v1::FailedAcknowledgement {
            index: *index,
            error: Some(refusal(*code)),
        };
        self.send(Event::Acknowledged(v1::WorkAcknowledged {
            correlation_id: request.correlation_id,
            failures: failures.iter().map(failure).collect(),
        }));
    }

    pub(crate) fn end(self, code: ErrorCode) {
        self.send(Event::Error(refusal(code)));
    }
}

impl Queues for FakeQueues {
    type WorkStream = futures::stream::BoxStream<'static, Result<v1::WorkEvent, Status>>;

    async fn work(
        &self,
        request: Request<Streaming<v1::WorkRequest>>,
    ) -> Result<Response<Self::WorkStream>, Status> {
        let mut requests = request.into_inner();
        let start = requests.message().await?.and_then(|first| first.start);
        let (events, sent) = mpsc::unbounded_channel();
        let _ = self.streams.send(FakeWork {
            broker: self.broker,
            start: start.ok_or_else(|| Status::invalid_argument("a WorkStart comes first"))?,
            requests,
            events,
        });
        Ok(Response::new(UnboundedReceiverStream::new(sent).boxed()))
    }

    unserved! {
        receive(ReceiveRequest) -> ReceiveResponse;
        acknowledge(AcknowledgeRequest) -> AcknowledgeResponse;
        create(CreateQueueRequest) -> CreateQueueResponse;
        alter(AlterQueueRequest) -> AlterQueueResponse;
        describe(DescribeQueueRequest) -> DescribeQueueResponse;
        list(ListQueuesRequest) -> ListQueuesResponse;
        inspect(InspectRequest) -> InspectResponse;
        list_dead_letters(ListDeadLettersRequest) -> ListDeadLettersResponse;
        redrive(RedriveRequest) -> RedriveResponse;
        purge(PurgeQueueRequest) -> PurgeQueueResponse;
        delete(DeleteQueueRequest) -> DeleteQueueResponse;
        locate(LocateQueueRequest) -> LocateQueueResponse;
        peek(PeekRequest) -> PeekResponse;
        free_locks(FreeLocksRequest) -> FreeLocksResponse;
        redrive_by_reason(RedriveByReasonRequest) -> RedriveResponse;
    }
}
