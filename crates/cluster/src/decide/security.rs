//! Decides changes to users, credentials, rules, quotas and revoked certificates.

use std::sync::Arc;

use tidelog_types::{ErrorCode, Refusal, UserName};

use super::Decision;
use crate::change::Change;
use crate::command::AlterSecurity;
use crate::image::ClusterImage;
use crate::outcome::CommandOutput;
use crate::security::{
    Edit, Entry, Key, MAX_EDITS, MAX_ENTRIES, MAX_RULES, Permission, Quota, Rule, SecurityImage, User,
    not_local,
};
use crate::subscription::is_denied;

/// Number of deleted names that are remembered. It exceeds that of users, which may all have one.
const MAX_FORMER_USERS: usize = 2 * MAX_ENTRIES;

/// Applies the edits in order. If one is refused, none takes effect.
pub(super) fn alter(image: &ClusterImage, alter: &AlterSecurity) -> Decision {
    if alter.edits.len() > MAX_EDITS {
        let count = alter.edits.len();
        let text = format!("too many changes in one request ({count})");
        return Err(
            Refusal::new(ErrorCode::InvalidRequest, text).with_advice(format!("send at most {MAX_EDITS}"))
        );
    }
    let mut draft = Draft {
        security: (*image.security).clone(),
        changes: Vec::new(),
    };
    draft.remove_all(image.security.expired(alter.now_ms));
    for edit in &alter.edits {
        edit.validate()?;
        let kept = denies_in_use(image, &draft.security, edit);
        if let Edit::DeleteUser(name) = edit
            && image.feature_level >= crate::level::SEVENTH
        {
            draft.remember_deletion(name, alter.now_ms.max(alter.own_ms))?;
        }
        draft.apply(edit)?;
        for rule in kept {
            draft.set(Entry::Rule(rule))?;
        }
    }
    Ok((draft.changes, CommandOutput::SecurityAltered))
}

/// Below level 7 a deleted user keeps the denies that concern its bindings, as 1.1.0 decides.
fn denies_in_use(image: &ClusterImage, security: &SecurityImage, edit: &Edit) -> Vec<Rule> {
    let (Edit::DeleteUser(user), true) = (edit, image.feature_level < crate::level::SEVENTH) else {
        return Vec::new();
    };
    let mut denies: Vec<_> = security
        .rules_of(user)
        .filter(|rule| rule.permission == Permission::Deny)
        .cloned()
        .collect();
    let mut own = image
        .routing
        .bindings()
        .filter(|(_, stamp)| stamp.creator.as_ref() == Some(user));
    if !denies.is_empty() && !own.any(|(binding, _)| is_denied(image, binding)) {
        denies.clear();
    }
    denies
}

/// The state after the edits so far, and the changes that lead to it.
struct Draft {
    security: SecurityImage,
    changes: Vec<Change>,
}

impl Draft {
    fn apply(&mut self, edit: &Edit) -> Result<(), Refusal> {
        match edit {
            Edit::CreateUser(name, user) => {
                // Salts are random, so equal verifiers mean that this proposal was applied before.
                if self.security.user(name).is_some_and(|known| known != user) {
                    return Err(user_exists(name));
                }
                self.set_user(name, user.clone())?;
            }
            Edit::SetPassword(name, user) => {
                self.set_password(name, user)?;
            }
            Edit::ReplaceImported(name, user) => {
                let old = self.security.user(name).and_then(User::imported);
                if old.is_some_and(|old| user.salts().any(|salt| salt == old.verifier.salt)) {
                    self.set_password(name, user)?;
                }
            }
            Edit::SetRootVhost(name, vhost) => {
                let user = self.security.user(name).ok_or_else(|| no_such_user(name))?;
                self.set_user(name, user.clone().with_root_vhost(vhost))?;
            }
            Edit::SetVerifier(name, mechanism, verifier) => {
                let user = self.security.user(name).cloned().unwrap_or_default();
                self.set_user(name, user.with(*mechanism, Some(verifier.clone())))?;
            }
            Edit::RemoveVerifier(name, mechanism) => {
                if let Some(user) = self.security.user(name).cloned() {
                    self.set_user(name, user.with(*mechanism, None))?;
                }
            }
            Edit::DeleteUser(name) => {
                let mut keys = vec![Key::User(name.clone()), Key::Quota(Some(name.clone()))];
                keys.extend(self.security.tokens_of(name).copied().map(Key::Token));
                keys.extend(self.security.access_keys_of(name).copied().map(Key::AccessKey));
                keys.extend(self.security.rules_of(name).cloned().map(Key::Rule));
                self.remove_all(keys);
            }
            Edit::AddToken(digest, token) => {
                let owner = &token.user;
                self.security.user(owner).ok_or_else(|| no_such_user(owner))?;
                self.set(Entry::Token(*digest, Arc::new(token.clone())))?;
            }
            Edit::RevokeToken(digest) => self.remove(Key::Token(*digest)),
            Edit::AddAccessKey(id, key) => {
                let owner = &key.terms.user;
                self.security.user(owner).ok_or_else(|| no_such_user(owner))?;
                self.set(Entry::AccessKey(*id, Arc::new(key.clone())))?;
            }
            Edit::RevokeAccessKey(id) => self.remove(Key::AccessKey(*id)),
            Edit::AddRule(rule) => self.set(Entry::Rule(rule.clone()))?,
            Edit::RemoveRule(rule) => self.remove(Key::Rule(rule.clone())),
            Edit::SetRate(user, rate, bytes_per_second) => {
                let quota = self.security.own_quota(user.as_ref());
                match quota.with(*rate, *bytes_per_second) {
                    quota if quota == Quota::default() => self.remove(Key::Quota(user.clone())),
                    quota => self.set(Entry::Quota(user.clone(), quota))?,
                }
            }
            Edit::RevokeCertificate(digest, expires_ms) => {
                // An earlier end would lift the revocation sooner, so the later end stays.
                let known_ms = match self.security.get(&Key::Revocation(*digest)) {
                    Some(Entry::Revocation(_, known_ms)) => known_ms,
                    _ => *expires_ms,
                };
                self.set(Entry::Revocation(*digest, known_ms.max(*expires_ms)))?;
            }
        }
        Ok(())
    }

