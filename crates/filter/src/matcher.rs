//! Walks a message along a policy's keys. Keys below one array must match in the same element.

use std::slice;
use std::sync::Arc;

use crate::condition::STEP_BYTES;
use crate::json::{Json, Member, Order};
use crate::policy::{Key, Policy, Scope};

/// Part of a text that one step parses, in bytes.
const PARSED_BYTES: usize = 4;

#[derive(Debug, Clone, Copy)]
pub struct Attribute<'a> {
    pub name: &'a str,
    /// Such as `String`, `String.Array` or `Number.java.lang.Long`.
    pub data_type: &'a str,
    pub value: &'a [u8],
}

impl<'a> Attribute<'a> {
    /// Returns `None` for a binary attribute, which filters do not see.
    fn member(self) -> Option<Member<'a>> {
        let text = str::from_utf8(self.value).ok()?;
        let typed = match self.data_type.split('.').next() {
            Some("Binary") => return None,
            Some("Number") => text.parse().ok().map(Json::Number),
            _ if self.data_type == "String.Array" => {
                let parsed = Json::parse(text, Order::ByName).ok();
                parsed.filter(|parsed| matches!(parsed, Json::List(_)))
            }
            _ => None,
        };
        Some((self.name.into(), typed.unwrap_or(Json::Text(text.into()))))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the filter policies need too many steps for this message")]
pub struct OutOfSteps;

/// One message. Each of its two parts is parsed when a policy first reads it.
pub struct Matcher<'a> {
    body: &'a str,
    attributes: Vec<Attribute<'a>>,
    /// By scope.
    trees: [Option<Json<'a>>; 2],
    steps: Steps,
}

impl<'a> Matcher<'a> {
    /// A step is about one comparison.
    pub const fn new(body: &'a str, attributes: Vec<Attribute<'a>>, max_steps: usize) -> Self {
        Self {
            body,
            attributes,
            trees: [None, None],
            steps: Steps(max_steps),
        }
    }

    /// Accounts for parsing a text, such as a policy.
    pub fn charge_parsing(&mut self, text_bytes: usize) -> Result<(), OutOfSteps> {
        self.steps.spend(text_bytes / PARSED_BYTES)
    }

    /// A body that is not a JSON object matches no policy, and neither does an empty set of
    /// attributes.
    pub fn matches(&mut self, policy: &Policy) -> Result<bool, OutOfSteps> {
        let scope = policy.scope as usize;
        if self.trees[scope].is_none() {
            self.trees[scope] = Some(self.parse(policy.scope)?);
        }
        let Some(Json::Object(members)) = &self.trees[scope] else {
            return Ok(false);
        };
        for keys in &policy.alternatives {
            if self.steps.object(Fields { members, skip: 0 }, keys, 0)? != Fit::No {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn parse(&mut self, scope: Scope) -> Result<Json<'a>, OutOfSteps> {
        if scope == Scope::Body {
            self.charge_parsing(self.body.len())?;
            return Ok(Json::parse(self.body, Order::ByName).unwrap_or(Json::Null));
        }
        if self.attributes.is_empty() {
            return Ok(Json::Null);
        }
        self.charge_parsing(self.attributes.iter().map(|one| one.value.len()).sum())?;
        self.attributes.sort_by_key(|one| one.name);
        Ok(Json::Object(
            self.attributes.iter().filter_map(|one| one.member()).collect(),
        ))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    No,
    /// All the keys are missing, and may be.
    ByAbsence,
    ByValue,
}

impl Fit {
    fn of_missing(keys: &[Arc<Key>]) -> Self {
        if keys.iter().all(|key| key.may_be_absent) {
            Self::ByAbsence
        } else {
            Self::No
        }
    }

    /// Joins the fits of different keys.
    fn and(self, other: Self) -> Self {
        if self.min(other) == Self::No {
            Self::No
        } else {
            self.max(other)
        }
    }

    /// Joins the fits of the same keys in different places. One value is enough, but a key is
    /// absent only if it is so everywhere.
    fn or(self, other: Self) -> Self {
        if self.max(other) == Self::ByValue {
            Self::ByValue
        } else {
            self.min(other)
        }
    }
}

/// Members in the order of their names, whose first `skip` bytes are equal and already matched.
#[derive(Clone, Copy)]
struct Fields<'a> {
    members: &'a [Member<'a>],
    skip: usize,
}

impl<'a> Fields<'a> {
    /// Returns the members with this name, and those whose names go on with a dot.
    fn named(self, name: &str) -> (&'a [Member<'a>], Self) {
        fn rest<'m>(member: &'m Member<'_>, skip: usize) -> &'m [u8] {
            &member.0.as_bytes()[skip..]
        }
        let name = name.as_bytes();
        let first = self
            .members
            .partition_point(|member| rest(member, self.skip) < name);
        let later = &self.members[first..];
        let behind = |end: Option<u8>| {
            let is_before = |tail: &[u8]| tail.first().copied() <= end;
            later.partition_point(|member| rest(member, self.skip).strip_prefix(name).is_some_and(is_before))
        };
        let dotted = Self {
            members: &later[behind(Some(b'.' - 1))..behind(Some(b'.'))],
            skip: self.skip + name.len() + 1,
        };
        (&later[..behind(None)], dotted)
    }
}

/// The steps that are left. In its methods, the first `at` bytes of all paths are matched.
struct Steps(usize);

impl Steps {
    fn spend(&mut self, steps: usize) -> Result<(), OutOfSteps> {
        self.0 = self.0.checked_sub(steps).ok_or(OutOfSteps)?;
        Ok(())
    }

