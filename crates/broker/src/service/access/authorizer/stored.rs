//! The bytes that each user's topics take at a broker, against its quota.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use tidelog_fair::{Limit, Reading};
use tidelog_types::advice::Explanation;
use tidelog_types::{BrokerId, ErrorCode, Refusal, UserName};

/// Maximum number of users that warnings name.
const MAX_NAMED: usize = 20;

/// Only users with a quota of stored bytes are counted.
#[derive(Default)]
pub(in crate::service) struct StoredBytes {
    users: RwLock<HashMap<UserName, Use>>,
    refusals: AtomicU64,
}

#[derive(Clone, Copy)]
pub(in crate::service) struct Use {
    /// The size at this broker.
    pub(in crate::service) bytes: u64,
    /// The largest size at any broker, and that broker.
    pub(in crate::service) fullest: (u64, BrokerId),
    pub(in crate::service) quota: u64,
}

fn explain(user: &UserName, (bytes, broker): (u64, BrokerId), quota: u64) -> Explanation {
    Explanation::new(
        format!("the topics of user {user} take {bytes} bytes at broker {broker}, and its quota is {quota}"),
        "process its queues, or raise the quota. Otherwise give up records: purge its queues, or trim or \
         permanently delete its topics",
    )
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

    /// True if a user's topics take four fifths of its quota at some broker.
    pub(in crate::service) fn is_near_quota(&self, user: &UserName) -> bool {
        let users = self.users.read();
        users
            .get(user)
            .is_some_and(|own| own.fullest.0 >= own.quota / 5 * 4)
    }

    /// Describes the users that have reached their quota at this broker.
    pub(in crate::service) fn reached(&self) -> Vec<Explanation> {
        let users = self.users.read();
        let mut full: Vec<_> = users.iter().filter(|(_, own)| own.bytes >= own.quota).collect();
        full.sort_by_key(|(user, _)| *user);
        let named = full.into_iter().take(MAX_NAMED);
        named
            .map(|(user, own)| explain(user, own.fullest, own.quota))
            .collect()
    }

    /// Refuses a user at its quota. `quota` returns the latest one, so that a raise acts at once.
    pub(in crate::service) fn check(
        &self,
        user: &UserName,
        quota: impl FnOnce() -> Option<u64>,
    ) -> Result<(), Refusal> {
        let Some(fullest) = self.users.read().get(user).map(|own| own.fullest) else {
            return Ok(());
        };
        let Some(quota) = quota().filter(|quota| fullest.0 >= *quota) else {
            return Ok(());
        };
        self.refusals.fetch_add(1, Ordering::Relaxed);
        Err(Refusal::explained(
            ErrorCode::PolicyViolation,
            explain(user, fullest, quota),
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
