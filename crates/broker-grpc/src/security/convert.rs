//! Conversions between the Security service's messages and domain types.

use std::time::Duration;

use tidelog_broker::service::access::authorizer::RefusedCall;
use tidelog_broker::service::login::PasswordHash;
use tidelog_broker::service::login::credentials::Secret;
use tidelog_broker::service::security::Scope;
use tidelog_broker::service::security::requests::{
    ChangeRequest, IssuedSecret, NewToken, Password, SecretKind,
};
use tidelog_cluster::security::{
    Digest, Operation, PatternType, Permission, Rate, ResourceType, Rule, Token,
};
use tidelog_proto::v1;
use tidelog_proto::v1::security_change::Change;
use tidelog_types::{AccessKeyId, AclHost, ErrorCode, Refusal, UserName};

/// The `user` of a rule for every user, and of the default quota.
pub(super) const EVERY_USER: &str = "*";

pub(super) fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text.into())
}

pub(super) fn scope(change: &v1::SecurityChange) -> Scope {
    match change.change {
        Some(Change::SetQuota(_)) => Scope::Quotas,
        _ => Scope::Access,
    }
}

pub(crate) fn requests(changes: Vec<v1::SecurityChange>) -> Result<Vec<ChangeRequest>, Refusal> {
    let mut requests = Vec::new();
    for change in changes {
        let unknown = || {
            invalid("a requested security change is empty, or too new for this broker")
                .with_advice("check the request and the broker's version")
        };
        let request = match change.change.ok_or_else(unknown)? {
            Change::CreateUser(user) => ChangeRequest::CreateUser(name(&user.user)?, password(user)?),
            Change::SetPassword(user) => ChangeRequest::SetPassword(name(&user.user)?, password(user)?),
            Change::ImportUser(user) => {
                let password = Password::Imported(PasswordHash::parse(&user.password_hash)?);
                ChangeRequest::CreateUser(name(&user.user)?, password)
            }
            Change::SetRootVhost(root) => ChangeRequest::SetRootVhost(name(&root.user)?, root.vhost),
            Change::DeleteUser(user) => ChangeRequest::DeleteUser(name(&user)?),
            Change::CreateToken(token) => ChangeRequest::CreateToken(new_token(token)?),
            Change::RevokeToken(id) => ChangeRequest::RevokeToken(Secret::new(id)),
            Change::CreateAccessKey(key) => ChangeRequest::CreateAccessKey(new_token(key)?),
            Change::RevokeAccessKey(id) => ChangeRequest::RevokeAccessKey(access_key_id(&id)?),
            Change::AddRule(rule) => ChangeRequest::AddRule(rule_from(&rule)?),
            Change::RemoveRule(rule) => ChangeRequest::RemoveRule(rule_from(&rule)?),
            Change::SetQuota(quota) => {
                requests.extend(rates(&quota)?);
                continue;
            }
            Change::RevokeCertificate(revoked) => revocation(&revoked)?,
        };
        requests.push(request);
    }
    Ok(requests)
}

fn name(text: &str) -> Result<UserName, Refusal> {
    text.parse::<UserName>()
        .map_err(|error| invalid(error.to_string()))
}

pub(super) fn name_or_every(text: &str) -> Result<Option<UserName>, Refusal> {
    (text != EVERY_USER).then(|| name(text)).transpose()
}

pub(super) fn user_to(user: Option<&UserName>) -> String {
    user.map_or(EVERY_USER, UserName::as_str).to_owned()
}

fn password(user: v1::UserPassword) -> Result<Password, Refusal> {
    match (user.password, user.no_password) {
        (None, false) => Ok(Password::Random),
        (None, true) => Ok(Password::None),
        (Some(password), false) => Ok(Password::Chosen(Secret::new(password))),
        (Some(_), true) => Err(invalid("both password and no_password are set: set at most one")),
    }
}

fn new_token(new: v1::NewToken) -> Result<NewToken, Refusal> {
    Ok(NewToken {
        user: name(&new.user)?,
        lifetime: (new.lifetime_ms != 0).then(|| Duration::from_millis(new.lifetime_ms)),
        note: new.note,
    })
}

fn access_key_id(text: &str) -> Result<AccessKeyId, Refusal> {
    text.parse()
        .map_err(|error| invalid(format!("{error}")).with_advice("list the access keys to see their ids"))
}

