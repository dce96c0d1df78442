//! The operator of a queue. It learns where the queue starts, and redrives dead records in place.
//! It also works off the dead letters, and redrives many of them:
//!
//! 1. The leader confirms that it has the original.
//! 2. The coordinator opens the original again, unless it has let retention delete it.
//! 3. The dead letter is accepted.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tidelog_history::event::{self, Outcome, Place, QueueEvent, Session};
use tidelog_share::command::DeadAction;
use tidelog_share::report::RecordReport;
use tidelog_share::{Receipt, Reply, Request, SessionId, Span};
use tidelog_types::TopicIdPartition;

use super::dispatcher::{Dispatcher, Notice};
use crate::clients::leaders::PendingRequest;
use crate::config::queues::labels_of;
use crate::context::Context;
use crate::message::{Address, ClientRequest, ClientResponse, QueueAnswer, QueueCall};

pub(in crate::clients) struct Operator {
    address: Address,
    work: Dispatcher,
    dead_letters: Option<Dispatcher>,
    started: BTreeSet<TopicIdPartition>,
    /// True if dead records would keep the healed cluster from finishing or deleting records.
    revives_all: bool,
    /// The dead letters that are to be redriven, each with its original.
    letters: VecDeque<(Receipt, Place)>,
    /// The progress of the first of them.
    step: Step,
    confirmation: Option<PendingRequest<()>>,
    look_at: Duration,
    fetch_at: Duration,
}

#[derive(Clone, Copy)]
enum Step {
    Confirm,
    Reopen(event::Request),
}

impl Operator {
    pub(in crate::clients) fn new(address: Address, context: &mut Context) -> Self {
        let queues = context.config.queues().clone();
        for queue in queues.all() {
            context.record_of_queue(queue.id(), QueueEvent::Declared(queues.rules(queue)));
        }
        let dead_letters = queues.dead_letters.as_ref();
        Self {
            address,
            work: Dispatcher::new(address, &queues.work),
            dead_letters: dead_letters.map(|queue| Dispatcher::new(address, queue)),
            started: BTreeSet::new(),
            revives_all: dead_letters.is_none()
                && (queues.work.settings.holds_retention || queues.has_small_lists()),
            letters: VecDeque::new(),
            step: Step::Confirm,
            confirmation: None,
            look_at: Duration::ZERO,
            fetch_at: Duration::ZERO,
        }
    }

    pub(in crate::clients) const fn calm(&mut self) {
        self.work.is_calm = true;
        if let Some(dispatcher) = &mut self.dead_letters {
            dispatcher.is_calm = true;
        }
    }

    pub(in crate::clients) fn tick(&mut self, context: &mut Context) {
        if self.look_at <= context.now && !self.work.is_submitting() {
            self.look(context);
        }
        self.confirm(context);
        self.work.tick(context);
        let Some(dispatcher) = &mut self.dead_letters else {
            return;
        };
        if self.fetch_at <= context.now && self.letters.is_empty() && !dispatcher.is_fetching() {
            self.fetch_at = context.now + context.random.millis(50, 700);
            let (poll, count) = (context.fresh(), if dispatcher.is_calm { 200 } else { 10 });
            let acquire = dispatcher.new_acquire(SessionId(poll), count, context);
            dispatcher.acquire(acquire, Session(poll), context);
        }
        let notice = dispatcher.tick(context);
        self.take_letters(notice, context);
    }

    pub(in crate::clients) fn receive(&mut self, id: u64, response: ClientResponse, context: &mut Context) {
        if self.confirmation.take_if(|pending| pending.has_id(id)).is_some() {
            return self.confirmed(response, context);
        }
        let dispatcher = self.dead_letters.as_mut();
        let notice = dispatcher.and_then(|dispatcher| dispatcher.receive(id, response.clone(), context));
        self.take_letters(notice, context);
        if let Some(Notice::Reply(reply)) = self.work.receive(id, response, context) {
            self.replied(reply, context);
        }
    }

    fn look(&mut self, context: &mut Context) {
        self.look_at = context.now + context.random.millis(200, 1500);
        let is_calm = self.work.is_calm;
        if self.started.len() < context.config.partitions().len() {
            self.work.submit(Request::Describe);
        }
        if !is_calm || self.revives_all {
            let limit = if is_calm { 500 } else { 8 };
            self.work.submit(Request::ListDead { from: None, limit });
        }
    }

