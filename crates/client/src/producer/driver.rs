//! The driver, which is the producer's sending task. It owns each partition's `SendQueue`, the
//! broker streams and the timers. In a loop it "visits" each partition that has work, and sends
//! that partition's batches.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use tidelog_producer::{Identity, SendQueue};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::context::Context;
use super::enlistment::Enlistment;
use super::links::{LinkEvent, LinkUpdates, Links};
use super::partition::Partition;
use super::settings::Settings;
use super::shared::Shared;
use super::topics::queue::closed;
use crate::backoff;
use crate::client::Client;
use crate::error::{Error, Result};

/// State of the producer's sending task.
pub(crate) struct Driver {
    shared: Arc<Shared>,
    context: Context,
    partitions: HashMap<u64, Partition>,
    events: mpsc::Receiver<LinkEvent>,
    /// Partitions to visit in this iteration.
    due: BTreeSet<u64>,
}

impl Driver {
    pub(crate) fn new(
        client: Client,
        settings: Settings,
        shared: Arc<Shared>,
        enlistment: Option<Arc<Enlistment>>,
    ) -> Self {
        let (links, events) = Links::new(
            client.clone(),
            &settings,
            enlistment.as_ref().map(|enlistment| enlistment.id.clone()),
        );
        let context = Context::new(client, settings, links, enlistment);
        Self {
            shared,
            context,
            partitions: HashMap::new(),
            events,
            due: BTreeSet::new(),
        }
    }

