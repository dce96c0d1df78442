//! The memory queues of a connection: their start, their new messages, their timers and their end.

use std::collections::{BTreeSet, HashMap};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tidelog_amqp::channel::Duty;
use tidelog_amqp::death::Reason;
use tidelog_amqp::limits::UNLIMITED_CREDIT;
use tidelog_amqp::memory_queue::{MemoryQueue, Settings};
use tidelog_amqp::{Error, MethodKind, ReplyCode};
use tidelog_broker::service::access::Operation;
use tidelog_broker::service::exchanges::Claim;
use tidelog_broker::service::publishing::{MailAccount, Reception};
use tidelog_cluster::routing::{MemoryQueueId, Overflow, QueueOptions};
use tidelog_share::DropReason;
use tidelog_types::GroupId;
use tokio::time::{Instant, Sleep, sleep_until};

use super::state::{Line, MemoryEntry, OwnQueue};
use super::{ITEM_EFFORT, Session};
use crate::convert::error_of;
use crate::mailbox::{Inbox, QueueMailbox, Refusals};
use crate::metrics::Presence;

/// The memory of an empty queue.
const QUEUE_BYTES: usize = 1536;
/// The credit of further consumers of one queue is not counted, which bounds the work per message.
const MAX_COUNTED_CONSUMERS: usize = 100;
/// A later alarm rings early, and is set again.
const MAX_ALARM_MS: u64 = 24 * 3_600_000;

pub(super) struct MemoryQueues {
    pub(super) queues: HashMap<MemoryQueueId, OwnQueue>,
    pub(super) names: HashMap<GroupId, Claim>,
    pub(super) inbox: Arc<Inbox>,
    /// The names that are being claimed or released, and the channels that wait to declare them.
    changing: HashMap<GroupId, BTreeSet<u16>>,
    account: Option<MailAccount>,
    /// The reason under which the messages of a deleted queue count.
    end: DropReason,
    since: Instant,
    alarms: BTreeSet<(u64, MemoryQueueId)>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl MemoryQueues {
    pub(super) fn new() -> Self {
        Self {
            queues: HashMap::new(),
            names: HashMap::new(),
            inbox: Arc::default(),
            changing: HashMap::new(),
            account: None,
            end: DropReason::QueueDeleted,
            since: Instant::now(),
            alarms: BTreeSet::new(),
            timer: None,
        }
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.since.elapsed().as_millis() as u64
    }

    /// True if no queue is left, not even in the metadata.
    pub(super) fn is_released(&self) -> bool {
        self.queues.is_empty() && self.changing.is_empty()
    }

    pub(super) fn begin_change(&mut self, name: &GroupId) {
        self.changing.entry(name.clone()).or_default();
    }

    /// True if a channel must wait to declare a name, which would now look like a stranger's.
    pub(super) fn delays(&mut self, number: u16, name: &GroupId) -> bool {
        let Some(waiting) = self.changing.get_mut(name) else {
            return false;
        };
        waiting.insert(number);
        true
    }

    pub(super) fn poll_alarm(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some((ms, _)) = self.alarms.first() else {
            self.timer = None;
            return Poll::Pending;
        };
        let deadline = self.since + Duration::from_millis(*ms);
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(context)
    }
}

fn settings_of(options: &QueueOptions) -> (Settings, Refusals) {
    let drops = options.overflow == Overflow::DropHead;
    let settings = Settings {
        ttl_ms: options.message_ttl.map(|ttl| ttl.as_millis() as u64),
        max_length: options.max_length.filter(|_| drops),
        max_bytes: options.max_bytes.filter(|_| drops),
        max_priority: options.max_priority,
        delivery_limit: options.delivery_limit,
    };
    // With a time to live of 0 no message waits, although a burst stands in the inbox for a moment.
    let may_fill = |limit: &u64| !drops && (settings.ttl_ms != Some(0) || *limit == 0);
    let refusals = Refusals {
        max_length: options.max_length.filter(may_fill),
        max_bytes: options.max_bytes.filter(may_fill),
        are_dead: options.overflow == Overflow::RejectPublishDlx && options.dead_letter_exchange.is_some(),
    };
    (settings, refusals)
}

impl Session {
    /// A queue for direct replies has no claim.
    pub(super) fn open_memory_queue(&mut self, id: MemoryQueueId, claim: Option<Claim>) {
        let (settings, limits) = claim.as_ref().map(Claim::options).map_or_default(settings_of);
        let mailbox = Arc::new(QueueMailbox {
            id,
            inbox: Arc::clone(&self.memory.inbox),
            account: self.mail_account(),
            limits,
            body_bytes: AtomicU64::new(0),
            credit: AtomicU64::new(0),
            length: AtomicU64::new(0),
        });
        if let Some(claim) = &claim {
            self.memory
                .names
                .insert(self.client.vhost.queue(claim.name()), claim.clone());
        }
        let queue = OwnQueue {
            _guards: (
                self.client
                    .publisher
                    .mailboxes()
                    .open(id, Arc::<QueueMailbox>::clone(&mailbox)),
                mailbox.account.charge(QUEUE_BYTES, &Bytes::new()),
                Presence::new(&self.client.shared.counts.memory_queues),
            ),
            claim,
            messages: MemoryQueue::new(settings),
            mailbox,
            counted: 0,
            counted_bytes: 0,
            consumers: BTreeSet::new(),
            has_exclusive_consumer: false,
            idle: Line::new(),
            used_ms: self.memory.now_ms(),
            alarm_ms: None,
        };
        self.memory.queues.insert(id, queue);
        self.tend(id);
    }

