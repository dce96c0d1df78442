//! Memory limit for all consumers' fetch responses together.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum time that a fetch waits for memory. If memory is unavailable for longer, other consumers
/// are evidently not reading their responses.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Largest response that is served although the budget is used up, in bytes. It lets consumers of
/// batches of the default size go on beside others that do not read their responses.
const SMALL_BYTES: usize = 2 * 1024 * 1024;

/// Memory budget for fetch responses. A response counts against it from the time its batches are
/// read until the transport has sent them.
#[derive(Debug)]
pub(crate) struct FetchBudget {
    room: Arc<Semaphore>,
    bytes: u32,
    /// Size of the smallest reservation that timed out, in bytes. Reset to [`u32::MAX`] once a
    /// reservation of at least that size succeeds.
    missing: AtomicU32,
}

/// Memory reserved for one response, released on drop.
#[derive(Debug, Default)]
pub struct FetchPermit {
    room: Option<OwnedSemaphorePermit>,
    pub(crate) granted_bytes: usize,
}

impl FetchBudget {
    pub(crate) fn new(bytes: u32) -> Self {
        Self {
            room: Arc::new(Semaphore::new(bytes as usize)),
            bytes,
            missing: AtomicU32::new(u32::MAX),
        }
    }

    /// Reserves memory for a response of up to `bytes`. The wait is limited, so that consumers that
    /// do not read their responses cannot block all others. After a timeout, the permit allows only
    /// one batch to be read. Until memory is available again, later reservations of that size or
    /// more get such a permit without waiting.
    pub(crate) async fn reserve(&self, bytes: usize) -> FetchPermit {
        let requested = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes);
        let missing = self.missing.load(Ordering::Relaxed);
        let max_wait = if requested < missing {
            MAX_WAIT
        } else {
            Duration::ZERO
        };
        let room = Arc::clone(&self.room).acquire_many_owned(requested);
        let room = tokio::time::timeout(max_wait, room).await;
        if room.is_err() {
            self.missing.fetch_min(requested, Ordering::Relaxed);
        } else if requested >= missing {
            self.missing.store(u32::MAX, Ordering::Relaxed);
        }
        match room {
            Ok(Ok(room)) => FetchPermit {
                room: Some(room),
                granted_bytes: requested as usize,
            },
            Ok(Err(_)) | Err(_) => FetchPermit {
                room: None,
                granted_bytes: 1,
            },
        }
    }

    /// Waits for `bytes` of memory, even if other reservations have timed out. Returns `None` if it
    /// stays in use.
    pub(crate) async fn wait_for(&self, bytes: usize) -> Option<FetchPermit> {
        let requested = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes);
        let room = Arc::clone(&self.room).acquire_many_owned(requested);
        let room = tokio::time::timeout(MAX_WAIT, room).await.ok()?.ok()?;
        Some(FetchPermit {
            room: Some(room),
            granted_bytes: requested as usize,
        })
    }

    /// True if batches of `bytes` may be kept: `permit` now covers them, or they are small. A first
    /// batch can be larger than the reservation for which it was read.
    pub(crate) fn admits(&self, permit: &mut FetchPermit, bytes: usize) -> bool {
        self.resize(permit, bytes.min(self.bytes as usize)) || bytes <= SMALL_BYTES
    }

    /// Makes `permit` hold exactly `bytes`, without waiting. Returns false if they are not free.
    pub(crate) fn resize(&self, permit: &mut FetchPermit, bytes: usize) -> bool {
        let held = permit.room.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        permit.granted_bytes = held;
        if bytes <= held {
            permit.shrink_to(bytes);
            return true;
        }
        let missing = u32::try_from(bytes - held).unwrap_or(u32::MAX);
        let Ok(mut more) = Arc::clone(&self.room).try_acquire_many_owned(missing) else {
            return false;
        };
        if let Some(room) = permit.room.take() {
            more.merge(room);
        }
        (permit.room, permit.granted_bytes) = (Some(more), bytes);
        true
    }
}

impl FetchPermit {
    /// Returns an empty permit, for a response without batches.
    pub(crate) fn none() -> Self {
        Self::default()
    }

    /// Releases the unused part of the reservation.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        let unused = self.granted_bytes.saturating_sub(bytes);
        if let Some(room) = &mut self.room {
            drop(room.split(unused));
            self.granted_bytes -= unused;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn budget_is_shared_released_and_waits_are_bounded() {
        let budget = FetchBudget::new(100);
        let mut first = budget.reserve(1000).await;
        assert_eq!(first.granted_bytes, 100);
        let starved = budget.reserve(10).await;
        assert_eq!(starved.granted_bytes, 1);
        first.shrink_to(40);
        assert_eq!(budget.reserve(60).await.granted_bytes, 60);
        drop(first);
        assert_eq!(budget.reserve(100).await.granted_bytes, 100);
    }

    #[tokio::test]
    async fn permit_grows_only_into_free_memory() {
        let budget = FetchBudget::new(100);
        let (mut first, mut second) = (budget.reserve(10).await, FetchPermit::none());
        assert!(budget.resize(&mut first, 70) && !budget.resize(&mut second, 31));
        assert!(budget.resize(&mut first, 5) && budget.resize(&mut second, 95));
        assert!(!budget.resize(&mut first, 6));
    }

    #[tokio::test(start_paused = true)]
    async fn only_first_fetch_waits_for_stalled_consumer() {
        let budget = FetchBudget::new(100);
        let held = budget.reserve(95).await;
        let began = tokio::time::Instant::now();
        for _ in 0..100 {
            assert_eq!(budget.reserve(10).await.granted_bytes, 1);
            // A successful small reservation does not imply that a larger one would fit.
            assert_eq!(budget.reserve(5).await.granted_bytes, 5);
        }
        assert!(began.elapsed() < 2 * MAX_WAIT, "{:?}", began.elapsed());
        drop(held);
        assert_eq!(budget.reserve(100).await.granted_bytes, 100);
    }
}
