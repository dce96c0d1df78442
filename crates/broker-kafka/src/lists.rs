//! Bounds the responses that are gathered from many reads. Kafka's lists have no pages.

use std::collections::HashSet;
use std::hash::Hash;

use tidelog_broker::service::Caller;
use tidelog_fair::{Lease, Limit, Pool, Resources};

/// The turns to gather one kind of response. A request waits for its turn while it holds nothing.
#[derive(Clone)]
pub(crate) struct Lists(Pool);

impl Lists {
    pub(crate) fn new(resources: &Resources, name: &'static str) -> Self {
        Self(resources.pool(Limit {
            name,
            unit: "lists",
            capacity: 6,
        }))
    }

    pub(crate) async fn turn(&self, caller: &Caller) -> Lease {
        self.0.take(&caller.party(), 1).await
    }

    /// Removes repeated entries, because a description is far larger than its name. Then waits for
    /// a turn, unless one read answers the request.
    pub(crate) async fn admit<T, K: Eq + Hash>(
        &self,
        caller: &Caller,
        entries: &mut Vec<T>,
        name: fn(&T) -> K,
    ) -> Option<Lease> {
        let mut seen = HashSet::new();
        entries.retain(|entry| seen.insert(name(entry)));
        drop(seen);
        if entries.len() <= 1 {
            return None;
        }
        Some(self.turn(caller).await)
    }
}
