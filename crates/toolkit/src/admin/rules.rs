//! Access rules, in the syntax of the tools.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use tidelog_client::admin::v1;
use tidelog_client::{Error, Result};
use tidelog_types::{AclHost, AclOperation};

use super::{invalid, malformed};

/// The names that a rule covers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AclNames {
    /// Matches every name of its resource type.
    All,
    /// Exactly this name. As in Kafka, the name `*` means every name.
    Exact(String),
    /// Every name that starts with this text.
    Prefix(String),
}

/// The resources that a rule covers. The text form is `topic:NAME`, `group:NAME`,
/// `transactional-id:NAME` or `cluster`. A trailing `*` makes the name a prefix, and a trailing
/// `\*` stands for a `*` that belongs to the name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AclResource {
    /// The topics whose names match.
    Topic(AclNames),
    /// The consumer groups whose ids match.
    Group(AclNames),
    /// The cluster as a whole.
    Cluster,
    /// The transactional ids whose names match.
    TransactionalId(AclNames),
}

impl FromStr for AclResource {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let names = |name: &str| match (name.strip_suffix("\\*"), name.strip_suffix('*')) {
            (Some(stem), _) if !stem.is_empty() => AclNames::Exact(format!("{stem}*")),
            (_, Some("")) => AclNames::All,
            (_, Some(prefix)) => AclNames::Prefix(prefix.to_owned()),
            _ => AclNames::Exact(name.to_owned()),
        };
        match text.split_once(':').filter(|(_, name)| !name.is_empty()) {
            // An exchange has the rules of the topic of its name.
            Some(("topic" | "exchange", name)) => Ok(Self::Topic(names(name))),
            // A queue is a share group, and has the rules of its name.
            Some(("group" | "queue", name)) => Ok(Self::Group(names(name))),
            Some(("transactional-id", name)) => Ok(Self::TransactionalId(names(name))),
            None if text == "cluster" => Ok(Self::Cluster),
            _ => Err(invalid(format!(
                "{text:?} is not a valid resource; use topic:NAME, group:NAME, queue:NAME, exchange:NAME or \
                 cluster (a trailing * matches a prefix)"
            ))),
        }
    }
}

impl fmt::Display for AclResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, names) = match self {
            Self::Topic(names) => ("topic", names),
            Self::Group(names) => ("group", names),
            Self::TransactionalId(names) => ("transactional-id", names),
            Self::Cluster => return f.write_str("cluster"),
        };
        match names {
            AclNames::All => write!(f, "{kind}:*"),
            AclNames::Prefix(prefix) => write!(f, "{kind}:{prefix}*"),
            AclNames::Exact(name) => match name.strip_suffix('*').filter(|stem| !stem.is_empty()) {
                Some(stem) => write!(f, "{kind}:{stem}\\*"),
                None => write!(f, "{kind}:{name}"),
            },
        }
    }
}

/// Allows or denies one operation. A deny wins over any allow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclRule {
    /// The user's name, or `*` for every user.
    pub user: String,
    /// The operation that is allowed or denied.
    pub operation: AclOperation,
    /// The resources that the rule covers.
    pub resource: AclResource,
    /// True if the rule denies the operation.
    pub deny: bool,
    /// The client's address, or `None` for every address.
    pub host: Option<IpAddr>,
    /// If set, the rule covers the network of `host` with a prefix of this many bits.
    pub prefix_length: Option<u8>,
}

impl AclRule {
    /// Creates a rule that allows an operation from every address.
    pub fn allow(user: impl Into<String>, operation: AclOperation, resource: AclResource) -> Self {
        Self {
            user: user.into(),
            operation,
            resource,
            deny: false,
            host: None,
            prefix_length: None,
        }
    }

    /// Creates a rule that denies an operation from every address.
    pub fn deny(user: impl Into<String>, operation: AclOperation, resource: AclResource) -> Self {
        Self {
            deny: true,
            ..Self::allow(user, operation, resource)
        }
    }

