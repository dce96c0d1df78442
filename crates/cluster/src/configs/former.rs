//! A topic's memory of deleted queues, from feature level 7.

use tidelog_types::UserName;

use crate::routing::ExchangeName;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FormerQueues {
    /// True if one of them has read the topic, and may have finished some of its records.
    pub has_read: bool,
    pub sources: Vec<FormerSource>,
}

/// An exchange whose messages came through a deleted queue, and that barred a reader then.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FormerSource {
    pub exchange: ExchangeName,
    /// The user who had bound it with a right that it had lost.
    pub binder: Option<UserName>,
}
