//! The security metadata after one log index.

use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{AccessKeyId, UserName};

use super::credentials::{AccessKey, Digest, Token, User};
use super::entry::{Entry, Key, Quota};
use super::rule::{Grantee, Operation, PatternType, Resource, ResourceType, Rule};
use super::rules::Rules;
use crate::maps::{OrdMap, OrdSet, Relation, set_member};

/// Users, credentials, rules, quotas and revoked certificates. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SecurityImage {
    users: OrdMap<UserName, Arc<User>>,
    tokens: OrdMap<Digest, Arc<Token>>,
    tokens_by_user: Relation<UserName, Digest>,
    access_keys: OrdMap<AccessKeyId, Arc<AccessKey>>,
    access_keys_by_user: Relation<UserName, AccessKeyId>,
    rules: Arc<Rules>,
    quotas: OrdMap<Option<UserName>, Quota>,
    revocations: OrdMap<Digest, i64>,
    former_users: OrdMap<UserName, i64>,
    /// The entries that expire, by their ends in milliseconds since 1970.
    expiries: OrdSet<(i64, Key)>,
}

impl SecurityImage {
    pub(crate) fn has_topic_denies(&self) -> bool {
        !self.rules.topic_denies.is_empty()
    }

    /// Iterates over the rules that keep a user from reading this topic or exchange.
    pub(crate) fn read_denies<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Rule> {
        let denies = self.rules.topic_denies.iter().map(|rule| &**rule);
        denies.filter(move |rule| {
            let covers = match rule.pattern_type {
                PatternType::Prefixed => name.starts_with(&*rule.name),
                PatternType::Literal => [name, Rule::ANY_NAME].contains(&&*rule.name),
            };
            covers && matches!(rule.operation, Operation::Read | Operation::All)
        })
    }

    /// Returns the user with this name.
    pub fn user(&self, name: &UserName) -> Option<&User> {
        self.users.get(name).map(|user| &**user)
    }

    /// True if at least one user exists.
    pub fn has_users(&self) -> bool {
        !self.users.is_empty()
    }

    /// Returns the token with this digest. The caller must check that it has not expired.
    pub fn token(&self, digest: &Digest) -> Option<&Token> {
        self.tokens.get(digest).map(|token| &**token)
    }

    /// Returns the access key with this id. The caller must check that it has not expired.
    pub fn access_key(&self, id: AccessKeyId) -> Option<&Arc<AccessKey>> {
        self.access_keys.get(&id)
    }

    /// True if the certificate with this digest is revoked.
    pub fn is_revoked(&self, digest: &Digest) -> bool {
        self.revocations.contains_key(digest)
    }

    /// Returns the time at which a user of this name was last deleted.
    pub fn deleted_ms(&self, name: &UserName) -> Option<i64> {
        self.former_users.get(name).copied()
    }

    /// Returns the deleted name to forget first: the oldest that no user has now.
    pub(crate) fn oldest_former_user(&self) -> Option<Key> {
        let unused = (self.former_users.iter()).filter(|(name, _)| !self.users.contains_key(*name));
        let (name, _) = unused.min_by_key(|(_, deleted_ms)| **deleted_ms)?;
        Some(Key::FormerUser(name.clone()))
    }

    /// Returns the quota that applies to a user. A rate that the user lacks comes from the default.
    pub fn quota(&self, user: &UserName) -> Quota {
        if self.quotas.is_empty() {
            return Quota::default();
        }
        let (own, default) = (self.own_quota(Some(user)), self.own_quota(None));
        Quota {
            produce_bytes_per_second: own.produce_bytes_per_second.or(default.produce_bytes_per_second),
            fetch_bytes_per_second: own.fetch_bytes_per_second.or(default.fetch_bytes_per_second),
            stored_bytes: own.stored_bytes.or(default.stored_bytes),
        }
    }

    /// Returns the rates that are set for this user, or with `None` for the default.
    pub fn own_quota(&self, user: Option<&UserName>) -> Quota {
        self.quotas.get(&user.cloned()).copied().unwrap_or_default()
    }

