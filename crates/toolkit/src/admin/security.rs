//! Users, credentials, rules, quotas and revoked certificates.

use std::time::Duration;

use tidelog_client::admin::Route;
use tidelog_client::admin::v1::security_change::Change;
use tidelog_client::admin::v1::{self, AlterSecurityResponse, SecurityKind};
use tidelog_client::{ErrorCode, Result};

use super::rules::{AclRule, rule_from, rule_to};
use super::{Tools, invalid, malformed};

/// The first feature level with quotas of stored bytes.
const STORAGE_LEVEL: u32 = 6;
const MIN_STORED_BYTES: u64 = 1_000_000;

/// The source of a user's password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Password<'a> {
    /// The broker makes one, and returns it once. See [`secret_of`].
    Random,
    Chosen(&'a str),
    /// The user logs in by certificate or token.
    None,
}

/// A new token or access key. Its secret cannot be fetched again.
pub struct NewCredential {
    pub secret: String,
    pub listing: v1::TokenSummary,
    pub receipt: AlterSecurityResponse,
}

/// One of a quota's two rates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaRate {
    Produce,
    Fetch,
}

/// Returns the password that the broker has made for a change.
pub fn secret_of(receipt: &AlterSecurityResponse) -> Option<&str> {
    Some(&receipt.secrets.last()?.secret)
}

