//! Admission control for one or more listeners. Applies the rules of [`super::admission`] and
//! [`super::memory`], counts refused connections, and logs them at a limited rate.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_broker::metrics::ConnectionCounts;
use tidelog_broker::service::connections::Visitor;
use tidelog_broker::service::login::LoginError;
use tidelog_fair::{Full as NoRoom, Party, Reading, Resources};
use tidelog_metadata::peer::STREAM_WINDOW_BYTES;
use tidelog_types::UserName;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

use super::admission::{Admission, Caps, ConnectionId, Full};
use super::brake::Brake;
use super::log_limiter::LogLimiter;
use super::memory::{self, Holder, Memory, MemoryCaps, Tally};
use super::places::{self, Occupant};

/// Held by an evicted connection until its socket is closed.
pub(super) type CloseGuard = oneshot::Sender<()>;

/// Admits connections to listeners that share their caps.
pub struct Gate {
    inner: Mutex<Inner>,
    memory_caps: MemoryCaps,
    /// The bytes of all connections, also of those that are closing.
    used: Tally,
    /// The number of connections that were closed for memory.
    shed: Tally,
    /// The busy gRPC connections whose windows may be widened.
    wide: Semaphore,
    brake: Mutex<Brake>,
    log_limiter: LogLimiter,
}

struct Inner {
    super_users: Vec<UserName>,
    admission: Admission,
    open: HashMap<ConnectionId, OpenConnection>,
}

impl Inner {
    fn occupant(&self, connection: ConnectionId) -> Option<Occupant<ConnectionId>> {
        let ConnectionLoad {
            visitor, in_flight, ..
        } = &*self.open.get(&connection)?.load;
        Some(Occupant {
            connection,
            user: visitor.user.lock().clone(),
            protocol: visitor.protocol,
            is_consumer: visitor
                .channels
                .lock()
                .values()
                .any(|own| own.consumers + own.unacked > 0),
            is_busy: in_flight.load(Ordering::Acquire) > 0,
            traffic_bytes: visitor.received_bytes.load(Ordering::Relaxed)
                + visitor.sent_bytes.load(Ordering::Relaxed),
        })
    }

    fn holdings(&self, memory: Memory) -> Vec<Holder<ConnectionId>> {
        let holders = self
            .open
            .iter()
            .filter(|(_, open)| open.load.bytes.get(memory) > 0);
        let holdings = holders.map(|(&connection, OpenConnection { load, .. })| Holder {
            connection,
            party: load.party.lock().clone(),
            is_stranger: load.awaits_login.load(Ordering::Acquire),
            bytes: load.bytes.get(memory),
        });
        holdings.collect()
    }
}

struct OpenConnection {
    /// Signals eviction to the connection.
    evict: oneshot::Sender<CloseGuard>,
    load: Arc<ConnectionLoad>,
    counts: ConnectionCounts,
}

/// Counters of a connection's work in progress.
pub(super) struct ConnectionLoad {
    pub(super) visitor: Arc<Visitor>,
    bytes: Tally,
    /// The user who has logged in last, or else the connection itself.
    pub(super) party: Mutex<Party>,
    /// While it is true, the connection is the first to be evicted, like one without a request.
    pub(super) awaits_login: AtomicBool,
    /// True once the connection is being closed for its memory.
    pub(super) is_shed: AtomicBool,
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
    /// The connection was evicted to make room for a new connection.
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
    pub fn new(caps: Caps, memory_caps: MemoryCaps) -> Arc<Self> {
        Arc::new(Self {
            memory_caps,
            used: Tally::default(),
            shed: Tally::default(),
            wide: Semaphore::new(memory_caps.full_windows()),
            brake: Mutex::new(Brake::new(
                std::thread::available_parallelism().map_or(1, usize::from),
            )),
            log_limiter: LogLimiter::default(),
            inner: Mutex::new(Inner {
                super_users: Vec::new(),
                admission: Admission::new(caps),
                open: HashMap::new(),
            }),
        })
    }

    /// Divides the connections between users. Every client of this gate must log in.
    pub fn divide_by_user(&self, super_users: Vec<UserName>) {
        let mut inner = self.inner.lock();
        inner.admission.open_lobby();
        inner.super_users = super_users;
    }

    /// Shows the use of this gate's memory among a broker's shared limits.
    pub fn report_to(self: &Arc<Self>, resources: &Resources) {
        for memory in [Memory::Requests, Memory::Responses] {
            let gate = Arc::clone(self);
            resources.report(move || {
                let holdings = gate.inner.lock().holdings(memory);
                Some(Reading {
                    limit: gate.memory_caps.limit(memory),
                    holders: holdings.into_iter().map(|one| (one.party, one.bytes)).collect(),
                    shortages: gate.shed.get(memory) as u64,
                })
            });
        }
    }

