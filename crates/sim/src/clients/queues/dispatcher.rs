//! The dispatcher: asks a queue's coordinator, reads what is granted, and settles the rest. It
//! repeats every request until the coordinator has answered, and records what its client sees.

use std::sync::Arc;
use std::time::Duration;

use tidelog_history::event::{self, CommitResult, Place, QueueEvent, QueueMessage, Session};
use tidelog_share::command::{Acknowledgement, Acquire, Credit, Handout, Outcome};
use tidelog_share::limits::REPLICATION_WAIT;
use tidelog_share::report::Hindrance;
use tidelog_share::{Grant, Receipt, Reply, Request, SessionId, dispatch};
use tidelog_types::{ErrorCode, QueueId, TopicIdPartition};

use crate::clients::leaders::{Leaders, PendingRequest};
use crate::config::queues::QueueSpec;
use crate::context::Context;
use crate::message::{Address, ClientRequest, ClientResponse, QueueAnswer, QueueCall, QueueRead};

/// Probability, in thousandths, that a response is lost with its connection.
const LOST_PER_MILLE: u64 = 15;
/// Probability, in thousandths, that a request is repeated while it is still under way.
const HASTY_PER_MILLE: u64 = 5;
/// Probability, in thousandths, that failed reads are made again later. They stand for those of a
/// slow broker, which meet a new leader.
const LATE_PER_MILLE: u64 = 600;

pub(crate) struct Dispatcher {
    address: Address,
    queue: QueueId,
    state_partition: TopicIdPartition,
    queue_lock: Duration,
    pub(super) leaders: Leaders,
    open_requests: Vec<OpenRequest>,
    fetch: Option<Fetch>,
    /// True once no response is lost on purpose.
    pub(crate) is_calm: bool,
}

/// A record that a client has got.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Delivery {
    pub(crate) receipt: Receipt,
    pub(super) message: QueueMessage,
    pub(super) lock: Duration,
    /// The original, if the record is a dead letter.
    pub(super) original: Option<Place>,
}

/// News for the dispatcher's client.
pub(crate) enum Notice {
    Deliveries(Vec<Delivery>),
    /// The records that these receipts no longer hold, because a verdict on them was answered.
    Settled(Vec<Receipt>),
    /// The reply to a request from [`Dispatcher::submit`].
    Reply(Reply),
}

/// A request to the coordinator that has no reply yet.
struct OpenRequest {
    request: Request,
    purpose: Purpose,
    pending: Option<PendingRequest<()>>,
    not_before: Duration,
    attempts: u32,
}

enum Purpose {
    Acquire,
    /// Finds out what a request got whose client has gone.
    Cancel(Grant),
    /// The dispatcher's own work, which ends if it dies.
    Own,
    Verdicts(Vec<(event::Request, Receipt, bool)>),
    Client,
}

/// A request for records, until they are read.
struct Fetch {
    acquire: Acquire,
    handout: Option<Handout>,
    /// A hand-out that is read at this time.
    late: Option<(Duration, Handout)>,
    pending: Vec<PendingRequest<TopicIdPartition>>,
    reads: Vec<(TopicIdPartition, Option<QueueRead>)>,
}

impl Dispatcher {
    pub(crate) fn new(address: Address, queue: &QueueSpec) -> Self {
        Self {
            address,
            queue: queue.id(),
            state_partition: queue.state_partition(),
            queue_lock: queue.settings.lock,
            leaders: Leaders::default(),
            open_requests: Vec::new(),
            fetch: None,
            is_calm: false,
        }
    }

    pub(super) fn record(&self, event: QueueEvent, context: &mut Context) {
        context.record_of_queue(self.queue, event);
    }

    pub(crate) const fn is_fetching(&self) -> bool {
        self.fetch.is_some()
    }

    /// True if a request from [`Self::submit`] has no reply yet.
    pub(super) fn is_submitting(&self) -> bool {
        self.open_requests
            .iter()
            .any(|open| matches!(open.purpose, Purpose::Client))
    }

