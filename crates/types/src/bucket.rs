//! A broker's report on its cluster's bucket.

use std::time::Duration;

use crate::advice::Explanation;

/// The bucket as one broker sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BucketReport {
    /// Empty if this broker lacks the setting.
    pub url: String,
    /// Time of the newest restore point, in milliseconds since 1970.
    pub point_ms: Option<i64>,
    /// Age of that point by the broker's clock.
    pub point_age: Option<Duration>,
    /// Time of the oldest restore point that is kept, in milliseconds since 1970.
    pub oldest_point_ms: Option<i64>,
    /// Size of the whole cluster's records in the bucket.
    pub stored_bytes: u64,
    /// Size of the records that this broker leads and that are in no segment yet.
    pub backlog_bytes: u64,
    /// Memory that this broker uses for downloads.
    pub cache_bytes: u64,
    /// Everything that needs attention.
    pub problems: Vec<BucketProblem>,
}

/// A restore point in the bucket's history.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestorePoint {
    /// It has all that was acknowledged before this time, in milliseconds since 1970.
    pub time_ms: i64,
    /// The id of the cluster that wrote it.
    pub cluster_id: String,
    /// False if it lacks the newest records of some partitions.
    pub is_whole: bool,
    /// Number of topics whose records an erasure has taken out of it since.
    pub erased_topics: u32,
}

impl RestorePoint {
    /// Describes a point.
    pub const fn new(time_ms: i64, cluster_id: String, is_whole: bool, erased_topics: u32) -> Self {
        Self {
            time_ms,
            cluster_id,
            is_whole,
            erased_topics,
        }
    }
}

/// The places of a tiered partition's records. A record can be in both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionTiers {
    /// The first offset on the leader's disk.
    pub local_start: u64,
    /// Size of the batches on the leader's disk.
    pub local_bytes: u64,
    /// Size of the batches in the bucket's segments.
    pub archived_bytes: u64,
}

/// One thing about the bucket that needs attention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketProblem {
    /// The kind, for programs.
    pub kind: ProblemKind,
    /// True if it concerns only the reporting broker. All brokers report the others alike.
    pub is_local: bool,
    /// The description, for operators.
    pub message: Explanation,
}

/// The consequence of a [`BucketProblem`], the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// Records are missing or damaged.
    Loss,
    /// Nothing is uploaded until an operator acts.
    Stop,
    /// The store is slow or down, or forbids requests.
    Failure,
    /// A restore would lose more than usual.
    Delay,
    /// Anything else, also a kind that only a newer version knows.
    Notice,
}

impl ProblemKind {
    /// All kinds, the gravest first.
    pub const ALL: [Self; 5] = [Self::Loss, Self::Stop, Self::Failure, Self::Delay, Self::Notice];

    /// Returns its name in responses and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Loss => "loss",
            Self::Stop => "stop",
            Self::Failure => "failure",
            Self::Delay => "delay",
            Self::Notice => "notice",
        }
    }
}
