//! The Queues service.
//!
//! - `stream`: serves a worker's stream
//! - `decode`, `encode`: convert requests and responses

mod decode;
pub(crate) mod encode;
mod stream;
mod under_way;

use futures::stream::{BoxStream, StreamExt as _, empty, iter};
use prost::Message as _;
use tidelog_broker::service::queues::QueueService;
use tidelog_broker::service::queues::describe::{ListQuery, MAX_LISTED};
use tidelog_broker::service::topics::{ConfigChanges, MAX_CREATE_WAIT};
use tidelog_broker::service::{Caller, MAX_CHANGE_WAIT};
use tidelog_proto::v1;
use tidelog_proto::v1::queues_server::Queues;
use tidelog_types::Refusal;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use self::decode::name;
use super::callers::Callers;
use super::cost::Cost;
use super::page::Page;
use super::refusals::{respond, stopping};
use super::{deadline, encoded};

/// The Queues service of one client listener.
#[derive(Clone)]
pub(crate) struct QueuesApi {
    service: QueueService,
    callers: Callers,
    /// Ends polls and streams when the broker stops.
    stop: CancellationToken,
}

type Answer<T> = Result<Response<T>, Status>;

impl QueuesApi {
    pub(crate) fn new(service: QueueService, callers: Callers, stop: CancellationToken) -> Self {
        Self {
            service,
            callers,
            stop,
        }
    }

    fn split<T>(&self, request: Request<T>) -> (Caller, T) {
        (self.callers.of(&request), request.into_inner())
    }

    async fn do_list(
        &self,
        caller: &Caller,
        request: v1::ListQueuesRequest,
    ) -> Result<v1::ListQueuesResponse, Refusal> {
        let size = request.page.as_ref().map_or(0, |page| page.size as usize);
        let mut page = Page::of(request.page);
        let after = Some(page.token())
            .filter(|token| !token.is_empty())
            .map(name)
            .transpose()?;
        let query = ListQuery {
            topic: Some(request.topic.as_str()).filter(|topic| !topic.is_empty()),
            after: after.as_ref(),
            size: if size == 0 { MAX_LISTED } else { size },
            is_names_only: request.names_only,
        };
        let (queues, has_more) = self.service.list(caller, query).await?;
        let mut response = v1::ListQueuesResponse::default();
        if page.fill(&mut response.queues, queues.iter().map(encode::summary)) || has_more {
            response.next_token = response.queues.last().map_or_default(|last| last.name.clone());
        }
        Ok(response)
    }

    async fn do_redrive(
        &self,
        caller: &Caller,
        request: v1::RedriveRequest,
        reason: &str,
    ) -> Result<v1::RedriveResponse, Refusal> {
        let queue = name(&request.queue)?;
        let parking = decode::parking(&request.parking_queue)?;
        let redrive = decode::redrive(request, reason)?;
        let step = match &parking {
            Some(parking) => {
                self.service
                    .redrive_parked(caller, (&queue, parking), redrive)
                    .await?
            }
            None => self.service.redrive(caller, &queue, redrive).await?,
        };
        Ok(v1::RedriveResponse {
            error: None,
            changed: step.changed,
            gone: step.gone,
            held: step.held,
            next_token: step.next_token(),
        })
    }
}

impl Queues for QueuesApi {
    async fn receive(&self, request: Request<v1::ReceiveRequest>) -> Answer<v1::ReceiveResponse> {
        let (caller, request) = self.split(request);
        let receiving = async {
            let (options, demand) = decode::poll(request)?;
            self.service.receive(&caller, options, demand).await
        };
        let delivery = match self
            .stop
            .run_until_cancelled(receiving)
            .await
            .ok_or_else(stopping)?
        {
            Ok(delivery) => delivery,
            Err(error) => return Ok(respond(Err::<v1::ReceiveResponse, _>(error))),
        };
        let response = v1::ReceiveResponse {
            error: None,
            messages: encode::messages(delivery.messages, &delivery.image, delivery.locked_until),
            hindrance: delivery.hindrance.as_ref().map(encode::hindrance),
        };
        let message = encoded::message(&response, response.encoded_len(), delivery.permit);
        Ok(encoded::response(
            v1::ReceiveResponse::default(),
            iter([Ok(message)]),
        ))
    }

