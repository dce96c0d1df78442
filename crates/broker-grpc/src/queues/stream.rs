//! Serves a worker's stream: it sends messages as far as the credit goes, and answers
//! acknowledgements meanwhile.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, Stream, StreamExt as _, iter};
use parking_lot::Mutex;
use prost::Message as _;
use tidelog_broker::service::Caller;
use tidelog_broker::service::queues::work::{Resumption, Worker};
use tidelog_broker::service::queues::{Demand, QueueService};
use tidelog_proto::v1;
use tidelog_proto::v1::work_event::Event;
use tidelog_share::command::{Credit, Outcome};
use tidelog_share::report::Hindrance;
use tidelog_share::{Receipt, SessionId};
use tidelog_types::{ErrorCode, GroupId, Refusal};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::decode::{self, MESSAGES_BYTES, invalid};
use super::encode;
use super::under_way::UnderWay;
use crate::cost::{Cost, MessageCharge};
use crate::encoded;
use crate::serve::undecodable;

const MAX_CREDIT: u32 = 4000;
/// Maximum number of unanswered requests with acknowledgements. At the limit, the broker stops
/// reading the stream.
const MAX_IN_FLIGHT: usize = 16;
/// Maximum number of unsent events, and of those with messages among them.
const MAX_UNSENT: (usize, usize) = (16, 2);
/// Size up to which events that are ready together are sent in one frame, in bytes.
const FRAME_BYTES: usize = 64 * 1024;
/// The wait for messages after some have come, and later waits. Each ends with a check of rights
/// and hindrances.
const WAITS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// Time for which a stream stays at a broker that cannot reach the queue's coordinator.
const MAX_OUTAGE: Duration = Duration::from_secs(10);
/// Pause after a failed request for messages.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Time that a stream gets for its first request, and for reading its last event.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a task that serves the stream, and returns its encoded events.
pub(super) fn serve(
    service: QueueService,
    caller: Caller,
    cost: Cost,
    requests: Streaming<v1::WorkRequest>,
    stop: CancellationToken,
) -> impl Stream<Item = Result<Bytes, Status>> {
    let (events, unsent) = mpsc::channel(MAX_UNSENT.0);
    let credit = watch::Sender::new(0);
    let stream = WorkStream {
        service,
        caller,
        cost: cost.clone(),
        events,
        credit,
        under_way: Mutex::new(UnderWay::new(MAX_CREDIT as usize)),
    };
    tokio::spawn(cost.run(Box::pin(async move {
        let ended = tokio::select! {
            ended = stream.run(requests) => ended,
            () = stream.events.closed() => Ok(()),
            () = stop.cancelled() => {
                let text = "the broker is stopping";
                Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, text)
                    .with_advice("reconnect the worker to another broker"))
            }
        };
        if let Err(error) = ended {
            let _ = timeout(IDLE_TIMEOUT, stream.send(Event::Error(error.into()), ())).await;
        }
    })));
    let frames = |events: Vec<Bytes>| match events.iter().map(Bytes::len).sum() {
        ..=FRAME_BYTES if events.len() > 1 => iter(vec![events.concat().into()]),
        _ => iter(events),
    };
    ReceiverStream::new(unsent)
        .ready_chunks(MAX_UNSENT.0)
        .flat_map(frames)
        .map(Ok)
}

struct WorkStream {
    service: QueueService,
    caller: Caller,
    cost: Cost,
    events: mpsc::Sender<Bytes>,
    /// Number of further messages that the worker allows.
    credit: watch::Sender<u32>,
    under_way: Mutex<UnderWay<Receipt>>,
}

impl WorkStream {
    async fn run(&self, mut requests: Streaming<v1::WorkRequest>) -> Result<(), Refusal> {
        let first = timeout(IDLE_TIMEOUT, requests.message()).await;
        let mut first = first.ok().and_then(Result::ok).flatten().unwrap_or_default();
        let start = first.start.take().ok_or_else(|| {
            invalid("the queue worker's stream did not begin with a WorkStart message")
                .with_advice("send WorkStart first")
        })?;
        let options = decode::options(&start.queue, start.lock_ms, start.worker)?;
        let old = match start.old_session {
            0 => None,
            session => Some(Resumption {
                old: SessionId(session),
                attempt: start.attempt,
                held: decode::receipts(&start.held_receipts)?,
            }),
        };
        let (queue, lock) = (options.queue.clone(), options.lock);
        let mut worker = self.service.open_stream(&self.caller, options, old).await?;
        let session = worker.session().0;
        self.send(Event::Started(v1::WorkStarted { session }), ()).await;
        let mut answers = FuturesUnordered::new();
        let reading = async {
            let mut next = Some(first);
            loop {
                let request = match next.take() {
                    Some(request) => request,
                    None => tokio::select! {
                        Some(()) = answers.next() => continue,
                        request = requests.message(), if answers.len() < MAX_IN_FLIGHT => match request {
                            Ok(Some(request)) => request,
                            Ok(None) => return Ok(None),
                            Err(status) => return undecodable(&status).map_or(Ok(None), Err),
                        },
                    },
                };
                if request.start.is_some() {
                    return Err(
                        invalid("the queue worker sent a second WorkStart message on one stream")
                            .with_advice("open a new stream for it"),
                    );
                }
                if let Some(part) = request.acknowledge {
                    answers.push(self.acknowledge(&queue, part, self.cost.take()).left_future());
                }
                let due = (request.received)
                    .map_or_default(|count| self.under_way.lock().received(count, Instant::now()));
                if !due.is_empty() {
                    answers.push(self.renew(due, lock).right_future());
                }
                if request.close.is_some() {
                    return Ok(request.close);
                }
                self.credit
                    .send_modify(|credit| *credit = credit.saturating_add(request.credit).min(MAX_CREDIT));
            }
        };
        let denial = worker.denial();
        let close = tokio::select! {
            refusal = denial => Err(refusal),
            close = reading => close,
            ended = self.deliver(&mut worker) => ended.map(|never| match never {}),
        };
        while answers.next().await.is_some() {}
        match close? {
            Some(close) => worker.close(&decode::receipts(&close.held_receipts)?).await,
            None => Ok(()),
        }
    }

