//! The names of users and teams, valid by construction.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use thiserror::Error;

use crate::names::string_like;
use crate::printable::is_printable;

const TEAM: &str = "team";
/// Words that no provider may have as its prefix. A rule for `group:payments` is a mistake, and a
/// deny must not miss its target in silence.
const RESERVED: [&str; 6] = [TEAM, "user", "group", "topic", "queue", "exchange"];
const MAX_PREFIX_BYTES: usize = 32;

/// The name of a user or a team. Only the name of a local user has no colon.
///
/// | kind | form |
/// | --- | --- |
/// | local user | 1 to 128 of `[A-Za-z0-9._@-]` |
/// | user of an identity provider | `PREFIX:NAME`, in printable ASCII without a space, `"`, `\` or `*` |
/// | team, which is a provider's group | `team:NAME`, without a control character or `*` |
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "String", into = "String"))]
pub struct UserName(Arc<str>);

/// An error from parsing a user name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("user name {name:?} is not allowed: {rule}")]
pub struct InvalidUserName {
    name: String,
    rule: &'static str,
}

impl UserName {
    /// The longest name of a local user, in bytes.
    pub const MAX_LEN: usize = 128;
    /// The longest name with a prefix, in bytes.
    pub const MAX_PREFIXED_LEN: usize = 255;
    /// The start of every team's name.
    pub const TEAM_PREFIX: &'static str = "team:";

    /// Parses the name of a local user, and refuses every other kind.
    pub fn local(name: &str) -> Result<Self, InvalidUserName> {
        let allowed = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'_' | b'@' | b'-');
        let is_valid = (1..=Self::MAX_LEN).contains(&name.len()) && name.bytes().all(allowed);
        Self::checked(
            name,
            is_valid,
            "use 1 to 128 of a-z, A-Z, 0-9, '.', '_', '@' and '-'",
        )
    }

    /// True if an identity provider may put this word before the names of its users.
    pub fn is_valid_prefix(prefix: &str) -> bool {
        let allowed = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-';
        (1..=MAX_PREFIX_BYTES).contains(&prefix.len())
            && prefix.bytes().all(allowed)
            && !RESERVED.contains(&prefix)
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// True for a user whose credentials the cluster keeps.
    pub fn is_local(&self) -> bool {
        !self.0.contains(':')
    }

    /// Returns a team's name without `team:`, or `None` for a user.
    pub fn team(&self) -> Option<&str> {
        self.0.strip_prefix(Self::TEAM_PREFIX)
    }

    /// Returns the prefix of a user's identity provider, or `None` for a local user or a team.
    pub fn provider(&self) -> Option<&str> {
        let (prefix, _) = self.0.split_once(':')?;
        (prefix != TEAM).then_some(prefix)
    }

    fn checked(name: &str, is_valid: bool, rule: &'static str) -> Result<Self, InvalidUserName> {
        if is_valid {
            return Ok(Self(name.into()));
        }
        let name = name.chars().take(Self::MAX_LEN + 1).collect();
        Err(InvalidUserName { name, rule })
    }
}

impl FromStr for UserName {
    type Err = InvalidUserName;

    fn from_str(name: &str) -> Result<Self, InvalidUserName> {
        let Some((prefix, rest)) = name.split_once(':') else {
            return Self::local(name);
        };
        let fits = !rest.is_empty() && name.len() <= Self::MAX_PREFIXED_LEN;
        if prefix == TEAM {
            let is_valid = fits
                && !rest.starts_with([' ', '/'])
                && !rest.ends_with(' ')
                && !rest.contains(|c: char| !is_printable(c) || c == '*');
            let rule = "a team is team:NAME, in at most 255 bytes, without a * or a leading slash";
            return Self::checked(name, is_valid, rule);
        }
        if !Self::is_valid_prefix(prefix) {
            let rule = "write NAME for a local user, sso:NAME for a user of single sign-on, or team:NAME";
            return Self::checked(name, false, rule);
        }
        let allowed = |c: u8| c.is_ascii_graphic() && !matches!(c, b'"' | b'\\' | b'*');
        let rule = "a user of single sign-on has at most 255 printable ASCII characters, without a \
                    space, a double quote, a backslash or a *";
        Self::checked(name, fits && rest.bytes().all(allowed), rule)
    }
}

string_like!(UserName, InvalidUserName);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_decides_the_kind_of_a_name() {
        for (text, provider, team) in [
            ("ada@example.com", None, None),
            ("sso:admin", Some("sso"), None),
            ("sso:auth0|5f7c+x", Some("sso"), None),
            ("k8s:system:serviceaccount:shop:billing", Some("k8s"), None),
            ("sso:team:payments", Some("sso"), None),
            ("team:Zahlungen Süd/EU", None, Some("Zahlungen Süd/EU")),
        ] {
            let name: UserName = text.parse().unwrap();
            assert_eq!((name.provider(), name.team()), (provider, team));
            assert_eq!(name.is_local(), provider.or(team).is_none());
            assert_eq!(UserName::local(text).is_ok(), name.is_local());
        }
    }

    #[test]
    fn names_that_no_login_can_have_are_refused() {
        let long = format!("sso:{}", "x".repeat(252));
        for text in [
            "",
            "a b",
            ":ada",
            "sso:",
            "sso:*",
            "sso:a b",
            "sso:a\"",
            "User:ada",
            "user:ada",
            "group:payments",
            "team:",
            "team:pay*",
            "team:/payments",
            "team:a\n",
            "team:a ",
            &long,
        ] {
            assert!(text.parse::<UserName>().is_err(), "{text}");
        }
    }
}
