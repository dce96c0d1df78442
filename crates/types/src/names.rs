//! Topic names, group ids and transactional ids, valid by construction.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use thiserror::Error;

/// An error from parsing a topic name or group id.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidName {
    /// The topic name is invalid.
    #[error(
        "topic name {0:?} is not allowed: use 1 to 249 of a-z, A-Z, 0-9, '.', '_' and '-', but not \".\" or \"..\""
    )]
    Topic(String),
    /// The group id is invalid. Holds its length in bytes.
    #[error("group id of {0} bytes is not allowed: use 1 to 255 bytes of UTF-8")]
    Group(usize),
}

/// Reserved topic names: the cluster's own topics, and names that Kafka clients or a later release
/// will treat as internal.
const INTERNAL: [&str; 3] = [
    TopicName::CONSUMER_OFFSETS,
    TopicName::TRANSACTION_STATE,
    "__audit",
];

/// A topic's name: 1 to 249 of `[a-zA-Z0-9._-]`, not `.` or `..` (Kafka's rule).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String", into = "String"))]
pub struct TopicName(Arc<str>);

impl TopicName {
    /// The longest name, in bytes.
    pub const MAX_LEN: usize = 249;
    /// The internal topic that holds consumer groups' state.
    pub const CONSUMER_OFFSETS: &'static str = "__consumer_offsets";

    /// The topic that holds queues' state. Users could take this name below feature level 4, so
    /// [`Self::is_internal`] does not list it: two versions would decide a stored command
    /// differently.
    pub const SHARE_GROUP_STATE: &'static str = "__share_group_state";

    /// The internal topic that holds the state of transactional ids.
    pub const TRANSACTION_STATE: &'static str = "__transaction_state";

    /// The name of the topic that holds the state of transactional ids.
    pub fn transaction_state() -> Self {
        Self(Self::TRANSACTION_STATE.into())
    }

    /// The name of the topic that holds queues' state.
    pub fn share_group_state() -> Self {
        Self(Self::SHARE_GROUP_STATE.into())
    }

    /// The name of the internal topic that holds consumer groups' state.
    pub fn consumer_offsets() -> Self {
        Self(Self::CONSUMER_OFFSETS.into())
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// True if the topic belongs to the cluster itself. Clients cannot create it, produce to it or
    /// delete it. Other names that start with two underscores are allowed, because Kafka tools use
    /// them.
    pub fn is_internal(&self) -> bool {
        INTERNAL.contains(&self.as_str())
    }
}

impl FromStr for TopicName {
    type Err = InvalidName;

    fn from_str(name: &str) -> Result<Self, InvalidName> {
        let allowed = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'_' | b'-');
        let valid = (1..=Self::MAX_LEN).contains(&name.len())
            && name.bytes().all(allowed)
            && !matches!(name, "." | "..");
        if valid {
            Ok(Self(name.into()))
        } else {
            // The name may be arbitrarily long, so truncate it for the error message.
            Err(InvalidName::Topic(name.chars().take(Self::MAX_LEN + 1).collect()))
        }
    }
}

/// A consumer group's id: any non-empty UTF-8 string of at most 255 bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String", into = "String"))]
pub struct GroupId(Arc<str>);

impl GroupId {
    /// The longest id, in bytes.
    pub const MAX_LEN: usize = 255;

    /// The group id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for GroupId {
    type Err = InvalidName;

    fn from_str(id: &str) -> Result<Self, InvalidName> {
        if (1..=Self::MAX_LEN).contains(&id.len()) {
            Ok(Self(id.into()))
        } else {
            Err(InvalidName::Group(id.len()))
        }
    }
}

/// The name of one running transactional producer: 1 to 1,024 bytes of UTF-8.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String", into = "String"))]
pub struct TransactionalId(Arc<str>);

/// An error from parsing a transactional id. Holds its length in bytes.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("transactional id of {0} bytes is not allowed: use 1 to 1024 bytes of UTF-8")]
pub struct InvalidTransactionalId(usize);

impl TransactionalId {
    /// The longest id, in bytes.
    pub const MAX_LEN: usize = 1024;

    /// The id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for TransactionalId {
    type Err = InvalidTransactionalId;

    fn from_str(id: &str) -> Result<Self, InvalidTransactionalId> {
        if (1..=Self::MAX_LEN).contains(&id.len()) {
            Ok(Self(id.into()))
        } else {
            Err(InvalidTransactionalId(id.len()))
        }
    }
}

macro_rules! string_like {
    ($name:ident, $error:ident) => {
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl TryFrom<String> for $name {
            type Error = $error;

            fn try_from(value: String) -> Result<Self, $error> {
                value.parse()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.0.as_ref().to_owned()
            }
        }
    };
}
pub(crate) use string_like;

string_like!(TopicName, InvalidName);
string_like!(GroupId, InvalidName);
string_like!(TransactionalId, InvalidTransactionalId);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_follow_kafkas_rule() {
        for good in ["a", "flights", "a.b_c-9", "...", &"x".repeat(249)] {
            assert_eq!(good.parse::<TopicName>().unwrap().as_str(), good);
        }
        for bad in ["", ".", "..", "a b", "a/b", "ü", &"x".repeat(250)] {
            assert_eq!(bad.parse::<TopicName>(), Err(InvalidName::Topic(bad.to_owned())));
        }
    }

    #[test]
    fn internal_topic_names_are_reserved() {
        let internal = |name: &str| name.parse::<TopicName>().unwrap().is_internal();
        assert!(internal("__consumer_offsets") && internal("__audit") && internal("__transaction_state"));
        assert!(!internal("__CruiseControlMetrics") && !internal("orders"));
    }

    #[test]
    fn a_refused_name_is_quoted_only_in_part() {
        let Err(InvalidName::Topic(quoted)) = "y".repeat(1 << 20).parse::<TopicName>() else {
            panic!("a name of a mebibyte was taken")
        };
        assert_eq!(quoted.len(), 250);
    }

    #[test]
    fn group_ids_are_any_short_text() {
        assert_eq!("Gruppe ü/1".parse::<GroupId>().unwrap().as_str(), "Gruppe ü/1");
        assert_eq!("".parse::<GroupId>(), Err(InvalidName::Group(0)));
        assert_eq!("g".repeat(256).parse::<GroupId>(), Err(InvalidName::Group(256)));
    }
}
