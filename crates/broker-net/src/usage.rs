//! Tracks a connection's activity, which its timeouts depend on. This costs two atomic updates per
//! request.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::deadlines::Activity;
use super::gate::Slot;

/// The request activity of one connection.
pub struct Usage {
    since: Instant,
    slot: Slot,
    requested: AtomicBool,
    /// Until it is false, the connection is the first to be evicted, like one without a request.
    awaits_login: AtomicBool,
    login: Notify,
    /// Last time a request started or ended, in milliseconds since the connection was accepted.
    changed_ms: AtomicU64,
}

impl Usage {
    pub(super) fn new(slot: Slot, needs_login: bool) -> Arc<Self> {
        Arc::new(Self {
            since: Instant::now(),
            slot,
            requested: AtomicBool::new(false),
            awaits_login: AtomicBool::new(needs_login),
            login: Notify::new(),
            changed_ms: AtomicU64::new(0),
        })
    }

    /// Returns the time at which the connection was accepted.
    pub(super) fn since(&self) -> Instant {
        self.since
    }

    pub(super) fn slot(&self) -> &Slot {
        &self.slot
    }

    /// Returns the activity so far. The caller supplies `shutdown_at`, which only the connection's
    /// task knows.
    pub(super) fn activity(&self, shutdown_at: Option<Duration>) -> Activity {
        Activity {
            requested: self.requested.load(Ordering::Acquire),
            awaits_login: self.awaits_login.load(Ordering::Acquire),
            in_flight: self.in_flight().load(Ordering::Acquire),
            changed: Duration::from_millis(self.changed_ms.load(Ordering::Acquire)),
            shutdown_at,
        }
    }

    /// Records a new request. It counts as in flight until the returned guard is dropped.
    pub fn request(self: &Arc<Self>) -> InFlightGuard {
        self.in_flight().fetch_add(1, Ordering::AcqRel);
        self.changed();
        if !self.requested.load(Ordering::Acquire)
            && !self.requested.swap(true, Ordering::AcqRel)
            && !self.awaits_login.load(Ordering::Acquire)
        {
            self.slot.requested();
        }
        InFlightGuard(Arc::clone(self))
    }

    /// Returns the number of requests in flight, if the client must log in and has not done so.
    pub fn in_flight_before_login(&self) -> Option<usize> {
        let awaits_login = self.awaits_login.load(Ordering::Acquire);
        awaits_login.then(|| self.in_flight().load(Ordering::Acquire))
    }

    /// Records that the client has logged in.
    pub fn logged_in(&self) {
        if self.awaits_login.swap(false, Ordering::AcqRel) {
            self.slot.requested();
            self.login.notify_one();
        }
    }

    /// Waits until the client has logged in, if it must. Only one task may wait.
    pub(super) async fn admitted(&self) {
        if self.awaits_login.load(Ordering::Acquire) {
            self.login.notified().await;
        }
    }

    /// Records that a request's incomplete message changed size, in bytes.
    pub fn unfinished(&self, before: usize, now: usize) {
        self.slot.unfinished(before, now);
    }

    /// Returns the counter of requests in flight.
    fn in_flight(&self) -> &AtomicUsize {
        &self.slot.load.in_flight
    }

    fn changed(&self) {
        let age_ms = self.since.elapsed().as_millis() as u64;
        self.changed_ms.store(age_ms, Ordering::Release);
    }
}

/// Guard that counts a request as in flight.
pub struct InFlightGuard(Arc<Usage>);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.changed();
        self.0.in_flight().fetch_sub(1, Ordering::AcqRel);
    }
}

/// A response body that keeps its request in flight until it has been sent.
pub(super) struct ResponseBody {
    pub(super) body: Body,
    pub(super) _in_flight: InFlightGuard,
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
