//! Bounds of requests and of a queue's state.

use std::time::Duration;

pub use tidelog_types::limits::RESUME_WINDOW;

pub use tidelog_cluster::queue::configs::{MAX_DELAY, MAX_LOCK};

/// Maximum number of records in one hand-out.
pub const MAX_ACQUIRED_RECORDS: u32 = 1000;
/// Maximum number of acknowledgements in one request.
pub const MAX_ACKNOWLEDGEMENTS: usize = 1000;
/// Maximum number of records that one request acknowledges, which keeps it within one batch.
pub const MAX_ACKNOWLEDGED_RECORDS: u64 = 10_000;
/// Maximum number of receipts that a stream brings along when it resumes or closes.
pub const MAX_HELD_RECEIPTS: usize = 4000;
/// Maximum length of the reason for a rejection, in bytes.
pub const MAX_REASON_BYTES: usize = 256;
/// Maximum number of attempts to resume one session.
pub const MAX_RESUME_ATTEMPTS: u32 = 65_535;
/// Largest difference between two brokers' clocks that locks allow for (W6), in milliseconds.
pub const CLOCK_SKEW_MS: i64 = 120_000;
/// Time for which a partition is passed over after a failed read (W10).
pub const UNREADABLE_PAUSE: Duration = Duration::from_secs(1);
/// Time for which a read waits for granted records that are still replicating (W13). A queue's
/// shortest lock outlasts it.
pub const REPLICATION_WAIT: Duration = Duration::from_millis(500);
/// Time for which the room of a consumer counts although it does not ask for records (W15).
pub const CREDIT_TERM: Duration = Duration::from_secs(5);
/// Time for which its room keeps records from lower priorities. Its broker may be frozen.
pub const RANK_TERM: Duration = Duration::from_secs(1);
/// Time for which other workers leave such a consumer its part of new records.
pub const SHARE_TERM: Duration = Duration::from_millis(250);
/// Maximum number of entries that one decision changes in bulk, which keeps it within one batch.
pub const STEP_ENTRIES: usize = 2000;

/// The sizes of a coordinator's state. Simulations use smaller ones, so that they reach them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Number of available records up to which a partition is scanned ahead.
    pub lookahead_records: u64,
    /// Number of a partition's entries at which scanning stops. First deliveries stop at twice as
    /// many, unless most of them wait for one.
    pub list_entries: usize,
    /// Number of entries that a coordinator adds to its broker's [`crate::Shares`]. Beyond as many
    /// finished ones, its partitions remember fewer.
    pub coordinator_entries: usize,
    /// Replaces `list_entries` for a queue that has reached its share.
    pub crowded_list_entries: usize,
    /// Number of finished entries that a partition remembers.
    pub finished_entries: usize,
    /// Maximum number of waiting workers of a queue.
    pub waiters: usize,
    /// Size below which the state log is not trimmed, in bytes.
    pub min_log_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            lookahead_records: 10_000,
            list_entries: 100_000,
            coordinator_entries: 1_024_000,
            crowded_list_entries: 100,
            finished_entries: 1000,
            waiters: 30_000,
            min_log_bytes: 4 * 1024 * 1024,
        }
    }
}
