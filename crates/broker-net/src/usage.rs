//! Tracks a connection's activity, which its timeouts depend on, and its memory.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_broker::service::connections::Visitor;
use tidelog_broker::service::login::{Login, LoginError};
use tokio::sync::{Notify, SemaphorePermit};
use tokio::time::Instant;

use super::deadlines::Activity;
use super::gate::Slot;
use super::memory::Memory;

/// The memory that a call takes beside its messages, in bytes.
pub(super) const CALL_BYTES: usize = 20 * 1024;
/// The calls of each connection that the limit on connections already accounts for.
const FREE_CALLS: usize = 64;
/// A connection that has sent this much asks for full windows.
const BUSY_BYTES: usize = 8 * 1024 * 1024;

/// The request activity of one connection.
pub struct Usage {
    since: Instant,
    slot: Slot,
    requested: AtomicBool,
    login: Notify,
    received_bytes: AtomicUsize,
    /// Notified when `received_bytes` reaches [`BUSY_BYTES`].
    busy: Notify,
    /// Last time a request started or ended, in milliseconds since the connection was accepted.
    changed_ms: AtomicU64,
}

impl Usage {
    pub(super) fn new(slot: Slot, needs_login: bool) -> Arc<Self> {
        slot.load.awaits_login.store(needs_login, Ordering::Release);
        Arc::new(Self {
            since: Instant::now(),
            slot,
            requested: AtomicBool::new(false),
            login: Notify::new(),
            received_bytes: AtomicUsize::new(0),
            busy: Notify::new(),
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
            awaits_login: self.slot.load.awaits_login.load(Ordering::Acquire),
            in_flight: self.in_flight().load(Ordering::Acquire),
            changed: Duration::from_millis(self.changed_ms.load(Ordering::Acquire)),
            shutdown_at,
        }
    }

    /// Records a new request. It counts as in flight until the returned guard is dropped.
    pub fn request(self: &Arc<Self>) -> InFlightGuard {
        let earlier = self.in_flight().fetch_add(1, Ordering::AcqRel);
        self.changed();
        if !self.requested.load(Ordering::Acquire)
            && !self.requested.swap(true, Ordering::AcqRel)
            && !self.slot.load.awaits_login.load(Ordering::Acquire)
        {
            self.slot.requested();
        }
        let overhead = || Arc::new(Mutex::new(self.charge(Memory::Requests, CALL_BYTES)));
        InFlightGuard {
            usage: Arc::clone(self),
            overhead: (earlier >= FREE_CALLS).then(overhead),
        }
    }

    /// Returns the number of requests in flight, if the client must log in and has not done so.
    pub fn in_flight_before_login(&self) -> Option<usize> {
        let awaits_login = self.slot.load.awaits_login.load(Ordering::Acquire);
        awaits_login.then(|| self.in_flight().load(Ordering::Acquire))
    }

    /// Records that the client has logged in. Its user answers for the connection's memory.
    pub fn logged_in(&self, login: &Login) -> Result<(), LoginError> {
        *self.slot.load.party.lock() = login.principal().party(None);
        *self.visitor().user.lock() = Some(login.user.clone());
        if self.slot.load.awaits_login.load(Ordering::Acquire) {
            self.slot.log_in(&login.user)?;
            self.slot.load.awaits_login.store(false, Ordering::Release);
            self.login.notify_one();
        }
        Ok(())
    }

    /// Returns the connection's entry in the operators' list.
    pub fn visitor(&self) -> &Arc<Visitor> {
        &self.slot.load.visitor
    }

    /// Waits until the client has logged in, if it must. Only one task may wait.
    pub(super) async fn admitted(&self) {
        if self.slot.load.awaits_login.load(Ordering::Acquire) {
            self.login.notified().await;
        }
    }

    /// Waits until the client has sent much, and may have full windows. Only one task may wait.
    pub(super) async fn widened(&self) -> Option<SemaphorePermit<'_>> {
        self.busy.notified().await;
        self.slot.widened().await
    }

    /// Returns the time for which the next call waits before it starts.
    pub(super) fn next_delay(&self) -> Duration {
        if self.in_flight().load(Ordering::Acquire) > FREE_CALLS && self.slot.is_crowded() {
            return self.slot.delay();
        }
        Duration::ZERO
    }

    /// Counts bytes as this connection's memory, until the charge is dropped.
    pub fn charge(self: &Arc<Self>, memory: Memory, bytes: usize) -> Charge {
        let mut charge = Charge {
            usage: Arc::clone(self),
            memory,
            bytes: 0,
        };
        charge.set(bytes);
        charge
    }

    /// True if the connection is being closed for its memory. It must not allocate what it has just
    /// been charged.
    pub fn is_shed(&self) -> bool {
        self.slot.load.is_shed.load(Ordering::Relaxed)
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

/// Memory that counts against a connection's party.
pub struct Charge {
    usage: Arc<Usage>,
    memory: Memory,
    bytes: usize,
}

impl Charge {
    pub(super) fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes);
    }

    /// Adds bytes that have just arrived.
    pub(super) fn receive(&mut self, bytes: usize) {
        self.add(bytes);
        let before = self.usage.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before < BUSY_BYTES && before + bytes >= BUSY_BYTES {
            self.usage.busy.notify_one();
        }
    }

    pub(super) fn subtract(&mut self, bytes: usize) {
        self.set(self.bytes - bytes);
    }

    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.usage.slot.change(self.memory, self.bytes, bytes);
            self.bytes = bytes;
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The charge for a call beside its messages. A request that has one carries it as an extension.
#[derive(Clone)]
pub struct Overhead(Weak<Mutex<Charge>>);

impl Overhead {
    /// Ends the charge if a request of this size bounds the number of such calls by itself. One
    /// connection may then fill the whole limit with its requests.
    pub fn waive_for(&self, charged_bytes: usize) {
        if charged_bytes >= 2 * CALL_BYTES
            && let Some(charge) = self.0.upgrade()
        {
            charge.lock().set(0);
        }
    }
}

/// Guard that counts a request as in flight.
pub struct InFlightGuard {
    usage: Arc<Usage>,
    overhead: Option<Arc<Mutex<Charge>>>,
}

impl InFlightGuard {
    pub(super) fn overhead(&self) -> Option<Overhead> {
        self.overhead
            .as_ref()
            .map(|charge| Overhead(Arc::downgrade(charge)))
    }

    /// Counts the request's response, or a piece of it, until the charge is dropped.
    pub fn response(&self, bytes: usize) -> Charge {
        self.usage.charge(Memory::Responses, bytes)
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.usage.changed();
        self.usage.in_flight().fetch_sub(1, Ordering::AcqRel);
    }
}
