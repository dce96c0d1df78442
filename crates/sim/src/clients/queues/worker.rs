//! A worker that polls or has a stream. Until the cluster heals it gives every kind of verdict,
//! lets locks end, uses old receipts, loses its connection and dies. Afterwards it accepts all.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_history::event::{Outcome, Place, QueueEvent, Session};
use tidelog_share::limits::RESUME_WINDOW;
use tidelog_share::{Grant, Receipt, Request, SessionId};
use tidelog_types::Offset;

use super::dispatcher::{Delivery, Dispatcher, Notice, place_of};
use crate::clients::leaders::Leaders;
use crate::context::Context;
use crate::message::{Address, ClientResponse};

/// One record in this many fails at every attempt.
const POISON: u64 = 41;
/// Number of records that a worker asks for once the cluster has healed.
const CALM_RECORDS: u32 = 50;

pub(in crate::clients) struct Worker {
    dispatcher: Dispatcher,
    stream: Option<Stream>,
    /// Number of records up to which the worker asks for more.
    prefetch: u32,
    /// Probability, in thousandths, that a record is not simply accepted.
    trouble_per_mille: u64,
    /// The records in hand, each with the time of its next verdict.
    tasks: Vec<(Duration, Delivery)>,
    /// The last receipt for each record that the worker did not accept in time.
    old_receipts: BTreeMap<Place, Receipt>,
    act_at: Duration,
    mishap_at: Duration,
}

struct Stream {
    session: SessionId,
    /// The session in the history, which lasts until the worker dies.
    known_as: Session,
    /// Every receipt without an answered verdict, even if its lock has ended. The coordinator takes
    /// one that is left out for a delivery that did not happen.
    unsettled: BTreeMap<Place, Grant>,
    /// For a broken stream, the time at which the worker reconnects.
    resume_at: Option<Duration>,
}

impl Stream {
    fn new(context: &mut Context) -> Self {
        let id = context.fresh();
        Self {
            // Its successors must meet no other session.
            session: SessionId(id << 32),
            known_as: Session(id),
            unsettled: BTreeMap::new(),
            resume_at: None,
        }
    }
}

impl Worker {
    pub(in crate::clients) fn new(address: Address, has_stream: bool, context: &mut Context) -> Self {
        Self {
            dispatcher: Dispatcher::new(address, &context.config.queues().work),
            stream: has_stream.then(|| Stream::new(context)),
            prefetch: context.random.between(4, 24) as u32,
            trouble_per_mille: context.random.between(60, 300),
            tasks: Vec::new(),
            old_receipts: BTreeMap::new(),
            act_at: Duration::ZERO,
            mishap_at: context.random.millis(1000, 12_000),
        }
    }

    pub(in crate::clients) const fn calm(&mut self) {
        self.dispatcher.is_calm = true;
    }

    pub(in crate::clients) fn tick(&mut self, context: &mut Context) {
        if self.act_at <= context.now {
            let max_pause_ms = if self.dispatcher.is_calm { 80 } else { 400 };
            self.act_at = context.now + context.random.millis(20, max_pause_ms);
            self.act(context);
        }
        let notice = self.dispatcher.tick(context);
        self.take(notice, context);
    }

    pub(in crate::clients) fn receive(&mut self, id: u64, response: ClientResponse, context: &mut Context) {
        let notice = self.dispatcher.receive(id, response, context);
        self.take(notice, context);
    }

    fn act(&mut self, context: &mut Context) {
        if self.mishap_at <= context.now && !self.dispatcher.is_calm {
            self.mishap_at = context.now + context.random.millis(500, 12_000);
            self.have_mishap(context);
        }
        let now = context.now;
        let due: Vec<_> = self.tasks.extract_if(.., |(at, _)| *at <= now).collect();
        let verdicts = due
            .into_iter()
            .filter_map(|(_, delivery)| self.judge(delivery, context));
        let verdicts = verdicts.collect();
        self.dispatcher.acknowledge(verdicts, context);
        self.resume(context);
        if self.is_connected() && !self.dispatcher.is_fetching() {
            self.ask(context);
        }
    }

    /// Resumes a broken stream, if it is time. A first attempt may lose its answer, and may reach
    /// the coordinator after the second.
    fn resume(&mut self, context: &mut Context) {
        let (Some(stream), now) = (&mut self.stream, context.now) else {
            return;
        };
        if stream.resume_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let (old, places) = (stream.session, stream.unsettled.keys());
        let held: Vec<_> = places.map(|place| (place.partition, place.offset)).collect();
        let mut attempt = |number| {
            let (new, held) = (old.successor(number), held.clone());
            stream.session = new.expect("sessions lie far apart");
            (stream.session, Request::Resume { old, new, held })
        };
        if context.random.per_mille(300) {
            let (session, request) = attempt(1);
            let at = now
                + context
                    .random
                    .pick(&[0, 0, 300])
                    .map_or(Duration::ZERO, Duration::from_millis);
            self.dispatcher.submit_unanswered(request, at);
            self.dispatcher.end_session(session, at + RESUME_WINDOW);
        }
        self.dispatcher.submit(attempt(2).1);
    }

