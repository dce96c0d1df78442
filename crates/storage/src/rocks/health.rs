//! The store's failure state. The first failure is kept, is reported once, and stops the store.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tidelog_log::{Progress, StoreError, StoreListener};

/// Forwards reports to the listener, and ensures that nothing is reported durable after a failure.
pub(crate) struct Health {
    listener: Arc<dyn StoreListener>,
    failure: OnceLock<StoreError>,
    /// Held while durability or a failure is reported, so that the two cannot be reordered.
    reporting: Mutex<()>,
}

impl Health {
    pub(crate) fn new(listener: Arc<dyn StoreListener>) -> Self {
        Self {
            listener,
            failure: OnceLock::new(),
            reporting: Mutex::new(()),
        }
    }

    /// Fails if the store has failed.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.failure.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Poisons the store, and notifies the listener if this is the first failure.
    pub(crate) fn poison(&self, error: StoreError) {
        if self.failure.set(error.clone()).is_ok() {
            let _reporting = self.reporting.lock();
            self.listener.failed(&error);
        }
    }

    /// Marks the store as closed. Later calls fail, but the listener is not notified.
    pub(crate) fn retire(&self) {
        // If the store is already poisoned, keep that error.
        let _ = self.failure.set(StoreError::Closed);
    }

    pub(crate) fn written(&self, progress: &[Progress]) {
        if !progress.is_empty() && self.failure.get().is_none() {
            self.listener.written(progress);
        }
    }

    pub(crate) fn durable(&self, progress: &[Progress]) {
        let _reporting = self.reporting.lock();
        if !progress.is_empty() && self.failure.get().is_none() {
            self.listener.durable(progress);
        }
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{LocalPartition, Offset};

    use super::*;
    use tidelog_log::conformance::Recorder;

    #[test]
    fn only_first_failure_is_reported() {
        let recorder = Arc::new(Recorder::default());
        let health = Health::new(Arc::clone(&recorder) as Arc<dyn StoreListener>);
        let step = Progress {
            partition: LocalPartition(1),
            log_start: Offset::ZERO,
            end: Offset(1),
        };
        health.durable(&[step]);
        let first = StoreError::Failed("the first".into());
        health.poison(first.clone());
        health.poison(StoreError::Failed("the second".into()));
        // A sync that was in progress during the failed write completes.
        health.durable(&[step]);
        health.written(&[step]);
        assert_eq!(health.check(), Err(first.clone()));
        let heard = recorder.reports();
        assert_eq!(
            (heard.durable.len(), heard.written.len(), heard.failures),
            (1, 0, vec![first])
        );
    }
}
