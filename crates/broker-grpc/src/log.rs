//! The Log service: produce, fetch, offsets, producer ids.

mod decode;
mod encode;
mod fetch;
mod pieces;
mod session;

use std::pin::Pin;
use std::time::Duration;

use futures::Stream;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tidelog_broker::service::Caller;
use tidelog_broker::service::log::{LogService, init_producer};
use tidelog_proto::v1;
use tidelog_proto::v1::log_server::Log;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status, Streaming};

use self::fetch::Fetcher;
use super::callers::Callers;
use super::cost::Cost;
use super::refusals::{check_count, refusal, stopping};
use super::serve::serve;
use super::{deadline, encoded};

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use decode::fuzz;
pub(super) use decode::offset_query_message;

/// Maximum number of unacknowledged produce requests per stream. At the limit, the broker stops
/// reading the stream.
const MAX_PRODUCES_IN_FLIGHT: usize = 1_000;
/// Maximum number of pending fetch requests per stream. At the limit, the broker stops reading the
/// stream.
const MAX_FETCHES_IN_FLIGHT: usize = 100;
/// Maximum number of acknowledgements queued for sending on one stream. Queued acknowledgements are
/// sent together in one HTTP/2 frame. That matters for slow readers, because since version 0.4.16
/// the h2 crate closes a connection that has too many unread small frames.
const MAX_UNSENT_ACKNOWLEDGEMENTS: usize = 256;
/// Maximum number of unsent fetch responses per stream.
const MAX_UNSENT_FETCHES: usize = 4;

/// The Log service of one listener. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LogApi {
    service: LogService,
    callers: Callers,
    /// Ends the streams when the broker stops. It is the broker's shutdown token or a child of that
    /// token.
    stop: CancellationToken,
}

impl LogApi {
    /// Creates the service for one listener.
    pub(crate) fn new(service: LogService, callers: Callers, stop: CancellationToken) -> Self {
        Self {
            service,
            callers,
            stop,
        }
    }