    async fn acknowledge(&self, request: Request<v1::AcknowledgeRequest>) -> Answer<v1::AcknowledgeResponse> {
        let (caller, request) = self.split(request);
        let result = async {
            let queue = Some(request.queue.as_str())
                .filter(|queue| !queue.is_empty())
                .map(name)
                .transpose()?;
            let entries = decode::acknowledgements(request.acknowledgements);
            let failures = self.service.acknowledge(&caller, queue.as_ref(), entries).await?;
            Ok::<_, Refusal>(v1::AcknowledgeResponse {
                error: None,
                failures: encode::failures(failures),
            })
        };
        Ok(respond(result.await))
    }

    type WorkStream = BoxStream<'static, Result<v1::WorkEvent, Status>>;

    async fn work(&self, request: Request<Streaming<v1::WorkRequest>>) -> Answer<Self::WorkStream> {
        let cost = Cost::of(&request);
        let (caller, requests) = self.split(request);
        let events = stream::serve(self.service.clone(), caller, cost, requests, self.stop.clone());
        Ok(encoded::response(empty().boxed(), events))
    }

    async fn create(&self, request: Request<v1::CreateQueueRequest>) -> Answer<v1::CreateQueueResponse> {
        let within = deadline::within(request.metadata(), MAX_CREATE_WAIT);
        let (caller, request) = self.split(request);
        let result = async {
            self.service
                .create(&caller, decode::new_queue(request)?, within)
                .await
        };
        Ok(respond(result.await.map(|id| {
            v1::CreateQueueResponse {
                error: None,
                queue_id: id.as_bytes().to_vec().into(),
                has_own_topic: self
                    .service
                    .image()
                    .queues
                    .get(&id)
                    .is_some_and(|queue| queue.extras.own_topic.is_some()),
            }
        })))
    }

    async fn alter(&self, request: Request<v1::AlterQueueRequest>) -> Answer<v1::AlterQueueResponse> {
        let within = deadline::within(request.metadata(), MAX_CREATE_WAIT);
        let (caller, request) = self.split(request);
        let (set, remove) = (request.set, request.remove);
        let changes = (ConfigChanges { set, remove }, request.create_dead_letters);
        let result = async {
            self.service
                .alter(&caller, &name(&request.queue)?, changes, within)
                .await
        };
        Ok(respond(result.await.map(|()| v1::AlterQueueResponse::default())))
    }

    async fn describe(
        &self,
        request: Request<v1::DescribeQueueRequest>,
    ) -> Answer<v1::DescribeQueueResponse> {
        let (caller, request) = self.split(request);
        let result = async { self.service.describe(&caller, &name(&request.queue)?).await };
        Ok(respond(result.await.map(|queue| encode::description(&queue))))
    }

    async fn list(&self, request: Request<v1::ListQueuesRequest>) -> Answer<v1::ListQueuesResponse> {
        let (caller, request) = self.split(request);
        Ok(respond(self.do_list(&caller, request).await))
    }

    async fn inspect(&self, request: Request<v1::InspectRequest>) -> Answer<v1::InspectResponse> {
        let (caller, request) = self.split(request);
        let result = async {
            let queue = name(&request.queue)?;
            let position = if request.sqs_message_id.is_empty() {
                decode::position(request.position.unwrap_or_default())
            } else {
                self.service
                    .position_of(&caller, &queue, &request.sqs_message_id)?
            };
            self.service.inspect(&caller, &queue, &position).await
        };
        Ok(respond(result.await.map(|status| v1::InspectResponse {
            error: None,
            status: Some(encode::status(status)),
        })))
    }

