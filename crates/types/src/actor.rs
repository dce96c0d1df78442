//! The user behind a lock or an open transaction.

use crate::user_name::UserName;

/// A user whose deletion ends the lock or transaction that it has begun.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Actor {
    /// The name under which the caller has logged in.
    pub user: UserName,
    /// The index of the metadata when the user acted. Older metadata may not have the user yet.
    pub known_at: u64,
}

impl Actor {
    /// True if the metadata at `index` shows that the user can no longer act.
    pub fn is_gone(&self, index: u64, may_act: impl FnOnce(&UserName) -> bool) -> bool {
        self.known_at <= index && !may_act(&self.user)
    }
}
