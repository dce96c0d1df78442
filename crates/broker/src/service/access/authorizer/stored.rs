//! The bytes that each user's topics take at this broker, against its quota.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use tidelog_fair::{Limit, Reading};
use tidelog_types::{ErrorCode, Refusal, UserName};

/// Only users with a quota of stored bytes are counted.
#[derive(Default)]
pub(in crate::service) struct StoredBytes {
    users: RwLock<HashMap<UserName, Use>>,
    refusals: AtomicU64,
}

#[derive(Clone, Copy)]
pub(in crate::service) struct Use {
    pub(in crate::service) bytes: u64,
    pub(in crate::service) quota: u64,
}

impl StoredBytes {
    pub(in crate::service) fn replace(&self, users: HashMap<UserName, Use>) {
        *self.users.write() = users;
    }

    /// Returns the users that have used half of their quota.
    pub(in crate::service) fn nearly_full(&self) -> Vec<UserName> {
        let users = self.users.read();
        users
            .iter()
            .filter(|(_, own)| own.bytes >= own.quota / 2)
            .map(|(user, _)| user.clone())
            .collect()
    }

    /// Refuses a user at its quota. `quota` returns the latest one, so that a raise acts at once.
    pub(in crate::service) fn check(
        &self,
        user: &UserName,
        quota: impl FnOnce() -> Option<u64>,
    ) -> Result<(), Refusal> {
        let Some(bytes) = self.users.read().get(user).map(|own| own.bytes) else {
            return Ok(());
        };
        let Some(quota) = quota().filter(|quota| bytes >= *quota) else {
            return Ok(());
        };
        self.refusals.fetch_add(1, Ordering::Relaxed);
        let text =
            format!("the topics of user {user} take {bytes} bytes at this broker, and its quota is {quota}");
        Err(Refusal::new(ErrorCode::PolicyViolation, text).with_advice(
            "process or purge its queues, trim or permanently delete its topics, or raise the quota",
        ))
    }

    pub(in crate::service) fn reading(&self) -> Reading {
        let users = self.users.read();
        let capacity = users
            .values()
            .map(|own| own.quota as usize)
            .fold(0, usize::saturating_add);
        let limit = Limit {
            name: "stored_bytes",
            unit: "stored bytes",
            capacity,
        };
        let holders = users.iter().map(|(user, own)| (Some(user), own.bytes as usize));
        Reading::of_users(limit, holders, self.refusals.load(Ordering::Relaxed))
    }
}
