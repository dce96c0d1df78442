//! A consumer group's lag. Brokers, the command line and the console all count it here.

use std::ops::{AddAssign, Range};

use crate::skips::SkipCounts;

/// A group's lag in one partition, or the sum over several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupLag {
    /// Records that the group has yet to read. Deleted records do not count.
    pub lag: u64,
    /// Records that were deleted before the group read them.
    pub lost: u64,
    /// Partitions whose committed offset lies beyond the end of the log.
    pub beyond_end: u32,
}

impl GroupLag {
    /// Counts the lag in a partition. The caller must learn `readable` after `committed`, or a
    /// current commit can seem to lie beyond the end.
    ///
    /// An offset beyond the end proves no record as read, and neither does a missing offset. All
    /// readable records then count.
    pub fn of(committed: Option<u64>, readable: &Range<u64>) -> Self {
        let possible = committed.filter(|offset| *offset <= readable.end);
        let offset = possible.unwrap_or(readable.start);
        let next = offset.max(readable.start);
        Self {
            lag: readable.end.saturating_sub(next),
            lost: next - offset,
            beyond_end: u32::from(possible != committed),
        }
    }
}

impl AddAssign for GroupLag {
    fn add_assign(&mut self, other: Self) {
        self.lag += other.lag;
        self.lost += other.lost;
        self.beyond_end += other.beyond_end;
    }
}

/// The progress of a group in one topic. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicProgress {
    /// Partitions whose lag is unknown, because their leader did not respond.
    pub unknown_partitions: u32,
    /// The oldest record that the group has not committed. `None` if there is none, or if its age
    /// is not known yet.
    pub oldest: Option<OldestRecord>,
    /// The last time at which a commit changed an offset.
    pub moved_ms: Option<i64>,
    /// The rate of committed records over the last minute. `None` until it has been measured.
    pub records_per_minute: Option<u64>,
    /// The records that the group has missed.
    pub skipped: SkipCounts,
    /// The last time at which the group missed records that no user had given up.
    pub lost_ms: Option<i64>,
    /// True if the group runs, and its oldest record is over 15 minutes old and gets no younger.
    pub is_stuck: bool,
    /// Set if retention may soon delete records that the group has not read.
    pub risk: Option<RetentionRisk>,
}

/// The oldest record of a topic that a group has not committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldestRecord {
    /// The index of its partition.
    pub partition: u32,
    /// The latest time at which it can have been appended.
    pub appended_ms: i64,
    /// The timestamp of its batch, which the producer sets. `None` if it is in the bucket.
    pub timestamp_ms: Option<i64>,
    /// The member that owns the partition.
    pub member: Option<String>,
}

/// The way in which retention threatens a group's unread records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetentionRisk {
    /// Only the group's hold keeps them, or soon will.
    Held {
        /// The end of the hold, unless the group uses the topic again or a disk fills up first.
        until_ms: i64,
    },
    /// The group has not used the topic for so long that it holds nothing.
    Unused,
    /// They are near a limit that a user has set, which waits for no group.
    NearLimit,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_offset_within_the_log_lowers_the_lag() {
        for (committed, lag, lost, beyond_end) in [
            (None, 60, 0, 0),
            (Some(30), 60, 10, 0),
            (Some(70), 30, 0, 0),
            (Some(100), 0, 0, 0),
            (Some(101), 60, 0, 1),
        ] {
            assert_eq!(
                GroupLag::of(committed, &(40..100)),
                GroupLag {
                    lag,
                    lost,
                    beyond_end
                }
            );
        }
    }
}
