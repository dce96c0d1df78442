//! Reads a topic in the order of time, forwards or backwards, over all its partitions.
//!
//! - `cursor`: a place in each partition, as text
//! - `sweep`: looks through the batches of one step, or for one record
//! - `lane`: reads one partition in growing steps
//! - `merge`: merges the lanes by timestamp, within a budget

pub(crate) mod cursor;
pub(crate) mod lane;
pub(crate) mod merge;
pub(crate) mod sweep;
#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::ops::{ControlFlow, Range};

use tidelog_client::{ConsumedRecord, Error};
use tidelog_toolkit::filter::Filter;
use tidelog_toolkit::schemas::{Decoder, JsonParts};
use tokio_util::sync::CancellationToken;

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
    /// Looking at this record was given up: the filter took too long, or the caller has left.
    Interrupted {
        partition: u32,
        offset: u64,
    },
    Cluster(Error),
}

impl From<Error> for ReadError {
    fn from(error: Error) -> Self {
        Self::Cluster(error)
    }
}

pub(crate) type Result<T, E = ReadError> = std::result::Result<T, E>;

/// The partitions of one topic.
pub(crate) trait Source: Sync {
    /// Shows `visitor` about `max_bytes` of batches, and at least one. The first holds `offset`, or
    /// is the next after a gap. Only one of the batches is decompressed at a time.
    fn read<V: Visitor>(
        &self,
        partition: u32,
        offset: u64,
        max_bytes: u32,
        visitor: V,
    ) -> impl Future<Output = Result<V>> + Send;
}

/// Looks at batches, on a thread that may be busy for long.
pub(crate) trait Visitor: Send + 'static {
    /// Takes what it needs from a batch, and decides whether to see the next. A record keeps the
    /// memory of its whole batch alive. Must return soon after `stop` is cancelled.
    fn visit(
        &mut self,
        batch: Batch<impl Iterator<Item = Result<ConsumedRecord, Error>>>,
        stop: &CancellationToken,
    ) -> Result<ControlFlow<()>>;
}

/// One batch of a partition.
pub(crate) struct Batch<R> {
    /// In a compacted topic, some of these have no record.
    pub(crate) offsets: Range<u64>,
    /// Its size as it is stored or decompressed, whichever is larger.
    pub(crate) size_bytes: usize,
    pub(crate) records: R,
}

/// Writes a record as JSON.
pub(crate) type Render = fn(&ConsumedRecord, &JsonParts, &mut dyn Write) -> io::Result<()>;

/// The records that a request wants, and their form.
pub(crate) struct Selection {
    pub(crate) order: Order,
    pub(crate) filter: Filter,
    /// Maximum number of records.
    pub(crate) limit: usize,
    pub(crate) render: Render,
    pub(crate) decoder: Option<Decoder>,
}

impl Selection {
    /// Blocks while a schema is looked up.
    fn decode(&self, record: &ConsumedRecord) -> Result<JsonParts> {
        let decoded = self
            .decoder
            .as_ref()
            .map(|decoder| decoder.decode_blocking(record));
        Ok(decoded.transpose()?.unwrap_or_default())
    }
}