    /// Returns a request for records with a new grant.
    pub(crate) fn new_acquire(&self, session: SessionId, max_records: u32, context: &mut Context) -> Acquire {
        Acquire {
            session,
            grant: Grant(context.fresh()),
            max_records,
            lock: None,
            wait: context.random.millis(300, 2000),
            worker: Arc::from(format!("{:?}", self.address.site)),
            only: None,
            catch_up: None,
            actor: None,
            keeps_key_together: !session.0.is_multiple_of(3),
            credit: session.0.is_multiple_of(2).then(|| Credit {
                records: max_records,
                ..Credit::default()
            }),
        }
    }

    pub(crate) fn acquire(&mut self, acquire: Acquire, session: Session, context: &mut Context) {
        let began = QueueEvent::ReceiveBegan {
            request: event::Request(acquire.grant.0),
            session,
            lock: acquire.lock.unwrap_or(self.queue_lock),
        };
        self.record(began, context);
        self.add(
            Request::Acquire(acquire.clone()),
            Purpose::Acquire,
            Duration::ZERO,
        );
        self.fetch = Some(Fetch {
            acquire,
            handout: None,
            late: None,
            pending: Vec::new(),
            reads: Vec::new(),
        });
    }

    /// Gives up the request for records, if there is one, and returns its records as unused.
    pub(crate) fn cancel(&mut self, context: &mut Context) {
        let Some(Fetch { acquire, .. }) = self.fetch.take() else {
            return;
        };
        let (request, messages) = (event::Request(acquire.grant.0), Vec::new());
        self.record(QueueEvent::Received { request, messages }, context);
        self.open_requests
            .retain(|open| !matches!(open.purpose, Purpose::Acquire));
        let purpose = Purpose::Cancel(acquire.grant);
        let again = Acquire {
            only: Some(Vec::new()),
            wait: Duration::ZERO,
            credit: None,
            ..acquire
        };
        self.add(Request::Acquire(again), purpose, Duration::ZERO);
    }

    /// Forgets the dispatcher's own work. Its client repeats its verdicts at another broker.
    pub(super) fn die(&mut self, context: &mut Context) {
        self.cancel(context);
        self.open_requests
            .retain(|open| matches!(open.purpose, Purpose::Verdicts(_) | Purpose::Client));
    }

    /// Releases the records of a broken stream at the given time.
    pub(super) fn end_session(&mut self, old: SessionId, at: Duration) {
        let (new, held) = (None, Vec::new());
        self.submit_unanswered(Request::Resume { old, new, held }, at);
    }

    /// Makes a request at the given time, whose reply the client does not get.
    pub(super) fn submit_unanswered(&mut self, request: Request, at: Duration) {
        self.add(request, Purpose::Own, at);
    }

    pub(super) fn submit(&mut self, request: Request) {
        self.add(request, Purpose::Client, Duration::ZERO);
    }

    pub(crate) fn acknowledge(&mut self, verdicts: Vec<(Receipt, event::Outcome)>, context: &mut Context) {
        let (mut all, mut sent) = (Vec::new(), Vec::new());
        for (receipt, outcome) in verdicts {
            let request = event::Request(context.fresh());
            let began = QueueEvent::AcknowledgeBegan {
                request,
                receipt: event::Request(receipt.grant.0),
                place: place_of(receipt),
                outcome,
            };
            self.record(began, context);
            sent.push((request, receipt, !matches!(outcome, event::Outcome::Renew(_))));
            all.push(receipt.acknowledgement(match outcome {
                event::Outcome::Accept => Outcome::Accept,
                event::Outcome::Release(delay) => Outcome::Release {
                    delay: (!delay.is_zero()).then_some(delay),
                    reason: None,
                },
                event::Outcome::Reject => Outcome::Reject {
                    reason: Some("invalid".into()),
                },
                event::Outcome::Renew(lock) => Outcome::Renew { lock: Some(lock) },
                event::Outcome::Unused => Outcome::Unused,
            }));
        }
        if !all.is_empty() {
            self.add(Request::Acknowledge(all), Purpose::Verdicts(sent), Duration::ZERO);
        }
    }

    fn add(&mut self, request: Request, purpose: Purpose, not_before: Duration) {
        self.open_requests.push(OpenRequest {
            request,
            purpose,
            pending: None,
            not_before,
            attempts: 0,
        });
    }

