//! Encoding of users, credentials, rules, quotas and revoked certificates.

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use bytes::Bytes;
use tidelog_cluster::command::AlterSecurity;
use tidelog_cluster::security::{
    AccessKey, Digest, Edit, Entry, ImportedHash, ImportedPassword, Mechanism, Operation, PatternType,
    Permission, Quota, Rate, ResourceType, Rule, Token, User, Verifier,
};
use tidelog_proto::storage::v1 as pb;
use tidelog_proto::storage::v1::security_edit::Edit as EditKind;
use tidelog_proto::storage::v1::security_record::Entry as EntryKind;
use tidelog_types::{AccessKeyId, UserName};

use super::DecodeError;

pub(super) fn command_to(alter: &AlterSecurity) -> pb::AlterSecurityCommand {
    pb::AlterSecurityCommand {
        edits: alter.edits.iter().map(edit_to).collect(),
        now_ms: alter.now_ms,
        own_ms: alter.own_ms,
    }
}

pub(super) fn command_from(alter: pb::AlterSecurityCommand) -> Result<AlterSecurity, DecodeError> {
    Ok(AlterSecurity {
        edits: alter.edits.into_iter().map(edit_from).collect::<Result<_, _>>()?,
        now_ms: alter.now_ms,
        own_ms: alter.own_ms,
    })
}

fn edit_to(edit: &Edit) -> pb::SecurityEdit {
    let kind = match edit {
        Edit::CreateUser(name, user) => EditKind::CreateUser(user_to(name, user)),
        Edit::SetPassword(name, user) => EditKind::SetPassword(user_to(name, user)),
        Edit::ReplaceImported(name, user) => EditKind::ReplaceImported(user_to(name, user)),
        Edit::SetRootVhost(name, vhost) => EditKind::SetRootVhost(pb::SetRootVhostEdit {
            user: name.to_string(),
            vhost: vhost.clone(),
        }),
        Edit::SetVerifier(name, mechanism, verifier) => EditKind::SetVerifier(pb::SetVerifierEdit {
            user: name.to_string(),
            verifier: Some(verifier_to((*mechanism, verifier))),
        }),
        Edit::RemoveVerifier(name, mechanism) => EditKind::RemoveVerifier(pb::RemoveVerifierEdit {
            user: name.to_string(),
            mechanism: mechanism.code().into(),
        }),
        Edit::DeleteUser(name) => EditKind::DeleteUser(name.to_string()),
        Edit::AddToken(digest, token) => EditKind::AddToken(token_to(digest, token)),
        Edit::RevokeToken(digest) => EditKind::RevokeToken(Bytes::copy_from_slice(&digest.0)),
        Edit::AddAccessKey(id, key) => EditKind::AddAccessKey(access_key_to(*id, key)),
        Edit::RevokeAccessKey(id) => EditKind::RevokeAccessKey(id.0),
        Edit::AddRule(rule) => EditKind::AddRule(rule_to(rule)),
        Edit::RemoveRule(rule) => EditKind::RemoveRule(rule_to(rule)),
        Edit::SetRate(user, rate, bytes_per_second) => {
            let edit = pb::SetRateEdit {
                user: text_or_empty(user.as_ref()),
                bytes_per_second: *bytes_per_second,
            };
            match rate {
                Rate::Produce => EditKind::SetProduceRate(edit),
                Rate::Fetch => EditKind::SetFetchRate(edit),
                Rate::Storage => EditKind::SetStoredBytes(edit),
            }
        }
        Edit::RevokeCertificate(digest, end_ms) => {
            EditKind::RevokeCertificate(revocation_to(digest, *end_ms))
        }
    };
    pb::SecurityEdit { edit: Some(kind) }
}

