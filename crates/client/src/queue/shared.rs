//! The state that a worker's handles, its messages and its driver share.

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::ledger::{Ledger, Settings};
use crate::error::{Error, ErrorKind, Result};
use crate::queue_types::Hindrance;

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) queue: String,
    pub(super) ledger: Mutex<Ledger>,
    /// Has a permit for each message that was buffered. It is closed when the worker stops.
    pub(super) arrivals: Semaphore,
    /// Wakes the driver.
    pub(super) changed: Notify,
    pub(super) hindrance: watch::Sender<Option<Hindrance>>,
    /// Set once the stream that received messages has ended.
    pub(super) end: watch::Sender<Option<Result<()>>>,
    /// Cancelled once the driver has ended, with no message left.
    pub(super) emptied: CancellationToken,
}

impl Shared {
    pub(super) fn new(queue: String, settings: Settings) -> Self {
        Self {
            queue,
            ledger: Mutex::new(Ledger::new(settings)),
            arrivals: Semaphore::new(0),
            changed: Notify::new(),
            hindrance: watch::Sender::new(None),
            end: watch::Sender::new(None),
            emptied: CancellationToken::new(),
        }
    }

    pub(super) fn closed_error(&self) -> Error {
        let text = format!(
            "the worker for queue \"{}\" is closed; create a new one",
            self.queue
        );
        Error::new(ErrorKind::Closed, text)
    }

    /// Begins to close the worker.
    pub(super) fn stop(&self) {
        self.ledger.lock().stop(self.closed_error());
        self.arrivals.close();
        self.changed.notify_one();
    }

    /// Passes an error to every present and later caller.
    pub(super) fn fail(&self, error: Error) {
        self.ledger.lock().fail(&error);
        self.arrivals.close();
        self.ended(Err(error));
        self.emptied.cancel();
    }

    /// Stores the result of closing. The first result counts.
    pub(super) fn ended(&self, result: Result<()>) {
        self.end.send_modify(|end| {
            end.get_or_insert(result);
        });
    }

    /// Publishes the present hindrance. Returns true if its kind has changed.
    pub(super) fn set_hindrance(&self, new: Option<Hindrance>) -> bool {
        self.hindrance.send_if_modified(|old| {
            let is_new = old.as_ref().map(|old| &old.kind) != new.as_ref().map(|new| &new.kind);
            *old = new;
            is_new
        })
    }
}
