//! Requests that wait for a log position to reach an offset.

use std::collections::VecDeque;

use tidelog_types::{Offset, Refusal};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Resolves when a request is refused, or with the time at which it was acknowledged. It is closed
/// when the broker stops.
pub(crate) type Acknowledgement = oneshot::Receiver<Result<Instant, Refusal>>;

/// Waiting requests, sorted by offset.
#[derive(Default)]
pub(super) struct Waiters {
    queue: VecDeque<Waiter>,
}

struct Waiter {
    offset: Offset,
    done: oneshot::Sender<Result<Instant, Refusal>>,
}

impl Waiters {
    /// Returns a receiver that completes once `offset` is reached.
    pub(super) fn wait(&mut self, offset: Offset) -> Acknowledgement {
        let (done, acknowledgement) = oneshot::channel();
        // The position is almost always the end of the queue. Only a duplicate batch waits for an
        // earlier offset.
        let at = self.queue.partition_point(|other| other.offset <= offset);
        self.queue.insert(at, Waiter { offset, done });
        acknowledgement
    }

    pub(super) fn reached(&mut self, offset: Offset) {
        while let Some(waiter) = self.queue.pop_front_if(|waiter| waiter.offset <= offset) {
            // The caller may have timed out and dropped its receiver.
            let _ = waiter.done.send(Ok(Instant::now()));
        }
    }

    pub(super) fn refuse(&mut self, error: &Refusal) {
        for waiter in self.queue.drain(..) {
            let _ = waiter.done.send(Err(error.clone()));
        }
    }

    /// Removes waiters whose receivers were dropped.
    pub(super) fn tidy(&mut self) {
        self.queue.retain(|waiter| !waiter.done.is_closed());
    }
}