fn edit_from(edit: pb::SecurityEdit) -> Result<Edit, DecodeError> {
    let set_rate = |rate, edit: pb::SetRateEdit| {
        optional_name(&edit.user).map(|user| Edit::SetRate(user, rate, edit.bytes_per_second))
    };
    Ok(match edit.edit.ok_or(DecodeError::Field("edit"))? {
        EditKind::CreateUser(user) => Edit::CreateUser(name(&user.name)?, user_from(user)?),
        EditKind::SetPassword(user) => Edit::SetPassword(name(&user.name)?, user_from(user)?),
        EditKind::ReplaceImported(user) => Edit::ReplaceImported(name(&user.name)?, user_from(user)?),
        EditKind::SetRootVhost(set) => Edit::SetRootVhost(name(&set.user)?, set.vhost),
        EditKind::SetVerifier(set) => {
            let verifier = set.verifier.ok_or(DecodeError::Field("verifier"))?;
            let mechanism = mechanism(verifier.mechanism)?;
            Edit::SetVerifier(name(&set.user)?, mechanism, verifier_from(&verifier))
        }
        EditKind::RemoveVerifier(remove) => {
            Edit::RemoveVerifier(name(&remove.user)?, mechanism(remove.mechanism)?)
        }
        EditKind::DeleteUser(user) => Edit::DeleteUser(name(&user)?),
        EditKind::AddToken(token) => Edit::AddToken(digest(&token.digest)?, token_from(token)?),
        EditKind::RevokeToken(bytes) => Edit::RevokeToken(digest(&bytes)?),
        EditKind::AddAccessKey(key) => Edit::AddAccessKey(AccessKeyId(key.id), access_key_from(key)?),
        EditKind::RevokeAccessKey(id) => Edit::RevokeAccessKey(AccessKeyId(id)),
        EditKind::AddRule(rule) => Edit::AddRule(rule_from(rule)?),
        EditKind::RemoveRule(rule) => Edit::RemoveRule(rule_from(rule)?),
        EditKind::SetProduceRate(edit) => set_rate(Rate::Produce, edit)?,
        EditKind::SetFetchRate(edit) => set_rate(Rate::Fetch, edit)?,
        EditKind::SetStoredBytes(edit) => set_rate(Rate::Storage, edit)?,
        EditKind::RevokeCertificate(revoked) => {
            Edit::RevokeCertificate(digest(&revoked.digest)?, revoked.expires_ms)
        }
    })
}

pub(super) fn entry_to(entry: &Entry) -> pb::SecurityRecord {
    let kind = match entry {
        Entry::User(name, user) => EntryKind::User(user_to(name, user)),
        Entry::Token(digest, token) => EntryKind::Token(token_to(digest, token)),
        Entry::AccessKey(id, key) => EntryKind::AccessKey(access_key_to(*id, key)),
        Entry::Rule(rule) => EntryKind::Rule(rule_to(rule)),
        Entry::Quota(user, quota) => EntryKind::Quota(pb::QuotaRecord {
            user: text_or_empty(user.as_ref()),
            produce_bytes_per_second: quota.produce_bytes_per_second,
            fetch_bytes_per_second: quota.fetch_bytes_per_second,
            stored_bytes: quota.stored_bytes,
        }),
        Entry::Revocation(digest, end_ms) => EntryKind::Revocation(revocation_to(digest, *end_ms)),
        Entry::FormerUser(name, deleted_ms) => EntryKind::FormerUser(pb::FormerUserRecord {
            name: name.to_string(),
            deleted_ms: *deleted_ms,
        }),
    };
    pb::SecurityRecord { entry: Some(kind) }
}

pub(super) fn entry_from(record: pb::SecurityRecord) -> Result<Entry, DecodeError> {
    Ok(match record.entry.ok_or(DecodeError::Field("security entry"))? {
        EntryKind::User(user) => Entry::User(name(&user.name)?, Arc::new(user_from(user)?)),
        EntryKind::Token(token) => Entry::Token(digest(&token.digest)?, Arc::new(token_from(token)?)),
        EntryKind::AccessKey(key) => Entry::AccessKey(AccessKeyId(key.id), Arc::new(access_key_from(key)?)),
        EntryKind::Rule(rule) => Entry::Rule(rule_from(rule)?),
        EntryKind::Quota(quota) => Entry::Quota(
            optional_name(&quota.user)?,
            Quota {
                produce_bytes_per_second: quota.produce_bytes_per_second,
                fetch_bytes_per_second: quota.fetch_bytes_per_second,
                stored_bytes: quota.stored_bytes,
            },
        ),
        EntryKind::Revocation(revoked) => Entry::Revocation(digest(&revoked.digest)?, revoked.expires_ms),
        EntryKind::FormerUser(user) => Entry::FormerUser(name(&user.name)?, user.deleted_ms),
    })
}

fn user_to(name: &UserName, user: &User) -> pb::UserRecord {
    pb::UserRecord {
        name: name.to_string(),
        verifiers: user.verifiers().map(verifier_to).collect(),
        imported: user.imported().map(|old| pb::ImportedPasswordRecord {
            hash_bytes: old.hash.bytes() as u32,
            salt: Bytes::copy_from_slice(&old.salt),
            verifier: Some(verifier_to((ImportedPassword::MECHANISM, &old.verifier))),
        }),
        root_vhost: user.root_vhost().unwrap_or_default().to_owned(),
    }
}

fn user_from(record: pb::UserRecord) -> Result<User, DecodeError> {
    let imported = record.imported.map(imported_from).transpose()?;
    let user = imported.map_or_default(User::with_imported);
    let mut verifiers = record.verifiers.into_iter();
    verifiers.try_fold(user.with_root_vhost(&record.root_vhost), |user, verifier| {
        Ok(user.with(mechanism(verifier.mechanism)?, Some(verifier_from(&verifier))))
    })
}