    /// Runs until the last handle is dropped or the producer is closed.
    pub(crate) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let sent = Arc::clone(&self.context.links.sent);
        let mut metadata = self.context.client.inner.metadata.subscribe();
        if self.context.settings.idempotent && self.context.identity.is_none() {
            self.context.request_identity(None, Duration::ZERO);
        }
        loop {
            self.turn();
            let wake = self.next_wake();
            tokio::select! {
                biased;
                () = shared.abort.cancelled() => break,
                Some(event) = self.events.recv() => {
                    self.on_events(event);
                    // Callers that waited for these acknowledgements may add records to the next
                    // batch. It would otherwise leave without them, and they would wait for it.
                    tokio::task::yield_now().await;
                }
                Some((request, result)) = self.context.identities.next(), if !self.context.identities.is_empty() => {
                    self.on_identity(request, result);
                }
                () = shared.wake.notified() => {}
                () = sent.notified() => {}
                Ok(()) = metadata.changed() => {
                    metadata.borrow_and_update();
                    shared.topics.refresh();
                    self.abandon_moved();
                    let working = self.partitions.iter().filter(|(_, partition)| partition.has_work());
                    self.due.extend(working.map(|(id, _)| *id));
                }
                () = tokio::time::sleep_until(wake.unwrap_or(self.context.started)), if wake.is_some() => {}
            }
        }
    }

    /// Runs one iteration of the driver, doing all work that needs no waiting. It visits all due
    /// partitions before it sends anything, so that batches for the same broker go out in one
    /// request.
    fn turn(&mut self) {
        let now = self.context.now();
        let updates = self.context.links.expire(now);
        self.on_updates(updates);
        if self.context.links.look_if_late(now) {
            self.abandon_moved();
        }
        self.open_scheduled();
        self.fire_timers(now);
        loop {
            while let Some(id) = self.due.pop_first().or_else(|| self.context.links.next_turn(now)) {
                let visited = self.partitions.get_mut(&id);
                let updates = visited.and_then(|partition| partition.visit(&mut self.context));
                if let Some((queue, topic)) = updates {
                    self.shared.schedule(queue, &topic);
                }
            }
            self.due = self.context.links.dispatch(now);
            if self.due.is_empty() {
                return;
            }
        }
    }

    fn abandon_moved(&mut self) {
        let (snapshot, now) = (self.context.client.inner.metadata.snapshot(), self.context.now());
        let updates = self.context.links.abandon_moved(now, |queue, address| {
            let partition = self.partitions.get(&queue);
            partition.is_some_and(|partition| partition.has_left(address, &snapshot))
        });
        self.on_updates(updates);
    }

    fn next_wake(&self) -> Option<Instant> {
        let timer = self.context.timers.first().map(|(at, _)| *at);
        let wake = [timer, self.context.links.next_wake()]
            .into_iter()
            .flatten()
            .min()?;
        Some(self.context.instant(wake))
    }

    /// Fails the queued and in-flight records of deleted topics. In-flight records may have been
    /// written. Responses that arrive for them later are ignored.
    ///
    /// A deleted topic may be restored, and its partitions then still remember this producer's
    /// sequence numbers. To avoid a clash, send queues created from now on use a new producer id.
    /// A transaction cannot change its id, so it fails if it has written to the topic.
    fn fail_retired(&mut self) {
        let retired = self.shared.topics.drain_retired();
        if !retired.is_empty() && self.context.enlistment.is_none() && self.context.identity.take().is_some()
        {
            self.context.request_identity(None, Duration::ZERO);
        }
        for (topic, error) in retired {
            for queue in topic.queues() {
                if let Some(mut partition) = self.partitions.remove(&queue.id) {
                    partition.retire(&error, &mut self.context);
                }
                for batch in queue.retire() {
                    let error = error.clone().context(&queue.partition);
                    batch.settler.settle(&Err(error));
                }
                queue.settled();
                self.due.remove(&queue.id);
            }
        }
    }

    /// Marks the queues with new records as due, and creates their `Partition` if necessary.
    fn open_scheduled(&mut self) {
        let settings = self.context.settings.send_queue();
        let scheduled = self.shared.drain_scheduled();
        // A queue that replaces a retired one must not get that one's producer id.
        self.fail_retired();
        for (queue, topic) in scheduled {
            // The topic was deleted, and its records have already failed.
            if queue.is_retired() {
                continue;
            }
            let id = queue.id;
            self.partitions.entry(id).or_insert_with(|| {
                let send_queue = SendQueue::new(settings, self.context.identity);
                Partition::new(queue, topic, send_queue)
            });
            self.due.insert(id);
        }
    }

    fn fire_timers(&mut self, now: Duration) {
        while let Some(&(at, id)) = self.context.timers.first()
            && at <= now
        {
            self.context.timers.pop_first();
            if let Some(partition) = self.partitions.get_mut(&id) {
                partition.on_timer_fired();
                self.due.insert(id);
            }
        }
    }

    /// Handles this event and all others that have arrived, so that one iteration acts on them
    /// together.
    fn on_events(&mut self, first: LinkEvent) {
        let mut next = Some(first);
        while let Some(event) = next {
            let updates = self.context.links.on_event(event, self.context.now());
            self.on_updates(updates);
            next = self.events.try_recv().ok();
        }
    }

    fn on_updates(&mut self, updates: LinkUpdates) {
        self.due.extend(updates.wake);
        for (id, batch, outcome) in updates.outcomes {
            if let Some(partition) = self.partitions.get_mut(&id) {
                partition.attempted(batch, outcome, &mut self.context);
                self.due.insert(id);
            }
        }
    }

    fn on_identity(&mut self, request: Option<(u64, Identity)>, result: Result<Identity>) {
        match result {
            Ok(identity) => {
                self.context.identity_failures = 0;
                self.identified(request.map(|(id, _)| id), identity);
            }
            Err(error) => {
                let error = error.context("cannot get a producer id");
                tracing::debug!(%error, "producer id request failed; retrying");
                for (id, partition) in &mut self.partitions {
                    let needs_identity = partition.send_queue.needs_identity();
                    if needs_identity {
                        partition.send_queue.note_error(&error);
                    }
                    if error.is_denied() && request.map_or(needs_identity, |(only, _)| only == *id) {
                        partition.deny(&error);
                        self.due.insert(*id);
                    }
                }
                self.context.identity_failures += 1;
                let pause = backoff::after(self.context.identity_failures);
                self.context.request_identity(request, pause);
            }
        }
    }

    fn identified(&mut self, only: Option<u64>, identity: Identity) {
        if only.is_none() {
            self.context.identity = Some(identity);
        }
        for (id, partition) in &mut self.partitions {
            let concerned = match only {
                Some(only) => *id == only,
                None => partition.send_queue.needs_identity(),
            };
            if concerned {
                partition.send_queue.set_identity(identity);
                self.due.insert(*id);
            }
        }
    }
}

/// Fails every record that has no outcome. The end of the runtime drops a driver too.
impl Drop for Driver {
    fn drop(&mut self) {
        let error = match self.shared.abort_reason.get() {
            Some(reason) => reason.clone(),
            None if self.shared.abort.is_cancelled() => Error::new(
                closed().kind(),
                "the producer was dropped before the record was acknowledged; call close() to wait for \
                 pending records",
            ),
            None => crate::runtime::ended(),
        };
        for partition in self.partitions.values_mut() {
            partition.abort(&error);
        }
        self.shared.abandon(&error);
        self.shared.ended.cancel();
    }
}
