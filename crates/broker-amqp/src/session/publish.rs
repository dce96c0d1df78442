//! Routes a client's messages, and confirms or returns them.

use std::iter;

use futures::FutureExt as _;
use tidelog_amqp::channel::{Mode, PublishId};
use tidelog_amqp::message::Publication;
use tidelog_amqp::method::Publish;
use tidelog_amqp::{Content, Error, Message, Method, MethodKind, ReplyCode};
use tidelog_broker::service::publishing::{Room, Verdict};
use tidelog_broker::service::queues::QueueRecord;
use tidelog_cluster::route::{Envelope, Route, check_vhost};
use tidelog_types::Refusal;
use tokio::sync::watch;

use super::state::{Source, Task};
use super::{HEAVY_EFFORT, Session};
use crate::convert::{error_of, headers_of, record_of};

#[derive(Default)]
pub(super) struct Publishes {
    /// The size of the messages that are on their way to their queues.
    pub(super) unconfirmed_bytes: usize,
    is_disk_full: bool,
    /// True from `connection.blocked` until `connection.unblocked`.
    is_blocked: bool,
}

/// A routed message.
struct Parcel {
    record: QueueRecord,
    route: Route,
    size_bytes: usize,
    /// The message for `basic.return`, if it is mandatory.
    original: Option<Box<Message>>,
}

/// Returns the effort of routing a message, and of copying it to its queues.
pub(super) fn effort_of(route: &Route, size_bytes: usize) -> usize {
    let queues = route.stored.len() + route.sharers.len() + route.suspended.len() + route.memory.len();
    route.steps + queues * (20 + size_bytes / 128)
}

impl Session {
    pub(super) fn publish(&mut self, number: u16, publish: Publish, content: Content) -> Result<(), Error> {
        let Some(channel) = self.channels.get(&number) else {
            return Ok(());
        };
        let publication = Publication::new(
            publish,
            content,
            &self.client.user,
            channel.reply_queue.as_deref(),
        )?;
        if channel.rules.mode() != Mode::Transaction {
            return self.send(number, publication);
        }
        // A missing exchange or right must not show only halfway through the commit.
        self.route(&publication)?;
        self.channel(number)?.rules.stage(publication)
    }

    pub(super) fn send(&mut self, number: u16, publication: Publication) -> Result<(), Error> {
        let Some(wait) = self.client.exchanges.lease_wait() else {
            return self.send_now(number, publication);
        };
        let size_bytes = publication.message.size_bytes();
        self.publishes.unconfirmed_bytes += size_bytes;
        self.call(number, wait.map(Ok), move |session, ()| {
            session.publishes.unconfirmed_bytes -= size_bytes;
            session.send_now(number, publication)
        })
    }

    fn send_now(&mut self, number: u16, publication: Publication) -> Result<(), Error> {
        let route = self.route(&publication)?;
        if self.would_overtake_ack(number, &route) {
            let (backlog, size_bytes) = (&mut self.channel(number)?.backlog, publication.size_bytes());
            backlog.push_front(Task::Publish(publication), size_bytes);
            backlog.push_front(Task::Flush, 0);
            return Ok(());
        }
        let Publication {
            message,
            is_mandatory,
            ..
        } = publication;
        let parcel = Parcel {
            route,
            size_bytes: message.size_bytes(),
            original: is_mandatory.then(|| Box::new(message.clone())),
            record: record_of(message, self.client.queues.now_ms()),
        };
        self.publishes.unconfirmed_bytes += parcel.size_bytes;
        let (publisher, caller) = (&self.client.publisher, &self.client.caller);
        if let Some(room) = publisher.try_admit(caller, &parcel.record, &parcel.route) {
            return self.begin_publish(number, parcel, room);
        }
        let admission = publisher.admit(caller, &parcel.record, &parcel.route);
        let closing = self.channel(number)?.closing.clone();
        let work = async move { Ok::<_, Refusal>(closing.run_until_cancelled(admission).await) };
        self.call(number, work, move |session, room| match room {
            Some(room) => session.begin_publish(number, parcel, room),
            None => {
                session.publishes.unconfirmed_bytes -= parcel.size_bytes;
                Ok(())
            }
        })
    }

