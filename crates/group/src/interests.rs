//! Finds the groups that a change of a topic may concern, without visiting the others.

use std::collections::BTreeMap;

use tidelog_types::{GroupId, TopicId, TopicName};

use crate::subscription::Subscription;

/// Maximum number of names that are indexed for one subscription. It bounds the index's memory.
const MAX_NAMES: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Interest {
    /// A member subscribes to this name.
    Name(TopicName),
    /// A member has a pattern or many names, and must be asked.
    AnyName,
    /// The group has a committed offset in this topic.
    Offset(TopicId),
    /// The group has a record of its use of this name.
    Use(TopicName),
}

/// Counts each group's members and offsets by interest. The group `None` only begins a range.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Interests(BTreeMap<(Interest, Option<GroupId>), i32>);

impl Interests {
    pub(crate) fn groups(&self, interest: Interest) -> impl Iterator<Item = &GroupId> {
        let first = (interest.clone(), None::<GroupId>);
        self.0
            .range(first..)
            .take_while(move |((other, _), _)| *other == interest)
            .filter_map(|((_, group), _)| group.as_ref())
    }

    pub(crate) fn count(&mut self, group: &GroupId, interest: Interest, change: i32) {
        let key = (interest, Some(group.clone()));
        let count = self.0.remove(&key).unwrap_or(0) + change;
        if count > 0 {
            self.0.insert(key, count);
        }
    }

    pub(crate) fn count_member(&mut self, group: &GroupId, subscription: &Subscription, change: i32) {
        if subscription.regex().is_some() || subscription.topics().len() > MAX_NAMES {
            return self.count(group, Interest::AnyName, change);
        }
        for name in subscription.topics() {
            self.count(group, Interest::Name(name.clone()), change);
        }
    }
}
