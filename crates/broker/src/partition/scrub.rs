//! Reads every stored batch in the background, so that damage is found while other replicas can
//! still repair it.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tidelog_log::StoreError;
use tokio::time::{Instant, sleep_until};

use super::manager::ReplicaManager;
use super::partition::Partition;
use super::throttle::Throttle;

const STEP_BYTES: usize = 1024 * 1024;
/// A step counts as at least this size, which paces many small logs too.
const MIN_STEP_BYTES: usize = 64 * 1024;
/// The first pass begins this long after the start, unless the interval is shorter.
const FIRST_DELAY: Duration = Duration::from_mins(10);

/// How often and how fast the logs are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubPace {
    /// Minimum time from the start of one pass to the start of the next.
    pub interval: Duration,
    /// The read rate, which must be above 0.
    pub bytes_per_s: u64,
}

impl ReplicaManager {
    /// Scrubs until the future is dropped.
    pub async fn scrub(self: Arc<Self>, pace: ScrubPace) {
        let mut throttle = Throttle::new(pace.bytes_per_s);
        let mut due = Instant::now() + pace.interval.min(FIRST_DELAY);
        loop {
            sleep_until(due).await;
            due = Instant::now() + pace.interval;
            // A restart forgets the position. In random order, every log still has its turn.
            let (mut partitions, order) = (self.partitions(), RandomState::new());
            partitions.sort_by_cached_key(|partition| order.hash_one(partition.id()));
            for partition in partitions {
                match partition.scrub(&mut throttle).await {
                    Ok(()) | Err(StoreError::UnknownPartition(_) | StoreError::Closed) => {}
                    Err(error) => tracing::warn!(
                        partition = %partition.name(),
                        error = error.for_operator().to_string(),
                        "cannot check a replica's stored batches; the next pass tries again"
                    ),
                }
            }
            self.context.repairs.scrub_passes.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Partition {
    async fn scrub(&self, throttle: &mut Throttle) -> Result<(), StoreError> {
        let range = self.settled();
        let mut next = range.log_start;
        while next < range.until.min(self.settled().until) {
            let step = self.verify(next, STEP_BYTES).await?;
            let counter = &self.context.repairs.scrubbed_bytes;
            counter.fetch_add(step.bytes as u64, Ordering::Relaxed);
            next = step.next;
            throttle.took(step.bytes.max(MIN_STEP_BYTES)).await;
        }
        Ok(())
    }
}
