//! Carries a coordinator's reply to the caller that waits for it.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use tidelog_coordinator::{Machine, NotServed};
use tidelog_types::{ErrorCode, Refusal};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Sends one reply, or the reason why there is none.
pub type ReplySender<R> = oneshot::Sender<Result<R, Refusal>>;

/// The pending reply to a queued command. The reply arrives once the command's records are
/// replicated.
pub struct PendingReply<R> {
    reply: oneshot::Receiver<Result<R, Refusal>>,
    since: Instant,
    /// Words the error for a coordinator that ends without replying.
    refusal: fn(NotServed) -> Refusal,
}

impl<R> PendingReply<R> {
    /// Begins to wait for a reply from a machine of type `M`.
    pub(super) fn new<M: Machine>(reply: oneshot::Receiver<Result<R, Refusal>>) -> Self {
        Self {
            reply,
            since: Instant::now(),
            refusal: M::refusal,
        }
    }

    pub async fn wait(self) -> Result<R, Refusal> {
        self.reply
            .await
            .unwrap_or_else(|_| Err((self.refusal)(NotServed::NotHere)))
    }

    /// Waits until `timeout` after the command was queued. After REQUEST_TIMED_OUT the command may
    /// still take effect.
    pub async fn wait_for(self, timeout: Duration) -> Result<R, Refusal> {
        let reply = tokio::time::timeout_at(self.since + timeout, self.wait()).await;
        reply.unwrap_or_else(|_| {
            let message = format!(
                "the group change was not replicated within {} ms and may or may not have been applied",
                timeout.as_millis()
            );
            Err(Refusal::new(ErrorCode::RequestTimedOut, message)
                .with_advice("retry")
                .with_unknown_outcome())
        })
    }
}

/// The callers that wait for one coordinator's replies, by request id.
pub struct Waiters<I, R>(HashMap<I, ReplySender<R>>);

impl<I, R> Default for Waiters<I, R> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<I: Eq + Hash, R> Waiters<I, R> {
    pub fn insert(&mut self, request: I, reply: ReplySender<R>) {
        self.0.insert(request, reply);
    }

    /// Sends a reply. It is dropped if the caller has timed out.
    pub fn reply(&mut self, request: &I, reply: R) {
        if let Some(waiter) = self.0.remove(request) {
            let _ = waiter.send(Ok(reply));
        }
    }

    /// Fails every request with `why`.
    pub fn end(self, why: &Refusal) {
        for waiter in self.0.into_values() {
            let _ = waiter.send(Err(why.clone()));
        }
    }
}