fn rates(quota: &v1::UserQuota) -> Result<impl Iterator<Item = ChangeRequest>, Refusal> {
    let user = name_or_every(&quota.user)?;
    let rates = [
        (Rate::Produce, quota.produce_bytes_per_second),
        (Rate::Fetch, quota.fetch_bytes_per_second),
        (Rate::Storage, quota.stored_bytes),
    ];
    Ok(rates.into_iter().filter_map(move |(rate, bytes)| {
        let limit = Some(bytes?).filter(|bytes| *bytes != 0);
        Some(ChangeRequest::SetRate(user.clone(), rate, limit))
    }))
}

fn revocation(revoked: &v1::RevokedCertificate) -> Result<ChangeRequest, Refusal> {
    // Without an end, the next change would drop the revocation.
    match revoked.digest[..].try_into() {
        Ok(digest) if revoked.expires_ms > 0 => Ok(ChangeRequest::RevokeCertificate(
            Digest(digest),
            revoked.expires_ms,
        )),
        _ => Err(invalid(
            "a certificate revocation requires expires_ms and the certificate's 32-byte SHA-256 digest",
        )),
    }
}

pub(super) fn rule_from(rule: &v1::AccessRule) -> Result<Rule, Refusal> {
    let resource_type = ResourceType::from_code(rule.resource_type);
    let resource_type =
        resource_type.ok_or_else(|| invalid("the ACL rule has a missing or unknown resource_type"))?;
    let host = match (rule.host.as_str(), rule.prefix_length) {
        ("", None) => None,
        (host, None) => Some(host.parse::<AclHost>()),
        (address, Some(length)) => Some(format!("{address}/{length}").parse()),
    };
    let host = host.transpose().map_err(|error| invalid(error.to_string()))?;
    Ok(Rule {
        user: name_or_every(&rule.user)?,
        resource_type,
        name: match (resource_type, rule.name.as_str()) {
            (ResourceType::Cluster, "") => Rule::CLUSTER_NAME.into(),
            (_, name) => name.into(),
        },
        pattern_type: if rule.prefixed {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        },
        operation: Operation::from_code(rule.operation)
            .ok_or_else(|| invalid("the ACL rule has a missing or unknown operation"))?,
        permission: if rule.deny {
            Permission::Deny
        } else {
            Permission::Allow
        },
        host,
    })
}

pub(super) fn rule_to(rule: &Rule) -> v1::AccessRule {
    v1::AccessRule {
        user: user_to(rule.user.as_ref()),
        operation: rule.operation.code().into(),
        resource_type: rule.resource_type.code().into(),
        name: match rule.resource_type {
            ResourceType::Cluster => String::new(),
            _ => rule.name.to_string(),
        },
        prefixed: rule.pattern_type == PatternType::Prefixed,
        deny: rule.permission == Permission::Deny,
        host: rule.host.map_or_default(AclHost::address_text),
        prefix_length: rule.host.and_then(AclHost::prefix_length).map(u32::from),
    }
}

pub(super) fn token_to(id: String, token: &Token) -> v1::TokenSummary {
    v1::TokenSummary {
        id,
        user: token.user.to_string(),
        expires_ms: token.expires_ms,
        note: token.note.clone(),
    }
}

pub(super) fn secret_to(issued: &IssuedSecret) -> v1::IssuedSecret {
    let (token, access_key) = match &issued.kind {
        SecretKind::Password => (None, None),
        SecretKind::Token(digest, token) => (Some(token_to(digest.id(), token)), None),
        SecretKind::AccessKey(id, terms) => (None, Some(token_to(id.to_string(), terms))),
    };
    v1::IssuedSecret {
        user: issued.user.to_string(),
        secret: issued.secret.expose().to_owned(),
        token,
        access_key,
    }
}

pub(super) fn missing_right_to(refused: &RefusedCall) -> v1::MissingRight {
    v1::MissingRight {
        user: refused.user.as_ref().map_or_default(ToString::to_string),
        operation: refused.operation.code().into(),
        resource: refused.resource.clone(),
        host: refused.address.map_or_default(|host| host.to_string()),
        client_id: refused.client_id.to_string(),
        count: refused.count,
        last_ms: refused.last_ms,
    }
}
