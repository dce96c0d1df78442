//! All access rules, with an index that keeps a verdict cheap however many rules there are.
//!
//! The index leads from the user to the resource type, the name and the address. There it holds the
//! allowed and the denied operations as two bit sets.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::net::IpAddr;
use std::ops::BitOr;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, LazyLock};

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{AclHost, UserName};

use super::rule::{Grantee, Operation, PatternType, Permission, Resource, ResourceType, Rule};
use crate::maps::{OrdMap, OrdSet, set_member};

/// The set of rules. A clone shares the index of every user until that user's rules change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Rules {
    all: OrdSet<Arc<Rule>>,
    by_user: OrdMap<UserName, Arc<ByType>>,
    for_every_user: Arc<ByType>,
    pub(super) topic_denies: OrdSet<Arc<Rule>>,
}

/// Indexed by the position in [`ResourceType::VARIANTS`].
type ByType = [ByName; ResourceType::VARIANTS.len()];

/// The rules of a user that may do all that no other rule denies.
static ALLOW_ALL: LazyLock<Arc<ByType>> = LazyLock::new(|| {
    let mut types = ByType::default();
    for names in &mut types {
        names.any.any.allowed = bit(Operation::All);
    }
    Arc::new(types)
});

/// No result depends on the order of a table.
type Table<K, V> = HashMap<K, V, BuildHasherDefault<WordHasher>>;

/// A fast hasher without randomness. That is safe, because only administrators choose the keys.
#[derive(Default)]
struct WordHasher(u64);

impl Hasher for WordHasher {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        let rest = rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
        for word in words.iter().copied().map(u64::from_le_bytes).chain([rest]) {
            let product = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15;
            self.0 = product as u64 ^ (product >> 64) as u64;
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

const fn position(kind: ResourceType) -> usize {
    kind as usize - ResourceType::Topic as usize
}

/// One user's rules for one resource type. Names are bytes, so that a prefix may end anywhere.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ByName {
    any: ByHost,
    literal: Table<Arc<[u8]>, ByHost>,
    prefixed: Table<Arc<[u8]>, ByHost>,
    /// The number of keys in `prefixed` of each length.
    prefix_lengths: BTreeMap<usize, usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ByHost {
    any: Operations,
    exact: Table<IpAddr, Operations>,
    /// By the length of the prefix, then by the prefix.
    networks: Table<u8, Table<IpAddr, BySpelling>>,
}

/// The rules for one network, by the address that they were written with.
type BySpelling = Table<IpAddr, Operations>;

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
        let Some(address) = address.map(|address| address.to_canonical()) else {
            return self.any;
        };
        let networks = self.networks.iter();
        let networks = networks.filter_map(|(length, all)| all.get(&AclHost::prefix_of(address, *length)));
        let matching = networks.flat_map(Table::values).chain(self.exact.get(&address));
        self.any | combine(matching.copied())
    }

    fn set(&mut self, rule: &Rule, present: bool) {
        let Some(host) = rule.host else {
            return self.any.set(rule, present);
        };
        let change = |table: &mut Table<IpAddr, Operations>| {
            update(table, host.address(), |operations| operations.set(rule, present));
        };
        match host.prefix_length() {
            None => change(&mut self.exact),
            Some(length) => update(&mut self.networks, length, |all| {
                update(all, AclHost::prefix_of(host.address(), length), change);
            }),
        }
    }
}

impl ByName {
    fn set(&mut self, rule: &Rule, present: bool) {
        let (name, change) = (Arc::clone(&rule.name).into(), |hosts: &mut ByHost| {
            hosts.set(rule, present);
        });
        match rule.pattern_type {
            PatternType::Literal if &*rule.name == Rule::ANY_NAME => change(&mut self.any),
            PatternType::Literal => update(&mut self.literal, name, change),
            PatternType::Prefixed => {
                let before = self.prefixed.len();
                update(&mut self.prefixed, name, change);
                let count = self.prefix_lengths.entry(rule.name.len()).or_default();
                *count = *count + self.prefixed.len() - before;
                self.prefix_lengths.retain(|_, count| *count > 0);
            }
        }
    }

    /// Combines the rules that match exactly this name.
    fn for_name(&self, name: &[u8], address: Option<IpAddr>) -> Operations {
        let literal = self.literal.get(name).map(|hosts| hosts.at(address));
        self.for_prefix(name, address) | literal.unwrap_or_default()
    }