fn imported_from(record: pb::ImportedPasswordRecord) -> Result<ImportedPassword, DecodeError> {
    Ok(ImportedPassword {
        hash: ImportedHash::of_size(record.hash_bytes as usize).ok_or(DecodeError::Field("hash"))?,
        salt: record.salt[..]
            .try_into()
            .map_err(|_| DecodeError::Field("salt"))?,
        verifier: verifier_from(&record.verifier.ok_or(DecodeError::Field("verifier"))?),
    })
}

fn verifier_to((mechanism, verifier): (Mechanism, &Verifier)) -> pb::VerifierRecord {
    pb::VerifierRecord {
        mechanism: mechanism.code().into(),
        salt: verifier.salt.clone().into(),
        iterations: verifier.iterations,
        stored_key: verifier.stored_key.clone().into(),
        server_key: verifier.server_key.clone().into(),
    }
}

fn verifier_from(record: &pb::VerifierRecord) -> Verifier {
    Verifier {
        salt: record.salt.to_vec(),
        iterations: record.iterations,
        stored_key: record.stored_key.to_vec(),
        server_key: record.server_key.to_vec(),
    }
}

fn token_to(digest: &Digest, token: &Token) -> pb::TokenRecord {
    pb::TokenRecord {
        digest: Bytes::copy_from_slice(&digest.0),
        user: token.user.to_string(),
        expires_ms: token.expires_ms,
        note: token.note.clone(),
    }
}

fn token_from(record: pb::TokenRecord) -> Result<Token, DecodeError> {
    Ok(Token {
        user: name(&record.user)?,
        expires_ms: record.expires_ms,
        note: record.note,
    })
}

fn access_key_to(id: AccessKeyId, key: &AccessKey) -> pb::AccessKeyRecord {
    pb::AccessKeyRecord {
        id: id.0,
        user: key.terms.user.to_string(),
        expires_ms: key.terms.expires_ms,
        note: key.terms.note.clone(),
        secret: Bytes::copy_from_slice(&key.secret),
    }
}

fn access_key_from(record: pb::AccessKeyRecord) -> Result<AccessKey, DecodeError> {
    let secret = record.secret[..].try_into();
    Ok(AccessKey {
        secret: secret.map_err(|_| DecodeError::Field("secret"))?,
        terms: Token {
            user: name(&record.user)?,
            expires_ms: record.expires_ms,
            note: record.note,
        },
    })
}

fn rule_to(rule: &Rule) -> pb::RuleRecord {
    pb::RuleRecord {
        user: text_or_empty(rule.user.as_ref()),
        resource_type: rule.resource_type.code().into(),
        name: rule.name.to_string(),
        pattern_type: rule.pattern_type.code().into(),
        operation: rule.operation.code().into(),
        permission: rule.permission.code().into(),
        host: text_or_empty(rule.host.as_ref()),
    }
}

fn rule_from(record: pb::RuleRecord) -> Result<Rule, DecodeError> {
    let host = (!record.host.is_empty()).then(|| record.host.parse());
    Ok(Rule {
        user: optional_name(&record.user)?,
        resource_type: ResourceType::from_code(record.resource_type)
            .ok_or(DecodeError::Field("resource type"))?,
        pattern_type: PatternType::from_code(record.pattern_type)
            .ok_or(DecodeError::Field("pattern type"))?,
        operation: Operation::from_code(record.operation).ok_or(DecodeError::Field("operation"))?,
        permission: Permission::from_code(record.permission).ok_or(DecodeError::Field("permission"))?,
        host: host.transpose().map_err(|_| DecodeError::Field("host"))?,
        name: record.name.into(),
    })
}

fn revocation_to(digest: &Digest, expires_ms: i64) -> pb::RevocationRecord {
    pb::RevocationRecord {
        digest: Bytes::copy_from_slice(&digest.0),
        expires_ms,
    }
}

fn text_or_empty(value: Option<&impl ToString>) -> String {
    value.map_or_default(ToString::to_string)
}

fn name(text: &str) -> Result<UserName, DecodeError> {
    text.parse().map_err(|_| DecodeError::Field("user name"))
}

fn optional_name(text: &str) -> Result<Option<UserName>, DecodeError> {
    (!text.is_empty()).then(|| name(text)).transpose()
}

fn digest(bytes: &[u8]) -> Result<Digest, DecodeError> {
    bytes
        .try_into()
        .map(Digest)
        .map_err(|_| DecodeError::Field("digest"))
}

fn mechanism(code: i32) -> Result<Mechanism, DecodeError> {
    Mechanism::from_code(code).ok_or(DecodeError::Field("mechanism"))
}