    /// Appends a request's batches. The returned future waits for their acknowledgement.
    async fn append(
        &self,
        caller: &Caller,
        request: v1::ProduceRequest,
    ) -> impl Future<Output = v1::ProduceResponse> + Send + use<> {
        let (keys, request, correlation_id) = decode::produce(request);
        let accepted = self.service.append(caller, request).await;
        let (service, caller) = (self.service.clone(), caller.clone());
        async move {
            let results = accepted.acknowledged().await;
            let refusal = |error| refusal(&caller, &service.image(), error);
            v1::ProduceResponse {
                correlation_id,
                partitions: encode::produced(keys, results, refusal),
            }
        }
    }
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Log for LogApi {
    async fn produce(
        &self,
        request: Request<v1::ProduceRequest>,
    ) -> Result<Response<v1::ProduceResponse>, Status> {
        let caller = self.callers.of(&request);
        let request = request.into_inner();
        check_count(request.partitions.len())?;
        let acknowledged = self.append(&caller, request).await;
        Ok(Response::new(encode::shortened(acknowledged.await)))
    }

    type ProduceStreamStream = ResponseStream<v1::ProduceResponse>;

    async fn produce_stream(
        &self,
        request: Request<Streaming<v1::ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStreamStream>, Status> {
        let (responses, receiver) = mpsc::channel(MAX_UNSENT_ACKNOWLEDGEMENTS);
        let (api, caller) = (self.clone(), self.callers.of(&request));
        let begin = move |request: v1::ProduceRequest| {
            let (api, caller) = (api.clone(), caller.clone());
            async move {
                check_count(request.partitions.len())?;
                Ok(api.append(&caller, request).await)
            }
        };
        let (cost, stop) = (Cost::of(&request), self.stop.clone());
        let serving = serve(request, responses, stop, MAX_PRODUCES_IN_FLIGHT, begin);
        tokio::spawn(cost.run(Box::pin(serving)));
        let responses = ReceiverStream::new(receiver).map_ok(|(response, _)| response);
        Ok(Response::new(Box::pin(responses)))
    }

    async fn fetch(&self, request: Request<v1::FetchRequest>) -> Result<Response<v1::FetchResponse>, Status> {
        let fetcher = Fetcher::new(self.service.clone(), self.callers.of(&request), &request, true);
        let mut request = request.into_inner();
        check_count(request.partitions.len())?;
        if request.in_session {
            return Err(Status::invalid_argument(
                "only a stream has a session; use FetchStream, or unset in_session",
            ));
        }
        if request.max_bytes == 0 {
            request.max_bytes = encode::unary_fetch_bytes(&request);
        }
        let pieces = fetcher.read(request).await;
        Ok(encoded::response(
            v1::FetchResponse::default(),
            stream::iter(pieces).map(Ok),
        ))
    }

    type FetchStreamStream = ResponseStream<v1::FetchResponse>;

    async fn fetch_stream(
        &self,
        request: Request<Streaming<v1::FetchRequest>>,
    ) -> Result<Response<Self::FetchStreamStream>, Status> {
        let (responses, receiver) = mpsc::channel(MAX_UNSENT_FETCHES);
        let fetcher = Fetcher::new(self.service.clone(), self.callers.of(&request), &request, false);
        let cost = Cost::of(&request);
        // Each fetch has a task. While a slow client blocks the stream, a fetch that is not polled
        // would keep its turn at the disk from all other consumers.
        let begin = move |request: v1::FetchRequest| {
            let checked = check_count(request.partitions.len());
            let read = cost.clone().run(Box::pin(fetcher.clone().read(request)));
            std::future::ready(checked.map(|()| AbortOnDropHandle::new(tokio::spawn(read))))
        };
        let (cost, stop) = (Cost::of(&request), self.stop.clone());
        let serving = serve(request, responses, stop, MAX_FETCHES_IN_FLIGHT, begin);
        tokio::spawn(cost.run(Box::pin(serving)));
        let messages = ReceiverStream::new(receiver).map(|read| read?.0.map_err(|_| stopping()));
        let pieces = messages.map_ok(|pieces| stream::iter(pieces).map(Ok));
        Ok(encoded::response(stream::empty().boxed(), pieces.try_flatten()))
    }

    async fn list_offsets(
        &self,
        request: Request<v1::ListOffsetsRequest>,
    ) -> Result<Response<v1::ListOffsetsResponse>, Status> {
        let caller = self.callers.of(&request);
        let request = request.into_inner();
        check_count(request.partitions.len())?;
        let max_wait = Duration::from_millis(request.max_wait_ms.into());
        let (keys, queries) = decode::offset_queries(request.partitions);
        let listing = self.service.list_offsets(&caller, queries, max_wait, None);
        let Some(offsets) = self.stop.run_until_cancelled(listing).await else {
            return Err(stopping());
        };
        let refusal = |error| refusal(&caller, &self.service.image(), error);
        let partitions = encode::offsets(keys, offsets, refusal);
        Ok(Response::new(encode::shortened(v1::ListOffsetsResponse {
            partitions,
        })))
    }

    async fn delete_records(
        &self,
        request: Request<v1::DeleteRecordsRequest>,
    ) -> Result<Response<v1::DeleteRecordsResponse>, Status> {
        let caller = self.callers.of(&request);
        let request = request.into_inner();
        check_count(request.partitions.len())?;
        let (keys, partitions, timeout) = decode::delete_records(request);
        let deleting = self.service.delete_records(&caller, partitions, timeout);
        let Some(deleted) = self.stop.run_until_cancelled(deleting).await else {
            return Err(stopping());
        };
        let refusal = |error| refusal(&caller, &self.service.image(), error);
        let partitions = encode::deleted(keys, deleted, refusal);
        Ok(Response::new(encode::shortened(v1::DeleteRecordsResponse {
            partitions,
        })))
    }

    async fn copy_batches(
        &self,
        request: Request<v1::CopyBatchesRequest>,
    ) -> Result<Response<v1::CopyBatchesResponse>, Status> {
        let caller = self.callers.of(&request);
        let request = request.into_inner();
        check_count(request.partitions.len())?;
        let keys: Vec<_> = request
            .partitions
            .iter()
            .map(|one| (one.topic.clone(), one.partition))
            .collect();
        let copies = request.partitions.into_iter().map(decode::copy).collect();
        let timeout = Duration::from_millis(request.timeout_ms.into());
        let copying = self
            .service
            .copy(&caller, (&request.mirror, request.epoch), copies, timeout);
        let ends = self
            .stop
            .run_until_cancelled(copying)
            .await
            .ok_or_else(stopping)?;
        let image = self.service.image();
        let partitions = keys
            .into_iter()
            .zip(ends)
            .map(|((topic, partition), end)| v1::PartitionCopied {
                topic,
                partition,
                end_offset: end.as_ref().map_or(0, |end| end.0),
                error: end.err().map(|error| refusal(&caller, &image, error)),
            });
        Ok(Response::new(v1::CopyBatchesResponse {
            partitions: partitions.collect(),
        }))
    }

    async fn init_producer(
        &self,
        request: Request<v1::InitProducerRequest>,
    ) -> Result<Response<v1::InitProducerResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), init_producer::TIMEOUT);
        let answer = match decode::producer_identity(request.get_ref()) {
            Ok(current) => self.service.init_producer(&caller, current, within).await,
            Err(refused) => Err(refused),
        };
        Ok(Response::new(match answer {
            Ok(producer) => v1::InitProducerResponse {
                error: None,
                producer_id: producer.id.0,
                producer_epoch: producer.epoch.0.into(),
            },
            Err(error) => v1::InitProducerResponse {
                error: Some(refusal(&caller, &self.service.image(), error)),
                ..Default::default()
            },
        }))
    }
}
