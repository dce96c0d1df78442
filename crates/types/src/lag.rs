//! A consumer group's lag. Brokers, the command line and the console all count it here.

use std::ops::{AddAssign, Range};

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
