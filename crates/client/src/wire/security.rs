//! The Security service.

use std::time::Duration;

use tidelog_api::v1;
use tidelog_api::v1::security_change::Change as Kind;

use super::{accepted, malformed, next_page, unary};
use crate::admin_types::security::{
    AclNames, AclOperation, AclResource, AclRule, IssuedSecret, MissingRight, OwnRights, Password,
    QuotaListing, QuotaRate, RevokedCertificate, SecurityReceipt, TokenListing, UserListing,
};
use crate::connection::Channel;
use crate::error::Result;

/// One change of an Alter request.
#[derive(Debug, Clone)]
pub(crate) struct Change(Kind);

impl Change {
    pub(crate) fn create_user(user: &str, password: Password<'_>) -> Self {
        Self(Kind::CreateUser(user_password(user, password)))
    }

    pub(crate) fn set_password(user: &str, password: Password<'_>) -> Self {
        Self(Kind::SetPassword(user_password(user, password)))
    }

    pub(crate) fn import_user(user: &str, password_hash: &[u8]) -> Self {
        Self(Kind::ImportUser(v1::ImportedUser {
            user: user.to_owned(),
            password_hash: password_hash.to_vec().into(),
        }))
    }

    pub(crate) fn set_root_vhost(user: &str, vhost: &str) -> Self {
        Self(Kind::SetRootVhost(v1::RootVhost {
            user: user.to_owned(),
            vhost: vhost.to_owned(),
        }))
    }

    pub(crate) fn delete_user(user: &str) -> Self {
        Self(Kind::DeleteUser(user.to_owned()))
    }

    pub(crate) fn create_token(user: &str, lifetime: Duration, note: &str) -> Self {
        Self(Kind::CreateToken(new_token(user, lifetime, note)))
    }

    pub(crate) fn revoke_token(id: &str) -> Self {
        Self(Kind::RevokeToken(id.to_owned()))
    }

    pub(crate) fn create_access_key(user: &str, lifetime: Duration, note: &str) -> Self {
        Self(Kind::CreateAccessKey(new_token(user, lifetime, note)))
    }

    pub(crate) fn revoke_access_key(id: &str) -> Self {
        Self(Kind::RevokeAccessKey(id.to_owned()))
    }

    pub(crate) fn add_rule(rule: AclRule) -> Self {
        Self(Kind::AddRule(rule_to(rule)))
    }

    pub(crate) fn remove_rule(rule: AclRule) -> Self {
        Self(Kind::RemoveRule(rule_to(rule)))
    }

    /// A rate of 0 removes the limit.
    pub(crate) fn set_rate(user: &str, rate: QuotaRate, bytes_per_second: u64) -> Self {
        Self(Kind::SetQuota(v1::UserQuota {
            user: user.to_owned(),
            produce_bytes_per_second: (rate == QuotaRate::Produce).then_some(bytes_per_second),
            fetch_bytes_per_second: (rate == QuotaRate::Fetch).then_some(bytes_per_second),
            stored_bytes: None,
        }))
    }

    /// A size of 0 removes the limit.
    pub(crate) fn set_storage(user: &str, bytes: u64) -> Self {
        Self(Kind::SetQuota(v1::UserQuota {
            user: user.to_owned(),
            stored_bytes: Some(bytes),
            ..v1::UserQuota::default()
        }))
    }

    pub(crate) fn revoke_certificate(digest: [u8; 32], expires_ms: i64) -> Self {
        let digest = digest.to_vec().into();
        Self(Kind::RevokeCertificate(v1::RevokedCertificate {
            digest,
            expires_ms,
        }))
    }
}

fn new_token(user: &str, lifetime: Duration, note: &str) -> v1::NewToken {
    v1::NewToken {
        user: user.to_owned(),
        // 0 would mean the broker's default.
        lifetime_ms: u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX).max(1),
        note: note.to_owned(),
    }
}

fn user_password(user: &str, password: Password<'_>) -> v1::UserPassword {
    v1::UserPassword {
        user: user.to_owned(),
        password: match password {
            Password::Chosen(password) => Some(password.to_owned()),
            Password::Random | Password::None => None,
        },
        no_password: password == Password::None,
    }
}

/// The response to an Alter request that makes at most one secret.
pub(crate) struct AlterResponse {
    pub(crate) receipt: SecurityReceipt,
    pub(crate) secret: Option<IssuedSecret>,
    /// The token or access key to which the secret belongs.
    pub(crate) token: Option<TokenListing>,
}

pub(crate) async fn alter(
    channel: Channel,
    changes: &[Change],
    ignore_missing: bool,
    timeout: Duration,
) -> Result<AlterResponse> {
    let changes = changes.iter().map(|change| v1::SecurityChange {
        change: Some(change.0.clone()),
    });
    let message = v1::AlterSecurityRequest {
        changes: changes.collect(),
        ignore_missing,
    };
    let mut response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let issued = response.secrets.pop();
    let (secret, token) = issued
        .map(|issued| (IssuedSecret(issued.secret), issued.token.or(issued.access_key)))
        .unzip();
    Ok(AlterResponse {
        receipt: SecurityReceipt {
            lagging_brokers: response.lagging_brokers,
            unknown_users: response.unknown_users,
            warnings: response.warnings,
        },
        secret,
        token: token.flatten().map(token_from),
    })
}