    /// Admits or refuses a connection. If another connection is evicted to make room, waits until
    /// the evicted socket is closed, so that the caps are never exceeded.
    pub(super) async fn admit(
        self: &Arc<Self>,
        visitor: Arc<Visitor>,
        counts: &ConnectionCounts,
    ) -> Option<(Slot, oneshot::Receiver<CloseGuard>)> {
        let remote = visitor.address;
        let load = Arc::new(ConnectionLoad {
            visitor,
            bytes: Tally::default(),
            party: Mutex::new(Party::Connection(remote)),
            awaits_login: AtomicBool::new(false),
            is_shed: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
        });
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
            other.load.visitor.dismissal.cancel();
            let (gone, closed) = oneshot::channel();
            if other.evict.send(gone).is_ok() {
                let _ = closed.await;
            }
        }
        Some((slot, evict))
    }

    /// Closes one connection if those that are not yet closing exceed the limit.
    fn shed_largest(&self, memory: Memory) -> Option<()> {
        let (limit, mut inner) = (self.memory_caps.limit(memory), self.inner.lock());
        let used: usize = inner.open.values().map(|open| open.load.bytes.get(memory)).sum();
        let holdings = (used > limit.capacity).then(|| inner.holdings(memory))?;
        let (largest, held) = memory::to_close(memory, &holdings)?;
        let open = inner.open.remove(&largest.connection)?;
        drop(inner);
        open.load.is_shed.store(true, Ordering::Relaxed);
        let _ = open.evict.send(oneshot::channel().0);
        open.counts.refused(memory.reason());
        self.shed.change(memory, 0, 1);
        if let Some(others) = self.log_limiter.due() {
            let no_room = NoRoom {
                limit,
                party: largest.party.clone(),
                largest: (largest.party.clone(), held),
            };
            tracing::warn!(
                listener = open.counts.listener(),
                bytes = largest.bytes,
                others,
                "closed a connection, because {no_room}. If this repeats, look for stalled clients, or \
                 for clients with many requests in flight"
            );
        }
        Some(())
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
                "closed a connection to admit a new one, because a connection limit was reached"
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

    /// Gives a user's connection its place. At a cap, that is the place of another.
    pub(super) fn log_in(&self, user: &UserName) -> Result<(), LoginError> {
        let mut inner = self.gate.inner.lock();
        if let Some((full, rivals)) = inner.admission.rivals(self.id)
            && let Some(new) = inner.occupant(self.id)
        {
            let rivals: Vec<_> = rivals.into_iter().filter_map(|id| inner.occupant(id)).collect();
            let loser = places::to_close(&rivals, &new, inner.super_users.contains(user));
            let (limit, open) = (full.setting(), &inner.open[&loser.unwrap_or(self.id)]);
            open.counts.refused("user");
            if let Some(others) = self.gate.log_limiter.due() {
                let (visitor, verb) = (&open.load.visitor, loser.map_or("rejected", |_| "closed"));
                tracing::warn!(
                    user = visitor.user.lock().as_ref().map(UserName::as_str),
                    remote = %visitor.address,
                    others,
                    "{verb} a connection: {limit} was reached, and its user has its share. See `tidelog \
                     connection list`"
                );
            }
            let loser = loser.ok_or_else(|| LoginError::Connections(user.clone(), limit))?;
            inner.admission.remove(loser);
            if let Some(open) = inner.open.remove(&loser) {
                open.load.visitor.dismissal.cancel();
                let _ = open.evict.send(oneshot::channel().0);
            }
        }
        inner.admission.requested(self.id);
        Ok(())
    }

    /// Records that one of the connection's messages changed size, in bytes.
    pub(super) fn change(&self, memory: Memory, before: usize, now: usize) {
        let gate = &self.gate;
        self.load.bytes.change(memory, before, now);
        gate.used.change(memory, before, now);
        if now > before && gate.used.get(memory) > gate.memory_caps.limit(memory).capacity {
            while gate.shed_largest(memory).is_some() {}
        }
    }

    /// True while a quarter of the memory for requests is in use.
    pub(super) fn is_crowded(&self) -> bool {
        self.gate.used.get(Memory::Requests) > self.gate.memory_caps.requests / 4
    }

    /// Takes a place for a call on a crowded gate, and returns the time until then.
    pub(super) fn delay(&self) -> Duration {
        let (gate, party) = (&self.gate, self.load.party.lock().clone());
        gate.brake
            .lock()
            .delay(&party, || gate.inner.lock().holdings(Memory::Requests))
    }

    /// Waits until the connection may have full windows.
    pub(super) async fn widened(&self) -> Option<SemaphorePermit<'_>> {
        self.gate.wide.acquire().await.ok()
    }

    /// Returns the stream window with which a gRPC connection starts. Few get the full one, so that
    /// many fast producers get back-pressure before their unread data fills the memory.
    pub(super) fn first_window(&self) -> u32 {
        let (gate, caps) = (&self.gate, self.gate.memory_caps);
        if gate.used.get(Memory::Requests) > caps.requests / 4 * 3 {
            STREAM_WINDOW_BYTES / 32
        } else if gate.inner.lock().open.len() > caps.full_windows() {
            STREAM_WINDOW_BYTES / 8
        } else {
            STREAM_WINDOW_BYTES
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
