//! Produce streams, one for each broker address. Batches for the same broker go out in one request.
//!
//! A stream is opened when the first batch for its broker is ready. It ends when it breaks, or when
//! a request gets no response within the request timeout. All its in-flight requests then count as
//! lost, and a new stream is opened after a backoff. Requests are sent only after the broker has
//! accepted the stream. So if a broker cannot be reached, the producer knows that no batch was
//! written there.
//!
//! While a stream is *late*, the client looks for new leaders, and the batches of partitions that
//! have one count as lost. A former leader that responds in time reports their outcomes itself,
//! which spares a producer without idempotence the duplicates.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tidelog_producer::BatchId;
use tidelog_types::TransactionalId;
use tidelog_types::limits::{MAX_PARTITIONS_PER_REQUEST, travel_time};
use tokio::sync::{Notify, mpsc};
use tokio::task::AbortHandle;

use super::settings::Settings;
use super::turns::{Turns, Volume};
use crate::acks::Acks;
use crate::backoff;
use crate::client::Client;
use crate::connection::{Channel, Lane};
use crate::error::{Error, ErrorKind};
use crate::metadata::{LATE, leader_replaced};
use crate::wire::RefusalWithHint;
use crate::wire::produce::{BatchToProduce, ProduceRequest, ProduceResponse, open};

/// Maximum number of requests queued for a stream. While the queue is full, new records accumulate
/// in larger batches instead.
const MAX_QUEUED_REQUESTS: usize = 8;
/// Size limit of a request, in bytes. Once a request has reached it, no further batch is added.
const REQUEST_BYTES: usize = 8 * 1024 * 1024;
/// Time allowed for a broker to accept a stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Age at which a request makes its stream late, even if other requests get responses.
const OVERDUE: Duration = Duration::from_secs(1);
/// Maximum number of events queued for the driver.
const MAX_QUEUED_EVENTS: usize = 64;

/// The streams of one producer.
#[derive(Debug)]
pub(crate) struct Links {
    client: Client,
    acks: Acks,
    transactional_id: Option<TransactionalId>,
    request_timeout: Duration,
    by_address: HashMap<String, Link>,
    events: mpsc::Sender<LinkEvent>,
    /// Notified when a request leaves its queue.
    pub(crate) sent: Arc<Notify>,
    next_serial: u64,
    next_correlation_id: u64,
    /// Late streams cause no look before this time.
    next_look: Duration,
}

#[derive(Debug)]
struct Link {
    /// Distinguishes this stream from earlier streams to the same address.
    serial: u64,
    state: State,
    task: Option<AbortHandle>,
    failures: u32,
    answered_at: Duration,
    /// In-flight requests by correlation id, so the oldest is first.
    unanswered: BTreeMap<u64, PendingRequest>,
    /// Queue ids of the partitions that wait for the stream to open or to have room.
    waiting: BTreeSet<u64>,
    outgoing: Vec<OutgoingBatch>,
    outgoing_bytes: usize,
    turns: Turns,
}

#[derive(Debug)]
enum State {
    Opening,
    Open(mpsc::Sender<ProduceRequest>),
    Down { until: Duration, error: Error },
}

impl Drop for Link {
    fn drop(&mut self) {
        self.stop();
    }
}

#[derive(Debug)]
struct PendingRequest {
    deadline: Duration,
    sent_at: Duration,
    size_bytes: usize,
    volume: Volume,
    /// `None` takes the place of a batch that already counts as lost.
    batches: Vec<Option<(u64, BatchId)>>,
}

/// A batch to put into the next request.
#[derive(Debug)]
pub(crate) struct OutgoingBatch {
    /// The id of the partition's queue.
    pub(crate) queue: u64,
    pub(crate) batch: BatchId,
    pub(crate) is_partial: bool,
    pub(crate) data: BatchToProduce,
}

/// An event of a stream.
#[derive(Debug)]
pub(crate) struct LinkEvent {
    address: String,
    serial: u64,
    kind: LinkEventKind,
}

#[derive(Debug)]
enum LinkEventKind {
    Opened(mpsc::Sender<ProduceRequest>),
    Answered(ProduceResponse),
    Ended(Error),
}

/// Whether batches can currently be sent to a broker address.
#[derive(Debug)]
pub(crate) enum Route {
    Ready,
    /// The stream is full. The partition is woken when there is room.
    Wait,
    /// The stream is still opening. The partition is woken when it is open, which may never happen
    /// if the broker is frozen or cut off.
    Opening,
    /// The stream failed, and is not reopened before `until`.
    Down {
        until: Duration,
        error: Error,
    },
}

