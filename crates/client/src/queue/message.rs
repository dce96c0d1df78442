//! A message that a worker holds.

use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::ledger::{MessageId, Reply};
use super::shared::Shared;
use crate::error::{Error, ErrorKind, Result};
use crate::queue_types::{Outcome, QueueMessage, QueueRecord};

/// One delivery of a record, which it dereferences to. Its lock is renewed until it is
/// acknowledged, for at most 12 hours. Dropping it releases the record.
pub struct Message {
    shared: Arc<Shared>,
    /// `None` once the outcome is queued.
    id: Option<MessageId>,
    content: QueueMessage,
}

/// Resolves when an outcome is replicated. The outcome is sent even if this is dropped, so a worker
/// may go on without waiting; a failure is then logged.
///
/// It fails with `INVALID_RECORD_STATE` if the record has gone to another worker meanwhile. After
/// [`ErrorKind::TimedOut`] the outcome may or may not be stored. The worker can continue after
/// both.
#[derive(Debug)]
#[must_use = "await it to learn whether the outcome was stored, or drop it explicitly"]
pub struct Confirmation(oneshot::Receiver<Result<()>>);

impl Message {
    pub(super) fn new(shared: Arc<Shared>, id: MessageId, content: QueueMessage) -> Self {
        Self {
            shared,
            id: Some(id),
            content,
        }
    }

    /// Returns the number of this delivery, from 1.
    pub fn delivery(&self) -> u32 {
        self.content.delivery
    }

    /// Returns the text that names this delivery to any broker.
    pub fn receipt(&self) -> &str {
        &self.content.receipt
    }

    /// Returns true if the lock was not renewed in time, so that another worker may have the
    /// record. A long job can check this to stop early. A late renewal can make it false again.
    pub fn is_lock_lost(&self) -> bool {
        self.id
            .is_none_or(|id| self.shared.ledger.lock().is_lost(id, Instant::now()))
    }

    /// Finishes the record. Once this is confirmed, the queue never delivers it again.
    pub fn accept(self) -> Confirmation {
        self.confirm(Outcome::Accept)
    }

    /// Gives the record back, to be delivered again after the queue's back-off. After its last
    /// delivery it is dead instead.
    pub fn release(self) -> Confirmation {
        self.release_because("", None)
    }

    /// Like [`release`](Self::release), with a delay of at most 14 days in place of the back-off.
    pub fn release_after(self, delay: Duration) -> Confirmation {
        self.release_because("", Some(delay))
    }

    /// Like [`release`](Self::release), with a reason that operators see and a dead letter keeps.
    /// A `delay` replaces the queue's back-off.
    pub fn release_because(self, reason: impl Into<String>, delay: Option<Duration>) -> Confirmation {
        let reason = reason.into();
        self.confirm(Outcome::Release { delay, reason })
    }

    /// Gives back a record on which no work has begun. This delivery does not count.
    pub fn release_unused(self) -> Confirmation {
        self.confirm(Outcome::Unused)
    }

    /// Makes the record a dead letter at once. The reason is cut to 256 bytes.
    pub fn reject(self, reason: impl Into<String>) -> Confirmation {
        let reason = reason.into();
        self.confirm(Outcome::Reject { reason })
    }

    fn confirm(mut self, outcome: Outcome) -> Confirmation {
        let (reply, result) = oneshot::channel();
        self.settle(outcome, Some(reply));
        Confirmation(result)
    }

    fn settle(&mut self, outcome: Outcome, reply: Option<Reply>) {
        if let Some(id) = self.id.take() {
            self.shared
                .ledger
                .lock()
                .settle(id, outcome, reply, Instant::now());
            self.shared.changed.notify_one();
        }
    }
}

impl Deref for Message {
    type Target = QueueRecord;

    fn deref(&self) -> &QueueRecord {
        &self.content.record
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        if self.id.is_some() {
            let reason = if std::thread::panicking() {
                "the worker panicked"
            } else {
                "the worker dropped the message"
            };
            let reason = reason.to_owned();
            self.settle(Outcome::Release { delay: None, reason }, None);
        }
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.content.fmt(f)
    }
}

impl Future for Confirmation {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        let closed = |_| {
            Err(Error::new(
                ErrorKind::Closed,
                "the queue worker is closed; create a new one",
            ))
        };
        Pin::new(&mut self.0)
            .poll(context)
            .map(|result| result.unwrap_or_else(closed))
    }
}
