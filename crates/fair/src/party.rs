//! Those between whom a broker divides its resources.

use std::fmt;
use std::net::SocketAddr;

use tidelog_types::{GroupId, TopicName, UserName};

/// The holder of a share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Party {
    /// All connections of a user.
    User(UserName),
    /// A connection without a login, by its remote address.
    Connection(SocketAddr),
    /// A queue, for the work that goes on without a caller.
    Queue(GroupId),
    /// A topic at its leaders: its message ids, and all its queues, whose callers are not known.
    Topic(TopicName),
    /// The cluster's own work.
    Brokers,
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name}"),
            Self::Connection(address) => write!(f, "the connection from {address}"),
            Self::Queue(name) => write!(f, "queue \"{name}\""),
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Brokers => f.write_str("the cluster itself"),
        }
    }
}

#[cfg(test)]
pub(crate) fn user(name: &str) -> Party {
    Party::User(name.parse().unwrap())
}
