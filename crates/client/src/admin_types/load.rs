//! Argument and result types of the calls for a broker's load.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::TopicProgress;

/// The load of the partitions that one broker leads, and of the groups that it coordinates. It
/// leaves out what the caller may not describe.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct BrokerLoad {
    /// The id of the broker.
    pub broker_id: u32,
    /// The topics that have records or traffic at this broker.
    pub topics: Vec<TopicLoad>,
    /// The groups that this broker coordinates.
    pub groups: Vec<GroupLoad>,
    /// True if groups are missing because the broker is still loading them.
    pub groups_loading: bool,
    /// True if the caller has the right that
    /// [`Admin::describe_broker`](crate::Admin::describe_broker) needs.
    pub may_describe_cluster: bool,
    /// The time at which the broker saw each dead broker die, in milliseconds since 1970.
    pub down_since_ms: BTreeMap<u32, i64>,
}

/// The load of the partitions of one topic that a broker leads.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct TopicLoad {
    /// The name of the topic.
    pub name: String,
    /// The size of one replica of each partition, in bytes.
    pub size_bytes: u64,
    /// End offsets less start offsets. Unless the topic is compacted, that is its record count.
    pub offsets: u64,
    /// The rate over the last 10 to 40 seconds.
    pub records_per_second: f64,
}

/// A group's members and lag.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct GroupLoad {
    /// The id of the group.
    pub group_id: String,
    /// The group's state, such as Empty or Stable.
    pub state: String,
    /// The number of members.
    pub members: u32,
    /// The lag in each topic in which the group has committed, or a member owns partitions.
    pub topics: Vec<TopicLag>,
    /// The start of the lag's growth in milliseconds since 1970, if it has lasted a minute.
    pub grows_since_ms: Option<i64>,
    /// The mean growth since then, in records per second.
    pub growth_per_second: f64,
}

/// A group's lag in one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicLag {
    /// The name of the topic.
    pub topic: String,
    /// Records that the group has yet to read, in the partitions whose leader responded.
    pub lag: u64,
    /// Records that were deleted before the group read them.
    pub lost: u64,
    /// Partitions whose committed offset lies beyond the log's end. All their records count as lag.
    pub beyond_end: u32,
    /// The age of the oldest record, the rate, and the records that the group has skipped.
    pub progress: TopicProgress,
}

/// The series that [`Admin::describe_history`](crate::Admin::describe_history) returns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryQuery {
    /// True for the last day instead of the last hour.
    pub day: bool,
    /// At most 1,000 topics.
    pub topics: Vec<String>,
    /// At most 1,000 groups or queues.
    pub groups: Vec<String>,
}

/// One broker's load since its start. A series has `length` values, oldest first. It is empty if
/// it was always 0, or if the caller may not describe it.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct LoadHistory {
    /// The time of the last values, in milliseconds since 1970.
    pub last_ms: i64,
    /// The time between two values.
    pub step: Duration,
    /// The number of values, at most 120.
    pub length: usize,
    /// Records per second, in the order of the query.
    pub topics: Vec<Vec<f32>>,
    /// The lag, in the order of the query. For a queue, its available, acquired and delayed
    /// records.
    pub groups: Vec<Vec<f32>>,
    /// Bytes per second that clients produced.
    pub produced: Vec<f32>,
    /// Bytes per second that clients fetched.
    pub fetched: Vec<f32>,
}
