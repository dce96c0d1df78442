//! Plans users. Each keeps its password by RabbitMQ's hash, unless it gets a given or a new one.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};
use tidelog_cluster::security::ImportedHash;
use tidelog_types::UserName;

use super::file::{Definitions, User, is_set};
use super::plan::{Inventory, KEEP, Plan, Secret, Step, Subject, Work};

/// The sizes of a password that brokers take, in bytes.
const PASSWORD_BYTES: RangeInclusive<usize> = 12..=255;
/// The default of `security.super_users`. Brokers do not report that setting.
pub(super) const SUPER_USER: &str = "admin";
/// RabbitMQ lets this user in only from its own host, and its password is usually well known.
const GUEST: &str = "guest";

/// The operator's choices of passwords.
#[derive(Default)]
pub(super) struct Passwords {
    pub(super) given: BTreeMap<String, String>,
    /// True if the file's hashes are passed over.
    pub(super) are_new: bool,
    /// True if an existing user's password may stand for that of the file's user of its name.
    pub(super) are_same_users: bool,
}

/// Reads lines of `USER:PASSWORD`. An error quotes nothing, because any part may be a password.
pub(super) fn passwords(text: &str, file: &Definitions) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for (index, line) in text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty())
    {
        let (user, password) = line
            .split_once(':')
            .filter(|(user, _)| file.users.iter().any(|known| known.name == *user))
            .with_context(|| format!("line {} is not USER:PASSWORD for a user in the export", index + 1))?;
        all.insert(user.to_owned(), password.to_owned());
    }
    Ok(all)
}

pub(super) fn add(plan: &mut Plan, file: &Definitions, cluster: &Inventory, passwords: &Passwords) {
    for user in &file.users {
        let has_access = |vhost: &str| {
            file.permissions
                .iter()
                .any(|one| one.user == user.name && one.vhost == vhost)
        };
        if file.only.as_deref().is_none_or(has_access) {
            plan.push(step(user, cluster, passwords));
            if is_set(&user.limits) {
                let reason = "Tidelog does not limit a user's connections or channels";
                plan.omit(Subject::global("limits", &user.name), reason);
            }
        }
    }
}

fn step(user: &User, cluster: &Inventory, passwords: &Passwords) -> Step {
    let subject = Subject::global("user", &user.name);
    if let Err(error) = UserName::local(&user.name) {
        return Step::omission(subject, error.to_string());
    }
    if cluster.users.contains(&user.name) {
        return Step::new(subject, KEEP, "its password stays".to_owned(), Work::Nothing);
    }
    if user.name == SUPER_USER {
        let reason = "by default this name has every right here; rename it, or use `tidelog user create`";
        return Step::omission(subject, reason);
    }
    let Some((secret, detail)) = secret(user, cluster, passwords) else {
        return Step::omission(
            subject,
            "its password must have 12 to 255 bytes; give another, or none",
        );
    };
    let tags = if is_set(&user.tags) {
        format!(
            "; to let it monitor all vhosts, run `tidelog acl add {} describe cluster`",
            user.name
        )
    } else {
        String::new()
    };
    Step::new(subject, "create", format!("{detail}{tags}"), Work::User(secret))
}

/// Returns a new user's password with its description, or `None` if a given one cannot be used.
fn secret(user: &User, cluster: &Inventory, passwords: &Passwords) -> Option<(Secret, &'static str)> {
    let given = passwords.given.get(&user.name);
    let old = match (given.or(user.password.as_ref()), user.password_hash.as_deref()) {
        (Some(password), _) if PASSWORD_BYTES.contains(&password.len()) => {
            return Some((Secret::Chosen(password.clone()), "the given password"));
        }
        (Some(_), _) if given.is_some() => return None,
        (Some(password), _) if !password.is_empty() => Some(hashed(password)),
        (None, Some(hash)) if !hash.is_empty() => decoded(hash, user.hashing_algorithm.as_deref()),
        _ => return Some((Secret::None, "no password")),
    };
    let detail = match old {
        _ if passwords.are_new => "a new password",
        _ if user.name == GUEST => "a new password, because RabbitMQ takes guest's only on its own host",
        _ if !cluster.is_level_six => "a new password, because its old one needs feature level 6",
        None => "a new password, because its hash is not MD5, SHA-256 or SHA-512",
        Some(hash) => return Some((Secret::Hash(hash), "its old password")),
    };
    Some((Secret::Random, detail))
}

/// Returns the salt and hash of a field, if they fit the named function. Old exports name none.
fn decoded(field: &str, algorithm: Option<&str>) -> Option<Vec<u8>> {
    let bytes = STANDARD.decode(field.trim()).ok()?;
    let name = match ImportedHash::of_size(bytes.len().checked_sub(ImportedHash::SALT_BYTES)?)? {
        ImportedHash::Md5 => "md5",
        ImportedHash::Sha256 => "sha256",
        ImportedHash::Sha512 => "sha512",
    };
    let fits = |named: &str| {
        named
            .trim_start_matches("rabbit_password_hashing_")
            .eq_ignore_ascii_case(name)
    };
    algorithm.is_none_or(fits).then_some(bytes)
}

/// Hashes a password as RabbitMQ does, because brokers take one of any length only as a hash.
fn hashed(password: &str) -> Vec<u8> {
    let random = uuid::Uuid::new_v4().into_bytes();
    let salt = &random[..ImportedHash::SALT_BYTES];
    [
        salt,
        Sha256::digest([salt, password.as_bytes()].concat()).as_slice(),
    ]
    .concat()
}