    /// Limits the rule to clients with this address.
    #[must_use]
    pub fn host(mut self, host: impl Into<Option<IpAddr>>) -> Self {
        (self.host, self.prefix_length) = (host.into(), None);
        self
    }

    /// Limits the rule to clients in a network, such as `"10.0.0.0/8".parse()?`, or with one
    /// address. A network needs feature level 4.
    #[must_use]
    pub fn network(mut self, network: AclHost) -> Self {
        (self.host, self.prefix_length) = (Some(network.address()), network.prefix_length());
        self
    }

    /// Returns the rule's address or network as text, or `None` if the rule covers every address.
    pub fn host_text(&self) -> Option<String> {
        let host = self.host?;
        Some(
            self.prefix_length
                .map_or_else(|| host.to_string(), |length| format!("{host}/{length}")),
        )
    }
}

pub(super) fn rule_to(rule: AclRule) -> v1::AccessRule {
    let host = rule.host_text().unwrap_or_default();
    let (resource_type, names) = match rule.resource {
        AclResource::Topic(names) => (v1::ResourceType::Topic, names),
        AclResource::Group(names) => (v1::ResourceType::Group, names),
        AclResource::Cluster => (v1::ResourceType::Cluster, AclNames::Exact(String::new())),
        AclResource::TransactionalId(names) => (v1::ResourceType::TransactionalId, names),
    };
    let (name, prefixed) = match names {
        AclNames::All => ("*".to_owned(), false),
        AclNames::Exact(name) => (name, false),
        AclNames::Prefix(prefix) => (prefix, true),
    };
    v1::AccessRule {
        user: rule.user,
        operation: rule.operation as i32,
        resource_type: resource_type.into(),
        name,
        prefixed,
        deny: rule.deny,
        // A broker that knows no networks refuses this spelling, but would ignore `prefix_length`.
        host,
        prefix_length: None,
    }
}

pub(super) fn rule_from(rule: v1::AccessRule) -> Result<AclRule> {
    let resource_type = rule.resource_type();
    let names = match (rule.prefixed, rule.name) {
        (true, prefix) => AclNames::Prefix(prefix),
        (false, name) if name == "*" => AclNames::All,
        (false, name) => AclNames::Exact(name),
    };
    let host = (!rule.host.is_empty()).then(|| rule.host.parse()).transpose();
    let prefix_length = rule.prefix_length.map(u8::try_from).transpose();
    Ok(AclRule {
        user: rule.user,
        operation: AclOperation::from_code(rule.operation).ok_or_else(|| malformed("ACL operation"))?,
        resource: match resource_type {
            v1::ResourceType::Topic => AclResource::Topic(names),
            v1::ResourceType::Group => AclResource::Group(names),
            v1::ResourceType::Cluster => AclResource::Cluster,
            v1::ResourceType::TransactionalId => AclResource::TransactionalId(names),
            v1::ResourceType::Unspecified => return Err(malformed("ACL rule resource type")),
        },
        deny: rule.deny,
        host: host.map_err(|_| malformed("ACL rule host"))?,
        prefix_length: prefix_length.map_err(|_| malformed("ACL rule prefix length"))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_round_trip_through_text() {
        for (text, resource) in [
            ("cluster", AclResource::Cluster),
            ("topic:*", AclResource::Topic(AclNames::All)),
            (
                "topic:orders",
                AclResource::Topic(AclNames::Exact("orders".into())),
            ),
            ("group:a:b-*", AclResource::Group(AclNames::Prefix("a:b-".into()))),
            ("group:a\\*", AclResource::Group(AclNames::Exact("a*".into()))),
        ] {
            assert_eq!(text.parse::<AclResource>().unwrap(), resource);
            assert_eq!(resource.to_string(), text);
        }
        for bad in ["", "orders", "topic:", "topics:a", "cluster:a"] {
            bad.parse::<AclResource>().unwrap_err();
        }
    }
}