    /// True if a rule allows the operation and no rule denies it (SEC2).
    ///
    /// An allowed read, write, delete or alter includes describe, and alter-configs includes
    /// describe-configs. Without an address, only rules for every host apply. This considers rules
    /// alone: the caller handles super users, and users that do not exist.
    pub fn allows<'a>(
        &self,
        user: impl Into<Grantee<'a>>,
        address: Option<IpAddr>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.rules.allow(user.into(), address, operation, resource)
    }

    /// True if a rule denies the operation, whatever other rules allow.
    pub fn denies<'a>(
        &self,
        user: impl Into<Grantee<'a>>,
        address: Option<IpAddr>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.rules.deny(user.into(), address, operation, resource)
    }

    /// True if some rule allows the operation on topics, and no single deny covers all of them.
    /// This is Kafka's `authorizeByResourceType`. It may visit each of the user's rules.
    pub fn allows_any_topic<'a>(
        &self,
        user: impl Into<Grantee<'a>>,
        address: Option<IpAddr>,
        operation: Operation,
    ) -> bool {
        self.rules.allow_any_topic(user.into(), address, operation)
    }

    /// True if the operation is allowed on every topic name that starts with `prefix`: one rule
    /// allows it for all of them, and no rule denies it for any. It may visit each of the user's
    /// rules.
    pub fn allows_topic_prefix<'a>(
        &self,
        user: impl Into<Grantee<'a>>,
        address: Option<IpAddr>,
        operation: Operation,
        prefix: &str,
    ) -> bool {
        self.rules
            .allow_prefix(user.into(), address, operation, (ResourceType::Topic, prefix))
    }

    /// Like [`Self::allows_topic_prefix`], for groups.
    pub fn allows_group_prefix(
        &self,
        user: Grantee<'_>,
        address: Option<IpAddr>,
        operation: Operation,
        prefix: &str,
    ) -> bool {
        self.rules
            .allow_prefix(user, address, operation, (ResourceType::Group, prefix))
    }

    /// Iterates over the users by name, starting after `after`.
    pub fn users<'a>(
        &'a self,
        after: Option<&UserName>,
    ) -> impl Iterator<Item = (&'a UserName, &'a User)> + use<'a> {
        entries_after(&self.users, after).map(|(name, user)| (name, &**user))
    }

    /// Iterates over the tokens by digest, starting after `after`. Some may have expired.
    pub fn tokens<'a>(
        &'a self,
        after: Option<&Digest>,
    ) -> impl Iterator<Item = (&'a Digest, &'a Token)> + use<'a> {
        entries_after(&self.tokens, after).map(|(digest, token)| (digest, &**token))
    }

    /// Iterates over the digests of one user's tokens.
    pub fn tokens_of(&self, user: &UserName) -> impl Iterator<Item = &Digest> {
        self.tokens_by_user.of(user.clone())
    }

    pub(crate) fn access_keys_of(&self, user: &UserName) -> impl Iterator<Item = &AccessKeyId> {
        self.access_keys_by_user.of(user.clone())
    }

    /// Returns the tokens, access keys and revocations that have ended before `now_ms`.
    pub(crate) fn expired(&self, now_ms: i64) -> Vec<Key> {
        let over = self.expiries.iter().take_while(|(end_ms, _)| *end_ms < now_ms);
        over.map(|(_, key)| key.clone()).collect()
    }

    /// Iterates over the access keys by id, starting after `after`, without their secrets. Some may
    /// have expired.
    pub fn access_keys(&self, after: Option<AccessKeyId>) -> impl Iterator<Item = (AccessKeyId, &Token)> {
        entries_after(&self.access_keys, after.as_ref()).map(|(id, key)| (*id, &key.terms))
    }

    /// Iterates over the rules in their order, starting after `after`.
    pub fn rules<'a>(&'a self, after: Option<&Rule>) -> impl Iterator<Item = &'a Rule> + use<'a> {
        self.rules.after(after)
    }

    /// True if exactly this rule exists.
    pub fn has_rule(&self, rule: &Rule) -> bool {
        self.rules.contains(rule)
    }

    /// True if a rule names this user or team.
    pub fn has_rules_of(&self, user: &UserName) -> bool {
        self.rules.names(user)
    }

    /// Iterates over the rules that name this user.
    pub fn rules_of<'a>(&'a self, user: &'a UserName) -> impl Iterator<Item = &'a Rule> {
        let from_first = self.rules(Some(&Rule::before_all_of(user)));
        from_first.take_while(move |rule| rule.user.as_ref() == Some(user))
    }

    /// Iterates over the quotas, the default first and then by user.
    pub fn quotas(&self) -> impl Iterator<Item = (Option<&UserName>, Quota)> {
        self.quotas.iter().map(|(user, quota)| (user.as_ref(), *quota))
    }

    /// Iterates over the revoked certificates and their ends, starting after `after`.
    pub fn revocations<'a>(
        &'a self,
        after: Option<&Digest>,
    ) -> impl Iterator<Item = (&'a Digest, i64)> + use<'a> {
        entries_after(&self.revocations, after).map(|(digest, expires_ms)| (digest, *expires_ms))
    }

    /// Returns the entry with this key.
    pub fn get(&self, key: &Key) -> Option<Entry> {
        Some(match key {
            Key::User(name) => Entry::User(name.clone(), Arc::clone(self.users.get(name)?)),
            Key::Token(digest) => Entry::Token(*digest, Arc::clone(self.tokens.get(digest)?)),
            Key::AccessKey(id) => Entry::AccessKey(*id, Arc::clone(self.access_keys.get(id)?)),
            Key::Rule(rule) => self.rules.contains(rule).then(|| Entry::Rule(rule.clone()))?,
            Key::Quota(user) => Entry::Quota(user.clone(), *self.quotas.get(user)?),
            Key::Revocation(digest) => Entry::Revocation(*digest, *self.revocations.get(digest)?),
            Key::FormerUser(name) => Entry::FormerUser(name.clone(), self.deleted_ms(name)?),
        })
    }

    /// Returns the number of entries of the key's kind.
    pub(crate) fn count_like(&self, key: &Key) -> usize {
        match key {
            Key::User(_) => self.users.len(),
            Key::Token(_) => self.tokens.len(),
            Key::AccessKey(_) => self.access_keys.len(),
            Key::Rule(_) => self.rules.len(),
            Key::Quota(_) => self.quotas.len(),
            Key::Revocation(_) => self.revocations.len(),
            Key::FormerUser(_) => self.former_users.len(),
        }
    }

    /// Returns all entries, which together rebuild this image.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry> {
        let (users, tokens) = (self.users.iter(), self.tokens.iter());
        let access_keys = self.access_keys.iter();
        let rules = self.rules(None);
        let rules = rules.filter(|_| !mutant::is_on(Mutant::SnapshotForgetsRules));
        users
            .map(|(name, user)| Entry::User(name.clone(), Arc::clone(user)))
            .chain(tokens.map(|(digest, token)| Entry::Token(*digest, Arc::clone(token))))
            .chain(access_keys.map(|(id, key)| Entry::AccessKey(*id, Arc::clone(key))))
            .chain(rules.cloned().map(Entry::Rule))
            .chain(
                self.quotas()
                    .map(|(user, quota)| Entry::Quota(user.cloned(), quota)),
            )
            .chain(
                self.revocations(None)
                    .map(|(digest, end)| Entry::Revocation(*digest, end)),
            )
            .chain((self.former_users.iter()).map(|(name, at_ms)| Entry::FormerUser(name.clone(), *at_ms)))
    }

    /// Adds an entry, or replaces the entry with its key.
    pub(crate) fn set(&mut self, entry: &Entry) {
        if let Some(old) = self.get(&entry.key()) {
            self.file(&old, false);
        }
        self.file(entry, true);
        match entry {
            Entry::User(name, user) => {
                self.users.insert(name.clone(), Arc::clone(user));
            }
            Entry::Token(digest, token) => {
                self.tokens.insert(*digest, Arc::clone(token));
            }
            Entry::AccessKey(id, key) => {
                self.access_keys.insert(*id, Arc::clone(key));
            }
            Entry::Rule(rule) => Arc::make_mut(&mut self.rules).set(rule, true),
            Entry::Quota(user, quota) => {
                self.quotas.insert(user.clone(), *quota);
            }
            Entry::Revocation(digest, expires_ms) => {
                self.revocations.insert(*digest, *expires_ms);
            }
            Entry::FormerUser(name, deleted_ms) => {
                self.former_users.insert(name.clone(), *deleted_ms);
            }
        }
    }

    /// Adds an entry to the indexes, or removes it from them.
    fn file(&mut self, entry: &Entry, is_present: bool) {
        let end_ms = match entry {
            Entry::Token(digest, token) => {
                self.tokens_by_user.set(token.user.clone(), *digest, is_present);
                token.expires_ms
            }
            Entry::AccessKey(id, key) => {
                self.access_keys_by_user
                    .set(key.terms.user.clone(), *id, is_present);
                key.terms.expires_ms
            }
            Entry::Revocation(_, end_ms) => *end_ms,
            Entry::User(..) | Entry::Rule(_) | Entry::Quota(..) | Entry::FormerUser(..) => return,
        };
        set_member(&mut self.expiries, (end_ms, entry.key()), is_present);
    }

    /// Removes the entry with this key, if there is one.
    pub(crate) fn remove(&mut self, key: &Key) {
        if let Some(old) = self.get(key) {
            self.file(&old, false);
        }
        match key {
            Key::User(name) => {
                self.users.remove(name);
            }
            Key::Token(digest) => {
                self.tokens.remove(digest);
            }
            Key::AccessKey(id) => {
                self.access_keys.remove(id);
            }
            Key::Rule(rule) => Arc::make_mut(&mut self.rules).set(rule, false),
            Key::Quota(user) => {
                self.quotas.remove(user);
            }
            Key::Revocation(digest) => {
                self.revocations.remove(digest);
            }
            Key::FormerUser(name) => {
                self.former_users.remove(name);
            }
        }
    }
}

fn entries_after<'a, K: Ord, V>(
    map: &'a OrdMap<K, V>,
    after: Option<&K>,
) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V> {
    map.range::<_, K>((after.map_or(Unbounded, Excluded), Unbounded))
}