    /// Sends the requests that are due, and ends the reads that are overdue.
    pub(crate) fn tick(&mut self, context: &mut Context) -> Option<Notice> {
        self.leaders.refresh(self.address, context);
        for open in &mut self.open_requests {
            if open
                .pending
                .take_if(|pending| pending.is_expired(context))
                .is_some()
            {
                self.leaders.refused(self.state_partition, None);
            }
            if open.pending.is_some() || open.not_before > context.now {
                continue;
            }
            let Some((coordinator, _)) = self.leaders.of(self.state_partition) else {
                continue;
            };
            let wait = match &open.request {
                Request::Acquire(acquire) => acquire.wait,
                _ => Duration::ZERO,
            };
            let call = ClientRequest::Queue(Box::new(QueueCall::Decide(self.queue, open.request.clone())));
            let pending = PendingRequest::request(self.address, coordinator, call, wait, (), context);
            open.attempts += 1;
            open.pending = (self.is_calm || !context.random.per_mille(HASTY_PER_MILLE)).then_some(pending);
        }
        let fetch = self.fetch.as_mut()?;
        if let Some((_, handout)) = fetch.late.take_if(|(at, _)| *at <= context.now) {
            return self.read(handout, context);
        }
        for late in fetch
            .pending
            .extract_if(.., |pending| pending.is_expired(context))
        {
            self.leaders.refused(late.purpose, None);
            fetch.reads.push((late.purpose, None));
        }
        self.deliver(context)
    }

    pub(crate) fn receive(
        &mut self,
        id: u64,
        response: ClientResponse,
        context: &mut Context,
    ) -> Option<Notice> {
        if self.leaders.take(id, &response) {
            return None;
        }
        let has_id = |open: &OpenRequest| open.pending.as_ref().is_some_and(|pending| pending.has_id(id));
        if let Some(index) = self.open_requests.iter().position(has_id) {
            return self.answered(index, response, context);
        }
        let fetch = self.fetch.as_mut()?;
        let index = fetch.pending.iter().position(|pending| pending.has_id(id))?;
        let partition = fetch.pending.remove(index).purpose;
        let read = match response.into_queue_answer() {
            Ok(QueueAnswer::Read(read)) => Some(read),
            answer => {
                self.leaders.refused(partition, answer.err().as_ref());
                None
            }
        };
        fetch.reads.push((partition, read));
        self.deliver(context)
    }

    fn answered(&mut self, index: usize, response: ClientResponse, context: &mut Context) -> Option<Notice> {
        let open = &mut self.open_requests[index];
        open.pending = None;
        let reply = match response.into_queue_answer() {
            _ if !self.is_calm && context.random.per_mille(LOST_PER_MILLE) => return None,
            Ok(QueueAnswer::Reply(reply)) if !has_moved(&reply) => reply,
            answer => {
                open.not_before = context.now + context.random.millis(50, 400);
                self.leaders.refused(self.state_partition, answer.err().as_ref());
                return None;
            }
        };
        context.history.stats.operations += 1;
        let open = self.open_requests.remove(index);
        match (open.purpose, reply) {
            (Purpose::Acquire, Reply::Handout(handout)) => self.read(handout, context),
            (Purpose::Cancel(grant), Reply::Handout(handout)) => {
                let unused = handout.ranges.iter().map(|range| Acknowledgement {
                    partition: range.partition,
                    span: range.span,
                    grant,
                    epoch: handout.epoch,
                    outcome: Outcome::Unused,
                });
                if !handout.ranges.is_empty() {
                    self.add(
                        Request::Acknowledge(unused.collect()),
                        Purpose::Own,
                        Duration::ZERO,
                    );
                }
                None
            }
            (Purpose::Verdicts(sent), Reply::Acknowledged(failures)) => {
                for ((request, ..), index) in sent.iter().zip(0..) {
                    let has_failed = failures.iter().any(|(failed, _)| *failed == index);
                    context.history.stats.stale_receipts += u64::from(has_failed);
                    let result = match (has_failed, open.attempts) {
                        (false, _) => CommitResult::Acknowledged,
                        (true, 1) => CommitResult::Refused,
                        (true, _) => CommitResult::Unknown,
                    };
                    let request = *request;
                    self.record(QueueEvent::AcknowledgeEnded { request, result }, context);
                }
                let settled = sent
                    .into_iter()
                    .filter_map(|(_, receipt, settles)| settles.then_some(receipt));
                Some(Notice::Settled(settled.collect()))
            }
            (Purpose::Own, _) => None,
            (Purpose::Client, reply) => Some(Notice::Reply(reply)),
            (_, reply) => unreachable!("{:?} is answered with {reply:?}", open.request),
        }
    }

