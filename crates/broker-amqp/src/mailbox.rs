//! Passes messages from any task to the connection that owns their memory queue.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tidelog_amqp::Message;
use tidelog_broker::service::publishing::{MailAccount, MailCharge, Mailbox, Reception};
use tidelog_broker::service::queues::QueueRecord;
use tidelog_cluster::routing::MemoryQueueId;

use crate::convert::message_of;

pub(crate) type Mail = (MemoryQueueId, Message, MailCharge);

/// The new messages for all queues of a connection. Their charges bound it.
#[derive(Default)]
pub(crate) struct Inbox {
    mail: Mutex<Vec<Mail>>,
    pub(crate) waker: AtomicWaker,
}

impl Inbox {
    pub(crate) fn take(&self) -> Vec<Mail> {
        mem::take(&mut *self.mail.lock())
    }
}

/// The entrance of one queue.
pub(crate) struct QueueMailbox {
    pub(crate) id: MemoryQueueId,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) account: MailAccount,
    /// The length at which publishes are refused.
    pub(crate) max_length: u64,
    /// The number of further messages that consumers have room for.
    pub(crate) credit: AtomicU64,
    /// The number of waiting messages, with those in the inbox.
    pub(crate) length: AtomicU64,
}

impl Mailbox for QueueMailbox {
    fn deliver(&self, record: QueueRecord) -> Reception {
        let message = message_of(record, "");
        let Some(charge) = self.account.charge(message.size_bytes(), &message.content.body) else {
            return Reception::Gone;
        };
        let limit = self
            .max_length
            .saturating_add(self.credit.load(Ordering::Relaxed));
        if self.length.fetch_add(1, Ordering::Relaxed) >= limit || self.max_length == 0 {
            self.length.fetch_sub(1, Ordering::Relaxed);
            return Reception::Full;
        }
        self.inbox.mail.lock().push((self.id, message, charge));
        self.inbox.waker.wake();
        Reception::Taken
    }
}
