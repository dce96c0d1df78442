//! A [`Channel`] with confirms, and its client. For a few seconds the client publishes, and
//! consumes the queue of work. Then it closes the channel without waiting for anything.

use std::time::Duration;

use tidelog_amqp::Method;
use tidelog_amqp::channel::{self, AckMode, Channel, ConsumerId, Duty, Mode, PublishId, Settlement};
use tidelog_cluster::BrokerIncarnation;
use tidelog_cluster::route::{Envelope, Origin, route};
use tidelog_cluster::routing::{Arguments, Destination, Vhost};
use tidelog_history::amqp_event::{AmqpEvent, ChannelId, ConsumerTag};
use tidelog_history::event::{Outcome, Session};
use tidelog_producer::Verdict;
use tidelog_share::{Receipt, SessionId};

use super::View;
use super::editor::Editor;
use super::publisher::{MessageId, Publisher};
use super::topology::{EXCHANGE, KEYS, Topology};
use crate::broker::target_of;
use crate::clients::{Dispatcher, Notice};
use crate::context::Context;
use crate::message::{Address, ClientResponse};

/// Maximum number of records that one request asks for.
const MAX_RECORDS: u32 = 50;

pub(super) struct Connection {
    pub(super) owner: BrokerIncarnation,
    id: ChannelId,
    state: State,
    channel: Channel<Receipt>,
    topology: Topology,
    dispatcher: Dispatcher,
    /// They take turns at the dispatcher, which fetches for the first.
    consumers: Vec<ConsumerId>,
    /// The tags of the deliveries that the client has not settled.
    tags: Vec<u64>,
    act_at: Duration,
    /// `None` for a client that only works off the queue.
    close_at: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Closing,
    /// The broker cleans up, and the client learns nothing more.
    Lost,
}

