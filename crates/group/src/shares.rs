//! Counts a coordinator's groups, and the size of their members and offsets, by creator.

use std::collections::BTreeMap;

use tidelog_cluster::holdings::Holdings;
use tidelog_types::{ErrorCode, GroupId, Refusal, UserName, fair};

use crate::record::Record;

/// A limit that the creators of groups divide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SharedLimit {
    Groups,
    Bytes,
}

impl SharedLimit {
    /// Returns the words after a number in messages.
    pub const fn unit(self) -> &'static str {
        match self {
            Self::Groups => "groups",
            Self::Bytes => "bytes of members and offsets",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Shares {
    /// The creator and the size of each group that has a record.
    accounts: BTreeMap<GroupId, (Option<UserName>, usize)>,
    groups: Holdings,
    bytes: Holdings,
}

impl Shares {
    pub(crate) fn creator(&self, group: &GroupId) -> Option<&UserName> {
        self.accounts.get(group)?.0.as_ref()
    }

    pub(crate) const fn holdings(&self, limit: SharedLimit) -> &Holdings {
        match limit {
            SharedLimit::Groups => &self.groups,
            SharedLimit::Bytes => &self.bytes,
        }
    }

    /// Applies a record that has changed the size under its key from `before` to `after` bytes.
    pub(crate) fn replay(&mut self, record: &Record, (before, after): (usize, usize)) {
        let group = record.group();
        let creator = match record {
            Record::Creator { value, .. } => value.clone(),
            _ if before == after => return,
            _ => self.creator(group).cloned(),
        };
        let (old_creator, old_bytes) = self.accounts.remove(group).unwrap_or_default();
        let bytes = old_bytes + after - before;
        self.count(old_creator.as_ref(), (old_bytes, 0));
        self.count(creator.as_ref(), (0, bytes));
        if creator.is_some() || bytes > 0 {
            self.accounts.insert(group.clone(), (creator, bytes));
        }
    }

    fn count(&mut self, creator: Option<&UserName>, (before, after): (usize, usize)) {
        self.groups.change(creator, before.min(1), after.min(1));
        self.bytes.change(creator, before, after);
    }

    /// True if a creator has taken four fifths of the groups or the memory that it can get.
    pub(crate) fn is_crowded(&self, (groups, bytes): (usize, usize), creator: Option<&UserName>) -> bool {
        self.groups.room(groups, creator) <= self.groups.held(creator) / 4
            || self.bytes.memory_room(bytes, creator, true) <= self.bytes.held(creator) / 4
    }

    /// Refuses a new group beyond the user's share.
    pub(crate) fn check_count(&self, capacity: usize, user: &UserName) -> Result<(), (SharedLimit, Refusal)> {
        if self.groups.room(capacity, Some(user)) > 0 {
            return Ok(());
        }
        Err(self.refusal(SharedLimit::Groups, capacity, Some(user)))
    }

    /// Refuses `more` bytes for a group beyond its creator's share.
    pub(crate) fn check_bytes(
        &self,
        capacity: usize,
        creator: Option<&UserName>,
        is_new: bool,
        more: usize,
    ) -> Result<(), (SharedLimit, Refusal)> {
        if more <= self.bytes.memory_room(capacity, creator, is_new) {
            return Ok(());
        }
        // A growing topic enlarges assignments without a request. That excess stops only its user.
        let within_shares = self
            .bytes
            .holders()
            .map(|(_, held)| held.min(fair::most(capacity)));
        if creator.is_some() && more <= fair::room(capacity, within_shares.sum(), self.bytes.held(creator)) {
            return Ok(());
        }
        Err(self.refusal(SharedLimit::Bytes, capacity, creator))
    }

    /// True if a group's assignment may grow by `more` bytes. That happens without a request, so it
    /// may exceed the creator's share, until the coordinator is a quarter above its capacity.
    pub(crate) fn admits_assignment(&self, capacity: usize, group: &GroupId, more: usize) -> bool {
        let held = self.bytes.held(self.creator(group));
        self.bytes.total() + more <= capacity + capacity / 4 || held + more <= capacity / 8
    }

    fn refusal(
        &self,
        limit: SharedLimit,
        capacity: usize,
        creator: Option<&UserName>,
    ) -> (SharedLimit, Refusal) {
        let whole = format!("this coordinator's {capacity} {}", limit.unit());
        let text = match creator {
            Some(user) => self.holdings(limit).shortage(user, &whole),
            None => format!("the group needs more memory, but too few of {whole} are free"),
        };
        let advice = match limit {
            SharedLimit::Groups => "delete unused groups",
            SharedLimit::Bytes => "delete unused groups, or raise broker.memory_budget",
        };
        (
            limit,
            Refusal::new(ErrorCode::GroupMaxSizeReached, text).with_advice(advice),
        )
    }
}
