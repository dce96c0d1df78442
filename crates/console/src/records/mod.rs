//! Reads a topic in the order of time, forwards or backwards, over all its partitions.
//!
//! - `cursor`: a place in each partition, as text
//! - `lane`: reads one partition in growing steps
//! - `merge`: merges the lanes by timestamp, within a budget
//! - `pace`: limits the rate of all searches

pub(crate) mod cursor;
pub(crate) mod lane;
pub(crate) mod merge;
pub(crate) mod pace;
#[cfg(test)]
mod tests;

use tidelog_client::{ConsumedRecord, Error, ExcerptBatch};
use tidelog_toolkit::filter::Filter;

/// The order in which records are returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

/// The reason why a read returned nothing.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// The leader holds the records back for now, as under a fetch quota.
    Withheld,
    Cluster(Error),
}

impl From<Error> for ReadError {
    fn from(error: Error) -> Self {
        Self::Cluster(error)
    }
}

type Result<T, E = ReadError> = std::result::Result<T, E>;

/// The partitions of one topic.
pub(crate) trait Source: Sync {
    /// Returns about `max_bytes` of batches, and at least one. The first holds
    /// `offset`, or is the next after a gap.
    fn read(
        &self,
        partition: u32,
        offset: u64,
        max_bytes: u32,
    ) -> impl Future<Output = Result<impl Iterator<Item = Result<ExcerptBatch, Error>> + Send>> + Send;
}

/// The records that a request wants, and their form.
pub(crate) struct Selection {
    pub(crate) order: Order,
    pub(crate) filter: Filter,
    /// Maximum number of records.
    pub(crate) limit: usize,
    /// Turns a record into JSON.
    pub(crate) render: fn(&ConsumedRecord) -> Vec<u8>,
}
