//! The identity of a record in a history.

/// A record's identity, chosen by its sender. It is unique among all sent records and stays the
/// same across retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(pub u64);

impl Value {
    /// Placeholder for a record that compaction removed from a batch.
    pub const GONE: Self = Self(u64::MAX);
    /// Number of distinct record keys in a workload.
    pub const KEYS: u64 = 12;

    /// Returns the record's key, which compaction uses.
    pub const fn key(self) -> u64 {
        self.0 % Self::KEYS
    }

    /// True if the record is a tombstone, which deletes its key. A quarter of all records are.
    pub const fn deletes_key(self) -> bool {
        self.0 / Self::KEYS % 4 == 3
    }

    /// True if both are the same record, or if either was removed by compaction.
    pub(crate) fn agrees_with(self, other: Self) -> bool {
        self == other || self == Self::GONE || other == Self::GONE
    }
}
