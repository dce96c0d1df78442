//! The history that a point stores, and the settings by which it is thinned.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_cluster::bucket::PointName;
use tidelog_types::TopicId;

/// Says how long points stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeepRule {
    pub length: Duration,
    /// The length below feature level 6. It lets a drill finish its download.
    pub shortest: Duration,
    /// All points of this age are kept.
    pub recent: Duration,
    /// Rising times. Among points that are older than one of them, one stays for each such time.
    pub slots: [Duration; 3],
}

impl KeepRule {
    /// Keeps a point a minute for an hour, one an hour for a day, and then one a day. A `length` of
    /// less than a day shortens these times alike.
    pub fn new(interval: Duration, length: Duration) -> Self {
        let shortest = (10 * interval).min(Duration::from_hours(1));
        let minute = (length / 1440).clamp(Duration::from_millis(1), Duration::from_mins(1));
        Self {
            length: length.max(shortest),
            shortest,
            recent: (60 * interval.min(minute)).max(shortest),
            slots: [minute, 60 * minute, 1440 * minute],
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct History {
    /// The running time of the point that has this history, in milliseconds.
    pub running_ms: u64,
    /// The time for which points stay, in milliseconds. 0 below feature level 6.
    pub length_ms: u64,
    /// The earlier points, oldest first.
    pub points: Vec<KeptPoint>,
    pub erasures: BTreeMap<TopicId, Erasure>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeptPoint {
    pub name: PointName,
    /// Start of its cut, in milliseconds since 1970.
    pub cut_ms: i64,
    pub running_ms: u64,
    /// True if none of its rows is behind.
    pub is_whole: bool,
    /// True if a restore or a claim followed it. Thinning spares it.
    pub is_pinned: bool,
}

/// A topic's records leave all points before `round`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Erasure {
    pub round: u64,
    /// Points of earlier rounds had none of them.
    pub first_round: u64,
    /// The packs from this round until `round` may have some.
    pub packed_since: Option<u64>,
}
