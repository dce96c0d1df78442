//! Mirrors. Each is a client that copies another cluster's topics with their offsets, and the
//! metadata has only its name, its epoch and its last report.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::TopicId;

/// Maximum number of mirrors.
pub const MAX_MIRRORS: usize = 16;
/// Maximum number of a report's problems, and the length of each in bytes.
pub const MAX_PROBLEMS: usize = 20;
pub const MAX_PROBLEM_BYTES: usize = 800;
/// Maximum number of topics in one promotion.
pub const MAX_PROMOTED: usize = 10_000;

/// The mirrors by name.
pub type Mirrors = Arc<BTreeMap<String, Mirror>>;

/// Times are in milliseconds since 1970, by the brokers' clocks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Mirror {
    pub source_cluster: String,
    /// Each run raises it, which ends the run before.
    pub epoch: u64,
    /// The start of the run that created its first topic.
    pub began_ms: i64,
    pub report: Report,
    /// The time of the last report, or of the run's start.
    pub reported_ms: i64,
    /// Counts the requests to watch topics before their promotion.
    pub watch_number: u64,
    pub watched: Vec<TopicId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// The start of the last complete round. The copy has all that the source had then.
    pub round_ms: Option<i64>,
    /// The source's offsets that are not copied yet.
    pub lag: u64,
    /// The offsets by which the lag falls in a second.
    pub gain: u64,
    pub bytes_per_second: u64,
    pub problems: Vec<String>,
    /// The watch that `unsettled` is about.
    pub watch_number: u64,
    /// The reason why the watched topics cannot be promoted yet.
    pub unsettled: Option<String>,
    pub copies_schemas: bool,
    /// The groups whose offsets follow the source.
    pub group_count: u32,
}
