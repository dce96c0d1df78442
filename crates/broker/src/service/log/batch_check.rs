//! Validates the records of produced batches before they are stored, without blocking other tasks.
//!
//! A typical batch takes microseconds and is checked inline. A large batch is checked in steps,
//! yielding to other tasks in between. At most `MAX_CONCURRENT_LARGE` large batches are checked at
//! a time, because each may hold up to [`tidelog_record::DEFAULT_OPENED_BYTES`] of decompressed
//! data. The requests of one stream are checked one after another, so their batches keep their
//! order.

use tidelog_record::{Batch, CheckProgress};
use tidelog_types::Refusal;
use tokio::sync::Semaphore;

/// Decompressed bytes checked per step. This takes well under a millisecond.
const STEP_BYTES: usize = 256 * 1024;
/// Maximum number of multi-step batches checked concurrently.
const MAX_CONCURRENT_LARGE: usize = 4;

/// One broker's validator for produced batches.
#[derive(Debug)]
pub(super) struct BatchValidator {
    large: Semaphore,
}

impl Default for BatchValidator {
    fn default() -> Self {
        Self {
            large: Semaphore::new(MAX_CONCURRENT_LARGE),
        }
    }
}

impl BatchValidator {
    /// Validates a batch and returns it as it will be stored. Every record must be readable and
    /// match the header, and must have a key if `needs_keys` is set.
    pub(super) async fn check(&self, batch: Batch, needs_keys: bool) -> Result<Batch, Refusal> {
        let mut check = batch.record_check()?;
        if needs_keys {
            check = check.demanding_keys();
        }
        if check.step(STEP_BYTES)? == CheckProgress::All {
            return Ok(check.corrected(batch));
        }
        let _turn = self.large.acquire().await;
        while check.step(STEP_BYTES)? == CheckProgress::Part {
            tokio::task::yield_now().await;
        }
        Ok(check.corrected(batch))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tidelog_record::{BatchBuilder, Compression, NewRecord};
    use tidelog_types::ErrorCode;

    use super::*;

    fn batch(value_bytes: usize, count: usize) -> Batch {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        for _ in 0..count {
            builder
                .append(NewRecord::new(1, None, Some(&vec![0; value_bytes])))
                .unwrap();
        }
        builder.build(None).unwrap()
    }

    #[tokio::test]
    async fn large_batch_check_yields_to_other_tasks() {
        let turns = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&turns);
        let other = tokio::spawn(async move {
            loop {
                counted.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
            }
        });
        let validator = BatchValidator::default();
        validator.check(batch(1000, 20), false).await.unwrap();
        assert_eq!(turns.load(Ordering::Relaxed), 0, "a small one is walked at once");
        validator.check(batch(100_000, 100), false).await.unwrap();
        let turns = turns.load(Ordering::Relaxed);
        assert!(turns > 20, "{turns} turns during 10 MB");
        other.abort();
    }

    #[tokio::test]
    async fn compression_bomb_is_refused_and_releases_permit() {
        let validator = BatchValidator::default();
        for _ in 0..=MAX_CONCURRENT_LARGE {
            let error = validator.check(batch(40_000_000, 1), false).await.unwrap_err();
            assert_eq!(error.code, ErrorCode::MessageTooLarge);
        }
        assert_eq!(validator.large.available_permits(), MAX_CONCURRENT_LARGE);
    }
}
