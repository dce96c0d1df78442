//! The order in which a queue with fair shares serves its tenants. It is not stored.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::TopicIdPartition;

/// A tenant's place in the line. The least goes first (Q13).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// The highest priority among its records that wait.
    pub(crate) priority: Reverse<u8>,
    pub(crate) acquired: u64,
    /// The count of [`Tenants::clock`] at its last hand-out, or 0.
    pub(crate) served: u64,
    /// The count at which it appeared.
    pub(crate) arrived: u64,
    pub(crate) tenant: u64,
}

/// A tenant's records in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Usage {
    pub(crate) acquired: u64,
    /// The highest priority among those that wait.
    pub(crate) priority: Option<u8>,
}

#[derive(Debug)]
struct Tenant {
    served: u64,
    arrived: u64,
    usages: Vec<(TopicIdPartition, Usage)>,
}

impl Tenant {
    fn rank(&self, tenant: u64) -> Option<Rank> {
        let usages = || self.usages.iter().map(|(_, usage)| usage);
        Some(Rank {
            priority: Reverse(usages().filter_map(|usage| usage.priority).max()?),
            acquired: usages().map(|usage| usage.acquired).sum(),
            served: self.served,
            arrived: self.arrived,
            tenant,
        })
    }
}

/// The tenants that have records acquired or waiting. The others are forgotten.
#[derive(Debug, Default)]
pub(crate) struct Tenants {
    all: BTreeMap<u64, Tenant>,
    ranks: BTreeSet<Rank>,
    clock: u64,
}

impl Tenants {
    pub(crate) const fn ranks(&self) -> &BTreeSet<Rank> {
        &self.ranks
    }

    /// Returns a count that grows with each arrival and each hand-out.
    pub(crate) const fn clock(&self) -> u64 {
        self.clock
    }

    pub(crate) fn set_usage(&mut self, tenant: u64, partition: TopicIdPartition, usage: Usage) {
        self.change(tenant, |own, _| {
            own.usages.retain(|(id, _)| *id != partition);
            own.usages
                .extend((usage != Usage::default()).then_some((partition, usage)));
        });
    }

    pub(crate) fn note_served(&mut self, tenant: u64) {
        self.change(tenant, |own, now| own.served = now);
    }

    fn change(&mut self, tenant: u64, change: impl FnOnce(&mut Tenant, u64)) {
        self.clock += 1;
        let own = self.all.entry(tenant).or_insert(Tenant {
            served: 0,
            arrived: self.clock,
            usages: Vec::new(),
        });
        if let Some(old) = own.rank(tenant) {
            self.ranks.remove(&old);
        }
        change(own, self.clock);
        self.ranks.extend(own.rank(tenant));
        if own.usages.is_empty() {
            self.all.remove(&tenant);
        }
    }
}