impl Connection {
    pub(super) fn open(
        address: Address,
        owner: BrokerIncarnation,
        is_quiet: bool,
        context: &mut Context,
    ) -> Self {
        let (id, mut channel) = (ChannelId(context.fresh()), Channel::default());
        let [each, shared] = [(); 2].map(|()| {
            if is_quiet {
                0
            } else {
                context.random.below(6) as u16
            }
        });
        channel.select(Mode::Confirm).expect("the channel is new");
        channel.prefetch.limit_each(each, false);
        channel.prefetch.limit_shared(shared);
        context.record_of_amqp(AmqpEvent::Opened {
            channel: id,
            each,
            shared,
        });
        Self {
            owner,
            id,
            state: State::Open,
            channel,
            topology: Topology::new(owner, is_quiet, context),
            dispatcher: Dispatcher::new(address, &context.config.queues().work),
            consumers: Vec::new(),
            tags: Vec::new(),
            act_at: Duration::ZERO,
            close_at: (!is_quiet).then(|| context.now + context.random.millis(300, 4000)),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.state == State::Open
    }

    pub(super) const fn is_quiet(&self) -> bool {
        self.close_at.is_none()
    }

    pub(super) fn receive(&mut self, id: u64, response: &ClientResponse, context: &mut Context) {
        let notice = self.dispatcher.receive(id, response.clone(), context);
        self.take(notice, context);
    }

    pub(super) fn act(
        &mut self,
        view: &View,
        editor: &mut Editor,
        publisher: &mut Publisher,
        context: &mut Context,
    ) {
        if self.is_open() {
            if let Some(ConsumerTag(number)) = self.topology.advance(view, editor, context) {
                self.channel.prefetch.add(ConsumerId(number), AckMode::Manual);
                self.consumers.push(ConsumerId(number));
            }
            let may_publish = !self.is_quiet() && editor.may_route(self.owner.broker, view, context);
            if self.act_at <= context.now {
                self.act_at = context.now + context.random.millis(10, 400);
                if may_publish {
                    for _ in 0..context.random.pick(&[0, 1, 1, 4]).unwrap_or(1) {
                        self.publish(view, publisher, context);
                    }
                }
                if context.is_healed() || context.random.per_mille(700) {
                    self.settle(context);
                }
                self.fetch(context);
                if self.close_at.is_some_and(|at| at <= context.now) {
                    self.close(editor, context);
                }
            }
        }
        self.dispatcher.is_calm = context.is_healed();
        let notice = self.dispatcher.tick(context);
        self.take(notice, context);
    }

    /// Sends the confirms and the `close-ok` that are due. Returns false at the channel's end.
    pub(super) fn respond(&mut self, verdicts: &[(MessageId, Verdict)], context: &mut Context) -> bool {
        let channel = self.id;
        for ((_, tag), verdict) in verdicts.iter().filter(|((own, _), _)| *own == channel) {
            let is_taken = matches!(verdict, Verdict::Taken | Verdict::NoQueue);
            self.channel.end_publish(PublishId(Some(*tag)), is_taken);
        }
        if self.state == State::Lost {
            return !self.channel.may_close();
        }
        for method in self.channel.take_confirms() {
            let (tag, multiple, is_ack) = match method {
                Method::BasicAck(ack) => (ack.tag, ack.multiple, true),
                Method::BasicNack(nack) => (nack.tag, nack.multiple, false),
                other => unreachable!("a publish is answered with {other:?}"),
            };
            context.history.stats.confirms += u64::from(is_ack);
            context.history.stats.nacks += u64::from(!is_ack);
            context.record_of_amqp(AmqpEvent::Confirmed {
                channel,
                tag,
                multiple,
                is_ack,
            });
        }
        if self.is_open() || !self.channel.may_close() {
            return true;
        }
        context.history.stats.closed_channels += 1;
        context.record_of_amqp(AmqpEvent::Closed(channel));
        false
    }

    pub(super) fn lose(&mut self, editor: &mut Editor, context: &mut Context) {
        if self.is_open() {
            self.close(editor, context);
        }
        self.state = State::Lost;
    }

    fn close(&mut self, editor: &mut Editor, context: &mut Context) {
        self.state = State::Closing;
        self.topology.end(editor, context);
        self.dispatcher.cancel(context);
        let requeued = self.channel.close();
        self.pass_on(&requeued, context);
    }

    /// Publishes with a key, or through the default exchange to the queue of work.
    fn publish(&mut self, view: &View, publisher: &mut Publisher, context: &mut Context) {
        let key = context.random.below(KEYS + 1);
        let (exchange, text) = match key {
            KEYS => ("", context.config.queues().work.name.to_string()),
            _ => (EXCHANGE, key.to_string()),
        };
        let envelope = Envelope {
            exchange,
            keys: &[&text],
            headers: &Arguments::new,
        };
        let route = route(&view.image, &Vhost::default(), envelope, Origin::Client, &|_| {
            Ok(())
        });
        let route = route.expect("both exchanges are built in");
        let stored = route.stored.iter().map(|own| Destination::Queue(own.queue.id));
        let all = stored.chain(route.memory.iter().copied().map(Destination::Memory));
        context.record_of_amqp(AmqpEvent::Routed {
            home: (self.owner.broker, self.owner.epoch),
            index: view.image.index.0,
            key,
            targets: all.map(|destination| target_of(&destination)).collect(),
        });
        let tag = self.channel.begin_publish().0.expect("the channel has confirms");
        publisher.publish((self.id, tag), &route.stored, context);
    }

    fn settle(&mut self, context: &mut Context) {
        use channel::Verdict::{Accept, Reject, Requeue};
        let (tag, multiple, verdict) = if context.is_healed() {
            (self.tags.last().copied(), true, Some(Accept))
        } else {
            let (random, verdicts) = (&mut context.random, [Accept, Accept, Accept, Requeue, Reject]);
            (
                random.pick(&self.tags),
                random.per_mille(500),
                random.pick(&verdicts),
            )
        };
        let Some((tag, verdict)) = tag.zip(verdict) else {
            return;
        };
        self.tags.retain(|own| *own > tag || (*own < tag && !multiple));
        context.record_of_amqp(AmqpEvent::Settled {
            channel: self.id,
            tag,
            multiple,
        });
        let settled = self.channel.settle(tag, multiple, verdict);
        self.pass_on(&settled.expect("the tag is unsettled"), context);
    }

    fn pass_on(&mut self, settlements: &[Settlement<Receipt>], context: &mut Context) {
        let verdicts = settlements.iter().map(|one| match one.verdict {
            channel::Verdict::Accept => (one.item, Outcome::Accept),
            channel::Verdict::Requeue => (one.item, Outcome::Release(Duration::ZERO)),
            channel::Verdict::Reject => (one.item, Outcome::Reject),
        });
        self.dispatcher.acknowledge(verdicts.collect(), context);
    }

    fn fetch(&mut self, context: &mut Context) {
        if self.consumers.is_empty() || self.dispatcher.is_fetching() {
            return;
        }
        self.consumers.rotate_left(1);
        let credit = self.channel.prefetch.credit(self.consumers[0]).min(MAX_RECORDS);
        if credit == 0 {
            context.history.stats.full_prefetches += 1;
            return;
        }
        let poll = context.fresh();
        let acquire = self.dispatcher.new_acquire(SessionId(poll), credit, context);
        self.dispatcher.acquire(acquire, Session(poll), context);
    }

    fn take(&mut self, notice: Option<Notice>, context: &mut Context) {
        match notice {
            Some(Notice::Deliveries(deliveries)) => {
                for receipt in deliveries.iter().map(|delivery| delivery.receipt) {
                    let tag = self.channel.deliver(Some(self.consumers[0]), Some(receipt));
                    self.tags.push(tag);
                    context.record_of_amqp(AmqpEvent::Delivered {
                        channel: self.id,
                        consumer: ConsumerTag(self.consumers[0].0),
                        tag,
                        receipt: (receipt.grant.0, receipt.offset),
                    });
                }
            }
            Some(Notice::Settled(receipts)) => self.channel.discharge(Duty::Settlement, receipts.len()),
            None | Some(Notice::Reply(_)) => {}
        }
    }
}
