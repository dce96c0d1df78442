//! Records with message ids that wait for their outcome, by partition.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use futures_util::future::Shared;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::stall::StallWarnings;
use super::topics::queue::closed;
use crate::error::Result;
use crate::record::{OnceMetadata, Record};

/// Resolves when a record with a message id is stored, is known to be a duplicate, or has failed.
/// Dropping the future does not cancel the send.
#[derive(Debug, Clone)]
#[must_use = "await this to learn whether the record was stored"]
pub struct OnceFuture(Shared<oneshot::Receiver<Result<OnceMetadata>>>);

impl Future for OnceFuture {
    type Output = Result<OnceMetadata>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = self.0.poll_unpin(context);
        outcome.map(|outcome| outcome.unwrap_or_else(|_| Err(closed().with_maybe_written(true))))
    }
}

/// A record without an outcome yet.
#[derive(Debug)]
pub(super) struct PendingRecord {
    /// The record, with its timestamp set.
    pub(super) record: Record,
    /// The buffer memory that it holds, in bytes.
    pub(super) charge: usize,
    pub(super) enqueued: Instant,
    /// Start of the first attempt that may have stored it.
    pub(super) in_doubt_since: Option<Instant>,
    pub(super) settle: oneshot::Sender<Result<OnceMetadata>>,
    outcome: OnceFuture,
}

impl PendingRecord {
    /// True if every future of this record was dropped.
    pub(super) fn is_abandoned(&self) -> bool {
        self.outcome.0.strong_count() == Some(1)
    }
}

/// The pending records of each partition that has any, by the id of its queue. One task sends each
/// such *lane*, and removes it when it is empty.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    by_queue: Mutex<HashMap<u64, VecDeque<PendingRecord>>>,
    pub(super) stalls: Mutex<StallWarnings>,
}

impl Lanes {
    /// Adds a record. Also returns true if the caller must start the lane's task.
    pub(super) fn push(&self, queue: u64, record: Record, charge: usize) -> (OnceFuture, bool) {
        let (settle, outcome) = oneshot::channel();
        let outcome = OnceFuture(outcome.shared());
        let mut by_queue = self.by_queue.lock();
        let is_new = !by_queue.contains_key(&queue);
        by_queue.entry(queue).or_default().push_back(PendingRecord {
            record,
            charge,
            enqueued: Instant::now(),
            in_doubt_since: None,
            settle,
            outcome: outcome.clone(),
        });
        (outcome, is_new)
    }

    /// Gives a lane's task its records, oldest first.
    pub(super) fn with<T>(&self, queue: u64, work: impl FnOnce(&mut VecDeque<PendingRecord>) -> T) -> T {
        work(self.by_queue.lock().entry(queue).or_default())
    }

    /// Removes the lane if it is empty, and then returns true. Its task must end.
    pub(super) fn ends(&self, queue: u64) -> bool {
        let mut by_queue = self.by_queue.lock();
        let is_empty = by_queue.get(&queue).is_none_or(VecDeque::is_empty);
        if is_empty {
            by_queue.remove(&queue);
        }
        is_empty
    }

    pub(super) fn outcomes(&self) -> Vec<OnceFuture> {
        let by_queue = self.by_queue.lock();
        let pending = by_queue.values().flatten();
        pending.map(|pending| pending.outcome.clone()).collect()
    }
}
