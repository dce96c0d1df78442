//! Small shared types: a broker's registration and client addresses, metadata log positions,
//! feature levels and topic deletion times.

use std::fmt;

use tidelog_types::{BrokerEpoch, BrokerId};

/// The jump that a recovery gives the metadata index, and so the broker epochs, and the producer
/// ids.
pub(crate) const RECOVERY_JUMP: u64 = 1_000_000_000;

/// A position in the metadata log. 0 comes before every command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MetadataIndex(pub u64);

impl fmt::Display for MetadataIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The deletion time and restore deadline of a topic, in milliseconds since 1970. Both come from
/// the clock of the broker that handled the delete request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deletion {
    pub deleted_ms: i64,
    /// The topic is purged at the first check after this time.
    pub purge_ms: i64,
}

/// A version number for features that brokers of earlier versions do not understand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// Level of a cluster that was never upgraded.
    pub const FIRST: Self = Self(1);
    /// Newest level that this build supports. Level 2 adds retention, restorable topics and adding
    /// partitions. Level 3 adds every topic config that Kafka's brokers accept, exact deletion of
    /// records, and log files. The later levels are described in [`crate::level`].
    pub const NEWEST: Self = Self(7);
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

/// Identifies one registration of a broker. A command about the broker applies only if this is
/// still its latest registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BrokerIncarnation {
    pub broker: BrokerId,
    /// Broker epoch assigned by this registration.
    pub epoch: BrokerEpoch,
}

/// An advertised client listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    pub name: String,
    /// Address as "host:port".
    pub address: String,
}
