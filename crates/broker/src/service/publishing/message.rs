//! A message whose copies are under way.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};

use futures::FutureExt as _;
use parking_lot::Mutex;
use tidelog_cluster::queue::QueueImage;
use tidelog_fair::Lease;
use tidelog_producer::{Copies, Verdict};
use tidelog_types::{ErrorCode, Refusal, TopicId};
use tokio::sync::oneshot;

use super::context::Context;
use crate::share::calls::QueueRecord;

/// The memory of one message, until its last copy has an outcome.
#[derive(Debug)]
#[must_use]
pub struct Room {
    _lease: Option<Lease>,
}

impl Room {
    /// For a letter whose original still holds its room.
    pub(super) const BORROWED: Self = Self { _lease: None };

    pub(super) const fn new(lease: Lease) -> Self {
        Self { _lease: Some(lease) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Destination {
    Topic(TopicId),
    Memory,
    /// A queue without any topic.
    Nowhere,
}

/// A message's verdict, and its failed or refused copies.
type Report = (Verdict, Vec<(Destination, Verdict)>);

pub(super) struct Message {
    pub(super) record: QueueRecord,
    progress: Mutex<Progress>,
    _room: Room,
}

struct Progress {
    copies: Copies,
    failures: Vec<(Destination, Verdict)>,
    done: Option<oneshot::Sender<Report>>,
}

/// A copy that a queue has refused, and that goes to its dead-letter exchange before it is settled.
pub(super) struct Bounce {
    pub(super) queue: Arc<QueueImage>,
    pub(super) message: Arc<Message>,
    pub(super) destination: Destination,
}

/// The outcome of a message. Dropping it stops nothing.
#[derive(Debug)]
pub struct Completion(oneshot::Receiver<Report>);

impl Message {
    /// [`Self::settle`] must be called once for each of the `copies`.
    pub(super) fn new(record: QueueRecord, room: Room, copies: usize) -> (Arc<Self>, Completion) {
        let (done, report) = oneshot::channel();
        let progress = Mutex::new(Progress {
            copies: Copies::new(copies),
            failures: Vec::new(),
            done: Some(done),
        });
        (
            Arc::new(Self {
                record,
                progress,
                _room: room,
            }),
            Completion(report),
        )
    }

    pub(super) fn settle(&self, context: &Context, destination: Destination, copy: &Verdict) {
        context.count_copy(copy);
        let mut progress = self.progress.lock();
        if matches!(copy, Verdict::Failed(_) | Verdict::Full) {
            progress.failures.push((destination, copy.clone()));
        }
        if let Some(verdict) = progress.copies.settle(copy)
            && let Some(done) = progress.done.take()
        {
            let _ = done.send((verdict, std::mem::take(&mut progress.failures)));
        }
    }
}

impl Completion {
    pub(super) fn ready(verdict: Verdict) -> Self {
        let (done, report) = oneshot::channel();
        let _ = done.send((verdict, Vec::new()));
        Self(report)
    }

    pub(super) async fn report(self) -> Report {
        self.0.await.unwrap_or_else(|_| (stopped(), Vec::new()))
    }
}

impl Future for Completion {
    type Output = Verdict;

    fn poll(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<Verdict> {
        let report = self.0.poll_unpin(context);
        report.map(|report| report.map_or_else(|_| stopped(), |(verdict, _)| verdict))
    }
}

fn stopped() -> Verdict {
    let text = "the broker is stopping, so the message may or may not be in its queue";
    let error = Refusal::new(ErrorCode::CoordinatorNotAvailable, text).with_advice("retry at another broker");
    Verdict::Failed(error.with_unknown_outcome())
}
