//! The reasons for which a consumer group misses records, and their counts.

use std::ops::{Index, IndexMut};

/// The reason for which a consumer group has missed records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum SkipReason {
    /// A `retention.ms` or `retention.bytes` that a user has set deleted them.
    Retention,
    /// A user deleted the start of the log.
    Trim,
    /// The default retention stopped waiting, because a disk or a quota was nearly full.
    NoRoom,
    /// The default retention did not wait, because the group had not used the topic for too long.
    Unused,
    /// A user deleted their topic.
    TopicDeleted,
    /// An operator's tool moved the group's offset past them.
    Reset,
    /// They were still stored, but a member jumped past them after its offset was deleted.
    ClientReset,
    /// They were deleted before the partition's leader took over.
    #[default]
    Unknown,
}

impl SkipReason {
    /// Every reason, in the order in which counts are shown.
    pub const ALL: [Self; 8] = [
        Self::Retention,
        Self::Trim,
        Self::NoRoom,
        Self::Unused,
        Self::TopicDeleted,
        Self::Reset,
        Self::ClientReset,
        Self::Unknown,
    ];

    /// Returns the name in responses, metrics and stored records.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::Trim => "trim",
            Self::NoRoom => "no_room",
            Self::Unused => "unused",
            Self::TopicDeleted => "topic_deleted",
            Self::Reset => "reset",
            Self::ClientReset => "client_reset",
            Self::Unknown => "unknown",
        }
    }

    /// Returns the reason with this name. A name of a newer version is [`Self::Unknown`].
    pub fn named(name: &str) -> Self {
        let mut all = Self::ALL.into_iter();
        all.find(|reason| reason.name() == name).unwrap_or_default()
    }

    /// True unless a user gave up these very records.
    pub const fn is_loss(self) -> bool {
        !matches!(self, Self::Trim | Self::TopicDeleted | Self::Reset)
    }
}

/// The offsets that a group has skipped in a topic, by reason. Transactions' markers count too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SkipCounts([u64; SkipReason::ALL.len()]);

impl SkipCounts {
    /// Returns the counts that are not 0.
    pub fn counts(&self) -> impl Iterator<Item = (SkipReason, u64)> + use<> {
        let all = SkipReason::ALL.into_iter().zip(self.0);
        all.filter(|(_, count)| *count > 0)
    }

    /// Returns the counts that are not 0, by the names of their reasons.
    pub fn by_name<T: FromIterator<(String, u64)>>(&self) -> T {
        let named = self
            .counts()
            .map(|(reason, count)| (reason.name().to_owned(), count));
        named.collect()
    }

    /// Adds to a count. It stops at the largest number.
    pub fn add(&mut self, reason: SkipReason, count: u64) {
        self[reason] = self[reason].saturating_add(count);
    }
}

impl FromIterator<(String, u64)> for SkipCounts {
    fn from_iter<I: IntoIterator<Item = (String, u64)>>(counts: I) -> Self {
        let mut skipped = Self::default();
        for (name, count) in counts {
            skipped.add(SkipReason::named(&name), count);
        }
        skipped
    }
}

impl Index<SkipReason> for SkipCounts {
    type Output = u64;

    fn index(&self, reason: SkipReason) -> &u64 {
        &self.0[reason as usize]
    }
}

impl IndexMut<SkipReason> for SkipCounts {
    fn index_mut(&mut self, reason: SkipReason) -> &mut u64 {
        &mut self.0[reason as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_survive_their_names_and_new_names_are_unknown() {
        let mut skipped = SkipCounts::default();
        for (reason, count) in SkipReason::ALL.into_iter().zip(1..) {
            skipped.add(reason, count);
        }
        let mut named: Vec<_> = skipped.by_name();
        assert_eq!(named.iter().cloned().collect::<SkipCounts>(), skipped);
        named.push(("newer".to_owned(), 100));
        assert_eq!(
            named.into_iter().collect::<SkipCounts>()[SkipReason::Unknown],
            108
        );
    }
}
