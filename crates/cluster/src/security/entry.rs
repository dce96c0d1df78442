//! The values that the security metadata consists of, and their keys.

use std::fmt;
use std::sync::Arc;

use tidelog_types::{AccessKeyId, UserName};

use super::credentials::{AccessKey, Digest, Token, User};
use super::rule::Rule;

/// A user's limits at each broker. `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quota {
    pub produce_bytes_per_second: Option<u64>,
    pub fetch_bytes_per_second: Option<u64>,
    /// The size of the replicas of the topics that the user has created.
    pub stored_bytes: Option<u64>,
}

/// One limit of a [`Quota`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rate {
    Produce,
    Fetch,
    /// Its amount is in bytes, and not per second.
    Storage,
}

impl Quota {
    /// Returns one rate, in bytes per second.
    pub const fn rate(self, rate: Rate) -> Option<u64> {
        match rate {
            Rate::Produce => self.produce_bytes_per_second,
            Rate::Fetch => self.fetch_bytes_per_second,
            Rate::Storage => self.stored_bytes,
        }
    }

    /// Returns this quota with one rate replaced or removed.
    #[must_use]
    pub const fn with(mut self, rate: Rate, bytes_per_second: Option<u64>) -> Self {
        match rate {
            Rate::Produce => self.produce_bytes_per_second = bytes_per_second,
            Rate::Fetch => self.fetch_bytes_per_second = bytes_per_second,
            Rate::Storage => self.stored_bytes = bytes_per_second,
        }
        self
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Produce => "produce",
            Self::Fetch => "fetch",
            Self::Storage => "storage",
        })
    }
}

/// One complete value, with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    User(UserName, Arc<User>),
    Token(Digest, Arc<Token>),
    AccessKey(AccessKeyId, Arc<AccessKey>),
    Rule(Rule),
    /// A user's quota, or with `None` the default of all users.
    Quota(Option<UserName>, Quota),
    /// A revoked certificate, and the end of its validity in milliseconds since 1970.
    Revocation(Digest, i64),
    /// The time at which a user of this name was last deleted. Older certificates are that user's.
    FormerUser(UserName, i64),
}

/// The key of an [`Entry`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    User(UserName),
    Token(Digest),
    AccessKey(AccessKeyId),
    Rule(Rule),
    Quota(Option<UserName>),
    Revocation(Digest),
    FormerUser(UserName),
}

impl Entry {
    /// Returns the key. Setting an entry replaces the entry with an equal key.
    pub fn key(&self) -> Key {
        match self {
            Self::User(name, _) => Key::User(name.clone()),
            Self::Token(digest, _) => Key::Token(*digest),
            Self::AccessKey(id, _) => Key::AccessKey(*id),
            Self::Rule(rule) => Key::Rule(rule.clone()),
            Self::Quota(user, _) => Key::Quota(user.clone()),
            Self::Revocation(digest, _) => Key::Revocation(*digest),
            Self::FormerUser(name, _) => Key::FormerUser(name.clone()),
        }
    }
}
