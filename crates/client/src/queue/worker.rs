//! The application's handle to a worker.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use tokio::sync::watch;
use tokio::time::Instant;

use super::message::Message;
use super::shared::Shared;
use crate::error::{Error, ErrorKind, Result};
use crate::queue_types::Hindrance;

/// Receives a queue's records one by one. Cheap to clone: clones share one stream, and each message
/// goes to one caller. Dropping the last clone closes the worker in the background.
///
/// ```no_run
/// # async fn charge(order: &[u8]) -> std::io::Result<()> { Ok(()) }
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// let queue = client.queue("payment").prefetch(16).build().await?;
/// loop {
///     let message = queue.recv().await?;
///     match charge(message.value.as_deref().unwrap_or_default()).await {
///         Ok(()) => message.accept().await?,
///         Err(error) => message.release_because(error.to_string(), None).await?,
///     }
/// }
/// # }
/// ```
///
/// If its broker dies, the worker continues at another, and keeps its messages. It holds at most
/// 4000 messages, including those whose outcomes are not confirmed yet.
#[derive(Debug, Clone)]
pub struct Worker {
    handle: Arc<Handle>,
}

#[derive(Debug)]
struct Handle(Arc<Shared>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Counts a caller as waiting, which earns the broker one credit.
struct Waiter<'a> {
    shared: &'a Shared,
    is_counted: bool,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if self.is_counted {
            self.shared.ledger.lock().waiting -= 1;
        }
    }
}

impl Worker {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            handle: Arc::new(Handle(shared)),
        }
    }

    /// Waits for the next message. Cancel-safe: a message that arrives later goes to the next call.
    ///
    /// The call waits through outages; [`hindrance`](Self::hindrance) shows them. It fails only if
    /// the worker cannot continue: it is closed, the queue is deleted, or a right is missing.
    ///
    /// A record that may have crashed its workers gets its last delivery alone, so this call may
    /// wait until the worker's other messages are acknowledged.
    pub async fn recv(&self) -> Result<Message> {
        let shared = &self.handle.0;
        loop {
            let mut waiter = Waiter {
                shared,
                is_counted: false,
            };
            let mut permit = shared.arrivals.try_acquire().ok();
            if permit.is_none() {
                waiter.is_counted = true;
                shared.ledger.lock().waiting += 1;
                shared.changed.notify_one();
                permit = shared.arrivals.acquire().await.ok();
            }
            // The caller stops waiting and takes its message in one step. Otherwise the driver
            // could send credit for a caller that is already served.
            let mut ledger = shared.ledger.lock();
            ledger.waiting -= usize::from(std::mem::take(&mut waiter.is_counted));
            let Some(permit) = permit else {
                return Err((ledger.stop_reason().cloned()).unwrap_or_else(|| shared.closed_error()));
            };
            permit.forget();
            // There is none if the permit's message has lost its lock, or may have.
            if let Some((id, message)) = ledger.take(Instant::now()) {
                if ledger.missing_credit() > 0 {
                    shared.changed.notify_one();
                }
                return Ok(Message::new(Arc::clone(shared), id, message));
            }
        }
    }

    /// Returns the messages as a stream, which holds a clone of the worker. It ends after its first
    /// error, since [`recv`](Self::recv) fails only for good.
    pub fn stream(&self) -> impl Stream<Item = Result<Message>> + Send + Unpin + use<> {
        let messages = futures_util::stream::unfold(Some(self.clone()), async |worker| {
            let worker = worker?;
            let next = worker.recv().await;
            let worker = next.is_ok().then_some(worker);
            Some((next, worker))
        });
        Box::pin(messages.fuse())
    }

    /// Returns the reason why no messages arrive although the queue may have some. It is also
    /// logged as a warning.
    pub fn hindrance(&self) -> Option<Hindrance> {
        self.handle.0.hindrance.borrow().clone()
    }

    /// Returns a receiver that is notified when the kind of [`hindrance`](Self::hindrance) changes.
    pub fn watch_hindrance(&self) -> watch::Receiver<Option<Hindrance>> {
        self.handle.0.hindrance.subscribe()
    }

    /// Stops receiving, and gives the prefetched messages back.
    pub(crate) fn stop(&self) {
        self.handle.0.stop();
    }

    /// Like [`Self::close`], and also waits for the outcomes that follow the stop.
    pub(crate) async fn close_all(&self, timeout: Duration) -> Result<()> {
        let (shared, deadline) = (&self.handle.0, Instant::now() + timeout);
        self.close(timeout).await?;
        let is_answered = crate::runtime::timeout_at(deadline, shared.emptied.cancelled()).await;
        is_answered.map_err(|_| {
            let text = format!(
                "the last outcomes for queue \"{}\" were not confirmed in time, so their messages may be \
                 delivered again; check the cluster's health",
                shared.queue
            );
            Error::new(ErrorKind::TimedOut, text)
        })
    }

    /// Stops receiving, for all clones. Waits up to `timeout` until the outcomes so far are
    /// answered, and the prefetched messages are given back. Their deliveries do not count.
    ///
    /// Messages that the application still holds keep their locks, and can be acknowledged later.
    pub async fn close(&self, timeout: Duration) -> Result<()> {
        let shared = &self.handle.0;
        shared.stop();
        let mut end = shared.end.subscribe();
        let ended = crate::runtime::timeout(timeout, end.wait_for(Option::is_some)).await;
        ended.ok().and_then(|end| end.ok()?.clone()).unwrap_or_else(|| {
            let text = format!(
                "closing the worker for queue \"{}\" timed out after {timeout:?}, so its messages may be \
                 delivered again; check the cluster's health",
                shared.queue
            );
            Err(Error::new(ErrorKind::TimedOut, text))
        })
    }
}