    async fn list_dead_letters(
        &self,
        request: Request<v1::ListDeadLettersRequest>,
    ) -> Answer<v1::ListDeadLettersResponse> {
        let (caller, request) = self.split(request);
        let result = async {
            let (queue, reason) = (name(&request.queue)?, decode::reason(&request.reason)?);
            let (service, page) = (&self.service, decode::page(request.page)?);
            match decode::parking(&request.parking_queue)? {
                Some(parking) => {
                    service
                        .parked_letters(&caller, (&queue, &parking), reason, page)
                        .await
                }
                None => service.dead_letters(&caller, &queue, reason, page).await,
            }
        };
        Ok(respond(result.await.map(|(all, next)| {
            v1::ListDeadLettersResponse {
                error: None,
                dead_letters: all.into_iter().map(encode::status).collect(),
                next_token: next.map_or_default(|cursor| cursor.to_string()),
            }
        })))
    }

    async fn redrive(&self, request: Request<v1::RedriveRequest>) -> Answer<v1::RedriveResponse> {
        let (caller, request) = self.split(request);
        Ok(respond(self.do_redrive(&caller, request, "").await))
    }

    async fn redrive_by_reason(
        &self,
        request: Request<v1::RedriveByReasonRequest>,
    ) -> Answer<v1::RedriveResponse> {
        let (caller, request) = self.split(request);
        let result = if request.reason.is_empty() {
            Err(decode::invalid("the reason is empty")
                .with_advice("specify one, or redrive all dead records"))
        } else {
            self.do_redrive(&caller, request.redrive.unwrap_or_default(), &request.reason)
                .await
        };
        Ok(respond(result))
    }

    async fn locate(&self, request: Request<v1::LocateQueueRequest>) -> Answer<v1::LocateQueueResponse> {
        let (caller, request) = self.split(request);
        let sample = request.sample.map(decode::sample);
        let result =
            name(&request.queue).and_then(|queue| self.service.locate(&caller, &queue, sample.as_ref()));
        Ok(respond(result.map(|(topic, has_filter)| {
            v1::LocateQueueResponse {
                error: None,
                topic: topic.name.to_string(),
                has_filter,
                now_ms: Some(self.service.now_ms()),
            }
        })))
    }

    async fn peek(&self, request: Request<v1::PeekRequest>) -> Answer<v1::PeekResponse> {
        let (caller, request) = self.split(request);
        let result = async {
            let (queue, states) = (name(&request.queue)?, decode::states(&request.states)?);
            self.service
                .peek(&caller, &queue, states, decode::page(request.page)?)
                .await
        };
        Ok(respond(result.await.map(|(all, next)| v1::PeekResponse {
            error: None,
            messages: all.into_iter().map(encode::status).collect(),
            next_token: next.map_or_default(|cursor| cursor.to_string()),
        })))
    }

    async fn free_locks(&self, request: Request<v1::FreeLocksRequest>) -> Answer<v1::FreeLocksResponse> {
        let (caller, request) = self.split(request);
        let result = async {
            self.service
                .free_locks(&caller, &name(&request.queue)?, &request.worker)
                .await
        };
        Ok(respond(
            result
                .await
                .map(|freed| v1::FreeLocksResponse { error: None, freed }),
        ))
    }

    async fn purge(&self, request: Request<v1::PurgeQueueRequest>) -> Answer<v1::PurgeQueueResponse> {
        let (caller, request) = self.split(request);
        let result = async {
            self.service
                .purge(&caller, &name(&request.queue)?, request.preview)
                .await
        };
        Ok(respond(
            result
                .await
                .map(|purged| v1::PurgeQueueResponse { error: None, purged }),
        ))
    }

    async fn delete(&self, request: Request<v1::DeleteQueueRequest>) -> Answer<v1::DeleteQueueResponse> {
        let within = deadline::within(request.metadata(), MAX_CHANGE_WAIT);
        let (caller, request) = self.split(request);
        let result = async {
            let queue = name(&request.queue)?;
            if request.with_own {
                self.service
                    .delete_with_topic(&caller, &queue, true, within)
                    .await
                    .map(encode::removal)
            } else {
                self.service
                    .delete(&caller, &queue, within)
                    .await
                    .map(|()| v1::DeleteQueueResponse::default())
            }
        };
        Ok(respond(result.await))
    }
}