    fn replied(&mut self, reply: Reply, context: &mut Context) {
        match (reply, self.step) {
            (Reply::Queue(report), _) => {
                for own in report.partitions {
                    if let Some((offset, _)) = own.offsets.filter(|_| !self.started.contains(&own.partition))
                    {
                        let partition = own.partition;
                        self.started.insert(partition);
                        self.work
                            .record(QueueEvent::Started(Place { partition, offset }), context);
                    }
                }
            }
            (Reply::Records(dead), _) if !dead.is_empty() => {
                for &RecordReport {
                    partition, offset, ..
                } in &dead
                {
                    self.begin_redrive(Place { partition, offset }, context);
                }
                let spans = dead
                    .iter()
                    .map(|record| (record.partition, Span::of(record.offset)));
                self.work
                    .submit(Request::Dead(DeadAction::Redrive, Some(spans.collect())));
            }
            (Reply::Acknowledged(failures), Step::Reopen(request)) => {
                if failures.is_empty() {
                    context.history.stats.redrives += 1;
                    self.work.record(QueueEvent::Redriven { request }, context);
                }
                self.accept_letter(context);
            }
            _ => {}
        }
    }

    fn begin_redrive(&self, place: Place, context: &mut Context) -> event::Request {
        let request = event::Request(context.fresh());
        self.work
            .record(QueueEvent::RedriveBegan { request, place }, context);
        request
    }

    fn take_letters(&mut self, notice: Option<Notice>, context: &mut Context) {
        let (Some(Notice::Deliveries(letters)), Some(dispatcher)) = (notice, &mut self.dead_letters) else {
            return;
        };
        // A small list gives only a few letters a poll, and thousands may wait.
        if dispatcher.is_calm && !letters.is_empty() {
            self.fetch_at = context.now;
        }
        let mut accepted = Vec::new();
        for letter in letters {
            let original = letter.original.expect("a dead letter names its original");
            self.work.record(QueueEvent::DeadLetterRead(original), context);
            if !dispatcher.is_calm && context.random.per_mille(500) {
                self.letters.push_back((letter.receipt, original));
            } else {
                accepted.push((letter.receipt, Outcome::Accept));
            }
        }
        dispatcher.acknowledge(accepted, context);
    }

    /// Asks the leader for the original of the first dead letter, if that is the next step.
    fn confirm(&mut self, context: &mut Context) {
        let Some(&(_, place)) = self.letters.front() else {
            return;
        };
        if self
            .confirmation
            .take_if(|pending| pending.is_expired(context))
            .is_some()
        {
            self.work.leaders.refused(place.partition, None);
        }
        if self.confirmation.is_none()
            && !matches!(self.step, Step::Reopen(_))
            && let Some((leader, epoch)) = self.work.leaders.of(place.partition)
        {
            let call = ClientRequest::Queue(Box::new(QueueCall::Confirm(epoch, place)));
            self.confirmation = Some(PendingRequest::request(
                self.address,
                leader,
                call,
                Duration::ZERO,
                (),
                context,
            ));
        }
    }

    fn confirmed(&mut self, response: ClientResponse, context: &mut Context) {
        let Some(&(_, place)) = self.letters.front() else {
            return;
        };
        match (response.into_queue_answer(), self.step) {
            (Ok(QueueAnswer::HasRecord(true)), Step::Confirm) => {
                self.step = Step::Reopen(self.begin_redrive(place, context));
                let labels = labels_of(&context.config.queues().work, place.offset);
                self.work
                    .submit(Request::Reopen(vec![(place.partition, place.offset, labels)]));
            }
            // A real redrive leaves the letter of a deleted record. Here it would come for ever.
            (Ok(_), _) => self.accept_letter(context),
            (Err(error), _) => self.work.leaders.refused(place.partition, Some(&error)),
        }
    }

    fn accept_letter(&mut self, context: &mut Context) {
        self.step = Step::Confirm;
        if let (Some((receipt, _)), Some(dispatcher)) = (self.letters.pop_front(), &mut self.dead_letters) {
            dispatcher.acknowledge(vec![(receipt, Outcome::Accept)], context);
        }
    }
}