/// The effects of a stream event on partitions.
#[derive(Debug, Default)]
pub(crate) struct LinkUpdates {
    /// Queue ids of the partitions that may send again.
    pub(crate) wake: BTreeSet<u64>,
    /// The outcomes of send attempts, each with its partition's queue id and its batch id.
    pub(crate) outcomes: Vec<(u64, BatchId, Outcome)>,
}

/// The outcome of one attempt to send a batch.
#[derive(Debug)]
pub(crate) enum Outcome {
    Answered(Result<u64, RefusalWithHint>),
    Lost(Error),
}

impl Links {
    pub(crate) fn new(
        client: Client,
        settings: &Settings,
        transactional_id: Option<TransactionalId>,
    ) -> (Self, mpsc::Receiver<LinkEvent>) {
        let (events, receiver) = mpsc::channel(MAX_QUEUED_EVENTS);
        let links = Self {
            client,
            acks: settings.acks,
            transactional_id,
            request_timeout: settings.request_timeout,
            by_address: HashMap::new(),
            events,
            sent: Arc::new(Notify::new()),
            next_serial: 0,
            next_correlation_id: 0,
            next_look: Duration::ZERO,
        };
        (links, receiver)
    }

    /// Returns whether a partition may send a batch to this address now. Opens a stream if there is
    /// none.
    pub(crate) fn route(&mut self, address: &str, queue: u64, now: Duration) -> Route {
        if let Some(Link {
            state: State::Down { until, error },
            ..
        }) = self.by_address.get(address)
            && *until > now
        {
            return Route::Down {
                until: *until,
                error: error.clone(),
            };
        }
        let down = |link: &Link| matches!(link.state, State::Down { .. });
        if self.by_address.get(address).is_none_or(down) {
            self.open(address, now);
        }
        let Some(link) = self.by_address.get_mut(address) else {
            return Route::Wait;
        };
        let has_room =
            link.outgoing_bytes < REQUEST_BYTES && link.outgoing.len() < MAX_PARTITIONS_PER_REQUEST;
        match &link.state {
            State::Open(_) if has_room && link.takes_request() => Route::Ready,
            State::Down { until, error } => Route::Down {
                until: *until,
                error: error.clone(),
            },
            State::Open(_) => {
                link.waiting.insert(queue);
                Route::Wait
            }
            State::Opening => {
                link.waiting.insert(queue);
                Route::Opening
            }
        }
    }

    /// True if a partition may send a batch that is not full. If not, [`Self::next_turn`] names it
    /// later.
    pub(crate) fn admits_partial(&mut self, address: &str, queue: u64) -> bool {
        self.by_address
            .get_mut(address)
            .is_none_or(|link| link.turns.admits(queue))
    }

    pub(crate) fn next_turn(&mut self, now: Duration) -> Option<u64> {
        self.by_address.values_mut().find_map(|link| {
            let oldest = link.unanswered.values().next();
            link.turns
                .next(oldest.is_some_and(|oldest| oldest.sent_at + OVERDUE <= now))
        })
    }

    /// Adds a batch to the next request for `address`. `route` must have returned `Route::Ready`
    /// for that address.
    pub(crate) fn put(&mut self, address: &str, outgoing: OutgoingBatch) {
        if let Some(link) = self.by_address.get_mut(address) {
            let bytes = outgoing.data.bytes.len();
            link.outgoing_bytes += bytes;
            if outgoing.is_partial {
                link.turns.add(bytes);
            }
            link.outgoing.push(outgoing);
        }
    }

    /// Sends the added batches, in one request per address. Returns the waiting partitions whose
    /// stream has room again.
    pub(crate) fn dispatch(&mut self, now: Duration) -> BTreeSet<u64> {
        let mut wake = BTreeSet::new();
        for link in self.by_address.values_mut() {
            if !link.outgoing.is_empty() {
                let correlation_id = self.next_correlation_id;
                self.next_correlation_id += 1;
                link.dispatch(
                    correlation_id,
                    (self.acks, self.transactional_id.clone()),
                    self.request_timeout,
                    now,
                );
            }
            if link.takes_request() {
                wake.append(&mut link.waiting);
            }
        }
        wake
    }