    fn mail_account(&mut self) -> MailAccount {
        if let Some(account) = &self.memory.account {
            return account.clone();
        }
        let account = self.client.publisher.mail_account(&self.client.caller);
        let watched = account.clone();
        self.spawn(async move { watched.evicted().await }, |session, refusal| {
            session.memory.end = DropReason::MemoryLimit;
            session.abort(&ReplyCode::ResourceError.because(refusal.message));
        });
        self.memory.account.insert(account).clone()
    }

    /// Checks a right, and returns the queue once it is up to date.
    pub(super) fn use_memory_queue(
        &mut self,
        claim: &Claim,
        operation: Option<Operation>,
    ) -> Result<&mut OwnQueue, Error> {
        if let Some(operation) = operation {
            claim
                .authorize(&self.client.caller, operation)
                .map_err(error_of)?;
        }
        let (id, now_ms) = (claim.id(), self.memory.now_ms());
        if operation == Some(Operation::Read) {
            self.enforce_rights(id)?;
        }
        if let Some(queue) = self.memory.queues.get_mut(&id) {
            queue.used_ms = now_ms;
        }
        self.tend(id);
        self.serve_consumers();
        let queue = self.memory.queues.get_mut(&id);
        queue.ok_or_else(|| error_of(self.client.vhost.no_queue(claim.name())))
    }

    /// Deletes a queue whose messages the client may no longer read, and fails its consumers. A
    /// queue that stayed would gather messages, which an unbind would make readable.
    pub(super) fn enforce_rights(&mut self, id: MemoryQueueId) -> Result<(), Error> {
        let Some(OwnQueue {
            claim: Some(claim),
            consumers,
            ..
        }) = self.memory.queues.get(&id)
        else {
            return Ok(());
        };
        let Err(refusal) = claim.authorize_delivery(&self.client.caller) else {
            return Ok(());
        };
        self.warn("an exclusive queue was deleted", &refusal);
        let (consumers, error) = (consumers.clone(), error_of(refusal));
        for consumer in consumers {
            if let Some(number) = self.consumers.get(&consumer).map(|one| one.channel) {
                self.remove_consumer(consumer);
                self.fail(number, &error, Some(MethodKind::BasicConsume));
            }
        }
        self.delete_memory_queue(id, None);
        Err(error)
    }

    pub(super) fn collect_mail(&mut self) {
        for (id, message, charge, reception) in self.memory.inbox.take() {
            let now_ms = self.memory.now_ms();
            self.effort += ITEM_EFFORT;
            if self.enforce_rights(id).is_ok()
                && let Some(queue) = self.memory.queues.get_mut(&id)
            {
                if reception == Reception::Full {
                    let entry = queue.messages.entry(message, charge, now_ms);
                    self.bury(id, entry, Reason::MaxLength);
                    continue;
                }
                queue.counted += 1;
                queue.counted_bytes += message.content.body.len() as u64;
                queue.messages.push(message, charge, now_ms);
                self.offer(id);
            }
        }
    }

    pub(super) fn put_back(&mut self, id: MemoryQueueId, entry: MemoryEntry) {
        let now_ms = self.memory.now_ms();
        if let Some(queue) = self.memory.queues.get_mut(&id)
            && let Some((entry, reason)) = queue.messages.put_back(entry, now_ms)
        {
            self.bury(id, entry, reason);
        }
    }

    /// Lets consumers take a queue's new messages before its limits apply.
    pub(super) fn offer(&mut self, id: MemoryQueueId) {
        self.announce(id);
        self.serve_consumers();
        self.tend(id);
    }