/// A kind of entry that can be listed.
pub(crate) trait ListEntry: Sized {
    const KIND: v1::SecurityKind;

    /// Extracts the entries of this kind.
    fn from_page(page: v1::ListSecurityResponse) -> Result<Vec<Self>>;
}

/// Fetches one page. Also returns the next page's token, which is empty after the last page.
pub(crate) async fn list<T: ListEntry>(
    channel: Channel,
    user: Option<&str>,
    token: String,
    timeout: Duration,
) -> Result<(Vec<T>, String)> {
    let message = v1::ListSecurityRequest {
        kind: T::KIND.into(),
        user: user.unwrap_or_default().to_owned(),
        page: next_page(token),
    };
    let mut response = unary(channel, message, timeout).await?;
    accepted(response.error.take())?;
    let next_token = std::mem::take(&mut response.next_token);
    Ok((T::from_page(response)?, next_token))
}

impl ListEntry for UserListing {
    const KIND: v1::SecurityKind = v1::SecurityKind::Users;

    fn from_page(page: v1::ListSecurityResponse) -> Result<Vec<Self>> {
        let users = page.users.into_iter().map(|user| Self {
            name: user.user,
            mechanisms: user.mechanisms,
            has_imported_password: user.has_imported_password,
            root_vhost: Some(user.root_vhost).filter(|vhost| !vhost.is_empty()),
        });
        Ok(users.collect())
    }
}

impl ListEntry for TokenListing {
    const KIND: v1::SecurityKind = v1::SecurityKind::Tokens;

    fn from_page(page: v1::ListSecurityResponse) -> Result<Vec<Self>> {
        Ok(page.tokens.into_iter().map(token_from).collect())
    }
}

/// An entry of the list of access keys.
pub(crate) struct AccessKeyEntry(pub(crate) TokenListing);

impl ListEntry for AccessKeyEntry {
    const KIND: v1::SecurityKind = v1::SecurityKind::AccessKeys;

    fn from_page(page: v1::ListSecurityResponse) -> Result<Vec<Self>> {
        Ok(page.access_keys.into_iter().map(token_from).map(Self).collect())
    }
}

impl ListEntry for AclRule {
    const KIND: v1::SecurityKind = v1::SecurityKind::Rules;

    fn from_page(page: v1::ListSecurityResponse) -> Result<Vec<Self>> {
        page.rules.into_iter().map(rule_from).collect()
    }
}

impl ListEntry for QuotaListing {
    const KIND: v1::SecurityKind = v1::SecurityKind::Quotas;

    fn from_page(page: v1::ListSecurityResponse) -> Result<Vec<Self>> {
        let quotas = page.quotas.into_iter().map(|quota| Self {
            user: quota.user,
            produce_bytes_per_second: quota.produce_bytes_per_second,
            fetch_bytes_per_second: quota.fetch_bytes_per_second,
            stored_bytes: quota.stored_bytes,
        });
        Ok(quotas.collect())
    }
}

impl ListEntry for RevokedCertificate {
    const KIND: v1::SecurityKind = v1::SecurityKind::RevokedCertificates;

    fn from_page(page: v1::ListSecurityResponse) -> Result<Vec<Self>> {
        let revoked = page.revoked_certificates.into_iter().map(|revoked| {
            Ok(Self {
                digest: revoked.digest[..]
                    .try_into()
                    .map_err(|_| malformed("certificate digest"))?,
                expires_ms: revoked.expires_ms,
            })
        });
        revoked.collect()
    }
}

/// Fetches the rights that the connected broker's callers lacked.
pub(crate) async fn refused(channel: Channel, timeout: Duration) -> Result<Vec<MissingRight>> {
    let response = unary(channel, v1::RefusedRequest {}, timeout).await?;
    accepted(response.error)?;
    let rights = response.rights.into_iter().map(|right| {
        Ok(MissingRight {
            user: Some(right.user).filter(|user| !user.is_empty()),
            operation: operation_from(right.operation)?,
            resource: right.resource,
            host: right.host.parse().ok(),
            client_id: right.client_id,
            count: right.count,
            last_ms: right.last_ms,
        })
    });
    rights.collect()
}

pub(crate) async fn rights(
    channel: Channel,
    topic: Option<&str>,
    group: Option<&str>,
    timeout: Duration,
) -> Result<OwnRights> {
    let [topic, group] = [topic, group].map(|name| name.unwrap_or_default().to_owned());
    let response = unary(channel, v1::RightsRequest { topic, group }, timeout).await?;
    accepted(response.error)?;
    let known = |codes: Vec<i32>| codes.into_iter().filter_map(AclOperation::from_code).collect();
    Ok(OwnRights {
        cluster: known(response.cluster),
        topic: known(response.topic),
        group: known(response.group),
        user: Some(response.user).filter(|user| !user.is_empty()),
        teams: response.teams,
    })
}

fn token_from(token: v1::TokenSummary) -> TokenListing {
    TokenListing {
        id: token.id,
        user: token.user,
        expires_ms: token.expires_ms,
        note: token.note,
    }
}

fn operation_from(code: i32) -> Result<AclOperation> {
    AclOperation::from_code(code).ok_or_else(|| malformed("ACL operation"))
}

fn rule_to(rule: AclRule) -> v1::AccessRule {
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

fn rule_from(rule: v1::AccessRule) -> Result<AclRule> {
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
        operation: operation_from(rule.operation)?,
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