    /// Handles a stream event.
    pub(crate) fn on_event(&mut self, event: LinkEvent, now: Duration) -> LinkUpdates {
        let mut updates = LinkUpdates::default();
        let Some(link) = self.by_address.get_mut(&event.address) else {
            return updates;
        };
        if link.serial != event.serial {
            return updates;
        }
        match event.kind {
            LinkEventKind::Opened(requests) => {
                link.state = State::Open(requests);
                updates.wake.append(&mut link.waiting);
            }
            LinkEventKind::Answered(answer) => {
                (link.failures, link.answered_at) = (0, now);
                link.answered(answer, &mut updates);
            }
            LinkEventKind::Ended(error) => link.end(&error.context(&event.address), now, &mut updates),
        }
        updates
    }

    /// Ends the streams that have a timed-out request.
    pub(crate) fn expire(&mut self, now: Duration) -> LinkUpdates {
        let mut updates = LinkUpdates::default();
        for (address, link) in &mut self.by_address {
            if link.deadline().is_some_and(|deadline| deadline <= now) {
                let message = format!(
                    "broker {address} did not respond within the request_timeout of {:?}",
                    self.request_timeout
                );
                link.end(&Error::new(ErrorKind::TimedOut, message), now, &mut updates);
            }
        }
        updates
    }

    /// Looks for new leaders if a late stream makes that due, and then returns true.
    pub(crate) fn look_if_late(&mut self, now: Duration) -> bool {
        let is_due = self.look_at().is_some_and(|at| at <= now);
        if is_due {
            self.next_look = now + LATE;
            self.client.inner.metadata.look();
        }
        is_due
    }

    /// Gives up each batch on a late stream whose queue's partition `has_left` that address.
    pub(crate) fn abandon_moved(
        &mut self,
        now: Duration,
        has_left: impl Fn(u64, &str) -> bool,
    ) -> LinkUpdates {
        let mut updates = LinkUpdates::default();
        for (address, link) in &mut self.by_address {
            if link.late_at().is_none_or(|at| at > now) {
                continue;
            }
            link.unanswered.retain(|_, request| {
                for entry in &mut request.batches {
                    if let Some((queue, batch)) = entry.take_if(|(queue, _)| has_left(*queue, address)) {
                        updates
                            .outcomes
                            .push((queue, batch, Outcome::Lost(leader_replaced())));
                    }
                }
                let stays = request.batches.iter().any(Option::is_some);
                if !stays {
                    link.turns.remove(request.volume);
                }
                stays
            });
        }
        updates
    }

    /// Returns the earliest request deadline, or the time of the next look.
    pub(crate) fn next_wake(&self) -> Option<Duration> {
        let deadlines = self.by_address.values().filter_map(Link::deadline);
        deadlines.chain(self.look_at()).min()
    }

    fn look_at(&self) -> Option<Duration> {
        let late_at = self.by_address.values().filter_map(Link::late_at).min()?;
        Some(late_at.max(self.next_look))
    }

    fn open(&mut self, address: &str, now: Duration) {
        let serial = self.next_serial;
        self.next_serial += 1;
        let link = self
            .by_address
            .entry(address.to_owned())
            .or_insert_with(Link::new);
        link.serial = serial;
        link.state = match self.client.inner.connections.in_lane(Lane::Records, address) {
            Ok(channel) => {
                let sent = Arc::clone(&self.sent);
                let stream = Stream {
                    address: address.to_owned(),
                    serial,
                    events: self.events.clone(),
                };
                let task = tokio::spawn(stream.run(channel, self.request_timeout, move || sent.notify_one()));
                link.task = Some(task.abort_handle());
                State::Opening
            }
            Err(error) => State::Down {
                until: now + backoff::LONGEST,
                error,
            },
        };
    }
}

impl Link {
    fn new() -> Self {
        Self {
            serial: 0,
            state: State::Down {
                until: Duration::ZERO,
                error: Error::new(ErrorKind::Unreachable, "the produce stream is not open yet"),
            },
            task: None,
            failures: 0,
            answered_at: Duration::ZERO,
            unanswered: BTreeMap::new(),
            waiting: BTreeSet::new(),
            outgoing: Vec::new(),
            outgoing_bytes: 0,
            turns: Turns::default(),
        }
    }

    fn stop(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }

    fn takes_request(&self) -> bool {
        matches!(&self.state, State::Open(requests) if requests.capacity() > 0)
    }

