//! The events of members that run handlers side by side. Only a simulation records them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::{Offset, TopicIdPartition};

/// The records of one process that must run one after another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    pub member: Arc<str>,
    pub partition: TopicIdPartition,
    /// `None` for records without an order.
    pub key: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandlerEvent {
    /// A response has given a member a lease until this time.
    Leased(Arc<str>, Duration),
    /// A member has taken a record, and will run it.
    Admitted(Lane, Offset),
    /// A handler gets these records.
    Started(Lane, Vec<Offset>),
    /// A handler returns.
    Ended {
        lane: Lane,
        offsets: Vec<Offset>,
        is_finished: bool,
    },
    /// A member sends a commit of this offset, and of these ranges beyond it.
    Committing(TopicIdPartition, Offset, Vec<Range<Offset>>),
}
