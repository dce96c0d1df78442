//! Failed reads: the error for the reader, and the description for the operator.

use tidelog_log::{Damage, StoreError};
use tidelog_types::advice::HasAdvice;
use tidelog_types::{ErrorCode, Refusal};

use super::manager::ReplicaManager;
use super::partition::Partition;

/// Maximum number of damaged logs that a description names.
const MAX_NAMED: usize = 3;

impl Partition {
    /// Logs a failed read, and returns the reader's error. Damage is final only if its repair has
    /// failed, the bucket has no copy, and no other replica can take over, now or when it is back.
    pub(crate) fn unreadable(&self, error: &StoreError) -> Refusal {
        tracing::error!(
            partition = %self.name(),
            error = error.for_operator().to_string(),
            "a read failed on this broker's replica of a partition"
        );
        match error {
            StoreError::Corrupt { offset, what, .. } => {
                let damage = format!("damaged data in {} at offset {offset}: {what}", self.name());
                let is_repair_due = !self.status().followers.is_empty() && !self.has_failed_repair(*offset);
                if is_repair_due || self.context.hooks.has_successor(self.id()) {
                    Refusal::new(ErrorCode::StorageError, damage)
                        .with_advice("try again, because other replicas should have the data")
                } else if self.state.lock().replica().evictable_end() > Some(*offset) {
                    Refusal::new(ErrorCode::StorageError, damage)
                        .with_advice("try again, because the bucket should have the data")
                } else {
                    Refusal::new(ErrorCode::CorruptMessage, damage)
                }
            }
            other => {
                let text = format!("cannot read {}: {}", self.name(), other.fact());
                Refusal::new(ErrorCode::StorageError, text).with_advice("retry, and see the broker's log")
            }
        }
    }
}

impl ReplicaManager {
    /// Returns the first known damage of each log.
    fn damaged_logs(&self) -> Vec<Damage> {
        let mut found = self.context.store.damage();
        found.dedup_by_key(|damage| damage.partition);
        found
    }

    /// Returns the number of logs in which reads have found damage.
    pub fn damaged_partitions(&self) -> u64 {
        self.damaged_logs().len() as u64
    }

    /// Describes the damage that reads have found in this broker's logs, if any.
    pub fn damage(&self) -> Option<String> {
        let found = self.damaged_logs();
        let describe = |damage: &Damage| {
            let partition = self.partition(damage.partition);
            let name = partition.map_or_else(|| damage.partition.to_string(), |partition| partition.name());
            format!("{name} at offset {} ({})", damage.offset, damage.what)
        };
        let mut named: Vec<_> = found.iter().take(MAX_NAMED).map(describe).collect();
        if found.len() > MAX_NAMED {
            named.push(format!("and {} more", found.len() - MAX_NAMED));
        }
        (!found.is_empty()).then(|| format!("damaged data in {}", named.join(", ")))
    }
}