impl Tools<'_> {
    pub async fn create_user(self, user: &str, password: Password<'_>) -> Result<AlterSecurityResponse> {
        self.alter_security(vec![Change::CreateUser(user_password(user, password))])
            .await
    }

    pub async fn set_password(self, user: &str, password: Password<'_>) -> Result<AlterSecurityResponse> {
        self.alter_security(vec![Change::SetPassword(user_password(user, password))])
            .await
    }

    /// Creates a user with `password_hash` of RabbitMQ's export, decoded from base64.
    pub async fn import_user(self, user: &str, password_hash: &[u8]) -> Result<AlterSecurityResponse> {
        let (user, password_hash) = (user.to_owned(), password_hash.to_vec().into());
        self.alter_security(vec![Change::ImportUser(v1::ImportedUser { user, password_hash })])
            .await
    }

    pub async fn set_root_vhost(self, user: &str, vhost: &str) -> Result<AlterSecurityResponse> {
        let (user, vhost) = (user.to_owned(), vhost.to_owned());
        self.alter_security(vec![Change::SetRootVhost(v1::RootVhost { user, vhost })])
            .await
    }

    pub async fn delete_user(self, user: &str) -> Result<AlterSecurityResponse> {
        self.alter_security(vec![Change::DeleteUser(user.to_owned())])
            .await
    }

    pub async fn list_users(self) -> Result<Vec<v1::UserSummary>> {
        Ok(self.list_security(SecurityKind::Users, None).await?.users)
    }

    /// If a response is lost, the retry leaves an unusable token listed.
    pub async fn create_token(self, user: &str, lifetime: Duration, note: &str) -> Result<NewCredential> {
        self.issue(Change::CreateToken(new_token(user, lifetime, note)), "token")
            .await
    }

    pub async fn revoke_token(self, id: &str) -> Result<AlterSecurityResponse> {
        self.alter_security(vec![Change::RevokeToken(id.to_owned())])
            .await
    }

    pub async fn list_tokens(self, user: Option<&str>) -> Result<Vec<v1::TokenSummary>> {
        Ok(self.list_security(SecurityKind::Tokens, user).await?.tokens)
    }

    pub async fn create_access_key(
        self,
        user: &str,
        lifetime: Duration,
        note: &str,
    ) -> Result<NewCredential> {
        self.issue(
            Change::CreateAccessKey(new_token(user, lifetime, note)),
            "access key",
        )
        .await
    }

    pub async fn revoke_access_key(self, id: &str) -> Result<AlterSecurityResponse> {
        self.alter_security(vec![Change::RevokeAccessKey(id.to_owned())])
            .await
    }

    pub async fn list_access_keys(self, user: Option<&str>) -> Result<Vec<v1::TokenSummary>> {
        Ok(self
            .list_security(SecurityKind::AccessKeys, user)
            .await?
            .access_keys)
    }

    /// Adds 1 to 500 rules, all or none.
    pub async fn add_acls(self, rules: impl IntoIterator<Item = AclRule>) -> Result<AlterSecurityResponse> {
        let changes = rules.into_iter().map(rule_to).map(Change::AddRule).collect();
        self.alter_security(changes).await
    }

    /// Removes 1 to 500 rules, all or none.
    pub async fn remove_acls(
        self,
        rules: impl IntoIterator<Item = AclRule>,
    ) -> Result<AlterSecurityResponse> {
        let changes = rules.into_iter().map(rule_to).map(Change::RemoveRule).collect();
        self.alter_security(changes).await
    }

    /// Lists all rules, or those that name exactly this user or `*`.
    pub async fn list_acls(self, user: Option<&str>) -> Result<Vec<AclRule>> {
        let rules = self.list_security(SecurityKind::Rules, user).await?.rules;
        rules.into_iter().map(rule_from).collect()
    }

    /// Returns this client's rights on the cluster, and on a topic and a group.
    pub async fn own_rights(self, topic: Option<&str>, group: Option<&str>) -> Result<v1::RightsResponse> {
        let [topic, group] = [topic, group].map(|name| name.unwrap_or_default().to_owned());
        self.call(v1::RightsRequest { topic, group }).await
    }

    /// Changes rates of a user's quota, or with `*` of the default. `None` removes a rate.
    pub async fn set_quota(
        self,
        user: &str,
        rates: &[(QuotaRate, Option<u64>)],
    ) -> Result<AlterSecurityResponse> {
        if rates.iter().any(|(_, bytes)| *bytes == Some(0)) {
            return Err(invalid(
                "a quota rate of 0 is not allowed: use at least 1 byte per second",
            ));
        }
        let change = |&(rate, bytes): &(QuotaRate, Option<u64>)| {
            Change::SetQuota(v1::UserQuota {
                user: user.to_owned(),
                produce_bytes_per_second: (rate == QuotaRate::Produce).then_some(bytes.unwrap_or(0)),
                fetch_bytes_per_second: (rate == QuotaRate::Fetch).then_some(bytes.unwrap_or(0)),
                stored_bytes: None,
            })
        };
        let changes = rates.iter().map(change).collect();
        self.alter_security(changes).await
    }

    /// Limits the bytes that a user's topics take at each broker. `None` removes the limit.
    pub async fn set_storage_quota(self, user: &str, bytes: Option<u64>) -> Result<AlterSecurityResponse> {
        if let Some(bytes @ ..MIN_STORED_BYTES) = bytes {
            return Err(invalid(format!(
                "a quota of {bytes} stored bytes would refuse nearly all writes: use 1MiB or more, with its unit"
            )));
        }
        // An older broker would ignore the field.
        if self.describe_cluster().await?.feature_level < STORAGE_LEVEL {
            return Err(invalid(format!(
                "a quota of stored bytes needs feature level {STORAGE_LEVEL}: finish the cluster's upgrade"
            )));
        }
        let quota = v1::UserQuota {
            user: user.to_owned(),
            stored_bytes: Some(bytes.unwrap_or(0)),
            ..Default::default()
        };
        self.alter_security(vec![Change::SetQuota(quota)]).await
    }

    pub async fn list_quotas(self) -> Result<Vec<v1::UserQuota>> {
        Ok(self.list_security(SecurityKind::Quotas, None).await?.quotas)
    }

    /// `digest` is the SHA-256 of the certificate's signed part, and `expires_ms` its end.
    pub async fn revoke_certificate(
        self,
        digest: [u8; 32],
        expires_ms: i64,
    ) -> Result<AlterSecurityResponse> {
        let digest = digest.to_vec().into();
        self.alter_security(vec![Change::RevokeCertificate(v1::RevokedCertificate {
            digest,
            expires_ms,
        })])
        .await
    }

    pub async fn list_revoked_certificates(self) -> Result<Vec<v1::RevokedCertificate>> {
        Ok(self
            .list_security(SecurityKind::RevokedCertificates, None)
            .await?
            .revoked_certificates)
    }

    async fn issue(self, change: Change, what: &str) -> Result<NewCredential> {
        let mut receipt = self.alter_security(vec![change]).await?;
        let issued = receipt.secrets.pop().unwrap_or_default();
        let listing = issued
            .token
            .or(issued.access_key)
            .ok_or_else(|| malformed(what))?;
        Ok(NewCredential {
            secret: issued.secret,
            listing,
            receipt,
        })
    }

    async fn alter_security(self, changes: Vec<Change>) -> Result<AlterSecurityResponse> {
        let changes = changes
            .into_iter()
            .map(|change| v1::SecurityChange { change: Some(change) });
        let request = v1::AlterSecurityRequest {
            changes: changes.collect(),
            ignore_missing: false,
        };
        let review = |request: &mut v1::AlterSecurityRequest, outcome: Result<_>| {
            match outcome {
            Err(error) if request.ignore_missing && error.code() == Some(ErrorCode::DuplicateResource) => {
                Err(error.with_advice(
                    "an earlier attempt of this request may have created it, so check whether the user can log in",
                ))
            }
            // An attempt with an unknown outcome may have removed an entry.
            outcome => outcome.inspect_err(|error| request.ignore_missing |= error.is_outcome_unknown()),
        }
        };
        self.0.call_with(Route::Any, request, review).await
    }

    async fn list_security(self, kind: SecurityKind, user: Option<&str>) -> Result<v1::ListSecurityResponse> {
        let (kind, user) = (kind.into(), user.unwrap_or_default().to_owned());
        self.list(v1::ListSecurityRequest {
            kind,
            user,
            page: None,
        })
        .await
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
