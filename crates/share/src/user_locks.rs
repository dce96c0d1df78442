//! Finds a list's running locks by their users.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::security::SecurityImage;
use tidelog_types::{Actor, Offset, UserName};

/// For each user, the keys of its locked entries, each behind its [`Actor::known_at`].
#[derive(Debug, Default)]
pub(crate) struct UserLocks(BTreeMap<UserName, BTreeSet<(u64, Offset)>>);

impl UserLocks {
    /// Adds or removes an entry.
    pub(crate) fn file(&mut self, actor: &Actor, last: Offset, adds: bool) {
        let locks = self.0.entry(actor.user.clone()).or_default();
        if adds {
            locks.insert((actor.known_at, last));
        } else {
            locks.remove(&(actor.known_at, last));
        }
        if locks.is_empty() {
            self.0.remove(&actor.user);
        }
    }

    /// Returns the entries whose user is deleted, with one lookup for each user.
    pub(crate) fn orphaned(
        &self,
        security: &SecurityImage,
        index: MetadataIndex,
    ) -> impl Iterator<Item = Offset> {
        let absent = self.0.iter().filter(|(user, _)| security.user(user).is_none());
        absent
            .flat_map(move |(_, locks)| locks.range(..=(index.0, Offset::MAX)))
            .map(|(_, last)| *last)
    }
}