    async fn acknowledge(&self, queue: &GroupId, request: v1::WorkAcknowledge, charge: MessageCharge) {
        let entries = decode::acknowledgements(request.acknowledgements);
        let count = entries.len() as u32;
        let failures = self.service.acknowledge(&self.caller, Some(queue), entries).await;
        let failures =
            failures.unwrap_or_else(|error| (0..count).map(|index| (index, error.clone())).collect());
        let answer = v1::WorkAcknowledged {
            correlation_id: request.correlation_id,
            failures: encode::failures(failures),
        };
        self.send(Event::Acknowledged(answer), charge).await;
    }

    /// The worker learns of a failure from its own renewal, once it has the message.
    async fn renew(&self, receipts: Vec<Receipt>, lock: Option<Duration>) {
        let renewal = |receipt| (receipt, Outcome::Renew { lock });
        let all: Vec<_> = receipts.into_iter().map(renewal).collect();
        self.service.acknowledge_all(&self.caller, &all).await;
    }

    /// Sends messages until an error ends the stream.
    async fn deliver(&self, worker: &mut Worker) -> Result<Infallible, Refusal> {
        let (mut credit, unsent) = (self.credit.subscribe(), Arc::new(Semaphore::new(MAX_UNSENT.1)));
        let (mut wait, mut reported, mut failing_since) = (WAITS.0, None, None);
        loop {
            // A worker that does not read its stream gets no further locks.
            let slot = Arc::clone(&unsent).acquire_owned().await;
            drop(self.events.reserve().await);
            let demand = Demand {
                max_records: credit
                    .wait_for(|credit| *credit > 0)
                    .await
                    .map_or(1, |credit| *credit),
                max_bytes: MESSAGES_BYTES.1,
                wait,
                ..Demand::default()
            };
            worker.set_credit(Credit {
                records: demand.max_records,
                ..Credit::default()
            });
            let hindrance = match worker.next(demand).await {
                Ok(delivery) => {
                    failing_since = None;
                    let receipts = delivery.messages.iter().map(|message| message.receipt);
                    self.under_way
                        .lock()
                        .sent(receipts, delivery.locked_until, Instant::now());
                    let messages =
                        encode::messages(delivery.messages, &delivery.image, delivery.locked_until);
                    let is_idle = messages.is_empty() && delivery.hindrance.is_none();
                    wait = if is_idle { WAITS.1 } else { WAITS.0 };
                    if !messages.is_empty() {
                        self.credit
                            .send_modify(|credit| *credit = credit.saturating_sub(messages.len() as u32));
                        self.send(
                            Event::Messages(v1::WorkMessages { messages }),
                            (slot, delivery.permit),
                        )
                        .await;
                    }
                    delivery.hindrance
                }
                Err(error) => {
                    let is_lasting = failing_since.get_or_insert_with(Instant::now).elapsed() > MAX_OUTAGE;
                    if is_lasting || !error.code.is_retriable() || self.service.check_current().is_err() {
                        return Err(error);
                    }
                    sleep(RETRY_PAUSE).await;
                    wait = WAITS.0;
                    Some(Hindrance::Unavailable(error.message.into()))
                }
            };
            let kind = hindrance.as_ref().map(Hindrance::kind);
            if let Some(hindrance) = hindrance.filter(|_| kind != reported) {
                self.send(Event::Hindrance(encode::hindrance(&hindrance)), ())
                    .await;
            }
            reported = kind;
        }
    }

    /// `guard` is dropped once the transport has sent the event.
    async fn send(&self, event: Event, guard: impl Send + 'static) {
        let event = v1::WorkEvent { event: Some(event) };
        let bytes = encoded::message(&event, event.encoded_len(), guard);
        drop(event);
        let _ = self.events.send(bytes).await;
    }
}
