//! How a broker is named: one registration of it, and its addresses for clients. Moments of the
//! cluster's life: positions in its log, its feature level, and the deletion of a topic.

use std::fmt;

use tidelog_types::{BrokerEpoch, BrokerId};

/// A position in the metadata log. 0 comes before every command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MetadataIndex(pub u64);

impl fmt::Display for MetadataIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// When a topic was deleted, and from when on it cannot be restored any more: milliseconds since
/// 1970, by the clock of the broker that was asked to delete it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deletion {
    pub deleted_ms: i64,
    /// It is purged at the first look after this moment.
    pub purge_ms: i64,
}

/// A number for what brokers of one version understand, and earlier ones do not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// Clusters that never rose are at this one.
    pub const FIRST: Self = Self(1);
    /// The newest that this build speaks. 2: retention, topics that can be restored, more
    /// partitions for a topic. 3: every topic config that Kafka's brokers take, exact
    /// deletion of records, log files.
    pub const NEWEST: Self = Self(3);
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One registration of a broker: the compare-and-set of everything that is decided about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerIncarnation {
    pub broker: BrokerId,
    /// The epoch of its registration.
    pub epoch: BrokerEpoch,
}

/// A client listener, as it is advertised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    pub name: String,
    /// "host:port".
    pub address: String,
}
