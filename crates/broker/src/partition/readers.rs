//! Runs reads that may touch the disk on the blocking pool, with limited concurrency.

use std::sync::Arc;

use tidelog_log::StoreError;
use tokio::sync::Semaphore;

#[derive(Clone)]
pub(crate) struct Readers {
    permits: Arc<Semaphore>,
}

impl Readers {
    pub(crate) fn new(concurrent: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(concurrent)),
        }
    }

    /// Runs a read. Dropping the future before the read has started cancels it.
    pub(crate) async fn run<T, F>(&self, read: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce() -> Result<T, StoreError> + Send + 'static,
    {
        let permit = Arc::clone(&self.permits)
            .acquire_owned()
            .await
            .expect("the semaphore is never closed");
        let task = tokio::task::spawn_blocking(move || {
            let result = read();
            drop(permit);
            result
        });
        task.await.unwrap_or_else(|error| Err(interrupted(&error)))
    }
}

/// Returns the error for a call to the store whose task panicked or was cancelled.
pub(super) fn interrupted(error: &tokio::task::JoinError) -> StoreError {
    if error.is_panic() {
        StoreError::Bug {
            partition: None,
            what: error.to_string(),
        }
    } else {
        StoreError::Closed
    }
}
