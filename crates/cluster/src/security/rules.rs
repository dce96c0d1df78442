//! All access rules, with an index that keeps a verdict cheap however many rules there are.
//!
//! The index leads from the user to the resource type, the name and the address. There it holds the
//! allowed and the denied operations as two bit sets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::BitOr;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use tidelog_types::UserName;
use tidelog_types::mutant::{self, Mutant};

use super::rule::{Operation, PatternType, Permission, Resource, ResourceType, Rule};

/// The set of rules. A clone shares the index of every user until that user's rules change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Rules {
    all: BTreeSet<Arc<Rule>>,
    by_user: BTreeMap<UserName, Arc<ByType>>,
    for_every_user: Arc<ByType>,
}

type ByType = BTreeMap<ResourceType, ByName>;

/// One user's rules for one resource type. Names are bytes, so that a prefix may end anywhere.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ByName {
    any: ByHost,
    literal: BTreeMap<Arc<[u8]>, ByHost>,
    prefixed: BTreeMap<Arc<[u8]>, ByHost>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ByHost {
    any: Operations,
    exact: BTreeMap<IpAddr, Operations>,
}

/// The operations that some rules name, one bit for each code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Operations {
    allowed: u16,
    denied: u16,
}

const fn bit(operation: Operation) -> u16 {
    1 << operation as u16
}

impl Operations {
    fn set(&mut self, rule: &Rule, present: bool) {
        let bits = match rule.permission {
            Permission::Allow => &mut self.allowed,
            Permission::Deny => &mut self.denied,
        };
        if present {
            *bits |= bit(rule.operation);
        } else {
            *bits &= !bit(rule.operation);
        }
    }

    /// As in Kafka, only an allow implies other operations. A deny does not.
    fn has_allow(self, operation: Operation) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let implied_by = match operation {
            Describe => bit(Read) | bit(Write) | bit(Delete) | bit(Alter),
            DescribeConfigs => bit(AlterConfigs),
            _ => 0,
        };
        self.allowed & (bit(All) | bit(operation) | implied_by) != 0
    }

    fn has_deny(self, operation: Operation) -> bool {
        self.denied & (bit(Operation::All) | bit(operation)) != 0 && !mutant::is_on(Mutant::IgnoreDeny)
    }

    fn allow(self, operation: Operation) -> bool {
        self.has_allow(operation) && !self.has_deny(operation)
    }
}

impl BitOr for Operations {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self {
            allowed: self.allowed | other.allowed,
            denied: self.denied | other.denied,
        }
    }
}

impl ByHost {
    fn at(&self, address: Option<IpAddr>) -> Operations {
        let exact = address.and_then(|address| self.exact.get(&address.to_canonical()));
        self.any | exact.copied().unwrap_or_default()
    }

    fn set(&mut self, rule: &Rule, present: bool) {
        match rule.host {
            None => self.any.set(rule, present),
            Some(host) => update(&mut self.exact, host, |operations| operations.set(rule, present)),
        }
    }
}

impl ByName {
    fn set(&mut self, rule: &Rule, present: bool) {
        let names = match rule.pattern_type {
            PatternType::Literal if &*rule.name == Rule::ANY_NAME => return self.any.set(rule, present),
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => &mut self.prefixed,
        };
        update(names, Arc::clone(&rule.name).into(), |hosts| {
            hosts.set(rule, present)
        });
    }

    /// Combines the rules that match exactly this name.
    fn for_name(&self, name: &[u8], address: Option<IpAddr>) -> Operations {
        let literal = self.literal.get(name).map(|hosts| hosts.at(address));
        self.for_prefix(name, address) | literal.unwrap_or_default()
    }

    /// Combines the rules that match every name with this prefix.
    fn for_prefix(&self, prefix: &[u8], address: Option<IpAddr>) -> Operations {
        let mut found = self.any.at(address);
        if mutant::is_on(Mutant::PrefixAnywhere) {
            let occurs = |key: &[u8]| prefix.windows(key.len()).any(|window| window == key);
            let matching = self.prefixed.iter().filter(|(key, _)| occurs(key));
            return matching.fold(found, |found, (_, hosts)| found | hosts.at(address));
        }
        // Every key that is a prefix of `rest` is also a prefix of the greatest key up to `rest`.
        // So each step may shorten `rest` to the part that it shares with that key.
        let mut rest = prefix;
        while !rest.is_empty() {
            let mut up_to_rest = self.prefixed.range::<[u8], _>((Unbounded, Included(rest)));
            let Some((key, hosts)) = up_to_rest.next_back() else {
                break;
            };
            let shared = key.iter().zip(rest).take_while(|(a, b)| a == b).count();
            if shared == key.len() {
                found = found | hosts.at(address);
                rest = &rest[..shared.saturating_sub(1)];
            } else {
                rest = &rest[..shared];
            }
        }
        found
    }

