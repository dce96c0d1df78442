//! Memory limit for all consumers' fetch responses together.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tidelog_fair::{Full, Lease, Limit, Party, Pool, Resources};
use tokio::time::timeout;

/// Maximum time that a fetch waits for memory. If memory is unavailable for longer, other consumers
/// are evidently not reading their responses.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Largest response that is served although the budget is used up, in bytes. It lets consumers of
/// batches of the default size go on beside others that do not read their responses.
pub(super) const SMALL_BYTES: usize = 2 * 1024 * 1024;

/// Memory budget for fetch responses. A response counts against it from the time its batches are
/// read until the transport has sent them.
#[derive(Debug)]
pub(crate) struct FetchBudget {
    room: Pool,
    /// The memory of fetch sessions, which comes on top.
    pub(crate) sessions: Pool,
    /// Size of the smallest reservation that timed out, in bytes. Reset to [`usize::MAX`] once a
    /// reservation of at least that size succeeds.
    missing: AtomicUsize,
}

/// Memory reserved for one response, released on drop.
#[derive(Debug, Default)]
pub struct FetchPermit {
    room: Option<Lease>,
    pub(crate) granted_bytes: usize,
}

impl FetchBudget {
    pub(crate) fn new(resources: &Resources, capacity: usize) -> Self {
        Self {
            room: resources.pool(Limit {
                name: "fetch_bytes",
                unit: "bytes of fetched records",
                capacity,
            }),
            sessions: resources.pool(Limit {
                name: "fetch_session_bytes",
                unit: "bytes of fetch sessions",
                capacity: capacity / 8,
            }),
            missing: AtomicUsize::new(usize::MAX),
        }
    }

    /// Reserves memory for a response of up to `bytes`, or for a smaller one if that avoids a wait.
    /// If there is none, the permit allows only one batch to be read.
    pub(crate) async fn reserve(&self, party: &Party, bytes: usize) -> FetchPermit {
        let free = self.room.take_up_to(party, bytes);
        if free.amount() >= bytes.min(SMALL_BYTES) {
            return self.grant(free);
        }
        drop(free);
        let permit = self.reserve_all(party, bytes.min(SMALL_BYTES)).await;
        permit.unwrap_or(FetchPermit {
            room: None,
            granted_bytes: 1,
        })
    }

    /// Like [`Self::wait_for`]. But after a timeout, reservations of that size or more do not wait
    /// until memory is available again.
    pub(crate) async fn reserve_all(&self, party: &Party, bytes: usize) -> Option<FetchPermit> {
        if bytes >= self.missing.load(Ordering::Relaxed) {
            return self.room.try_take(party, bytes).map(|room| self.grant(room));
        }
        let permit = self.wait_for(party, bytes).await;
        if permit.is_none() {
            self.missing.fetch_min(bytes, Ordering::Relaxed);
        }
        permit
    }

    /// Waits for `bytes` of memory. Returns `None` if it stays in use.
    pub(crate) async fn wait_for(&self, party: &Party, bytes: usize) -> Option<FetchPermit> {
        let room = timeout(MAX_WAIT, self.room.take(party, bytes)).await.ok()?;
        Some(self.grant(room))
    }

    fn grant(&self, room: Lease) -> FetchPermit {
        if room.amount() >= self.missing.load(Ordering::Relaxed) {
            self.missing.store(usize::MAX, Ordering::Relaxed);
        }
        FetchPermit {
            granted_bytes: room.amount(),
            room: Some(room),
        }
    }

    /// True if batches of `bytes` may be kept: `permit` now covers them, or they are small. A first
    /// batch can be larger than the reservation for which it was read.
    pub(crate) fn admits(&self, party: &Party, permit: &mut FetchPermit, bytes: usize) -> bool {
        self.resize(party, permit, bytes) || bytes <= SMALL_BYTES
    }

    /// Makes `permit` hold exactly `bytes`, without waiting. Returns false if they are not free.
    pub(crate) fn resize(&self, party: &Party, permit: &mut FetchPermit, bytes: usize) -> bool {
        let room = permit.room.get_or_insert_with(|| self.room.take_up_to(party, 0));
        let fits = room.try_resize(bytes);
        permit.granted_bytes = room.amount();
        fits
    }

    /// Explains why a party gets no memory.
    pub(crate) fn full(&self, party: &Party) -> Full {
        self.room.full(party)
    }
}

impl FetchPermit {
    /// Returns an empty permit, for a response without batches.
    pub(crate) fn none() -> Self {
        Self::default()
    }

    /// Releases the unused part of the reservation.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        if let Some(room) = &mut self.room {
            room.shrink_to(bytes);
            self.granted_bytes = room.amount();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a budget of which one party gets 100 bytes.
    fn budget() -> FetchBudget {
        FetchBudget::new(&Resources::default(), 142)
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_party_makes_no_other_wait() {
        let budget = FetchBudget::new(&Resources::default(), 100 << 20);
        let _stalled = budget.reserve(&Party::Brokers, usize::MAX).await;
        let (ada, began) = (Party::User("ada".parse().unwrap()), tokio::time::Instant::now());
        assert_eq!(budget.reserve(&ada, 50 << 20).await.granted_bytes, 14 << 20);
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test]
    async fn budget_is_shared_released_and_waits_are_bounded() {
        let budget = budget();
        let mut first = budget.reserve(&Party::Brokers, 1000).await;
        assert_eq!(first.granted_bytes, 100);
        let starved = budget.reserve(&Party::Brokers, 10).await;
        assert_eq!(starved.granted_bytes, 1);
        first.shrink_to(40);
        assert_eq!(budget.reserve(&Party::Brokers, 60).await.granted_bytes, 60);
        drop(first);
        assert_eq!(budget.reserve(&Party::Brokers, 100).await.granted_bytes, 100);
    }

    #[tokio::test]
    async fn permit_grows_only_into_free_memory() {
        let budget = budget();
        let (mut first, mut second) = (budget.reserve(&Party::Brokers, 10).await, FetchPermit::none());
        assert!(
            budget.resize(&Party::Brokers, &mut first, 70)
                && !budget.resize(&Party::Brokers, &mut second, 31)
        );
        assert!(
            budget.resize(&Party::Brokers, &mut first, 5) && budget.resize(&Party::Brokers, &mut second, 95)
        );
        assert!(!budget.resize(&Party::Brokers, &mut first, 6));
    }

    #[tokio::test(start_paused = true)]
    async fn only_first_fetch_waits_for_stalled_consumer() {
        let budget = budget();
        let held = budget.reserve(&Party::Brokers, 95).await;
        let began = tokio::time::Instant::now();
        for _ in 0..100 {
            assert_eq!(budget.reserve(&Party::Brokers, 10).await.granted_bytes, 1);
            // A successful small reservation does not imply that a larger one would fit.
            assert_eq!(budget.reserve(&Party::Brokers, 5).await.granted_bytes, 5);
        }
        assert!(began.elapsed() < 2 * MAX_WAIT, "{:?}", began.elapsed());
        drop(held);
        assert_eq!(budget.reserve(&Party::Brokers, 100).await.granted_bytes, 100);
    }
}
