//! Counts a coordinator's groups, and the size of their members and offsets, by creator.

use std::collections::BTreeMap;

use tidelog_cluster::holdings::Holdings;
use tidelog_types::{ErrorCode, GroupId, Refusal, UserName, fair};

use crate::config::GroupConfig;
use crate::limits::MAX_GROUPS;
use crate::record::Record;

/// A limit that the creators of groups divide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SharedLimit {
    Groups,
    Bytes,
}

impl SharedLimit {
    pub const fn capacity(self, config: &GroupConfig) -> usize {
        match self {
            Self::Groups => MAX_GROUPS,
            Self::Bytes => config.max_bytes,
        }
    }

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
    /// Leaves out the groups without a creator, because their size has no limit.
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
        if creator.is_some() {
            self.bytes.change(creator, before, after);
        }
    }

    /// Refuses `more` if it exceeds the user's share.
    pub(crate) fn check(
        &self,
        config: &GroupConfig,
        limit: SharedLimit,
        user: &UserName,
        more: usize,
    ) -> Result<(), (SharedLimit, Refusal)> {
        let (holdings, capacity) = (self.holdings(limit), limit.capacity(config));
        if more <= holdings.room(capacity, Some(user)) {
            return Ok(());
        }
        // A growing topic enlarges assignments without a request. That excess stops only its user.
        if limit == SharedLimit::Bytes {
            let within_shares = holdings
                .holders()
                .map(|(_, held)| held.min(fair::most(capacity)))
                .sum();
            if more <= fair::room(capacity, within_shares, holdings.held(Some(user))) {
                return Ok(());
            }
        }
        let text = holdings.shortage(user, &format!("this coordinator's {capacity} {}", limit.unit()));
        let refusal = Refusal::new(ErrorCode::GroupMaxSizeReached, text);
        let advice = match limit {
            SharedLimit::Groups => "delete unused groups",
            SharedLimit::Bytes => "delete unused groups, or raise broker.memory_budget above 512MiB",
        };
        Err((limit, refusal.with_advice(advice)))
    }
}