    /// Shows a queue with limits how many messages its consumers have room for. A slow connection
    /// gets that room only while memory is plentiful, so that a length prevents its eviction.
    pub(super) fn update_credit(&mut self, id: MemoryQueueId) {
        let has_limits =
            |queue: &&mut OwnQueue| queue.messages.has_limits() || queue.mailbox.limits.are_possible();
        let Some(queue) = self.memory.queues.get_mut(&id).filter(has_limits) else {
            return;
        };
        let active = if queue.has_single_consumer() {
            1
        } else {
            MAX_COUNTED_CONSUMERS
        };
        let credits = queue.consumers.iter().take(active).filter_map(|id| {
            let channel = self.channels.get(&self.consumers.get(id)?.channel)?;
            Some(channel.rules.prefetch.credit(*id).min(UNLIMITED_CREDIT) as usize)
        });
        let credit = if queue.mailbox.account.has_spare_memory() {
            credits.sum()
        } else {
            0
        };
        queue.messages.set_credit(credit);
        queue.mailbox.credit.store(credit as u64, Ordering::Relaxed);
    }

    pub(super) fn announce(&mut self, id: MemoryQueueId) {
        self.update_credit(id);
        if let Some(queue) = self.memory.queues.get_mut(&id) {
            queue.announce(&mut self.ready);
        }
    }

    /// Applies a queue's limits of time and length, and sets its alarm.
    pub(super) fn tend(&mut self, id: MemoryQueueId) {
        self.update_credit(id);
        let now_ms = self.memory.now_ms();
        let Some(queue) = self.memory.queues.get_mut(&id) else {
            return;
        };
        if queue.end_ms().is_some_and(|ms| ms <= now_ms) {
            return self.delete_memory_queue(id, None);
        }
        let mut dead = Vec::new();
        while let Some(entry) = queue.messages.expire(now_ms) {
            dead.push((entry, Reason::Expired));
        }
        while let Some(entry) = queue.messages.trim() {
            dead.push((entry, Reason::MaxLength));
        }
        queue.announce(&mut self.ready);
        let due_ms = queue
            .messages
            .next_expiry_ms()
            .into_iter()
            .chain(queue.end_ms())
            .min();
        if let Some(ms) = due_ms.map(|ms| ms.min(now_ms + MAX_ALARM_MS))
            && queue.alarm_ms.is_none_or(|set_ms| ms < set_ms)
        {
            if let Some(old_ms) = queue.alarm_ms.replace(ms) {
                self.memory.alarms.remove(&(old_ms, id));
            }
            self.memory.alarms.insert((ms, id));
        }
        for (entry, reason) in dead {
            self.bury(id, entry, reason);
        }
    }

    pub(super) fn ring_alarms(&mut self) {
        let now_ms = self.memory.now_ms();
        while let Some(&(ms, id)) = self.memory.alarms.first()
            && ms <= now_ms
        {
            self.memory.alarms.pop_first();
            if let Some(queue) = self.memory.queues.get_mut(&id) {
                queue.alarm_ms = None;
            }
            self.tend(id);
        }
    }

    /// The channel `waiter` waits until the name and the bindings are released.
    pub(super) fn delete_memory_queue(&mut self, id: MemoryQueueId, waiter: Option<u16>) {
        let Some(queue) = self.memory.queues.remove(&id) else {
            return;
        };
        self.note_dropped(queue.claim.as_ref(), self.memory.end, queue.messages.len());
        if let Some(ms) = queue.alarm_ms {
            self.memory.alarms.remove(&(ms, id));
        }
        for consumer in queue.consumers {
            self.dismiss(consumer);
        }
        let Some(claim) = queue.claim else {
            return;
        };
        let name = self.client.vhost.queue(claim.name());
        self.memory.names.remove(&name);
        self.memory.begin_change(&name);
        if let Some(number) = waiter {
            self.owe(number, Duty::Settlement, 1);
        }
        // After an error, the service goes on trying.
        self.spawn(claim.release(), move |session, _| {
            session.end_change(&name);
            if let Some(number) = waiter {
                session.discharge(number, Duty::Settlement, 1);
            }
        });
    }

    pub(super) fn delete_memory_queues(&mut self) {
        let all: Vec<_> = self.memory.queues.keys().copied().collect();
        for id in all {
            self.delete_memory_queue(id, None);
        }
    }

    pub(super) fn end_change(&mut self, name: &GroupId) {
        for number in self.memory.changing.remove(name).unwrap_or_default() {
            self.wake(number);
        }
    }
}