    /// Combines the rules that match every name with this prefix.
    fn for_prefix(&self, prefix: &[u8], address: Option<IpAddr>) -> Operations {
        let found = self.any.at(address);
        if mutant::is_on(Mutant::PrefixAnywhere) {
            let occurs = |key: &[u8]| prefix.windows(key.len()).any(|window| window == key);
            let matching = self.prefixed.iter().filter(|(key, _)| occurs(key));
            return found | combine(matching.map(|(_, hosts)| hosts.at(address)));
        }
        let starts = self
            .prefix_lengths
            .keys()
            .map_while(|length| prefix.get(..*length));
        let matching = starts.filter_map(|start| self.prefixed.get(start));
        found | combine(matching.map(|hosts| hosts.at(address)))
    }

    /// True if a literal or prefixed rule whose own name starts with `prefix` denies the operation.
    fn denies_below(&self, prefix: &[u8], address: Option<IpAddr>, operation: Operation) -> bool {
        let mut rules = self.literal.iter().chain(&self.prefixed);
        rules.any(|(name, hosts)| hosts.at(address).has_deny(operation) && name.starts_with(prefix))
    }
}

/// Changes the value at `key`. Empty values are not kept, so equal rules give equal indexes.
fn update<K: Hash + Eq, V: Default + PartialEq>(map: &mut Table<K, V>, key: K, change: impl FnOnce(&mut V)) {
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
        self.all.range::<_, Rule>((from, Unbounded)).map(|rule| &**rule)
    }

    /// Adds or removes a rule.
    pub(super) fn set(&mut self, rule: &Rule, present: bool) {
        if rule.permission == Permission::Deny && rule.resource_type == ResourceType::Topic {
            set_member(&mut self.topic_denies, Arc::new(rule.clone()), present);
        }
        if present {
            self.all.insert(Arc::new(rule.clone()));
        } else {
            self.all.remove(rule);
        }
        let change = |types: &mut Arc<ByType>| {
            Arc::make_mut(types)[position(rule.resource_type)].set(rule, present);
        };
        match &rule.user {
            Some(user) => {
                let mut types = self.by_user.remove(user).unwrap_or_default();
                change(&mut types);
                if *types != ByType::default() {
                    self.by_user.insert(user.clone(), types);
                }
            }
            None => change(&mut self.for_every_user),
        }
    }

    pub(super) fn names(&self, user: &UserName) -> bool {
        self.by_user.contains_key(user)
    }

    /// Returns the rules for a resource type: the user's own, its teams', and those for every user.
    fn of<'a>(&'a self, user: Grantee<'a>, kind: ResourceType) -> impl Iterator<Item = &'a ByName> + Clone {
        let own = user.names().filter_map(|name| self.by_user.get(name));
        own.chain([&self.for_every_user])
            .chain(user.has_all.then(|| &*ALLOW_ALL))
            .map(move |types| &types[position(kind)])
    }

    pub(super) fn allow(
        &self,
        user: Grantee<'_>,
        address: Option<IpAddr>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.on(user, address, resource).allow(operation)
    }

    pub(super) fn deny(
        &self,
        user: Grantee<'_>,
        address: Option<IpAddr>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.on(user, address, resource).has_deny(operation)
    }

    fn on(&self, user: Grantee<'_>, address: Option<IpAddr>, resource: Resource<'_>) -> Operations {
        let rules = self.of(user, resource.resource_type());
        combine(rules.map(|names| names.for_name(resource.name().as_bytes(), address)))
    }

    pub(super) fn allow_any_topic(
        &self,
        user: Grantee<'_>,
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

    pub(super) fn allow_prefix(
        &self,
        user: Grantee<'_>,
        address: Option<IpAddr>,
        operation: Operation,
        (kind, prefix): (ResourceType, &str),
    ) -> bool {
        let (rules, prefix) = (self.of(user, kind), prefix.as_bytes());
        let covering = combine(rules.clone().map(|names| names.for_prefix(prefix, address)));
        covering.allow(operation)
            && !rules
                .into_iter()
                .any(|names| names.denies_below(prefix, address, operation))
    }
}

fn combine(operations: impl Iterator<Item = Operations>) -> Operations {
    operations.fold(Operations::default(), BitOr::bitor)
}
