//! Admission control for one or more listeners. Applies the rules of [`super::admission`], counts
//! refused connections, and logs them at a limited rate.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::admission::{Admission, Caps, ConnectionId, Full};
use crate::metrics::ConnectionCounts;

/// Minimum interval between log lines about refused connections.
const LOGGED_EVERY: Duration = Duration::from_secs(1);

/// Held by an evicted connection until its socket is closed.
pub(super) type Gone = oneshot::Sender<()>;

/// Admits connections to listeners that share their caps.
pub(crate) struct Gate {
    inner: Mutex<Inner>,
    /// Total size of all incomplete messages, in bytes.
    unfinished: AtomicUsize,
    max_unfinished: usize,
}

struct Inner {
    admission: Admission,
    open: HashMap<ConnectionId, OpenConnection>,
    complaint: Complaint,
}

struct OpenConnection {
    /// Signals eviction to the connection.
    give_way: oneshot::Sender<Gone>,
    under_way: Arc<UnderWay>,
    counts: ConnectionCounts,
}

/// Counters of a connection's work in progress.
#[derive(Default)]
pub(super) struct UnderWay {
    /// Size of its incomplete messages, in bytes.
    unfinished: AtomicUsize,
    /// Number of its requests in flight.
    pub(super) answering: AtomicUsize,
}

/// Rate limiter for log lines, which counts the suppressed ones.
#[derive(Default)]
struct Complaint {
    logged: Option<Instant>,
    since: u64,
}

/// A connection's slot, released on drop.
pub(super) struct Place {
    gate: Arc<Gate>,
    id: ConnectionId,
    pub(super) under_way: Arc<UnderWay>,
}

/// Reason why a connection was refused or evicted.
#[derive(Debug, Clone, Copy)]
enum Reason {
    /// A connection cap was reached.
    Full(Full),
    /// It had no request in flight and was evicted for a new connection.
    GaveWay,
}

impl Reason {
    /// Returns the metric label.
    const fn name(self) -> &'static str {
        match self {
            Self::Full(Full::All) => "connections",
            Self::Full(Full::Address) => "address",
            Self::GaveWay => "gave_way",
        }
    }
}

impl Gate {
    /// Creates a gate. Incomplete messages may take `max_unfinished` bytes in total.
    pub(crate) fn new(caps: Caps, max_unfinished: usize) -> Arc<Self> {
        Arc::new(Self {
            unfinished: AtomicUsize::new(0),
            max_unfinished,
            inner: Mutex::new(Inner {
                admission: Admission::new(caps),
                open: HashMap::new(),
                complaint: Complaint::default(),
            }),
        })
    }

    /// Admits or refuses a connection. If another connection is evicted for it, waits until that
    /// socket is closed, so the caps are never exceeded.
    pub(super) async fn admit(
        self: &Arc<Self>,
        remote: SocketAddr,
        counts: &ConnectionCounts,
    ) -> Option<(Place, oneshot::Receiver<Gone>)> {
        let under_way = Arc::new(UnderWay::default());
        let (admitted, give_way, other) = {
            let mut guard = self.inner.lock();
            let inner = &mut *guard;
            let is_idle = |id| {
                let open = inner.open.get(&id);
                open.is_some_and(|open| open.under_way.answering.load(Ordering::Acquire) == 0)
            };
            match inner.admission.arrive(remote.ip(), is_idle) {
                Ok(admitted) => {
                    let (sender, give_way) = oneshot::channel();
                    let open = OpenConnection {
                        give_way: sender,
                        under_way: Arc::clone(&under_way),
                        counts: counts.clone(),
                    };
                    inner.open.insert(admitted.id, open);
                    let other = admitted.instead_of.and_then(|id| inner.open.remove(&id));
                    (admitted, give_way, other)
                }
                Err(full) => {
                    drop(guard);
                    self.turned_away(Reason::Full(full), remote.ip(), counts);
                    return None;
                }
            }
        };
        let place = Place {
            gate: Arc::clone(self),
            id: admitted.id,
            under_way,
        };
        if let Some(other) = other {
            self.turned_away(Reason::GaveWay, remote.ip(), counts);
            let (gone, closed) = oneshot::channel();
            if other.give_way.send(gone).is_ok() {
                let _ = closed.await;
            }
        }
        Some((place, give_way))
    }

    /// If incomplete messages exceed their total limit, closes the connection that holds the most
    /// bytes. Connections that are already closing do not count.
    fn relieve(&self) {
        let held = |open: &OpenConnection| open.under_way.unfinished.load(Ordering::Relaxed);
        let mut inner = self.inner.lock();
        if inner.open.values().map(held).sum::<usize>() <= self.max_unfinished {
            return;
        }
        let most = inner.open.iter().max_by_key(|(_, open)| held(open));
        let Some(open) = most.map(|(&id, _)| id).and_then(|id| inner.open.remove(&id)) else {
            return;
        };
        drop(inner);
        open.counts.refused("unfinished_requests");
        tracing::warn!(
            listener = open.counts.listener(),
            bytes = held(&open),
            "a connection is closed: its unfinished requests take more memory than any other's, and all together \
             take too much"
        );
        let (gone, _) = oneshot::channel();
        let _ = open.give_way.send(gone);
    }

    /// Counts a failed `accept`, and logs it at the same limited rate as refusals.
    pub(super) fn cannot_accept(&self, error: &io::Error, counts: &ConnectionCounts) {
        counts.refused("resources");
        if self.inner.lock().complaint.due(Instant::now()).is_some() {
            let listener = counts.listener();
            tracing::error!(listener, %error, "no connection can be taken; trying again");
        }
    }

    /// Counts a refusal or eviction caused by a connection from `remote`. Logs at most once per
    /// second.
    fn turned_away(&self, reason: Reason, remote: IpAddr, counts: &ConnectionCounts) {
        counts.refused(reason.name());
        let Some(others) = self.inner.lock().complaint.due(Instant::now()) else {
            return;
        };
        tracing::warn!(
            listener = counts.listener(),
            reason = reason.name(),
            %remote,
            others,
            "a connection was turned away, as were others since the last such line; \
             tidelog_connections_refused_total counts them"
        );
    }
}

impl Complaint {
    /// If another line may be logged, returns the number of events suppressed since the last one.
    fn due(&mut self, now: Instant) -> Option<u64> {
        if self.logged.is_some_and(|logged| now - logged < LOGGED_EVERY) {
            self.since += 1;
            return None;
        }
        self.logged = Some(now);
        Some(std::mem::take(&mut self.since))
    }
}

impl Place {
    /// Records that the connection has made a request.
    pub(super) fn requested(&self) {
        self.gate.inner.lock().admission.requested(self.id);
    }

    /// Records that one of the connection's incomplete messages changed size, in bytes.
    pub(super) fn unfinished(&self, before: usize, now: usize) {
        for count in [&self.under_way.unfinished, &self.gate.unfinished] {
            // For a decrease, the addition wraps around to the correct value.
            count.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
        }
        if now > before && self.gate.unfinished.load(Ordering::Relaxed) > self.gate.max_unfinished {
            self.gate.relieve();
        }
    }

    /// Releases the slot after the connection's socket is closed.
    pub(super) fn left(&self) {
        let mut inner = self.gate.inner.lock();
        inner.admission.left(self.id);
        inner.open.remove(&self.id);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.left();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_logged_once_a_second() {
        let mut complaint = Complaint::default();
        let start = Instant::now();
        let lines: Vec<u64> = (0..2_500)
            .filter_map(|ms| complaint.due(start + Duration::from_millis(ms)))
            .collect();
        assert_eq!(lines, [0, 999, 999]);
    }
}