    fn late_at(&self) -> Option<Duration> {
        let sent_at = self.unanswered.values().next()?.sent_at;
        Some((sent_at.max(self.answered_at) + LATE).min(sent_at + OVERDUE))
    }

    fn deadline(&self) -> Option<Duration> {
        self.unanswered.values().next().map(|oldest| oldest.deadline)
    }

    fn dispatch(
        &mut self,
        correlation_id: u64,
        (acks, transactional_id): (Acks, Option<TransactionalId>),
        request_timeout: Duration,
        now: Duration,
    ) {
        let outgoing = std::mem::take(&mut self.outgoing);
        let size_bytes = std::mem::take(&mut self.outgoing_bytes);
        let volume = self.turns.end_request();
        let batches = outgoing.iter().map(|one| Some((one.queue, one.batch))).collect();
        let bytes_ahead: usize = self.unanswered.values().map(|request| request.size_bytes).sum();
        let deadline = now + request_timeout + travel_time(bytes_ahead + size_bytes);
        self.unanswered.insert(
            correlation_id,
            PendingRequest {
                deadline,
                sent_at: now,
                size_bytes,
                volume,
                batches,
            },
        );
        let request = ProduceRequest {
            correlation_id,
            acks,
            transactional_id,
            // The broker gets a shorter timeout than the client uses. A broker with slow followers
            // can then return a timeout error before the client considers it dead.
            timeout: request_timeout.mul_f64(0.75),
            batches: outgoing.into_iter().map(|one| one.data).collect(),
        };
        if let State::Open(requests) = &self.state {
            // Sending fails only if the stream has just ended. Its `Ended` event will then report
            // this request as lost.
            let _ = requests.try_send(request);
        }
    }

    fn answered(&mut self, answer: ProduceResponse, updates: &mut LinkUpdates) {
        let Some(sent) = self.unanswered.remove(&answer.correlation_id) else {
            return;
        };
        self.turns.remove(sent.volume);
        let mut outcomes = answer.outcomes.into_iter();
        for entry in sent.batches {
            let outcome = match outcomes.next() {
                Some(outcome) => Outcome::Answered(outcome),
                None => Outcome::Lost(crate::wire::malformed("result for a produced partition")),
            };
            updates
                .outcomes
                .extend(entry.map(|(queue, batch)| (queue, batch, outcome)));
        }
    }

    fn end(&mut self, error: &Error, now: Duration, updates: &mut LinkUpdates) {
        tracing::debug!(%error, "produce stream closed");
        self.stop();
        self.failures += 1;
        self.state = State::Down {
            until: now + backoff::after(self.failures),
            error: error.clone(),
        };
        for sent in std::mem::take(&mut self.unanswered).into_values() {
            self.turns.remove(sent.volume);
            let lost = |(queue, batch)| (queue, batch, Outcome::Lost(error.clone()));
            updates
                .outcomes
                .extend(sent.batches.into_iter().flatten().map(lost));
        }
        updates.wake.append(&mut self.waiting);
    }
}

/// The task of one stream.
struct Stream {
    address: String,
    serial: u64,
    events: mpsc::Sender<LinkEvent>,
}

impl Stream {
    async fn run(self, channel: Channel, timeout: Duration, on_sent: impl Fn() + Send + 'static) {
        let (requests, queue) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let timeout = timeout.min(OPEN_TIMEOUT);
        let opened = tokio::time::timeout(timeout, open(channel, queue, on_sent)).await;
        let late = |_| {
            Err(Error::new(
                ErrorKind::TimedOut,
                format!("opening a produce stream timed out after {timeout:?}"),
            ))
        };
        let mut answers = match opened.unwrap_or_else(late) {
            Ok(answers) => answers,
            Err(error) => return self.send_event(LinkEventKind::Ended(error)).await,
        };
        self.send_event(LinkEventKind::Opened(requests)).await;
        loop {
            match answers.next().await {
                Ok(answer) => self.send_event(LinkEventKind::Answered(answer)).await,
                Err(error) => return self.send_event(LinkEventKind::Ended(error)).await,
            }
        }
    }

    /// Sends an event to the driver. A send error can be ignored: it means that the driver has
    /// ended, which also aborts this task.
    async fn send_event(&self, kind: LinkEventKind) {
        let event = LinkEvent {
            address: self.address.clone(),
            serial: self.serial,
            kind,
        };
        let _ = self.events.send(event).await;
    }
}