    /// True if a message's queue has a length limit, and may not know yet that this channel's acks
    /// have made room.
    fn would_overtake_ack(&self, number: u16, route: &Route) -> bool {
        let Some(channel) = self.channels.get(&number).filter(|own| own.rules.is_settling()) else {
            return false;
        };
        let mut targets = route.stored.iter().chain(&route.sharers);
        targets.any(|target| {
            let mut consumers = channel.consumers.values().filter_map(|id| self.consumers.get(id));
            target.queue.settings.is_limited()
                && consumers.any(|own| matches!(&own.source, Source::Stored(feed) if feed.attachment.queue().id == target.queue.id))
        })
    }

    fn route(&mut self, publication: &Publication) -> Result<Route, Error> {
        let (client, message) = (&self.client, &publication.message);
        let keys = iter::once(&message.routing_key).chain(&publication.further_keys);
        let keys: Vec<_> = keys.map(String::as_str).collect();
        let envelope = Envelope {
            exchange: &message.exchange,
            keys: &keys,
            headers: &|| headers_of(message),
        };
        let route = client.exchanges.route(&client.caller, &client.vhost, envelope);
        self.effort += message.content.properties.len() / 2;
        self.effort += route
            .as_ref()
            .map_or(HEAVY_EFFORT, |route| effort_of(route, message.size_bytes()));
        let route = route.map_err(error_of)?;
        if route.is_empty() && !publication.is_mandatory && message.exchange.is_empty() {
            let image = client.queues.image();
            check_vhost(&image, &client.vhost, &message.routing_key).map_err(error_of)?;
        }
        if route.forwards_dead() {
            message.check_letter_room()?;
        }
        Ok(route)
    }

    fn begin_publish(&mut self, number: u16, parcel: Parcel, room: Room) -> Result<(), Error> {
        let Parcel {
            record,
            route,
            size_bytes,
            original,
        } = parcel;
        let id = self.channel(number)?.rules.begin_publish();
        self.client.shared.counts.published.inc();
        let completion = self
            .client
            .publisher
            .publish(&self.client.caller, room, record, &route);
        self.spawn(completion, move |session, verdict| {
            session.publishes.unconfirmed_bytes -= size_bytes;
            if verdict == Verdict::NoQueue {
                session.client.shared.counts.unroutable.inc();
                if let Some((method, content)) = original.map(|message| message.into_return()) {
                    session.output.message(number, &method, &content);
                }
            }
            session.end_publish(number, id, verdict);
        });
        Ok(())
    }

    fn end_publish(&mut self, number: u16, id: PublishId, verdict: Verdict) {
        let is_taken = matches!(verdict, Verdict::Taken | Verdict::NoQueue);
        if !is_taken {
            self.client.shared.counts.refused.inc();
        }
        self.wake(number);
        let Ok(channel) = self.channel(number) else {
            return;
        };
        channel.rules.end_publish(id, is_taken);
        let text = match (verdict, channel.rules.mode()) {
            (Verdict::Failed(refusal), Mode::Plain) => {
                format!("a message may not have been stored: {}", refusal.message)
            }
            (Verdict::Failed(refusal), Mode::Transaction) => {
                format!("partial tx completion: {}", refusal.message)
            }
            (Verdict::Full, Mode::Transaction) => "partial tx completion: a queue is full".to_owned(),
            (Verdict::Failed(refusal), Mode::Confirm) => {
                // A nack cannot carry its reason.
                return self.warn("an AMQP message got a nack", &refusal);
            }
            _ => return,
        };
        self.fail_flush(
            number,
            ReplyCode::PreconditionFailed.because(text),
            MethodKind::BasicPublish,
        );
    }

    pub(super) fn watch_disks(&mut self, mut is_full: watch::Receiver<bool>) {
        self.publishes.is_disk_full = *is_full.borrow_and_update();
        let changed = async move {
            let is_open = is_full.changed().await.is_ok();
            is_open.then_some(is_full)
        };
        self.spawn(changed, |session, is_full| {
            if let Some(is_full) = is_full {
                session.watch_disks(is_full);
            }
        });
    }

    /// As in RabbitMQ, only a connection that publishes learns of a full disk.
    pub(super) fn report_blocked(&mut self) {
        let state = &mut self.publishes;
        let method = match (state.is_blocked, state.is_disk_full) {
            (false, true) if state.unconfirmed_bytes > 0 => {
                Method::ConnectionBlocked("low on disk".to_owned())
            }
            (true, false) => Method::ConnectionUnblocked,
            _ => return,
        };
        state.is_blocked = state.is_disk_full;
        self.output.method(0, &method);
    }
}
