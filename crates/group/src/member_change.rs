//! A member's arrival in a group, or its departure and the reason.

use tidelog_types::GroupId;

use crate::ids::MemberId;

/// A member has joined its group, or is no longer in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipChange {
    pub group: GroupId,
    pub member: MemberId,
    pub client_id: String,
    pub client_host: String,
    /// `None` if the member has joined.
    pub departure: Option<Departure>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// The member, or an operator, asked for it.
    Requested,
    /// It sent no heartbeat within the session timeout, or its connection stayed broken.
    Silent,
    /// It did not release its partitions, or did not take part in a rebalance, in time.
    Slow,
    /// Another member has its instance id now.
    Replaced,
    /// It sent an outdated epoch.
    Fenced,
}