    fn read(&mut self, handout: Handout, context: &mut Context) -> Option<Notice> {
        let is_full = matches!(
            handout.hindrance,
            Some((_, Hindrance::ListFull(_) | Hindrance::Crowded(..)))
        );
        context.history.stats.full_lists += u64::from(is_full);
        let fetch = self.fetch.as_mut()?;
        for (partition, spans, scan_epoch) in dispatch::reads(&handout) {
            let Some((leader, leader_epoch)) = self.leaders.of(partition) else {
                fetch.reads.push((partition, None));
                continue;
            };
            let call = ClientRequest::Queue(Box::new(QueueCall::Read {
                partition,
                leader_epoch,
                spans,
                scan_epoch,
            }));
            let pending =
                PendingRequest::request(self.address, leader, call, REPLICATION_WAIT, partition, context);
            fetch.pending.push(pending);
        }
        fetch.handout = Some(handout);
        self.deliver(context)
    }

    /// Once all reads have ended, passes on what they found and settles the rest.
    fn deliver(&mut self, context: &mut Context) -> Option<Notice> {
        let fetch = self
            .fetch
            .take_if(|fetch| fetch.handout.is_some() && fetch.pending.is_empty())?;
        if !self.is_calm
            && fetch.reads.iter().any(|(_, read)| read.is_none())
            && context.random.per_mille(LATE_PER_MILLE)
        {
            self.fetch = Some(Fetch {
                late: Some((context.now + context.random.millis(100, 1500), fetch.handout?)),
                handout: None,
                reads: Vec::new(),
                ..fetch
            });
            return None;
        }
        let (grant, handout, mut deliveries) = (fetch.acquire.grant, fetch.handout?, Vec::new());
        for (partition, read) in fetch.reads {
            let coverage = read.as_ref().map(|read| read.coverage);
            let records = read.map_or_default(|read| read.records);
            let found: Vec<_> = records.iter().map(|record| record.offset).collect();
            for request in dispatch::settle((grant, &handout), partition, &found, coverage) {
                self.add(request, Purpose::Own, Duration::ZERO);
            }
            for record in records {
                let mut ranges = handout.ranges.iter();
                let range =
                    ranges.find(|range| range.partition == partition && range.span.contains(record.offset));
                let receipt = Receipt {
                    queue: self.queue,
                    partition,
                    offset: record.offset,
                    epoch: handout.epoch,
                    grant,
                };
                let message = QueueMessage {
                    place: place_of(receipt),
                    value: record.value,
                    delivery: range.expect("only granted records are read").delivery,
                };
                context.history.stats.deliveries += 1;
                context.history.stats.redeliveries += u64::from(message.delivery > 1);
                deliveries.push(Delivery {
                    receipt,
                    message,
                    lock: handout.lock,
                    original: record.original,
                });
            }
        }
        let messages = deliveries.iter().map(|delivery| delivery.message).collect();
        let request = event::Request(grant.0);
        self.record(QueueEvent::Received { request, messages }, context);
        Some(Notice::Deliveries(deliveries))
    }
}

pub(super) const fn place_of(
    Receipt {
        partition, offset, ..
    }: Receipt,
) -> Place {
    Place { partition, offset }
}

/// True if a deposed coordinator was given a receipt of its successor.
fn has_moved(reply: &Reply) -> bool {
    let Reply::Acknowledged(failures) = reply else {
        return false;
    };
    failures
        .iter()
        .any(|(_, error)| error.code == ErrorCode::NotCoordinator)
}