    fn remember_deletion(&mut self, name: &UserName, now_ms: i64) -> Result<(), Refusal> {
        if self.security.user(name).is_none() {
            return Ok(());
        }
        let entry = Entry::FormerUser(
            name.clone(),
            now_ms.max(self.security.deleted_ms(name).unwrap_or(0)),
        );
        if self.security.count_like(&entry.key()) >= MAX_FORMER_USERS {
            self.remove_all(self.security.oldest_former_user().into_iter().collect());
        }
        self.set(entry)
    }

    fn set_password(&mut self, name: &UserName, new: &User) -> Result<(), Refusal> {
        let known = self.security.user(name).ok_or_else(|| no_such_user(name))?;
        let user = new
            .clone()
            .with_root_vhost(known.root_vhost().unwrap_or_default());
        self.set_user(name, user)
    }

    fn set_user(&mut self, name: &UserName, user: User) -> Result<(), Refusal> {
        self.set(Entry::User(name.clone(), Arc::new(user)))
    }

    fn set(&mut self, entry: Entry) -> Result<(), Refusal> {
        let key = entry.key();
        match self.security.get(&key) {
            Some(known) if known == entry => return Ok(()),
            Some(_) => {}
            None => self.check_room(&key)?,
        }
        self.security.set(&entry);
        self.changes.push(Change::SecuritySet(entry));
        Ok(())
    }

    fn check_room(&self, key: &Key) -> Result<(), Refusal> {
        let (limit, kind, advice) = match key {
            Key::User(_) => (MAX_ENTRIES, "users", "delete unused users"),
            Key::Token(_) => (MAX_ENTRIES, "tokens", "revoke unused tokens"),
            Key::AccessKey(_) => (MAX_ENTRIES, "access keys", "revoke unused access keys"),
            Key::Rule(_) => (
                MAX_RULES,
                "rules",
                "remove unused ACL rules, or replace several with one prefixed rule",
            ),
            Key::Quota(_) => (
                MAX_ENTRIES,
                "quotas",
                "remove unused quotas, or set a default quota",
            ),
            Key::FormerUser(_) => return Ok(()),
            Key::Revocation(_) => (
                MAX_ENTRIES,
                "revoked certificates",
                "to block a certificate, delete its user or replace the CA",
            ),
        };
        if self.security.count_like(key) < limit {
            return Ok(());
        }
        let text = format!("the cluster has reached its limit of {limit} {kind}");
        Err(Refusal::new(ErrorCode::PolicyViolation, text).with_advice(advice))
    }

    fn remove(&mut self, key: Key) {
        if self.security.get(&key).is_some() {
            self.security.remove(&key);
            self.changes.push(Change::SecurityRemoved(key));
        }
    }

    fn remove_all(&mut self, keys: Vec<Key>) {
        for key in keys {
            self.remove(key);
        }
    }
}

/// Returns the refusal to create a user whose name is taken.
pub fn user_exists(name: &UserName) -> Refusal {
    let text = format!("user {name} already exists");
    Refusal::new(ErrorCode::DuplicateResource, text)
        .with_advice("choose another name, or change the user's password")
}

/// Returns the refusal for a user that does not exist.
pub fn no_such_user(name: &UserName) -> Refusal {
    if !name.is_local() {
        return not_local(name);
    }
    let text = format!("user {name} does not exist");
    Refusal::new(ErrorCode::ResourceNotFound, text).with_advice("check the name, or create the user")
}
