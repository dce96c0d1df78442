//! Admission control for one or more listeners. Applies the rules of [`super::admission`], counts
//! refused connections, and logs them at a limited rate.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tidelog_broker::metrics::ConnectionCounts;
use tokio::sync::oneshot;

use super::admission::{Admission, Caps, ConnectionId, Full};
use super::log_limiter::LogLimiter;

/// Held by an evicted connection until its socket is closed.
pub(super) type CloseGuard = oneshot::Sender<()>;

/// Admits connections to listeners that share their caps.
pub struct Gate {
    inner: Mutex<Inner>,
    /// Total size of all incomplete messages, in bytes.
    unfinished: AtomicUsize,
    max_unfinished: usize,
    log_limiter: LogLimiter,
}

struct Inner {
    admission: Admission,
    open: HashMap<ConnectionId, OpenConnection>,
}

struct OpenConnection {
    /// Signals eviction to the connection.
    evict: oneshot::Sender<CloseGuard>,
    load: Arc<ConnectionLoad>,
    counts: ConnectionCounts,
}

/// Counters of a connection's work in progress.
#[derive(Default)]
pub(super) struct ConnectionLoad {
    /// Total size of the connection's partially received messages, in bytes.
    unfinished: AtomicUsize,
    /// Number of requests in flight on the connection.
    pub(super) in_flight: AtomicUsize,
}

/// A connection's share of the connection limits, released on drop.
pub(super) struct Slot {
    gate: Arc<Gate>,
    id: ConnectionId,
    pub(super) load: Arc<ConnectionLoad>,
}

/// Reason why a connection was refused or evicted.
#[derive(Debug, Clone, Copy)]
enum Reason {
    /// A connection cap was reached.
    Full(Full),
    /// The connection had no request in flight, and was evicted to make room for a new connection.
    Evicted,
}

impl Reason {
    /// Returns the metric label.
    const fn name(self) -> &'static str {
        match self {
            Self::Full(Full::All) => "connections",
            Self::Full(Full::Address) => "address",
            Self::Evicted => "gave_way",
        }
    }
}

impl Gate {
    /// Creates a gate. Incomplete messages may take `max_unfinished` bytes in total.
    pub fn new(caps: Caps, max_unfinished: usize) -> Arc<Self> {
        Arc::new(Self {
            unfinished: AtomicUsize::new(0),
            max_unfinished,
            log_limiter: LogLimiter::default(),
            inner: Mutex::new(Inner {
                admission: Admission::new(caps),
                open: HashMap::new(),
            }),
        })
    }

    /// Admits or refuses a connection. If another connection is evicted to make room, waits until
    /// the evicted socket is closed, so that the caps are never exceeded.
    pub(super) async fn admit(
        self: &Arc<Self>,
        remote: SocketAddr,
        counts: &ConnectionCounts,
    ) -> Option<(Slot, oneshot::Receiver<CloseGuard>)> {
        let load = Arc::new(ConnectionLoad::default());
        let (admitted, evict, other) = {
            let mut guard = self.inner.lock();
            let inner = &mut *guard;
            let is_idle = |id| {
                let open = inner.open.get(&id);
                open.is_some_and(|open| open.load.in_flight.load(Ordering::Acquire) == 0)
            };
            match inner.admission.arrive(remote.ip(), is_idle) {
                Ok(admitted) => {
                    let (sender, evict) = oneshot::channel();
                    let open = OpenConnection {
                        evict: sender,
                        load: Arc::clone(&load),
                        counts: counts.clone(),
                    };
                    inner.open.insert(admitted.id, open);
                    let other = admitted.evicted.and_then(|id| inner.open.remove(&id));
                    (admitted, evict, other)
                }
                Err(full) => {
                    drop(guard);
                    self.count_refusal(Reason::Full(full), remote.ip(), counts);
                    return None;
                }
            }
        };
        let slot = Slot {
            gate: Arc::clone(self),
            id: admitted.id,
            load,
        };
        if let Some(other) = other {
            self.count_refusal(Reason::Evicted, remote.ip(), counts);
            let (gone, closed) = oneshot::channel();
            if other.evict.send(gone).is_ok() {
                let _ = closed.await;
            }
        }
        Some((slot, evict))
    }

    /// If incomplete messages exceed their total limit, closes the connection that holds the most
    /// bytes. Connections that are already closing do not count.
    fn shed_largest(&self) {
        let held = |open: &OpenConnection| open.load.unfinished.load(Ordering::Relaxed);
        let mut inner = self.inner.lock();
        if inner.open.values().map(held).sum::<usize>() <= self.max_unfinished {
            return;
        }
        let largest = inner.open.iter().max_by_key(|(_, open)| held(open));
        let Some(open) = largest.map(|(&id, _)| id).and_then(|id| inner.open.remove(&id)) else {
            return;
        };
        drop(inner);
        open.counts.refused("unfinished_requests");
        tracing::warn!(
            listener = open.counts.listener(),
            bytes = held(&open),
            "closed the connection with the most buffered data, because half-received requests use too \
             much memory; if this repeats, look for slow or stalled clients"
        );
        let (gone, _) = oneshot::channel();
        let _ = open.evict.send(gone);
    }

    /// Counts a failed `accept`, and logs it at the same limited rate as refusals.
    pub(super) fn cannot_accept(&self, error: &io::Error, counts: &ConnectionCounts) {
        counts.refused("resources");
        if self.log_limiter.due().is_some() {
            let listener = counts.listener();
            tracing::error!(listener, %error, "cannot accept connections; retrying");
        }
    }

    /// Counts a refusal or eviction caused by a connection from `remote`. Logs at most once per
    /// second.
    fn count_refusal(&self, reason: Reason, remote: IpAddr, counts: &ConnectionCounts) {
        counts.refused(reason.name());
        let Some(others) = self.log_limiter.due() else {
            return;
        };
        let what = match reason {
            Reason::Full(Full::All) => "rejected a connection: listeners.max_connections was reached",
            Reason::Full(Full::Address) => {
                "rejected a connection: its IP address has reached listeners.max_connections_per_address"
            }
            Reason::Evicted => {
                "closed an idle connection to admit a new one, because a connection limit was reached"
            }
        };
        tracing::warn!(
            listener = counts.listener(),
            reason = reason.name(),
            %remote,
            others,
            "{what}. Repeats are counted in tidelog_connections_refused_total"
        );
    }
}

impl Slot {
    /// Records that the connection has made a request.
    pub(super) fn requested(&self) {
        self.gate.inner.lock().admission.requested(self.id);
    }

    /// Records that one of the connection's incomplete messages changed size, in bytes.
    pub(super) fn unfinished(&self, before: usize, now: usize) {
        for count in [&self.load.unfinished, &self.gate.unfinished] {
            // For a decrease, the addition wraps around to the correct value.
            count.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
        }
        if now > before && self.gate.unfinished.load(Ordering::Relaxed) > self.gate.max_unfinished {
            self.gate.shed_largest();
        }
    }

    /// Releases the slot after the connection's socket is closed.
    pub(super) fn release(&self) {
        let mut inner = self.gate.inner.lock();
        inner.admission.remove(self.id);
        inner.open.remove(&self.id);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.release();
    }
}
