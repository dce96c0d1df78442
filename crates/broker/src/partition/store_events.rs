//! Forwards the store's reports to partitions.

use std::sync::{Arc, OnceLock, Weak};

use parking_lot::RwLock;
use rustc_hash::FxHashMap;
use tidelog_log::{Progress, StoreError, StoreListener};
use tidelog_types::LocalPartition;
use tidelog_types::advice::{Explanation, HasAdvice};

use super::context::Hooks;
use super::partition::Partition;

/// Listens for the store's progress reports. Create this listener first, then the store, then the
/// [`ReplicaManager`](super::ReplicaManager). The partitions and hooks own the store, and the store
/// owns this listener, so the listener holds only weak references to them.
#[derive(Default)]
pub struct StoreEvents {
    by_local: RwLock<FxHashMap<LocalPartition, Weak<Partition>>>,
    /// Notified once if the store fails. Set by the single manager that uses this listener.
    hooks: OnceLock<Weak<dyn Hooks>>,
    failed: OnceLock<StoreError>,
}

impl StoreEvents {
    /// Creates a listener with no partitions or hooks.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Sets the hooks to notify if the store fails. Fails if the store has already failed, or if
    /// hooks are already set.
    pub(super) fn set_hooks(&self, hooks: &Arc<dyn Hooks>) -> Result<(), StoreError> {
        if self.hooks.set(Arc::downgrade(hooks)).is_err() {
            return Err(StoreError::Bug {
                partition: None,
                what: "storage was initialized twice".to_owned(),
            });
        }
        self.failed.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    pub(super) fn add(&self, partition: &Arc<Partition>) {
        let mut by_local = self.by_local.write();
        by_local.insert(partition.local, Arc::downgrade(partition));
    }

    pub(super) fn remove(&self, partition: &Partition) {
        self.by_local.write().remove(&partition.local);
    }

    /// Describes a failure of the store for the operator, with the partition's name if it has one.
    fn describe(&self, error: &StoreError) -> Explanation {
        let partition = error
            .partition()
            .and_then(|local| self.by_local.read().get(&local)?.upgrade());
        let place = partition.map(|partition| {
            let place = format!(" in partition {}", partition.name());
            release(partition);
            place
        });
        let place = place.unwrap_or_default();
        error.for_operator().context(format!("storage failed{place}"))
    }

    fn each(&self, progress: &[Progress], report: impl Fn(&Arc<Partition>, &Progress)) {
        for step in progress {
            let partition = self.by_local.read().get(&step.partition).and_then(Weak::upgrade);
            if let Some(partition) = partition {
                report(&partition, step);
                release(partition);
            }
        }
    }
}

/// Drops a partition reference safely from one of the store's threads. Dropping the last reference
/// may drop the store, which joins the store's threads and would deadlock here. So the last
/// reference is dropped on a new thread.
fn release(partition: Arc<Partition>) {
    if let Some(last) = Arc::into_inner(partition) {
        std::thread::spawn(move || drop(last));
    }
}

impl StoreListener for StoreEvents {
    fn written(&self, progress: &[Progress]) {
        self.each(progress, |partition, step| partition.written(step.end));
    }

    fn durable(&self, progress: &[Progress]) {
        self.each(progress, |partition, step| {
            partition.durable(step.log_start, step.end);
        });
    }

    fn failed(&self, error: &StoreError) {
        let reason = self.describe(error);
        let logged = reason.or_advice("restart the broker");
        let advice = logged.advice();
        tracing::error!(
            error = logged.fact(),
            "this broker is stopping, because it can no longer store records; {advice}"
        );
        if self.failed.set(error.clone()).is_ok()
            && let Some(hooks) = self.hooks.get().and_then(Weak::upgrade)
        {
            hooks.store_failed(reason.into());
        }
    }
}