    /// Iterates over the literal and prefixed rules whose own name starts with `prefix`.
    fn below<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a ByHost> {
        [&self.literal, &self.prefixed]
            .into_iter()
            .flat_map(move |names| {
                let from_prefix = names.range::<[u8], _>((Included(prefix), Unbounded));
                let below = from_prefix.take_while(move |(name, _)| name.starts_with(prefix));
                below.map(|(_, hosts)| hosts)
            })
    }
}

/// Changes the value at `key`. Empty values are not kept, so equal rules give equal indexes.
fn update<K: Ord, V: Default + PartialEq>(map: &mut BTreeMap<K, V>, key: K, change: impl FnOnce(&mut V)) {
    let mut value = map.remove(&key).unwrap_or_default();
    change(&mut value);
    if value != V::default() {
        map.insert(key, value);
    }
}

impl Rules {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn contains(&self, rule: &Rule) -> bool {
        self.all.contains(rule)
    }

    /// Iterates over the rules in order, starting after `after`.
    pub(super) fn after<'a>(&'a self, after: Option<&Rule>) -> impl Iterator<Item = &'a Rule> + use<'a> {
        let from = after.map_or(Unbounded, Excluded);
        self.all.range::<Rule, _>((from, Unbounded)).map(|rule| &**rule)
    }

    /// Adds or removes a rule.
    pub(super) fn set(&mut self, rule: &Rule, present: bool) {
        if present {
            self.all.insert(Arc::new(rule.clone()));
        } else {
            self.all.remove(rule);
        }
        let change = |types: &mut Arc<ByType>| {
            update(Arc::make_mut(types), rule.resource_type, |names| {
                names.set(rule, present)
            });
        };
        match &rule.user {
            Some(user) => update(&mut self.by_user, user.clone(), change),
            None => change(&mut self.for_every_user),
        }
    }

    /// Returns the user's own rules for a resource type, and the rules for every user.
    fn of(&self, user: &UserName, kind: ResourceType) -> impl Iterator<Item = &ByName> + Clone {
        let own = self.by_user.get(user).and_then(|types| types.get(&kind));
        own.into_iter().chain(self.for_every_user.get(&kind))
    }

    pub(super) fn allow(
        &self,
        user: &UserName,
        address: Option<IpAddr>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let rules = self.of(user, resource.resource_type());
        combine(rules.map(|names| names.for_name(resource.name().as_bytes(), address))).allow(operation)
    }

    pub(super) fn allow_any_topic(
        &self,
        user: &UserName,
        address: Option<IpAddr>,
        operation: Operation,
    ) -> bool {
        let rules = self.of(user, ResourceType::Topic);
        let allowed_by =
            |find: fn(&ByName, &[u8], Option<IpAddr>) -> Operations, name: &[u8], hosts: &ByHost| {
                hosts.at(address).has_allow(operation)
                    && !combine(rules.clone().map(|names| find(names, name, address))).has_deny(operation)
            };
        rules.clone().any(|names| {
            let (mut literal, mut prefixed) = (names.literal.iter(), names.prefixed.iter());
            allowed_by(ByName::for_prefix, b"", &names.any)
                || prefixed.any(|(name, hosts)| allowed_by(ByName::for_prefix, name, hosts))
                || literal.any(|(name, hosts)| allowed_by(ByName::for_name, name, hosts))
        })
    }

    pub(super) fn allow_topic_prefix(
        &self,
        user: &UserName,
        address: Option<IpAddr>,
        operation: Operation,
        prefix: &str,
    ) -> bool {
        let (rules, prefix) = (self.of(user, ResourceType::Topic), prefix.as_bytes());
        let mut below = rules.clone().flat_map(|names| names.below(prefix));
        combine(rules.map(|names| names.for_prefix(prefix, address))).allow(operation)
            && !below.any(|hosts| hosts.at(address).has_deny(operation))
    }
}

fn combine(operations: impl Iterator<Item = Operations>) -> Operations {
    operations.fold(Operations::default(), BitOr::bitor)
}