    fn is_connected(&self) -> bool {
        let is_broken = self
            .stream
            .as_ref()
            .is_some_and(|stream| stream.resume_at.is_some());
        !is_broken && !self.dispatcher.is_submitting()
    }

    fn ask(&mut self, context: &mut Context) {
        let credit = match self.prefetch.checked_sub(self.tasks.len() as u32) {
            _ if self.dispatcher.is_calm => CALM_RECORDS,
            Some(credit @ 1..) => credit,
            _ => return,
        };
        let poll = context.fresh();
        let stream = self.stream.as_ref();
        let (session, known_as) = stream.map_or((SessionId(poll), Session(poll)), |own| {
            (own.session, own.known_as)
        });
        let mut acquire = self.dispatcher.new_acquire(session, credit, context);
        if stream.is_none() && context.random.per_mille(200) {
            acquire.lock = Some(Duration::from_millis(context.random.between(0, 8000)));
        }
        if stream.is_none() && context.random.per_mille(100) {
            let partitions = context.config.partitions().into_iter();
            acquire.catch_up = Some(partitions.map(|partition| (partition, Offset(1))).collect());
        }
        self.dispatcher.acquire(acquire, known_as, context);
    }

    /// Returns the verdict on a record, or `None` if the worker lets its lock end.
    fn judge(&mut self, delivery: Delivery, context: &mut Context) -> Option<(Receipt, Outcome)> {
        let (receipt, random) = (delivery.receipt, &mut context.random);
        let is_poison = delivery.message.value.0.is_multiple_of(POISON);
        if self.dispatcher.is_calm || !(is_poison || random.per_mille(self.trouble_per_mille)) {
            return Some((receipt, Outcome::Accept));
        }
        self.old_receipts.insert(place_of(receipt), receipt);
        let outcome = match random.below(100) {
            0..30 => Outcome::Release(Duration::ZERO),
            30..55 => Outcome::Release(Duration::from_millis(random.between(100, 6000))),
            55..70 => Outcome::Reject,
            70..75 => Outcome::Unused,
            75..90 => {
                let lock = Duration::from_millis(random.between(500, 6000));
                let delivery = Delivery { lock, ..delivery };
                self.tasks
                    .push((context.now + lock * random.between(2, 12) as u32 / 10, delivery));
                Outcome::Renew(lock)
            }
            _ => return None,
        };
        Some((receipt, outcome))
    }

    /// Breaks the connection, or kills the worker or its dispatcher.
    fn have_mishap(&mut self, context: &mut Context) {
        if !self.is_connected() {
            return;
        }
        let (worker_dies, dispatcher_dies) = (context.random.per_mille(300), context.random.per_mille(250));
        self.dispatcher.cancel(context);
        if worker_dies {
            self.tasks.clear();
        }
        if let Some(stream) = &mut self.stream {
            self.dispatcher
                .record(QueueEvent::StreamBroke(stream.known_as), context);
            self.dispatcher
                .end_session(stream.session, context.now + RESUME_WINDOW);
            if worker_dies {
                *stream = Stream::new(context);
            } else {
                let max_ms = context.random.pick(&[500, 500, 500, 7000]).unwrap_or_default();
                stream.resume_at = Some(context.now + context.random.millis(0, max_ms));
            }
        }
        if dispatcher_dies {
            self.dispatcher.die(context);
        }
        // The next dispatcher is another broker, whose metadata may be older.
        self.dispatcher.leaders = Leaders::default();
    }

    fn take(&mut self, notice: Option<Notice>, context: &mut Context) {
        match (notice, &mut self.stream) {
            (Some(Notice::Deliveries(deliveries)), _) => self.begin(&deliveries, context),
            (Some(Notice::Settled(receipts)), Some(stream)) => {
                for receipt in receipts {
                    if stream.unsettled.get(&place_of(receipt)) == Some(&receipt.grant) {
                        stream.unsettled.remove(&place_of(receipt));
                    }
                }
            }
            (Some(Notice::Reply(..)), Some(stream)) => {
                context.history.stats.resumed_streams += 1;
                self.dispatcher
                    .record(QueueEvent::StreamResumed(stream.known_as), context);
            }
            (None | Some(Notice::Settled(_) | Notice::Reply(..)), _) => {}
        }
    }

    fn begin(&mut self, deliveries: &[Delivery], context: &mut Context) {
        let mut stale = Vec::new();
        for delivery in deliveries {
            let (place, random) = (delivery.message.place, &mut context.random);
            if let Some(stream) = &mut self.stream {
                stream.unsettled.insert(place, delivery.receipt.grant);
            }
            let old = self.old_receipts.remove(&place);
            let mut work = Duration::ZERO;
            if !self.dispatcher.is_calm {
                let outcomes = [Outcome::Accept, Outcome::Reject, Outcome::Renew(delivery.lock)];
                stale.extend(old.filter(|_| random.per_mille(300)).zip(random.pick(&outcomes)));
                if random.per_mille(80) {
                    work = delivery.lock * random.between(1, 13) as u32 / 10;
                }
            }
            self.tasks.push((context.now + work, *delivery));
        }
        self.dispatcher.acknowledge(stale, context);
    }
}