    fn object(&mut self, fields: Fields<'_>, keys: &[Arc<Key>], at: usize) -> Result<Fit, OutOfSteps> {
        fn name_of(key: &Key, at: usize) -> Option<&str> {
            key.path.get(at..)?.split('.').next()
        }
        let mut fit = Fit::ByAbsence;
        for alike in keys.chunk_by(|one, other| name_of(one, at) == name_of(other, at)) {
            fit = fit.and(match name_of(&alike[0], at) {
                Some(name) => {
                    self.spend(4 + 4 * name.len() / STEP_BYTES)?;
                    self.field(fields.named(name), alike, at + name.len() + 1)?
                }
                // An object is not a value.
                None => Fit::of_missing(alike),
            });
            if fit == Fit::No {
                break;
            }
        }
        Ok(fit)
    }

    fn field(
        &mut self,
        (whole, dotted): (&[Member<'_>], Fields<'_>),
        keys: &[Arc<Key>],
        at: usize,
    ) -> Result<Fit, OutOfSteps> {
        match (whole, dotted.members) {
            ([], []) => return Ok(Fit::of_missing(keys)),
            ([(_, value)], []) => return self.value(value, keys, at),
            ([], _) => return self.object(dotted, keys, at),
            _ => {}
        }
        // The name occurs several times, and each key may match in another place.
        let mut fit = Fit::ByAbsence;
        for key in keys.iter().map(slice::from_ref) {
            let values = whole.iter().map(|(_, value)| value);
            fit = fit.and(self.any(values, key, at)?.or(self.object(dotted, key, at)?));
        }
        Ok(fit)
    }

    fn any<'a>(
        &mut self,
        values: impl Iterator<Item = &'a Json<'a>>,
        keys: &[Arc<Key>],
        at: usize,
    ) -> Result<Fit, OutOfSteps> {
        let mut fit = Fit::of_missing(keys);
        for value in values {
            fit = fit.or(self.value(value, keys, at)?);
            if fit == Fit::ByValue {
                break;
            }
        }
        Ok(fit)
    }

    fn value(&mut self, value: &Json<'_>, keys: &[Arc<Key>], at: usize) -> Result<Fit, OutOfSteps> {
        self.spend(1)?;
        let text_bytes = match value {
            Json::List(items) => return self.any(items.iter(), keys, at),
            Json::Object(members) => return self.object(Fields { members, skip: 0 }, keys, at),
            Json::Text(text) => text.len(),
            _ => 0,
        };
        // The key that ends here comes first.
        let Some((own, deeper)) = keys.split_first().filter(|(own, _)| own.path.len() < at) else {
            return Ok(Fit::of_missing(keys));
        };
        for condition in &own.conditions {
            self.spend(condition.steps(text_bytes))?;
            if condition.matches(value) {
                return Ok(Fit::ByValue.and(Fit::of_missing(deeper)));
            }
        }
        Ok(Fit::No)
    }
}
